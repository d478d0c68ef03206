"""Compares this checkout with an earlier commit in one run: pauses, large batches, transactions and queues.

`python -m bench.beside c6cf3d73` runs short forms of bench.pauses, compare, transactions and queues, on one node at the
default flush. Each measurement has a new node. The two systems alternate, and so does the one that begins a round. The
table has the medians of the rounds, with the lowest and the highest round. Needs Go.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench import compare, pauses, queues, transactions
from bench.harness import report, systems
from bench.harness.processes import cpu_seconds
from bench.harness.rounds import Figures
from bench.loads.load import RECORD_BYTES
from tests.harness.peers import Peer
from tests.harness.raw_client import RawClient
from tests.harness.served import check_out
from tests.harness.tools import ROOT

BACKLOG = 1_000_000
WARM_S = 0.3


def pause(fault: str, code: Path, options: argparse.Namespace) -> Figures:
    return {"pause p50 ms": pauses.measure(fault, options.faults, code)["p50 ms"]}


def on_a_node(load: Callable[[Peer, argparse.Namespace], Figures], code: Path, options: argparse.Namespace) -> Figures:
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        with systems.logeion(Path(folder), flush="ack", code=code) as peer:
            return load(peer, options)


def batches(peer: Peer, options: argparse.Namespace) -> Figures:
    records = options.mb * 1_000_000 // RECORD_BYTES
    return compare.throughput(peer, peer.log.parent, records, 0, 1)


def commits(peer: Peer, options: argparse.Namespace) -> Figures:
    with RawClient(peer.bootstrap) as client:
        client.create_topic(transactions.TOPIC, transactions.PARTITIONS)
    command = transactions.CLIENTS["confluent"](peer.bootstrap, transactions.TOPIC, "1")
    found: Figures = {}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        for shape in (transactions.SHAPES[0], transactions.SHAPES[-1]):
            run = partial(transactions.run, load, partial(cpu_seconds, peer.process.pid), shape)
            run(WARM_S)
            for name, figure in zip(transactions.FIGURES, run(options.seconds), strict=True):
                found[f"{shape[0]} over {shape[1]}, {name}"] = figure
    return found


def jobs(peer: Peer, options: argparse.Namespace) -> Figures:
    with RawClient(peer.bootstrap) as client:
        client.create_topic(queues.TOPIC, 1)
    queues.fill(peer, BACKLOG)
    return {
        f"16 workers take {take}, jobs/s": queues.rate(peer, 16, take, BACKLOG, options.seconds) for take in (1, 500)
    }


PARTS = {
    **{fault: partial(pause, fault) for fault in pauses.FAULTS},
    "batches": partial(on_a_node, batches),
    "transactions": partial(on_a_node, commits),
    "queues": partial(on_a_node, jobs),
}


def spread(rounds: list[float]) -> str:
    return f"{report.show(report.median(rounds))} ({report.show(min(rounds))} to {report.show(max(rounds))})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("earlier", metavar="COMMIT")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--faults", type=int, default=12, help="in a round of pauses (default 12)")
    parser.add_argument("--mb", type=int, default=500, help="in a round of large batches (default 500)")
    parser.add_argument("--seconds", type=float, default=1.0, help="for a case of transactions or queues (default 1)")
    options = parser.parse_args()
    print(report.heading(f"Beside {options.earlier}"), flush=True)
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        codes = {"now": ROOT, "earlier": check_out(options.earlier, Path(scratch) / "earlier")}
        # Else only the earlier commit might start its processes without cached bytecode.
        folders = [code / room for code in codes.values() for room in ("logeion", "actors", "client")]
        subprocess.run([sys.executable, "-m", "compileall", "-q", *folders], check=True)
        for part in options.parts:
            found: dict[str, dict[str, list[float]]] = {}
            for number in range(options.rounds):
                for system in sorted(codes, reverse=bool(number % 2)):
                    for name, figure in PARTS[part](codes[system], options).items():
                        found.setdefault(name, {key: [] for key in codes})[system].append(figure)
            report.append("beside", vars(options) | {"parts": [part]}, found)
            rows = [
                [name, *map(spread, rounds.values()), report.ratio(*map(report.median, rounds.values()))]
                for name, rounds in found.items()
            ]
            print(report.table([part, *codes, "now / earlier"], rows), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
