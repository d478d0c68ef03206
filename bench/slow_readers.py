"""Measures a quick consumer's backlog beside slow readers of old records, with and without a small memory budget.

`python -m bench.slow_readers` fails if the budget leaves the consumer less than a quarter of its rate.
The temporary directory must be on a disk.
"""

from __future__ import annotations

import argparse
import os
import socket
import statistics
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from bench.harness import report
from logeion.wire import apis
from tests.harness.broker import running_broker
from tests.harness.histories import create_topic
from tests.harness.wire_client import FETCH, WireClient

MIB = 2**20
VALUE = bytes(200_000)
PARTITIONS, PER_FETCH, BACKLOG_RECORDS = 16, 5, 240
WITHIN_S = 30.0


def fill_topic(bootstrap: str, topic: str, partitions: int, records: int) -> None:
    create_topic(bootstrap, topic, partitions, 1)
    producer = Producer({"bootstrap.servers": bootstrap, "batch.num.messages": 1})
    for number in range(records):
        producer.produce(topic, VALUE, partition=number % partitions)
    assert not producer.flush(WITHIN_S)


def evict_topic(data: Path, topic: str, start: int = 0, size: int = 0) -> None:
    """Remove these bytes of each partition from the page cache; by default all."""
    for path in data.glob(f"{topic}-*/*.log"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), start, size, os.POSIX_FADV_DONTNEED)


def read_slowly(bootstrap: str, data: Path, offset: int, rate: float, stopping: threading.Event) -> float:
    """Fetch the same records from the disk again and again, at up to ``rate`` bytes a second. Returns the real rate."""
    asked = [apis.FetchPartition(index, fetch_offset=offset, partition_max_bytes=MIB) for index in range(PARTITIONS)]
    request = apis.FetchRequest(max_bytes=50 * MIB, topics=[apis.FetchTopic("history", partitions=asked)])
    began, total = time.monotonic(), 0
    with WireClient(bootstrap, timeout_s=WITHIN_S) as client, client.socket.makefile("rb") as stream:
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, MIB // 4)
        while not stopping.is_set():
            evict_topic(data, "history", offset * len(VALUE), PER_FETCH * len(VALUE))
            client.send(FETCH, 12, request)
            left = int.from_bytes(stream.read(4))
            while (size := len(stream.read(min(left, MIB // 4)))) and not stopping.wait(size / rate):
                left, total = left - size, total + size
    return total / (time.monotonic() - began)


def read_backlog(bootstrap: str, data: Path, partitions: int) -> float:
    """The bytes a second at which a new consumer reads its backlog from the disk."""
    evict_topic(data, "backlog")
    with closing(
        Consumer({"bootstrap.servers": bootstrap, "group.id": "quick", "enable.auto.commit": False})
    ) as reader:
        reader.list_topics("backlog", WITHIN_S)
        reader.assign([TopicPartition("backlog", index, 0) for index in range(partitions)])
        began = time.monotonic()
        records = reader.consume(BACKLOG_RECORDS, 10.0)
        return sum(map(len, records)) / (time.monotonic() - began)


def measure_rates(budget: int, options: argparse.Namespace) -> tuple[float, float, float]:
    """The quick consumer's median rate alone and beside the slow readers, and the sum of their rates."""
    os.environ["LOGEION_NODE__MEMORY_BYTES"], os.environ["LOGEION_NODE__GATEWAYS"] = str(budget), "1"
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, running_broker(Path(scratch)) as broker:
        bootstrap, data, stopping = broker.bootstrap, broker.data, threading.Event()
        fill_topic(bootstrap, "history", PARTITIONS, options.readers * PARTITIONS * PER_FETCH)
        fill_topic(bootstrap, "backlog", options.partitions, BACKLOG_RECORDS)
        for path in data.glob("*/*.log"):
            with path.open("rb") as file:
                os.fsync(file.fileno())
        alone = statistics.median(read_backlog(bootstrap, data, options.partitions) for _ in range(3))
        with ThreadPoolExecutor(options.readers) as threads:
            slow = [
                threads.submit(read_slowly, bootstrap, data, number * PER_FETCH, options.link_mb * 1e6, stopping)
                for number in range(options.readers)
            ]
            try:
                time.sleep(3)
                beside = statistics.median(read_backlog(bootstrap, data, options.partitions) for _ in range(5))
            finally:
                stopping.set()
        return alone, beside, sum(reader.result() for reader in slow)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--budget-mib", type=int, default=512)
    parser.add_argument("--readers", type=int, default=12)
    parser.add_argument("--link-mb", type=float, default=8, help="MB/s of each slow reader")
    parser.add_argument("--partitions", type=int, default=1, help="of the quick consumer")
    options = parser.parse_args()
    ample, small = measure_rates(2**36, options), measure_rates(options.budget_mib * MIB, options)
    results = {"ample": ample, f"{options.budget_mib} MiB": small}
    rows = [[budget, *(round(rate / 1e6, 1) for rate in rates)] for budget, rates in results.items()]
    print(report.table(["budget", "quick alone, MB/s", "quick beside slow, MB/s", "all slow, MB/s"], rows))
    if small[1] < ample[1] / 4:
        raise SystemExit("the budget leaves the quick consumer less than a quarter of its rate")


if __name__ == "__main__":
    main()
