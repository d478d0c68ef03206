"""The examples of the operators' manual."""

from __future__ import annotations

import re

from tests.harness.tools import ROOT

PATHS = [*sorted(ROOT.glob("docs/operate/*.md")), ROOT / "docs/reference/http-api.md"]
PAGES = {path.name: path.read_text(encoding="utf-8") for path in PATHS}


def example(page: str, heading: str) -> str:
    """The first block of commands below this heading."""
    return re.findall(rf"^#+ {re.escape(heading)}\n.*?^```sh\n(.*?)^```", PAGES[page], re.S | re.M)[0]
