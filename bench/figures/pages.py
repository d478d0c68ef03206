"""Puts each table between its `<!-- figures: NAME -->` and `<!-- /figures -->`."""

from __future__ import annotations

import re
from collections.abc import Callable

from bench.figures import ci, clients, faults, speed, width
from bench.figures.text import Results
from tests.harness.tools import ROOT

PAGES = [ROOT / "README.md", ROOT / "docs/internals/performance.md", ROOT / "docs/internals/reliability.md"]
PAGES += [ROOT / "CONTRIBUTING.md"]
# Each function returns its paragraphs, or none if its results are missing.
TABLES: dict[str, Callable[[Results], list[str]]] = speed.TABLES | clients.TABLES | width.TABLES | faults.TABLES
TABLES |= ci.TABLES
BLOCK = re.compile(r"<!-- figures: (\S+) -->(?:(?!<!-- figures).)*?<!-- /figures -->", re.DOTALL)


def block(name: str, found: Results) -> str:
    if name not in TABLES:
        raise ValueError(f"no such table: {name}; the tables are {', '.join(TABLES)}")
    return "\n\n".join(TABLES[name](found)) or "No result is published."


def filled(page: str, found: Results) -> str:
    """The page with the tables of these results."""
    text, count = BLOCK.subn(
        lambda at: f"<!-- figures: {at[1]} -->\n\n{block(at[1], found)}\n\n<!-- /figures -->", page
    )
    if count != page.count("<!-- figures"):
        raise ValueError("a table must begin with `<!-- figures: NAME -->`, and end with `<!-- /figures -->`")
    return text
