"""The site that ``make docs`` has built, in Chromium."""

from __future__ import annotations

import re
import threading
from collections import Counter
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from markdown_it import MarkdownIt
from playwright.sync_api import Page, expect

from tests.harness.browser import PHONE, chromium
from tests.harness.tools import ROOT, require_file

pytestmark = pytest.mark.second_tier

SEARCHES = {
    "compression_type": "reference/client-options.html",
    "grow_topic": "reference/python/client.html",
    "topics.auto_create": "reference/settings.html",
    "dead letters": "reference/dead-letters.html",
    "restore": "operate/backup.html",
}


@pytest.fixture
def site() -> Path:
    return require_file(ROOT / "build/site/index.html", "make docs").parent


@pytest.fixture
def page(site: Path) -> Iterator[Page]:
    """Fails at a script's error, at a missing file, and at a request to another host."""
    handler = partial(SimpleHTTPRequestHandler, directory=site)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, chromium() as browser:
        own, faults = f"http://127.0.0.1:{server.server_port}/", []
        page = browser.new_page(base_url=own)
        page.set_default_timeout(120_000)
        page.on("pageerror", lambda error: faults.append(error))
        page.on("request", lambda request: request.url.startswith(own) or faults.append(request.url))
        page.on("response", lambda response: response.status < 400 or faults.append(response.url))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield page
        server.shutdown()
    assert faults == []


def test_a_reader_searches_follows_links_and_reads_on_a_phone(page: Page) -> None:
    page.goto("index.html")
    box = page.get_by_role("textbox", name="Search")
    for words, found in SEARCHES.items():
        box.fill(words)
        box.press("End")
        first_three = page.locator(".md-search-result__item:nth-child(-n+3)")
        expect(first_three.locator(f"a[href*='{found}?h='][href*='{words[-4:]}']").first).to_be_visible(timeout=120_000)
    page.goto("use/queues.html")
    page.locator("article a[href$='mail_workers.py.html']").first.click()
    expect(page.locator("article pre")).to_contain_text("import", timeout=120_000)
    page.set_viewport_size(PHONE)
    for name in ("source/index.html", "reference/settings.html"):
        page.goto(name)
        assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]


def test_each_page_has_the_lists_tables_and_code_that_a_forge_shows(site: Path) -> None:
    """MkDocs' Markdown is not CommonMark: a list or a table can silently become a paragraph."""

    def elements(html: str) -> Counter[str]:
        return Counter(re.findall(r"<(li|ul|ol|td|pre|code|h\d|em|strong|img)\b", html))

    forge, differences = MarkdownIt().enable("table"), {}
    pages = {path.relative_to(ROOT / "docs"): path for path in (ROOT / "docs").rglob("*.md")}
    for place, path in (pages | {Path("source/ARCHITECTURE.md"): ROOT / "ARCHITECTURE.md"}).items():
        name = str(place.with_suffix(".html")).replace("README", "index")
        whole = (site / name).read_text(encoding="utf-8")
        assert not re.search(r'(src|<link [^>]*href)="(\w+:)?//', whole), name
        article = whole.partition("<article")[2].partition("</article")[0]
        assert not re.search(r"<td>.*\\\|", article), name
        built, meant = elements(article), elements(forge.render(path.read_text(encoding="utf-8")))
        if built != meant:
            differences[name] = f"lacks {dict(meant - built)}, adds {dict(built - meant)}"
    assert not differences, str(differences)
