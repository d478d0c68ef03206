"""Counts the Python calls and the system calls for each batch, in the gateway and the workers of all nodes.

`python -m bench.ordinary_counts` runs the load twice: with bench/call_meter in the node's processes, then under strace.
All that these processes do is counted, also the fetches of the two groups. Functions written in C are not.

Counting slows a node, and a saturated node does more at a time, so its counts for each batch fall. The default rate is
therefore low. `--load steps` does not depend on speed at all: a fixed script of requests, each after the answers to the
one before. tests/cluster/test_calls.py puts a ceiling on its calls.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path

from bench.harness import report
from bench.loads.ordinary_load import Load, flaw, load_named, ready_clients
from bench.loads.ordinary_steps import ready_steps
from tests.harness.actors import Processes
from tests.harness.cluster import PATIENT, Cluster, running_cluster
from tests.harness.command import ANSWER_S
from tests.harness.histories import create_topic
from tests.harness.polling import until
from tests.harness.served import check_out
from tests.harness.tools import ROOT

# By the kind of process, and the name of what was called.
Counts = dict[str, Counter[str]]
Meter = Callable[[Cluster], AbstractContextManager[Counts]]
KINDS = ("gateway", "worker")
PRODUCT = "logeion/"


def watched(node: Cluster) -> dict[int, str]:
    """The processes on the way of a batch, and their kinds. A worker with one actor has the title of that actor."""
    processes = Processes()
    kinds = {actor.pid: actor.kind for actor in processes.actors(processes.below(node.root()))}
    rows = [row for number in node.nodes for row in node.rows(number)]
    workers = {row["pid"]: "worker" for row in rows if row["kind"] in ("partition", "replica", "coordinator")}
    return {pid: kind for pid, kind in (kinds | workers).items() if pid and kind in KINDS}


@contextlib.contextmanager
def python_calls(node: Cluster) -> Iterator[Counts]:
    """The calls within the context, known at its end. The names of the product's functions begin with PRODUCT."""
    kinds = watched(node)
    package = f"{node.environment['PYTHONPATH'].split(os.pathsep)[0]}/{PRODUCT}"

    def so_far() -> Counts:
        found: Counts = {kind: Counter() for kind in KINDS}
        for pid, kind in kinds.items():
            numbers = memoryview((node.folder / f"{pid}.counts").read_bytes()).cast("Q")
            for line in (node.folder / f"{pid}.names").read_text().split("\n")[:-1]:
                place, file, function = line.split("\t")
                name = file.replace(package, PRODUCT) if file.startswith(package) else Path(file).name
                found[kind][f"{name}:{function}"] += numbers[int(place)]
        return found

    counts: Counts = {}
    before = so_far()
    yield counts
    counts |= {kind: calls - before[kind] for kind, calls in so_far().items()}


@contextlib.contextmanager
def system_calls(node: Cluster) -> Iterator[Counts]:
    """The system calls of all threads within the context, known at its end."""
    kinds = watched(node)
    counts: Counts = {kind: Counter() for kind in KINDS}
    with contextlib.ExitStack() as stack:
        for pid in kinds:
            command = ["strace", "-f", "-c", "-U", "name,calls", "-o", f"{node.folder}/{pid}", "-p", str(pid)]
            said = node.folder / f"{pid}.log"
            with said.open("w") as log:
                strace = stack.enter_context(subprocess.Popen(command, stderr=log))
            stack.callback(strace.send_signal, signal.SIGINT)
            if "attached" not in until(lambda said=said: said.read_text().rpartition("\n")[0], ANSWER_S):
                raise RuntimeError(said.read_text())
        yield counts
    for pid, kind in kinds.items():
        for name, calls in map(str.split, (node.folder / str(pid)).read_text().splitlines()):
            if calls.isdigit() and name != "total":
                counts[kind][name] += int(calls)


