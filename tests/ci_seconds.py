"""Runs `.ci/run`, and keeps the seconds of each step and of each folder of tests in bench/results.

    make ci-seconds

Only a run that passes is published. In a new clone, the seconds include the downloads, as in CI.
"""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections import Counter

from bench.harness import results
from tests.harness.tools import ROOT

STEP = re.compile(r"^== (.+) took (\d+) s$", re.MULTILINE)
FOLDER = re.compile(r"^ *([\d.]+) s +\d+ tests  (\S+)$", re.MULTILINE)


def parse_seconds(output: str) -> dict[str, dict[str, int]]:
    """A folder's seconds are the sum of all steps that print them."""
    folders = Counter[str]()
    for seconds, folder in FOLDER.findall(output):
        folders[folder] += round(float(seconds))
    return {
        "steps": {step: int(seconds) for step, seconds in STEP.findall(output)},
        "folders": dict(folders.most_common()),
    }


def main() -> int:
    began, origin, lines = time.monotonic(), results.begin("make ci-seconds", "compiled"), []
    with subprocess.Popen([ROOT / ".ci/run"], stdout=subprocess.PIPE, text=True, errors="replace") as run:
        for line in run.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
    figures = {"seconds": round(time.monotonic() - began), **parse_seconds("".join(lines))}
    results.save("ci-seconds", results.Result(origin, {}, figures), "the run failed" if run.returncode else None)
    return run.returncode


if __name__ == "__main__":
    sys.exit(main())
