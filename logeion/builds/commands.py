"""Runs the programs of a build."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from logeion.builds import BuildError

COMMAND_S = 1800


def run(what: str, work: Path, *command: str, **variables: str) -> str:
    """Returns the output. If the command fails, prints the output and raises BuildError."""
    try:
        done = subprocess.run(
            command,
            cwd=work,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            timeout=COMMAND_S,
        )
    except subprocess.TimeoutExpired:
        raise BuildError(f"{what} has not ended within {COMMAND_S} s") from None
    if done.returncode:
        print(done.stdout, end="", file=sys.stderr, flush=True)
        raise BuildError(f"{what} has failed")
    return done.stdout
