"""Commands against a real broker, as a shell runs them."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from tests.harness.command import run_logeion


def logeion(bootstrap: str, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
    return run_logeion(*arguments, "-b", bootstrap, given=given, timeout=40)


def as_json(bootstrap: str, *arguments: str) -> Any:
    done = logeion(bootstrap, *arguments, "-o", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)
