"""Measures the memory of `logeion produce --input csv` for a file, and for one with ten times its rows.

`python -m bench.csv_import` publishes 100,000 and a million typed rows, each file as one transaction. The run fails if
the larger file takes over a tenth more memory.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from pathlib import Path

from bench.harness import commands, report, systems

FLAGS = "--input csv --key-column order --type amount=number --transaction -o json"


def publish(bootstrap: str, file: Path, rows: int) -> tuple[int, float]:
    """The rows, and the command's peak MiB."""
    with file.open("w") as out:
        out.write("order;customer;amount\n")
        out.writelines(f"{n:010};customer {n % 997};{n % 500},50-\n" for n in range(rows))
    command = [sys.executable, "-m", "logeion", "produce", f"rows-{rows}", str(file), *FLAGS.split(), "-b", bootstrap]
    run = commands.measure(command)
    if run.exit_code or json.loads(run.output)["records"] != rows:
        sys.exit(f"the command has not published {rows} rows")
    return rows, run.peak_mib


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=1_000_000, help="of the larger file")
    rows = parser.parse_args().rows
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as name,
        systems.logeion(Path(name, "node"), flush="os") as node,
    ):
        small, large = (publish(node.bootstrap, Path(name, "rows.csv"), count) for count in (rows // 10, rows))
    print(report.heading("CSV import"))
    print(report.table(["rows", "peak MiB"], [list(small), list(large)]))
    sys.exit("the larger file takes more memory" if large[1] > 1.1 * small[1] else None)


if __name__ == "__main__":
    main()
