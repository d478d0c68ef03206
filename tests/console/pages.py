"""What a person does with a page of the console in Chromium."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from playwright.sync_api import Browser, Locator, Page, expect

from logeion.testing.clusters import Cluster
from tests.harness.command import run_logeion

expect.set_options(timeout=30_000)

# What Chromium logs for each refused request, and for a page without TLS at another host than localhost.
EXPECTED = ("Failed to load resource", "The Cross-Origin-Opener-Policy header has been ignored")
MARKUP = """"><img src=x onerror=alert(1)><script>alert(1)</script>&amp;?#%"""


@contextmanager
def watched(browser: Browser, url: str, **options: Any) -> Iterator[Page]:
    """A new page. A script error, an alert or a violation of the security policy fails the test."""
    faults: list[object] = []
    page = browser.new_page(base_url=url, **{"timezone_id": "UTC", **options})
    page.on("pageerror", lambda error: faults.append(error))
    page.on("dialog", lambda dialog: (faults.append(dialog.message), dialog.dismiss()))
    page.on("console", lambda line: line.text.startswith(EXPECTED) or faults.append(line.text))
    try:
        yield page
    finally:
        page.close()
    assert not faults, faults


@contextmanager
def slow_move(cluster: Cluster, name: str = "") -> Iterator[str]:
    """A topic of 4 MB that moves to another node, under a throttle until the block ends."""
    topic = cluster.topic(replication_factor=1, name=name)
    for _ in range(40):
        cluster.produce(topic, os.urandom(100_000))
    reassign = ("cluster", "reassign", "-b", cluster.bootstrap)
    begun = run_logeion(*reassign, topic, "--to", str(cluster.leader(topic) % 3 + 1), "--throttle", "50kB/s")
    assert begun.returncode == 0, begun.stderr
    try:
        yield topic
    finally:
        run_logeion(*reassign, "--unthrottle")


def visit(page: Page, place: str) -> None:
    """Opens a page of the loaded console. Nothing of the page before is left when this returns."""
    page.evaluate("hash => { history.pushState(null, '', hash); dispatchEvent(new Event('hashchange')) }", f"#/{place}")


def row(page: Page, text: str) -> Locator:
    return page.locator("tbody tr", has_text=text).first


def control(within: Page | Locator, name: str) -> Locator:
    link = within.get_by_role("link", name=name, exact=True)
    return link.or_(within.get_by_role("button", name=name, exact=True))


def click(page: Page, *names: str) -> None:
    for name in names:
        control(page, name).first.click()


def fill(page: Page, fields: Mapping[str, str | bool]) -> None:
    """Fills the open form. Each field is found by its label."""
    for label, value in fields.items():
        field = page.locator("dialog").get_by_label(label, exact=True).locator("visible=true")
        if isinstance(value, bool):
            field.set_checked(value)
        elif field.evaluate("field => field.tagName") == "SELECT":
            field.select_option(label=value)
        else:
            field.fill(value)


def submit(page: Page) -> None:
    page.locator("dialog .buttons button").last.click()


def log_in(page: Page, user: str, password: str) -> None:
    control(page.locator("header"), "Log in").click()
    fill(page, {"User": user, "Password": password})
    submit(page)
    expect(page.locator("header .user")).to_have_text(user)


def open_token_link(page: Page, token: str) -> None:
    """Waits until the page has taken the token: an open page reads its address only in a later event."""
    page.goto(f"/#token={token}")
    page.wait_for_url(lambda url: token not in url)
