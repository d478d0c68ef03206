"""Measures the memory and speed of `logeion export`, and checks its files with DuckDB.

`python -m bench.export` commits ten million JSON orders of 100 bytes to four partitions, between aborted transactions.
One export runs undisturbed. Another one gets kill -9 several times while it writes a file, and is started again.
The run fails unless each process stays under 300 MiB, and both folders have each committed order once.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from pathlib import Path

from bench.harness import report, systems
from tests.harness import exports
from tests.harness.raw_client import RawClient

TOPIC, PARTITIONS, LIMIT_MIB = "orders", 4, 300


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=10_000_000)
    parser.add_argument("--kills", type=int, default=5)
    options = parser.parse_args()
    count = options.records
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as name:
        whole, killed = Path(name, "whole"), Path(name, "killed")
        with systems.logeion(Path(name, "node"), flush="os") as node:
            with RawClient(node.bootstrap) as client:
                client.create_topic(TOPIC, PARTITIONS)
            aborted = exports.publish(node.bootstrap, TOPIC, count, min(50_000, count // 20))
            runs = [exports.export(node.bootstrap, TOPIC, whole)]
            # Three files for each kill, so that the kills are spread over the partitions.
            small = ("--file-records", str(count // (3 * options.kills + 3)))
            for files in [*range(2, 2 + 2 * options.kills, 2), None]:
                runs.append(exports.export(node.bootstrap, TOPIC, killed, *small, kill_at_files=files))
        faults = [f"{folder.name}: {fault}" for folder in (whole, killed) for fault in exports.faults(folder, count)]
        size = sum(file.stat().st_size for file in whole.glob("*.parquet"))
    if (codes := [run.exit_code for run in runs]) != [0, *[-signal.SIGKILL] * options.kills, 0]:
        faults.append(f"the exports have ended with {codes}")
    if (peak_mib := max(run.peak_mib for run in runs)) >= LIMIT_MIB:
        faults.append(f"an export has taken {peak_mib:.0f} MiB")
    figures = {
        "committed records": count,
        "aborted records": aborted,
        "records a second": count / runs[0].seconds,
        "peak MiB": peak_mib,
        "MiB of Parquet": size / 2**20,
        "kills": options.kills,
        "faults": len(faults),
    }
    report.append("export", vars(options), figures)
    print(report.heading("Export"))
    print(report.table(list(figures), [list(figures.values())]))
    sys.exit("\n".join(faults) or None)


if __name__ == "__main__":
    main()
