"""The garbage collections that a command's process leaves out."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

COMMAND = """
import atexit, gc, sys
from logeion.cli.main import main
usual = gc.get_threshold()

@atexit.register
def report():
    print(gc.get_freeze_count() > 1000)
    gc.collect()
    print(gc.get_threshold() == usual and not gc.callbacks)

main()
"""
MODULE = """
import msgspec, os

class Order(msgspec.Struct):
    id: int

class Cycle:
    def __del__(self, write=os.write):
        write(1, b"finalised\\n")

cycle = Cycle()
cycle.itself = cycle
"""


def test_a_command_skips_its_last_collections_and_puts_off_only_its_first() -> None:
    done = subprocess.run([sys.executable, "-c", COMMAND, "--version"], capture_output=True, text=True, check=True)
    assert done.stdout.split()[-2:] == ["True", "True"]


def test_the_objects_of_a_users_module_are_finalised(tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(MODULE)
    command = [sys.executable, "-m", "logeion", "schema", "check", "orders-value", "app:Missing"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert "finalised" in done.stdout, done.stderr
