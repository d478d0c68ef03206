"""Whether a saturated cluster only slows down: `python -m bench.saturated`.

Three nodes with default settings share one core. Producers of librdkafka send to 48 partitions as fast as their small
buffers allow, half of them in transactions, and a group reads along. Afterwards, under the same load, one node is
stopped with SIGSTOP, and the time until its partitions have other leaders is taken.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

from bench.harness import report
from tests.harness.cluster import Cluster
from tests.harness.histories import create_topic

TOPIC, PARTITIONS = "saturated", 48
VALUE = bytes(500)
BUFFERED, IN_TRANSACTION = 2_000, 500
# The load goes on for so long after the node is stopped.
AFTER_S = 20.0
LOGGED = {
    "fencings": r"node \d+ is fenced",
    "ISR changes": r"asks for the ISR",
    "timed-out transactions": r"has timed out and is aborted",
    "quorum elections": r"leads the metadata quorum",
}


def produce(bootstrap: str, name: str, count_until: float) -> Counter[str]:
    """Sends until ``AFTER_S`` after that time, and counts until then. ``name`` is a transactional id, or empty."""
    counts = Counter[str]()

    def count(what: str) -> None:
        counts[what] += time.monotonic() < count_until

    def delivered(error: KafkaError | None, _: object) -> None:
        count("failed deliveries" if error else "delivered")

    settings = {"bootstrap.servers": bootstrap, "queue.buffering.max.messages": BUFFERED, "log_level": 2}
    producer = Producer({**settings, "enable.idempotence": True} | ({"transactional.id": name} if name else {}))
    if name:
        producer.init_transactions()
    while time.monotonic() < count_until + AFTER_S:
        if name:
            producer.begin_transaction()
        for _ in range(IN_TRANSACTION):
            while len(producer) >= BUFFERED and time.monotonic() < count_until + AFTER_S:
                producer.poll(0.05)
            with contextlib.suppress(BufferError):
                producer.produce(TOPIC, VALUE, os.urandom(8), on_delivery=delivered)
        if name:
            try:
                producer.commit_transaction()
            except KafkaException:
                count("failed transactions")
                break
            count("transactions")
    producer.purge()
    return counts


def consume(bootstrap: str, count_until: float) -> Counter[str]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": TOPIC, "auto.offset.reset": "earliest"})
    consumer.subscribe([TOPIC])
    read = 0
    while time.monotonic() < count_until:
        read += sum(not message.error() for message in consumer.consume(1_000, 0.5))
    consumer.close()
    return Counter(read=read)


def logged(cluster: Cluster) -> Counter[str]:
    text = cluster.log.read_text()
    return Counter({name: len(re.findall(pattern, text)) for name, pattern in LOGGED.items()})


def replace(cluster: Cluster, node: int) -> float | None:
    """Stop this node; the seconds until it leads nothing any more, or None."""
    began = time.monotonic()
    cluster.pause_node(node)
    while time.monotonic() < began + AFTER_S:
        if all(partition.leader not in (node, -1) for partition in cluster.view(1).partitions.values()):
            return time.monotonic() - began
        time.sleep(0.2)
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--producers", type=int, default=16)
    parser.add_argument("--log", type=Path, help="keep the cluster's log in this file")
    options = parser.parse_args()
    cores = os.sched_getaffinity(0)
    with contextlib.ExitStack() as stack:
        cluster = Cluster(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-"))), 3)
        stack.callback(cluster.destroy)
        os.sched_setaffinity(0, {min(cores)})
        cluster.start()
        os.sched_setaffinity(0, cores - {min(cores)} or cores)
        create_topic(cluster.bootstrap, TOPIC, PARTITIONS, 3, {"retention.bytes": str(1 << 27)})
        before, until = logged(cluster), time.monotonic() + options.minutes * 60
        pool = stack.enter_context(ThreadPoolExecutor(options.producers + 1))
        names = [f"t{number}" if number % 2 else "" for number in range(options.producers)]
        clients = [pool.submit(produce, cluster.bootstrap, name, until) for name in names]
        clients.append(pool.submit(consume, cluster.bootstrap, until))
        time.sleep(until - time.monotonic())
        counts = Counter({"failed deliveries": 0, "failed transactions": 0})
        counts.update(logged(cluster))
        counts.subtract(before)
        counts["restarts"] = sum(row["restarts"] for node in cluster.nodes for row in cluster.rows(node))
        replaced_s = replace(cluster, 3)
        cluster.resume_all()
        for client in clients:
            counts.update(client.result())
        if options.log:
            options.log.write_text(cluster.log.read_text())
    result = {**counts, "stopped node replaced after s": replaced_s}
    print(report.heading(f"Three nodes on one core, {options.producers} producers"))
    print(report.table([f"in {options.minutes:g} minutes", ""], list(result.items())))


if __name__ == "__main__":
    main()
