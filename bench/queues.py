"""Compares the queues of Logeion and Apache Kafka in one run. `python -m bench.queues` has three parts.

rates: the jobs a second that 1, 16 and 100 workers accept from one partition, whose batches hold 100 jobs of 100 bytes.
A worker takes 1 job at a time, as our client does, or 500, as Kafka's clients do. Both brokers run throughout and take
turns. The same load warms them first: Kafka for --warm-seconds, Logeion for one second. The workers are those of
bench/loads/queue_go; the last cases have one worker of our blocking client, and one that sends a record for each job.
With `os` neither broker syncs,
which is Kafka's default. With `ack` both sync each acknowledgement, which is Logeion's default.

kills: the time from the `kill -9` of a worker until a waiting worker has its job. Both use our client.

memory: Logeion's processes together, after 16 workers have worked through 90 % of one million jobs, and of ten million.

The run fails below 0.8 of Kafka's rate with the same durability, above 1 s for a kill, and if memory grows by a tenth.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import logeion
from bench.harness import report
from bench.harness.processes import pss_bytes
from bench.harness.systems import SYSTEMS
from bench.loads.ordinary_load import go_program
from tests.harness import peers
from tests.harness.peers import Peer
from tests.harness.raw_client import RawClient, batch

TOPIC, BATCH_JOBS, JOB_BYTES = "jobs", 100, 100
WORKERS_SOURCE = Path(__file__).with_name("loads") / "queue_go"
PARTS = ("rates", "kills", "memory")
# By the flush: Logeion, and the Kafka with the same durability.
PAIRS = {"os": ("logeion-os", "kafka"), "ack": ("logeion-ack", "kafka-sync")}
PATIENCE_S = 60.0
OUR_CLIENT = {"our client, once": False, "our client with a send, once": True}
RATIO_MIN, HANDOVER_MAX_MS, GROWTH_MAX = 0.8, 1000.0, 1.1
# A worker that takes one job, and never ends it.
HOLDER = """
import sys, logeion
with logeion.connect(sys.argv[1]) as client:
    print(client.queue(sys.argv[2], group=sys.argv[2], safe=False).poll(None).offset, flush=True)
    sys.stdin.read()
