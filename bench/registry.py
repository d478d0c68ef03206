"""Measures the schema registry: the load of many schemas, and what monstrous schemas do to its other clients.

`python -m bench.registry` needs an idle machine, and ends with 1 if a limit is passed. Three nodes get 20,000 schemas
of about 1 KB, each in a batch of its own, as registrations write them.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from confluent_kafka import Producer

from bench.harness import report
from bench.loads.load import quantile
from bench.loads.numbered import Numbered
from logeion.actors.registry.records import Content, Version
from logeion.actors.registry.replica import CONFIGS
from logeion.testing import Cluster
from tests.harness.polling import until
from tests.harness.registry import Rest, attempt, record

TOPIC, WITHIN_S = "_schemas", 120.0
LOAD_S, MEMORY_MIB = 3.0, 150
# The limits for a refusal, and for the longest wait of a producer's record or of a reader meanwhile.
REFUSAL_S, BYSTANDER_MS = 6.0, 100.0
VERSIONS, PHASE_S = 10, 3.0

Rows = list[list[object]]


def schema(number: int) -> str:
    return record(f"Event{number}", *(f"field_number_{field}" for field in range(20)))


def fill(cluster: Cluster, count: int) -> None:
    cluster.topic(name=TOPIC, configs={name: str(value) for name, value in CONFIGS.items()})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.num.messages": 1, "acks": "all"})
    for number in range(count):
        content = Content("AVRO", schema(number))
        version = Version(
            f"topic-{number // VERSIONS}-value", number % VERSIONS + 1, number + 1, content.guid(), content
        )
        key, value = version.to_record()
        producer.produce(TOPIC, value, key)
    if producer.flush(WITHIN_S):
        raise RuntimeError("the schemas were not written in time")


def peak_mib(pid: int) -> float:
    """The most that the process has held, with all pages that it shares."""
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def loads(cluster: Cluster, count: int) -> Rows:
    """The time from a kill until a node finds the last schema, and confirms that there is no further one."""
    rows: Rows = []
    writer = cluster.leader(TOPIC)
    for what, node, actor in (
        ("a registry, from the writer", writer % 3 + 1, ("registry", writer % 3 + 1)),
        ("the writer, from the log", writer, ("registry", writer)),
        ("the writer, beside its old copy", writer, (f"partition/{TOPIC}-0", writer)),
    ):
        for each in cluster.nodes:
            until(partial(is_loaded, Rest(cluster.registry_url(each)), count), WITHIN_S)
        victim, began = cluster.actor(*actor), time.monotonic()
        cluster.kill(victim)
        until(partial(is_loaded, Rest(cluster.registry_url(node)), count), WITHIN_S, pause_s=0.01)
        took = time.monotonic() - began
        peak = max(peak_mib(cluster.actor("registry", each).pid) for each in cluster.nodes)
        rows.append([what, took, peak, "ok" if took < LOAD_S and peak < MEMORY_MIB else "PAST A LIMIT"])
    return rows


def is_loaded(rest: Rest, count: int) -> bool:
    answers = (attempt(partial(rest.ask, "GET", f"/schemas/ids/{number}")) for number in (count + 1, count))
    return [answer and answer.code for answer in answers] == [40403, 200]


def monsters(rest: Rest) -> Iterator[tuple[str, dict[str, str] | None]]:
    yield "nothing", None
    yield "size: 1.5 MiB", {"schema": json.dumps({"type": "int", "doc": "x" * 1_500_000})}
    yield "depth: 100,000", {"schema": "[" * 100_000 + "]" * 100_000}
    alternatives = [{"anyOf": [{"minimum": at}, {"maximum": -at}]} for at in range(41)]
    rest.register("monster", json.dumps({"allOf": alternatives}), schemaType="JSON")
    yield "time: 2^40 alternatives", {"schema": json.dumps({"allOf": alternatives[1:]}), "schemaType": "JSON"}


def refusals(cluster: Cluster) -> Rows:
    """Each monster is sent again and again to the writer's node, beside a producer and a reader of that registry."""
    cluster.wait_healthy(WITHIN_S)
    rest, topic, stop = Rest(cluster.registry_url(cluster.leader(TOPIC))), cluster.topic(), threading.Event()
    reads: list[tuple[float, float]] = []

    def read() -> None:
        # The space makes the registry look for another spelling, as it does for a producer that starts.
        questions = (("GET", "/schemas/ids/1"), ("POST", "/subjects/topic-0-value", {"schema": f" {schema(0)}"}))
        while not stop.wait(0.01):
            began = time.monotonic()
            rest.ok(*questions[len(reads) % 2])
            reads.append((began, (time.monotonic() - began) * 1000))

    phases = []
    with Numbered(cluster.bootstrap, topic, 1, 200) as load, ThreadPoolExecutor(1) as thread:
        reader = thread.submit(read)
        try:
            until(lambda: len(reads) > 2 and load.waits, WITHIN_S)
            for what, body in monsters(rest):
                began, longest = time.monotonic(), 0.0
                while (sent := time.monotonic()) < began + PHASE_S:
                    if (
                        body is not None
                        and (answer := rest.ask("POST", "/subjects/monster/versions", body)).code != 42209
                    ):
                        raise RuntimeError(f"{what}: {answer}")
                    longest = max(longest, time.monotonic() - sent)
                    time.sleep(0.05)
                phases.append((what, longest, began, time.monotonic()))
        finally:
            stop.set()
    reader.result()
    load.check()
    rows: Rows = []
    for what, longest, began, ended in phases:
        waits, asked = load.waits_between(began, ended), [ms for at, ms in reads if began <= at < ended]
        good = longest < REFUSAL_S and max(waits + asked) < BYSTANDER_MS
        figures = [quantile(waits, 0.99), max(waits), quantile(asked, 0.99), max(asked)]
        rows.append([what, longest * 1000, *figures, "ok" if good else "PAST A LIMIT"])
    return rows


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--schemas", type=int, default=20_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch:
        cluster = Cluster(Path(scratch), {"registry.port": "0"})
        cluster.start()
        try:
            fill(cluster, options.schemas)
            loaded, refused = loads(cluster, options.schemas), refusals(cluster)
        finally:
            cluster.stop()
    print(report.heading(f"{options.schemas:,} schemas after a kill"))
    print(report.table(["who loads", "seconds", "peak MiB", "verdict"], loaded))
    head = ["monster", "refused in ms", "producer p99 ms", "longest", "reader p99 ms", "longest", "verdict"]
    print(f"\n{report.table(head, refused)}")
    return int(any(row[-1] != "ok" for row in loaded + refused))


if __name__ == "__main__":
    sys.exit(main())
