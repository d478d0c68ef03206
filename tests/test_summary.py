"""The last lines of a failed run name the test, and the exception in a node's log."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import summary
from tests.harness.tools import ROOT

LOG = """INFO before
Traceback (most recent call last):
  File "dial.py", line 7, in connect
    raise error
ConnectionRefusedError: no listener
INFO afterwards
"""
TEST = """
import pytest
from tests.harness.command import Command

@pytest.fixture
def node(tmp_path):
    command = Command(tmp_path)
    command.log.write_text("INFO fine")
    command.must_have_no_traceback()
    yield command
    command.must_have_no_traceback()

def test(node):
    node.log.write_text(%r)
"""


@pytest.mark.second_tier
def test_the_last_lines_in_ci_name_the_test_and_the_exception(tmp_path: Path, pytestconfig: pytest.Config) -> None:
    assert pytestconfig.pluginmanager.is_registered(summary)
    (tmp_path / "test_node.py").write_text(TEST % LOG)
    command = [sys.executable, "-m", "pytest", "-ra", "-p", "tests.summary", "-p", "xdist.plugin", "-n", "1"]
    command += ["-p", "tests.folder_times", "--durations", "1"]
    settings = {"CI": "1", "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | settings, capture_output=True, text=True)
    *report, line, counts = done.stdout.splitlines()
    assert "1 passed, 1 error" in counts
    assert re.search(r"seconds by folder =+\n +[\d.]+ s +1 tests  \.\n", done.stdout)
    assert line.startswith("ERROR test_node.py::test - AssertionError: ConnectionRefusedError: no listener (File ")
    assert "INFO before" in "".join(report) and "INFO afterwards" in "".join(report)
