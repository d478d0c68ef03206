"""Compares the CPU time of commands, databases, dead letters, tracing and streams with that of a peer for each.

    python -m bench.width --rows consume-avro redrive --sizes large --rounds 3

docs/internals/performance.md#around-the-core has the method. It needs kcat, Debian's PostgreSQL and `make tools`. If a
row fails, the others go on, and the result is only a trial.
"""

from __future__ import annotations

import compileall
import os
import sys
import time
import traceback
from importlib.metadata import version

import pytest

from bench.figures import pages
from bench.harness import report, results
from bench.harness.rounds import parser_for
from bench.width.rows import ROWS, SIZES, measure_row
from logeion import builds
from tests.harness.peers import ENVIRONMENTS
from tests.harness.tools import ROOT

STEP = "width"


def main() -> None:
    parser = parser_for(__doc__)
    parser.set_defaults(rounds=5)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS), metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--sizes", nargs="+", choices=SIZES, default=list(SIZES), help="small is a tenth of large")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies both sizes")
    options = parser.parse_args()
    os.environ[builds.VARIABLE] = "plain"
    origin = results.begin()
    # An installation has its bytecode. Otherwise the first round would pay for the compiler.
    for folder in "actors", "client", "logeion", "bench/width":
        compileall.compile_dir(ROOT / folder, quiet=1)
    uses = {}
    for name in options.rows:
        began = time.monotonic()
        print(name, file=sys.stderr, flush=True)
        try:
            uses[name] = measure_row(ROWS[name], options.sizes, options.rounds, options.scale)
        except Exception, pytest.skip.Exception:  # the harness reports a missing tool as a skip
            traceback.print_exc()
        print(f"{name} has taken {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)
    versions = {name: version(name) for name in ("confluent-kafka", "fastavro", "psycopg", "pyarrow")}
    versions["Quix Streams"] = ENVIRONMENTS["quixstreams"].partition("==")[2]
    result = results.Result(origin, vars(options) | {"versions": versions}, uses)
    print(report.heading(STEP), pages.block(STEP, {STEP: result}), sep="\n", flush=True)
    if failed := [name for name in options.rows if name not in uses]:
        results.save(STEP, result, "a row has failed")
        sys.exit(f"failed: {', '.join(failed)}")
    results.save_step(STEP, origin, result.parameters, uses)


if __name__ == "__main__":
    main()
