"""MkDocs' hooks, which make a site of pages that are written to be read as plain files."""

from __future__ import annotations

import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
IMAGES = (".png", ".svg")
# Code is matched too, so that nothing in it counts as a link.
LINK = re.compile(r"(`+).*?\1|(?<=\]\()(?P<path>[^)\s#:]+)(?=[)#])", re.DOTALL)
ITEM = re.compile(r"(`+).*?\1|(?<=[^\n]\n)(?= *- )", re.DOTALL)
# Weights in the search. The API has many short headings, which would else win every search for a common word.
BOOSTS = {"design/": 0.2, "internals/": 0.2, "source/": 0.2, "reference/python/": 0.2}
UNSEARCHED = "---\nsearch:\n  exclude: true\n---\n"


def on_config(config: MkDocsConfig) -> None:
    """The navigation is the headings and lists of docs/README.md."""
    config.nav = entries = [{"Contents": "README.md"}]
    for line in (DOCS / "README.md").read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            config.nav.append({line[3:]: (entries := [])})
        elif row := re.match(r"- \[(.+?)\]\((.+?)\)", line):
            entries.append({row[1]: place((DOCS / row[2]).resolve())})


def place(path: Path) -> str:
    """A file's path in the site. Source files and folders become pages."""
    name = path.relative_to(DOCS) if path.is_relative_to(DOCS) else "source" / path.relative_to(ROOT)
    return str(name) if path.suffix in (".md", *IMAGES) else f"{name}.md"


def as_page(path: Path) -> str:
    if path.suffix == ".md":
        return path.read_text(encoding="utf-8")
    text = "\n".join(sorted(os.listdir(path))) if path.is_dir() else path.read_text(encoding="utf-8")
    return f"{UNSEARCHED}# `{path.relative_to(ROOT)}`\n\n`````{path.suffix[1:]}\n{text}\n`````\n"


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds each file of the repository that a page links to, so that the site needs no forge."""
    waiting = [(DOCS / file.src_uri, file) for file in files.documentation_pages()]

    def relink(link: re.Match[str]) -> str:
        if not link["path"] or not (target := (path.parent / link["path"]).resolve()).exists():
            return link[0]
        if place(target) not in files.src_uris:
            content = target.read_bytes() if target.suffix in IMAGES else as_page(target)
            added = File.generated(config, place(target), content=content, inclusion=InclusionLevel.NOT_IN_NAV)
            files.append(added)
            if target.suffix == ".md":
                waiting.append((target, added))
        return os.path.relpath(place(target), Path(file.src_uri).parent)

    while waiting:
        path, file = waiting.pop()
        file.content_string = LINK.sub(relink, file.content_string)


def on_page_markdown(markdown: str, **_: object) -> str:
    """MkDocs can miss a list item that has no blank line before it."""
    return ITEM.sub(lambda found: found[0] or "\n", markdown)


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Sets the page's weight. In a table's code, a forge needs a backslash before a bar."""
    for prefix, boost in BOOSTS.items():
        if page.file.src_uri.startswith(prefix):
            page.meta.setdefault("search", {"boost": boost})
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
