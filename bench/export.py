"""Measures the memory and speed of `logeion export`, and checks its files with DuckDB.

`python -m bench.export` commits eleven million JSON orders of 100 bytes to four partitions, between aborted
transactions. Five exports into one folder get kill -9 while they write a file. A sixth one writes the rest, which is at
least ten million records. The run fails unless each process stays under 300 MiB, and the folder has each committed
order once.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path

from bench.harness import report, systems
from tests.harness import exports
from tests.harness.raw_client import RawClient

TOPIC, PARTITIONS, LIMIT_MIB = "orders", 4, 300


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=10_000_000, help="for the last export")
    parser.add_argument("--kills", type=int, default=5)
    options = parser.parse_args()
    extra, kills = options.records // 10, options.kills
    count = options.records + extra
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as name:
        folder = Path(name, "out")
        with systems.logeion(Path(name, "node"), flush="os") as node:
            with RawClient(node.bootstrap) as client:
                client.create_topic(TOPIC, PARTITIONS)
            aborted = exports.publish(node.bootstrap, TOPIC, count, min(50_000, count // 20))
            export = partial(exports.export, node.bootstrap, TOPIC, folder)
            # Each killed run finishes a file. Together they take about half of the extra records.
            small = ("--file-records", str(extra // (2 * kills + 1)))
            runs = [export(*small, kill_at_files=files + 1) for files in range(kills)]
            runs.append(last := export())
        faults = exports.faults(folder, count)
    if (codes := [run.exit_code for run in runs]) != [-signal.SIGKILL] * kills + [0]:
        faults.append(f"the exports have ended with {codes}")
    if last.records < options.records:
        faults.append(f"the last export has written only {last.records} records")
    if (peak_mib := max(run.peak_mib for run in runs)) >= LIMIT_MIB:
        faults.append(f"an export has taken {peak_mib:.0f} MiB")
    figures = {
        "committed": count,
        "aborted": aborted,
        "kills": kills,
        "records of the last run": last.records,
        "per CPU second": last.records / last.cpu_seconds,
        "peak MiB": peak_mib,
        "faults": len(faults),
    }
    print(report.heading("Export"))
    print(report.table(list(figures), [list(figures.values())]))
    sys.exit("\n".join(faults) or None)


if __name__ == "__main__":
    main()
