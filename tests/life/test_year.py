"""A node with default settings and a small shop live through 13 months. ``year.py`` has the story."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.hosts.clock import Clock, library
from tests.harness.tools import ROOT, missing

pytestmark = pytest.mark.second_tier


@pytest.mark.timeout(600)
def test_pauses_and_restarts_of_a_year_cost_no_record_and_repeat_none(tmp_path: Path) -> None:
    if library() is None:
        missing("libfaketime is not installed; try: apt-get install libfaketime")
    path = os.pathsep.join(filter(None, [str(ROOT / "tests/hosts/site"), os.environ.get("PYTHONPATH")]))
    environment = os.environ | Clock(tmp_path / "clock").environment() | {"PYTHONPATH": path}
    command = [sys.executable, "-m", "tests.life.year", str(tmp_path)]
    subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=570)