"""


@contextlib.contextmanager
def started(system: str) -> Iterator[Peer]:
    """A broker with the empty topic. Kafka writes the jobs without syncs, which only shortens the preparation."""
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        kafka = system.startswith("kafka")
        with SYSTEMS[system](Path(folder), **({"libs": peers.QUEUES_LIBS} if kafka else {})) as peer:
            with logeion.connect(peer.bootstrap) as client:
                client.admin.create_topic(TOPIC, partitions=1, configs={"flush.messages": str(2**62)} if kafka else {})
            yield peer


def fill(peer: Peer, jobs: int) -> None:
    with RawClient(peer.bootstrap) as client:
        client.produce_many(TOPIC, 1, batch(BATCH_JOBS, bytes(JOB_BYTES)), jobs // BATCH_JOBS, in_flight=50)


def rate(peer: Peer, workers: int, take: int, backlog: int, seconds: float) -> float:
    """The jobs a second of a new group."""
    group = f"bench-{uuid.uuid4().hex[:8]}"
    with logeion.connect(peer.bootstrap) as client:
        client.admin.alter_queue(group, set_values={"share.auto.offset.reset": "earliest"})
    flags = {"bootstrap": peer.bootstrap, "topic": TOPIC, "group": group, "workers": workers, "take": take}
    flags |= {"backlog": backlog, "seconds": seconds}
    command = [str(go_program(WORKERS_SOURCE)), *(f"-{name}={value}" for name, value in flags.items())]
    return float(subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=3 * PATIENCE_S + seconds).stdout)


def rates(brokers: dict[str, Peer], options: argparse.Namespace) -> Iterator[tuple[str, str, float]]:
    """The case, the system and the jobs a second of each measurement."""
    for peer in brokers.values():
        fill(peer, options.backlog)
        # Only a JVM gets faster with time.
        warm_s = options.warm_seconds if peer.name == "Apache Kafka" else min(options.warm_seconds, 1.0)
        for take in sorted(options.take, reverse=True):
            until = time.monotonic() + warm_s
            while (left_s := until - time.monotonic()) > 0:
                rate(peer, 16, take, options.backlog, left_s)
    for _, take, workers in itertools.product(range(options.rounds), options.take, options.workers):
        for system, peer in brokers.items():
            found = rate(peer, workers, take, options.backlog, options.seconds)
            print(f"{system}, {workers} workers take {take}: {found:.0f} jobs a second", file=sys.stderr, flush=True)
            yield f"{workers} workers take {take}", system, found
    for (case, sends), (system, peer) in itertools.product(OUR_CLIENT.items(), brokers.items()):
        yield case, system, rate_of_our_client(peer, options.seconds, sends=sends)


def rate_of_our_client(peer: Peer, seconds: float, *, sends: bool) -> float:
    with logeion.connect(peer.bootstrap) as client, client.producer() as producer:
        began, group = 0.0, f"ours-{uuid.uuid4().hex[:8]}"
        client.admin.create_topic(group, partitions=1)
        for done, job in enumerate(client.queue(TOPIC, group=group)):
            with job:
                if sends:
                    producer.send(group, job.value)
                began = began or time.monotonic()
            if (spent_s := time.monotonic() - began) >= seconds:
                return done / spent_s
    raise RuntimeError("the queue has stopped")


def handovers_ms(peer: Peer, kills: int) -> Iterator[float]:
    name = "kills"
    with logeion.connect(peer.bootstrap) as client, client.producer() as producer:
        client.admin.create_topic(name, partitions=1)
        queue = client.queue(name, group=name, safe=False)
        for _ in range(kills):
            producer.send(name, b"job")
            command = [sys.executable, "-c", HOLDER, peer.bootstrap, name]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
                assert holder.stdout is not None
                offset = int(holder.stdout.readline())
                if queue.poll(0.2) is not None:
                    raise RuntimeError("two workers have the same job")
                holder.kill()
                killed = time.monotonic()
                job = queue.poll(PATIENCE_S)
                yield (time.monotonic() - killed) * 1000
            if job is None or job.offset != offset:
                raise RuntimeError(f"the job of the killed worker did not come: {job}")
            job.accept().result(PATIENCE_S)


def memory_mib(backlogs: list[int]) -> dict[int, float]:
    found = {}
    with started("logeion-os") as peer, logeion.connect(peer.bootstrap) as client:
        for before, backlog in itertools.pairwise([0, *backlogs]):
            fill(peer, backlog - before)
            rate(peer, 16, 500, backlog, 10 * PATIENCE_S)
            # A worker holds a job, so that the queue's actor runs.
            with client.queue(TOPIC, group="memory") as queue:
                if queue.poll(PATIENCE_S) is None:
                    raise RuntimeError("no job came")
                found[backlog] = pss_bytes(peer.process.pid) / 2**20
    return found


def print_rates(found: dict[str, dict[str, list[float]]], flushes: list[str]) -> None:
    pairs = [PAIRS[flush] for flush in flushes] + [("logeion-ack", "kafka")] * (len(set(flushes)) == 2)
    systems = [system for flush in flushes for system in PAIRS[flush]]
    rows = []
    for case, measured in found.items():
        medians = {system: report.median(measured[system]) for system in systems}
        rows.append(
            [case, *medians.values(), *(report.ratio(medians[ours], medians[theirs]) for ours, theirs in pairs)]
        )
    print(report.table(["jobs a second", *systems, *map(" / ".join, pairs)], rows), end="\n\n")


def misses(result: dict[str, Any]) -> Iterator[str]:
    for (case, measured), (ours, theirs) in itertools.product(result["rates"].items(), PAIRS.values()):
        found = report.ratio(report.median(measured[ours]), report.median(measured[theirs]))
        if case not in OUR_CLIENT and found is not None and found < RATIO_MIN:
            yield f"{case}: {ours} has {found:.2f} of the rate of {theirs}"
    if (longest := max(result["kills"].get("logeion-ack", [0.0]))) > HANDOVER_MAX_MS:
        yield f"a killed worker's job took {longest:.0f} ms"
    if (sizes := list(result["memory"].values())) and sizes[-1] > GROWTH_MAX * sizes[0]:
        yield f"memory grew from {sizes[0]:.0f} to {sizes[-1]:.0f} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--flush", nargs="+", choices=PAIRS, default=list(PAIRS))
    parser.add_argument("--no-kafka", action="store_true", help="measure only Logeion")
    parser.add_argument("--workers", nargs="+", type=int, default=[1, 16, 100])
    parser.add_argument("--take", nargs="+", type=int, default=[1, 500], help="the most jobs in one fetch")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0, help="for each case, or until the backlog ends")
    parser.add_argument("--warm-seconds", type=float, default=20.0, help="for Kafka, for each --take (default 20)")
    parser.add_argument("--backlog", type=int, default=2_000_000, help="the jobs for the rates")
    parser.add_argument("--kills", type=int, default=7)
    parser.add_argument("--backlogs", nargs="+", type=int, default=[10**6, 10**7], help="the jobs for the memory")
    options = parser.parse_args()
    if not options.no_kafka:
        peers.FRAMEWORKS["queues"]()
    result: dict[str, Any] = {part: {} for part in PARTS}
    for flush in options.flush if {"rates", "kills"} & {*options.parts} else ():
        with contextlib.ExitStack() as stack:
            systems = PAIRS[flush][:1] if options.no_kafka else PAIRS[flush]
            brokers = {system: stack.enter_context(started(system)) for system in systems}
            for case, system, found in rates(brokers, options) if "rates" in options.parts else ():
                result["rates"].setdefault(case, {each: [] for pair in PAIRS.values() for each in pair})
                result["rates"][case][system].append(found)
            for system, peer in brokers.items():
                if "kills" in options.parts and system in ("logeion-ack", "kafka"):
                    result["kills"][system] = list(handovers_ms(peer, options.kills))
    if "memory" in options.parts:
        result["memory"] = memory_mib(options.backlogs)
    print(report.heading("Queues"))
    if result["rates"]:
        print_rates(result["rates"], options.flush)
    if rows := [[system, report.median(times), max(times)] for system, times in result["kills"].items()]:
        print(report.table(["a killed worker's job", "median ms", "longest ms"], rows), end="\n\n")
    if result["memory"]:
        print(report.table(["backlog", "MiB"], list(result["memory"].items())))
    if missed := list(misses(result)):
        sys.exit(f"missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
