"""Whether a saturated cluster only slows down: `python -m bench.saturated`.

Three nodes with default settings share one core. Producers of librdkafka send to 48 partitions as fast as their small
buffers allow, half of them in transactions, and a group reads along. `--busy-loops 30` leaves each node a 33rd of
that core. Afterwards, under the same load, a worker and then a whole node are stopped with SIGSTOP, and the time until
each is replaced is taken. At the end the topic is read. The run fails if an acknowledged record is missing, if a
healthy actor was killed, or if the stopped worker was not.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from array import array
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from bench.harness import report
from logeion.host import signal_on_parent_exit
from tests.harness.cluster import Cluster
from tests.harness.histories import create_topic

TOPIC, PARTITIONS = "saturated", 48
VALUE = bytes(500)
BUFFERED, IN_TRANSACTION = 2_000, 500
# How long the stopped worker, and then the stopped node, may stay in place.
REPLACE_S = 60.0
LOGGED = {
    "kills": r"killing |is killed|was killed by signal",
    "fencings": r"node \d+ is fenced",
    "ISR changes": r"asks for the ISR",
    "timed-out transactions": r"has timed out and is aborted",
    "quorum elections": r"leads the metadata quorum",
}


def produce(bootstrap: str, name: str, count_until: float, stop: Event, promised: array[int]) -> Counter[str]:
    """Sends until ``stop``, and counts until that time. ``name`` is a transactional id, or empty.

    ``promised`` gets the partition, offset and key of each record that was acknowledged, or committed.
    """
    counts = Counter[str]()
    acknowledged = array("q") if name else promised

    def count(what: str) -> None:
        counts[what] += time.monotonic() < count_until

    def delivered(error: KafkaError | None, message: Message) -> None:
        count("failed deliveries" if error else "delivered")
        if not error:
            acknowledged.extend((message.partition(), message.offset(), int.from_bytes(message.key())))

    settings = {"bootstrap.servers": bootstrap, "queue.buffering.max.messages": BUFFERED, "log_level": 2}
    producer = Producer({**settings, "enable.idempotence": True} | ({"transactional.id": name} if name else {}))
    if name:
        producer.init_transactions()
    while not stop.is_set():
        if name:
            producer.begin_transaction()
        for _ in range(IN_TRANSACTION):
            while len(producer) >= BUFFERED and not stop.is_set():
                producer.poll(0.05)
            with contextlib.suppress(BufferError):
                producer.produce(TOPIC, VALUE, os.urandom(7), on_delivery=delivered)
        if name:
            try:
                producer.commit_transaction()
            except KafkaException:
                count("failed transactions")
                break
            count("transactions")
            promised.extend(acknowledged)
            del acknowledged[:]
    producer.purge()
    return counts


def missing(bootstrap: str, promises: list[array[int]]) -> int:
    """How many of these records are not at their offsets."""
    settings = {"bootstrap.servers": bootstrap, "group.id": "audit", "enable.partition.eof": True}
    consumer, lost = Consumer(settings | {"isolation.level": "read_uncommitted"}), 0
    for partition in range(PARTITIONS):
        keys = {
            offset: key
            for promised in promises
            for number, offset, key in zip(promised[::3], promised[1::3], promised[2::3], strict=True)
            if number == partition
        }
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING)])
        while (message := consumer.poll(REPLACE_S)) is not None and not message.error():
            if keys.get(message.offset()) == int.from_bytes(message.key()):
                del keys[message.offset()]
        lost += len(keys)
    consumer.close()
    return lost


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


def seconds_until(condition: Callable[[], bool]) -> float | None:
    """None if the condition is not met within ``REPLACE_S``."""
    began = time.monotonic()
    while time.monotonic() < began + REPLACE_S:
        with contextlib.suppress(OSError):
            if condition():
                return time.monotonic() - began
        time.sleep(0.2)
    return None


def replace_worker(cluster: Cluster) -> float | None:
    """Stop a worker of node 1; the seconds until it has been killed, and another one runs."""
    before = cluster.actors("worker", node=1)
    cluster.pause(before[0])

    def replaced() -> bool:
        pids = {worker.pid for worker in cluster.actors("worker", node=1)}
        return before[0].pid not in pids and len(pids) >= len(before)

    return seconds_until(replaced)


def replace_node(cluster: Cluster) -> float | None:
    """Stop node 3; the seconds until it leads nothing any more."""
    cluster.pause_node(3)
    return seconds_until(lambda: all(state.leader not in (3, -1) for state in cluster.view(1).partitions.values()))


def busy_loop(core: int) -> subprocess.Popen[bytes]:
    """Each loop has a session of its own, as each node has: Linux shares a core between sessions first."""
    command = [sys.executable, "-ISc", "while True: pass"]
    loop = subprocess.Popen(command, start_new_session=True, preexec_fn=signal_on_parent_exit)
    os.sched_setaffinity(loop.pid, {core})
    return loop


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--producers", type=int, default=16)
    parser.add_argument("--busy-loops", type=int, default=0, help="other programs on the nodes' core")
    parser.add_argument("--log", type=Path, help="keep the cluster's log in this file")
    options = parser.parse_args()
    cores = os.sched_getaffinity(0)
    with contextlib.ExitStack() as stack:
        cluster = Cluster(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-"))), 3)
        stack.callback(cluster.destroy)
        if options.log:
            stack.callback(lambda: options.log.write_text(cluster.log.read_text()))
        os.sched_setaffinity(0, {min(cores)})
        cluster.start()
        os.sched_setaffinity(0, cores - {min(cores)} or cores)
        create_topic(cluster.bootstrap, TOPIC, PARTITIONS, 3)
        cluster.wait_healthy()
        before, until, stop = logged(cluster), time.monotonic() + options.minutes * 60, Event()
        pool = stack.enter_context(ThreadPoolExecutor(options.producers + 1))
        with contextlib.ExitStack() as load:
            load.callback(stop.set)
            load.callback(cluster.resume_all)
            promises = [array("q") for _ in range(options.producers)]
            clients = [
                pool.submit(produce, cluster.bootstrap, f"t{number}" if number % 2 else "", until, stop, promised)
                for number, promised in enumerate(promises)
            ]
            clients.append(pool.submit(consume, cluster.bootstrap, until))
            seconds_until(lambda: all(promises))
            for _ in range(options.busy_loops):
                load.callback(load.enter_context(busy_loop(min(cores))).kill)
            time.sleep(until - time.monotonic())
            counts = Counter({"failed deliveries": 0, "failed transactions": 0})
            counts.update(logged(cluster))
            counts.subtract(before)
            counts["restarts"] = sum(row["restarts"] for node in cluster.nodes for row in cluster.rows(node))
            worker_s, node_s = replace_worker(cluster), replace_node(cluster)
        for client in clients:
            counts.update(client.result())
        cluster.wait_healthy()
        counts["records checked"] = sum(map(len, promises)) // 3
        counts["records lost"] = missing(cluster.bootstrap, promises)
    result = {**counts, "stopped worker replaced after s": worker_s, "stopped node replaced after s": node_s}
    print(report.heading(f"Three nodes on one core, {options.producers} producers, {options.busy_loops} busy loops"))
    print(report.table([f"in {options.minutes:g} minutes", ""], list(result.items())))
    if counts["kills"] or counts["records lost"] or not counts["records checked"] or worker_s is None:
        sys.exit(1)


if __name__ == "__main__":
    main()
