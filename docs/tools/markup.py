"""Pieces of Markdown that read the same in a forge and on the site."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from textwrap import dedent


def code(text: object) -> str:
    return f"`{text}`" if text != "" else ""


def fenced(text: str, language: str = "python") -> str:
    return f"```{language}\n{text}\n```"


def inline(text: str) -> str:
    """A paragraph of a docstring or a help text. Outside code, what Markdown would swallow is escaped."""
    parts = text.replace("``", "`").split("`")
    parts[::2] = [re.sub(r"[\\*]|(?<![^\W_])_", r"\\\g<0>", part).replace("<", "&lt;") for part in parts[::2]]
    return "`".join(parts)


def prose(docstring: str) -> str:
    """A whole docstring. An indented paragraph is Python, and one after click's mark keeps its lines."""
    blocks = []
    for block in docstring.split("\n\n"):
        if block.startswith("\b"):
            blocks.append(fenced(dedent(block[2:]), "text"))
        else:
            blocks.append(fenced(dedent(block)) if block.startswith("    ") else inline(block))
    return "\n\n".join(blocks).replace("```\n\n```python\n", "\n")


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table without its empty columns; nothing if it has no rows."""
    columns = [(title, "---", *cells) for title, *cells in zip(head, *rows, strict=True) if any(cells)]
    lines = ([" ".join(cell.split()).replace("|", "\\|") for cell in row] for row in zip(*columns, strict=True))
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def anchor(heading: str) -> str:
    return "#" + re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def span(low: float, high: float | None, *, low_open: bool = False) -> str:
    """A range in words. The ends of a 64-bit integer count as no limit."""
    if low == -(2**63):
        return "any integer"
    if high in (None, 2**63 - 1):
        return f"above {low}" if low_open else f"{low} or more"
    return f"{'above ' * low_open}{low} to {high}"
