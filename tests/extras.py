"""`make test` installs only the extra `test`. So its tests cannot import what `dev` adds, even if that is installed."""

from __future__ import annotations

import configparser
import re
import sys

import pytest

from tests.harness.tools import ROOT
from tests.tiers import FIRST_TIER


class Refusal:
    def __init__(self) -> None:
        setup = configparser.ConfigParser(interpolation=None)
        setup.read(ROOT / "setup.cfg")
        added = re.findall(r"^[\w-]+", setup["options.extras_require"]["dev"], re.MULTILINE)
        self.modules = {name.lower().replace("-", "_") for name in added}

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name in self.modules:
            advice = "import it inside a test of the second tier, or move it to the extra `test` in setup.cfg"
            raise ModuleNotFoundError(f"`make test` does not install {name}: {advice}", name=name)


def pytest_configure(config: pytest.Config) -> None:
    if config.option.markexpr == FIRST_TIER:
        sys.meta_path.insert(0, Refusal())
