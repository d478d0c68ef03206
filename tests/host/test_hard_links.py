"""A node refuses a file system without hard links before it takes a record."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

WITHOUT_LINKS = """
import errno, os, runpy

def link(*_, **__):
    raise OSError(errno.EPERM, os.strerror(errno.EPERM))

os.link = link
runpy.run_module("logeion", run_name="__main__")
"""


@pytest.mark.second_tier
@pytest.mark.parametrize("nodes", ["1", "3"])
def test_a_start_without_hard_links_is_refused(tmp_path: Path, nodes: str) -> None:
    words = ["up", "-n", nodes, "--port", "0", "--admin-port", "0", "--data", str(tmp_path)]
    done = subprocess.run([sys.executable, "-c", WITHOUT_LINKS, *words], capture_output=True, text=True, timeout=120)
    assert done.returncode == 1 and "has no hard links" in done.stderr
