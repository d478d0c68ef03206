"""The client's integration tests against Tansu."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest

from tests.harness.peers import TANSU_VENV
from tests.harness.tools import ROOT, require_file

pytestmark = pytest.mark.release

FILES = ("test_broker", "test_sync", "test_subscriber", "test_compat", "test_guide")


@pytest.mark.timeout(600)
def test_the_clients_tests_pass_on_tansu() -> None:
    require_file(TANSU_VENV / "fetched.txt", "make tools")
    # Most of it waits for Tansu's groups, so it waits for several at once.
    tests = [f"tests/client/{name}.py" for name in FILES]
    command = [sys.executable, "-m", "tests.harness.peers", "run", "tansu", "--", sys.executable, "-m", "pytest"]
    command += ["-q", "-n", "4", "-p", "no:cacheprovider", *tests]
    strict = os.environ | {"LOGEION_REQUIRE_ALL": "1"}
    done = subprocess.run(command, cwd=ROOT, env=strict, capture_output=True, text=True, timeout=590)
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]
    passed = re.search(r"(\d+) passed", done.stdout)
    assert passed is not None and int(passed[1]) >= 26, done.stdout[-2000:]
