"""The examples of the operators' manual."""

from __future__ import annotations

import re

from tests.harness.tools import ROOT

PAGES = {path.name: path.read_text(encoding="utf-8") for path in sorted((ROOT / "docs/operate").glob("*.md"))}


def example(page: str, heading: str) -> str:
    """The first block of commands below this heading."""
    return re.findall(rf"^#+ {re.escape(heading)}\n.*?^```sh\n(.*?)^```", PAGES[page], re.S | re.M)[0]