@contextlib.contextmanager
def ready_load(load: Load, node: Cluster, seconds: float) -> Iterator[Callable[[], int]]:
    """A function that makes the load and returns the number of its batches."""
    create_topic(node.bootstrap, load.topic, load.partitions, len(node.nodes))
    with ready_clients(load, node.bootstrap, seconds) as clients:

        def run() -> int:
            result = clients.run()
            if why := flaw(load, result):
                print(f"The node did not keep up, so these counts depend on its speed: {why}.")
            return int(result["batches"])

        yield run


def count(
    meter: Meter,
    folder: Path,
    flush: str,
    load: Load | None = None,
    seconds: float = 0.0,
    code: Path = ROOT,
    nodes: int = 1,
) -> dict[str, dict[str, float]]:
    """The calls for each batch on a new node, by kind of process and name, most first. No load means the steps."""
    paths = [code, ROOT / "bench/harness/call_meter"] if meter is python_calls else [code]
    environment = PATIENT | {
        "PYTHONPATH": os.pathsep.join(map(str, paths)),
        "PYTHONSAFEPATH": "1",
        "CALLS_FOLDER": str(folder),
        "LOGEION_STORAGE__FLUSH": flush,
        # Two workers would race each other with their answers.
        "LOGEION_NODE__WORKERS": "2" if load else "1",
    }
    if meter is python_calls:
        environment["LOGEION_BUILD"] = "plain"  # the meter sees no compiled call
    with running_cluster(folder, nodes, environment=environment) as node:
        ready = ready_load(load, node, seconds) if load else ready_steps(node.bootstrap)
        with ready as run, meter(node) as counts:
            batches = run()
    return {kind: {name: calls / batches for name, calls in counts[kind].most_common()} for kind in KINDS}


def of_product(calls: dict[str, float]) -> float:
    """The sum over the product's own functions."""
    return sum((each for name, each in calls.items() if name.startswith(PRODUCT)), 0.0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", default="200", help="records a second (default 200), waiting or steps; also 200+480")
    parser.add_argument("--nodes", type=int, default=1, help="with as many replicas; not for the steps")
    parser.add_argument("--flush", choices=("os", "ack"), default="ack")
    parser.add_argument("--seconds", type=float, default=10.0, help="of each of the two runs (default 10)")
    parser.add_argument("--earlier", metavar="COMMIT", help="count this commit instead of the working tree")
    parser.add_argument("--top", type=int, default=0, help="also list this number of the most frequent calls")
    options = parser.parse_args()
    try:
        load = None if options.load == "steps" else load_named(options.load)
    except ValueError as error:
        parser.error(f"--load: {error}")
    if not load and options.nodes > 1:
        parser.error("--nodes: the steps need one node")
    if load and (load.tls or load.librdkafka or load.acls or load.searched):
        parser.error("--load: only a rate or `waiting` can be counted, and of the variants only 480")
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        code = check_out(options.earlier, Path(scratch) / "earlier") if options.earlier else ROOT
        python, system = (
            count(meter, Path(scratch) / meter.__name__, options.flush, load, options.seconds, code, options.nodes)
            for meter in (python_calls, system_calls)
        )
    columns = ["Python calls", "of the product", "system calls"]
    sums = {kind: [sum(python[kind].values()), of_product(python[kind]), sum(system[kind].values())] for kind in KINDS}
    sums["both"] = [sum(column) for column in zip(*sums.values(), strict=True)]
    print(report.heading(f"Calls of {options.earlier or 'Logeion'}, load {options.load}, flush={options.flush}"))
    print(report.table(["for each batch", *columns], [[kind, *row] for kind, row in sums.items()]))
    for kind in KINDS if options.top else ():
        for title, calls in (("Python calls", python), ("system calls", system)):
            print("\n" + report.table([f"{kind}: {title}", "a batch"], list(calls[kind].items())[: options.top]))


if __name__ == "__main__":
    main()
