"""Measures the published tables: `make bench`, or `make bench STEPS="start failover"` for some of them.

Each step saves its own result, and a failure does not keep the later steps from running.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Sequence

from bench.harness import cloud_disks, report, results, sigterm
from logeion import builds
from tests.harness.tools import ROOT

NEED_CLOUD_DISK = ("cloud-disk", "old-pauses")


def obstacle(names: Sequence[str]) -> str | None:
    """Why these steps would publish nothing."""
    if unknown := [name for name in names if name not in results.STEPS]:
        return f"no such step: {', '.join(unknown)}; the steps are {', '.join(results.STEPS)}"
    if report.changed_since("HEAD"):
        return "the code differs from its commit: commit it, or make a trial such as `python -m bench.ordinary`"
    if settings := results.settings():
        return f"the tables are of the default settings: unset {' '.join(settings)}"
    needing = [name for name in names or results.STEPS if name in NEED_CLOUD_DISK]
    if needing and (reason := cloud_disks.obstacle()):
        others = " ".join(name for name in results.STEPS if name not in NEED_CLOUD_DISK)
        return f'the step {needing[0]} cannot run: {reason}. For the other steps: make bench STEPS="{others}"'
    if builds.choose_build().name != "compiled":
        return f"the tables are of the compiled build, but this one is {builds.choose_build()}: see `make compile`"
    return None


def main(names: Sequence[str]) -> int:
    if reason := obstacle(names):
        print(reason, file=sys.stderr)
        return 2
    # A step cleans up after itself, and this process must not kill it meanwhile.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(sigterm.STATUS))
    rows = []
    for command in [*(results.STEPS[name] for name in names or results.STEPS), "python -m bench.figures"]:
        print(command, flush=True)
        began = time.monotonic()
        with subprocess.Popen([sys.executable, *command.split()[1:]], cwd=ROOT) as step:
            try:
                code = step.wait()
            finally:
                step.terminate()
        rows.append([command, "FAILED" if code else "done", round(time.monotonic() - began)])
    print(report.table(["step", "result", "seconds"], rows))
    return int(any("FAILED" in row for row in rows))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
