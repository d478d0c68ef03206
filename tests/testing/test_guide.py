"""The programs of docs/use/testing.md are run as they stand there."""

from __future__ import annotations

import re

import pytest

from logeion.testing import Cluster, Fault
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier

pytest_plugins = ["pytester"]


def test_the_guides_programs_pass(pytester: pytest.Pytester) -> None:
    guide = (ROOT / "docs/use/testing.md").read_text(encoding="utf-8")
    programs = re.findall(r"^```python\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    (settings,) = re.findall(r"^```ini\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    assert len(programs) == 7
    pytester.makepyfile(**{f"test_{number}": program for number, program in enumerate(programs)})
    pytester.makeini(settings)
    done = pytester.runpytest_subprocess("-q", "-p", "no:cacheprovider", timeout=220)
    done.assert_outcomes(passed=7)


def test_the_guides_text_names_methods_that_there_are() -> None:
    names = re.findall(r"`\.(\w+)\(", (ROOT / "docs/use/testing.md").read_text(encoding="utf-8"))
    assert names
    assert [name for name in names if not hasattr(Cluster, name) and not hasattr(Fault, name)] == []
