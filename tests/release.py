"""The long checks before a release. The newest result of each target is kept in bench/results, with its commit.

    make release-check [PARTS="sim stream-kills"]

A part is a group of make targets, or one of these targets. A failure does not keep the others from running.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Sequence

from bench.harness import report, results
from bench.harness.release_parts import PARTS
from tests.harness.tools import ROOT


def main(names: Sequence[str]) -> int:
    known = {target: [target] for targets in PARTS.values() for target in targets} | PARTS
    if unknown := [name for name in names if name not in known]:
        print(f"no such part: {', '.join(unknown)}; the parts are {', '.join(sorted(known))}", file=sys.stderr)
        return 2
    # Variables of make's command line, such as SEEDS=100, reach each target by MAKEFLAGS.
    given = re.findall(r"(?:\\.|\S)+", os.environ.get("MAKEFLAGS", "").partition("-- ")[2])
    variables = [variable for variable in given if not variable.startswith("PARTS=")]
    trial = next((f"{variable} changes the run" for variable in variables if not variable.startswith("SEED=")), None)
    rows = []
    for target in dict.fromkeys(target for name in names or PARTS for target in known[name]):
        began, origin = time.monotonic(), results.begin(" ".join(["make", target, *variables]))
        # `make matrix` has PARTS of its own.
        code = subprocess.call(["make", target, "PARTS="], cwd=ROOT, env=os.environ | {"LOGEION_REQUIRE_ALL": "1"})
        seconds = round(time.monotonic() - began)
        results.save(f"release-{target}", results.Result(origin, {}, {"passed": not code, "seconds": seconds}), trial)
        rows.append([target, "FAILED" if code else "passed", seconds])
    print(report.table([f"commit {report.commit()}", "result", "seconds"], rows))
    return int(any("FAILED" in row for row in rows))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
