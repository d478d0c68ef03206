"""The programs of docs/use/testing.md are run as they stand there."""

from __future__ import annotations

import re

import pytest

from logeion.testing import Broker, Cluster
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier

pytest_plugins = ["pytester"]


def test_the_guides_programs_pass(pytester: pytest.Pytester) -> None:
    guide = (ROOT / "docs/use/testing.md").read_text(encoding="utf-8")
    programs = re.findall(r"^```python\n(.*?)^```", guide, re.MULTILINE | re.DOTALL)
    (settings,) = re.findall(r"^ *```ini\n(.*?)^ *```", guide, re.MULTILINE | re.DOTALL)
    assert len(programs) == 8
    pytester.makepyfile(**{f"test_{number}": program for number, program in enumerate(programs)})
    pytester.makeini("\n".join(line[2:] for line in settings.splitlines()))
    done = pytester.runpytest_subprocess("-q", "-p", "no:cacheprovider", timeout=220)
    done.assert_outcomes(passed=8)


def test_the_guides_tables_name_what_there_is() -> None:
    guide = (ROOT / "docs/use/testing.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| (`\..*?) \|", guide, re.MULTILINE)
    names = [name for row in rows for name in re.findall(r"`\.(\w+)", row)]
    assert len(names) > 10
    assert [name for name in names if name not in ("bootstrap",) and not hasattr(Cluster, name)] == []
    calls = re.findall(r"logeion_broker\.(\w+)", guide)
    assert [name for name in calls if name != "bootstrap" and not hasattr(Broker, name)] == []
