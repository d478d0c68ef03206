"""Sends of typed values, beside an earlier commit in one run: `python -m bench.typed_sends --earlier COMMIT`.

Both clients run at once and take short turns on one node. A rate counts the client's CPU time, and a ratio is the
median over all pairs of turns, so other load on the machine matters little.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

from bench.harness import report
from bench.loads import typed_load
from logeion.testing import broker
from tests.harness.served import check_out


def rate(client: subprocess.Popen[str], *order: object) -> float:
    assert client.stdin and client.stdout
    print(json.dumps(order), file=client.stdin, flush=True)
    return float(client.stdout.readline())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--earlier", metavar="COMMIT", required=True)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--records", type=int, default=5000, help="in each turn")
    options = parser.parse_args()
    rows = []
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as stack:
        node = stack.enter_context(broker({"registry.port": "0"}))
        # With -c, Python imports the package from its working directory.
        command = [sys.executable, "-c", Path(typed_load.__file__).read_text(), node.bootstrap]
        clients = [
            stack.enter_context(
                subprocess.Popen(command, cwd=code, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            )
            for code in (Path(__file__).parents[1], check_out(options.earlier, Path(scratch) / "earlier"))
        ]
        for name in typed_load.VALUES:
            turns = [[rate(client, name, options.records) for client in clients] for _ in range(options.rounds)]
            rows.append([name, *map(median, zip(*turns, strict=True)), median(now / then for now, then in turns)])
    print(report.heading("Typed sends for each CPU second of the client"))
    print(report.table(["value", "now", options.earlier, "ratio"], rows))
    report.append("typed_sends", vars(options), rows)


if __name__ == "__main__":
    main()
