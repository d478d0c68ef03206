"""Compares `pip install .` and `make demo` with an earlier commit, each in a fresh clone of what is committed.

Each run has an empty compile cache and an empty pip cache. The exit code is 1 if a limit is missed.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.harness.tools import ROOT

# The script, what counts, the earlier commit, and the largest share of its figure. ../venv is new and empty.
STEPS = {
    "pip": ("../venv/bin/pip install --quiet .", "CPU", "c1e7f95c", 0.15),
    "demo": ("make demo", "wall", "302745f6", 0.5),
}


def seconds(commit: str, script: str) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        clone = Path(folder, "clone")
        subprocess.run(["git", "clone", "--quiet", "--no-checkout", ROOT, clone], check=True)
        subprocess.run(["git", "checkout", "--quiet", "--detach", commit], cwd=clone, check=True)
        subprocess.run([sys.executable, "-m", "venv", Path(folder, "venv")], check=True)
        variables = os.environ | {"LOGEION_BUILD": "", "XDG_CACHE_HOME": f"{folder}/cache"}
        before, began = sum(os.times()[2:4]), time.monotonic()
        subprocess.run(["bash", "-o", "pipefail", "-c", script], cwd=clone, env=variables, check=True)
        return {"CPU": sum(os.times()[2:4]) - before, "wall": time.monotonic() - began}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.first_use", description=__doc__)
    parser.add_argument("--earlier", metavar="COMMIT")
    parser.add_argument("--only", choices=STEPS)
    options, missed = parser.parse_args(), False
    for name in [options.only] if options.only else STEPS:
        script, kind, usual, limit = STEPS[name]
        now, earlier = (seconds(commit, script)[kind] for commit in ("HEAD", options.earlier or usual))
        print(f"{name}: {now:.0f} s of {kind} time, earlier {earlier:.0f} s: {now / earlier:.2f} (limit {limit})")
        missed |= now / earlier > limit
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
