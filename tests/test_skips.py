"""No way around a test is green where all tests are required."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests import skips
from tests.harness.tools import ROOT

LISTED, REASON = skips.ALLOWED[0][0].removesuffix("::"), skips.ALLOWED[0][1]
EXPECTED = "@pytest.mark.xfail\ndef test_expected(): assert False"
WAYS = {
    "test_call.py": "def test(): pytest.skip('no')",
    "test_mark.py": "@pytest.mark.skipif(True, reason='no')\ndef test(): pass",
    "test_fixture.py": "@pytest.fixture\ndef tool(): pytest.skip('no')\ndef test(tool): pass",
    "test_module.py": "pytest.importorskip('not_installed')",
    "test_no_cases.py": "@pytest.mark.parametrize('case', [])\ndef test(case): pass",
    "test_expected.py": EXPECTED,
    "test_not_listed.py": f"def test(): pytest.skip({REASON!r})",
    LISTED: f"def test_listed(): pytest.skip({REASON!r})\ndef test_other_reason(): pytest.skip('no')",
}


def run(folder: Path, files: dict[str, str], required: str, *flags: str) -> tuple[int, str]:
    """The exit code and the counts of a run of these files."""
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"import pytest\n{text}\n")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.skips", "--continue-on-collection-errors", *flags]
    command.append(f"--basetemp={folder / '.temporary'}")  # else it deletes the directories of earlier runs
    settings = {"LOGEION_REQUIRE_ALL": required, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    settings["PYTEST_ADDOPTS"] = ""
    done = subprocess.run(command, cwd=folder, env=os.environ | settings, capture_output=True, text=True)
    return done.returncode, done.stdout.splitlines()[-1].partition(" in ")[0]


@pytest.mark.second_tier
@pytest.mark.parametrize("flags", [(), ("-p", "xdist.plugin", "-n", "1")], ids=["one process", "xdist"])
def test_only_a_listed_test_may_skip_and_only_for_its_reason(tmp_path: Path, flags: tuple[str, ...]) -> None:
    assert run(tmp_path, WAYS, "1", *flags) == (1, "4 failed, 1 skipped, 4 errors")


def test_an_expected_failure_alone_fails_the_run(tmp_path: Path) -> None:
    assert run(tmp_path, {"test_expected.py": EXPECTED}, "1") == (1, "1 failed")


def test_skips_are_skips_unless_all_is_required(tmp_path: Path) -> None:
    assert run(tmp_path, WAYS, "") == (0, "8 skipped, 1 xfailed")


def test_this_suite_is_judged_and_the_list_names_its_files(pytestconfig: pytest.Config) -> None:
    assert pytestconfig.pluginmanager.is_registered(skips)
    assert [test for test, _ in skips.ALLOWED if not (ROOT / test.partition("::")[0]).exists()] == []
