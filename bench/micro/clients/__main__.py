"""Compares the Python client with confluent-kafka and aiokafka. docs/internals/performance.md describes the shapes.

    python -m bench.micro.clients --shapes for send --clients logeion --trees /tmp/old --rounds 3

Each client has a process, and first runs each shape with a few records. Then the clients take turns, in reverse order
in every second round. The broker is one node with flush=os. A run whose only option is --trees also publishes its
figures, without those of the trees. If a client fails in a shape, the run goes on, and its result is only a trial.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
import time
from importlib.metadata import version
from pathlib import Path
from statistics import median

from bench.harness import report, results
from bench.harness.rounds import Figures, Rounds, parser_for
from bench.harness.systems import logeion
from bench.micro.clients.process import Measure, MeasurementError, client_process
from bench.micro.clients.shapes import AIOKAFKA, ALL_PEERS, COMPILED, CONFLUENT, FACTORS, PLAIN, SHAPES, Shape
from bench.micro.clients.topics import Topics
from logeion import builds
from tests.harness.tools import ROOT

STEP = "clients"
CLIENTS = PLAIN, COMPILED, *ALL_PEERS
# The share of a shape's records that warms a process up.
WARM = 0.02


def takes_part(client: str, shape: Shape) -> bool:
    if client == COMPILED:
        return shape.action.startswith("read") or shape.action in ("send", "send_with_callbacks")  # large batches
    return client in shape.peers or client not in ALL_PEERS


def measure_shape(shape: Shape, count: int, processes: dict[str, Measure], topics: Topics) -> Rounds:
    """A client that has failed has no rounds."""

    def measure(client: str, scale: float) -> Figures:
        scaled = shape.scaled(scale * FACTORS.get((client, shape.action), 1.0))
        if scaled.reads:
            topics.fill(scaled)
        figures = processes[client](scaled)
        if scaled.writes:
            topics.check_output(scaled)
        return figures

    rounds: Rounds = {client: [] for client in processes if takes_part(client, shape)}
    working = list(rounds)
    for number in range(count + 1):
        for client in working[:: 1 if number % 2 else -1]:
            try:
                figures = measure(client, 1.0 if number else WARM)
            except MeasurementError as error:
                print(f"{client} has failed in {shape.title}: {error}", file=sys.stderr, flush=True)
                working.remove(client)
                rounds[client].clear()
                topics.read_output()
            else:
                if number:
                    rounds[client].append({name: round(figures[name], 3) for name in shape.figures})
    return rounds


def measure_all(options: argparse.Namespace, checkouts: dict[str, Path]) -> dict[str, Rounds]:
    found = {}
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(
            tempfile.TemporaryDirectory(prefix="logeion-bench-", dir=os.environ.get("BENCH_DIR"))
        )
        bootstrap = stack.enter_context(logeion(Path(folder), flush="os")).bootstrap
        topics = stack.enter_context(contextlib.closing(Topics(bootstrap)))
        processes = {
            client: stack.enter_context(client_process(client, tree, bootstrap)) for client, tree in checkouts.items()
        }
        for name in options.shapes:
            began, shape = time.monotonic(), SHAPES[name].scaled(options.scale)
            found[name] = measure_shape(shape, options.rounds, processes, topics)
            for figure in shape.figures:
                said = ", ".join(f"{client} {spread(turns, figure)}" for client, turns in found[name].items())
                print(f"{name}, in {time.monotonic() - began:.1f} s, {figure}: {said}", file=sys.stderr, flush=True)
    return found


def spread(turns: list[Figures], figure: str) -> str | None:
    values = [turn[figure] for turn in turns]
    return "{} ({}-{})".format(*(report.show(pick(values)) for pick in (median, min, max))) if values else None


def table(found: dict[str, Rounds], clients: list[str]) -> str:
    """Each client's figures, and then the plain client's median as a share of the others'."""
    others = [client for client in clients if client not in (PLAIN, COMPILED)]
    rows = []
    for name, rounds in found.items():
        for figure in SHAPES[name].figures:
            medians = {client: median(turn[figure] for turn in turns) for client, turns in rounds.items() if turns}
            shares = [report.ratio(medians.get(PLAIN), medians.get(other)) for other in others]
            rows.append([f"{name}: {figure}", *(spread(rounds.get(client, []), figure) for client in clients), *shares])
    return report.table(["median (lowest-highest)", *clients, *(f"share of {other}" for other in others)], rows)


def failures(found: dict[str, Rounds]) -> list[str]:
    return [f"{client} in {name}" for name, rounds in found.items() for client, turns in rounds.items() if not turns]


def main() -> None:
    compiled = [COMPILED] if builds.choose_build().name == "compiled" else []
    parser = parser_for(__doc__)
    parser.set_defaults(rounds=7)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=list(SHAPES))
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=[PLAIN, *compiled, CONFLUENT, AIOKAFKA])
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the number of records")
    parser.add_argument(
        "--trees", type=Path, nargs="+", default=[], metavar="FOLDER", help="adds the plain client of each checkout"
    )
    options = parser.parse_args()
    if COMPILED in options.clients and not compiled:
        parser.error(f"--clients {COMPILED}: the build is {builds.choose_build()}; see `make compile`")
    checkouts = dict.fromkeys(options.clients, ROOT)
    for tree in map(Path.resolve, options.trees):
        if not (tree / "logeion").is_dir():
            parser.error(f"--trees: {tree} has no package logeion")
        checkouts[str(tree)] = tree
    parameters = {name: value for name, value in vars(options).items() if name != "trees"}
    as_published = all(value == parser.get_default(name) for name, value in parameters.items())
    origin = results.begin(results.STEPS[STEP] if as_published else "")
    found = measure_all(options, checkouts)
    print(report.heading(STEP), table(found, list(checkouts)), sep="\n", flush=True)
    parameters["versions"] = {client: version(client) for client in options.clients if client in ALL_PEERS}
    kept = {name: {client: rounds[client] for client in CLIENTS if client in rounds} for name, rounds in found.items()}
    if failures(kept):
        results.save(STEP, results.Result(origin, parameters, kept), "a client has failed")
    else:
        results.save_step(STEP, origin, parameters, kept)
    if failed := failures(found):
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
