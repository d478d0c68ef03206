"""Runs quick producers, replays and a compaction together on a node with a memory limit, on a cloud disk.

`python -m bench.small_memory --minutes 5 --limit-mib 512` fails if a process ends, or a record is lost or doubled.
A reader checks the records during the run, and the checked ones are deleted. So the disk holds about 4 GB at most.
Needs root and cgroup v1.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import closing
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from bench.harness import report
from bench.harness.cloud_disks import cloud_disks
from tests.harness.broker import Broker
from tests.harness.histories import create_topic
from tests.harness.hosts.memory_limit import MemoryLimit, memory_limit
from tests.harness.wire_client import WireClient

MIB = 2**20
VALUE = random.Random(0).randbytes(100_000)
PARTITIONS, HISTORY_PARTITIONS, HISTORY_RECORDS = 12, 48, 150
# The most records that all producers have queued, and the most that are acknowledged but not checked.
QUEUED_MAX, UNCHECKED_MAX = 7_200, 10_000
# The compacted topic gets each of its keys again and again.
KEYS, KEYS_PER_S = 1_000_000, 5_000
WITHIN_S = 120.0


class Run:
    """The clients. They are not idempotent, so a request that is sent again shows as doubled records."""

    def __init__(self, bootstrap: str, producers: int) -> None:
        self.bootstrap, self.producers = bootstrap, producers
        # At this level, librdkafka logs the requests that time out.
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 4}
        self.stopping, self.flushed = threading.Event(), threading.Event()
        # By producer and partition.
        self.sent: Counter[tuple[int, int]] = Counter()
        self.read: Counter[tuple[int, int]] = Counter()
        self.acknowledged = self.checked = self.updates = 0
        self.replayed: list[int] = []
        self.waits: list[float] = []

    def prepare(self) -> None:
        create_topic(self.bootstrap, "import", PARTITIONS, 1, {"segment.bytes": str(64 * MIB)})
        create_topic(self.bootstrap, "history", HISTORY_PARTITIONS, 1)
        create_topic(self.bootstrap, "table", 1, 1, {"cleanup.policy": "compact", "segment.bytes": str(MIB)})
        create_topic(self.bootstrap, "other", 1, 1)
        producer = Producer(self.settings)
        for partition in range(HISTORY_PARTITIONS):
            for _ in range(HISTORY_RECORDS):
                producer.produce("history", VALUE, partition=partition, on_delivery=must_succeed)
            assert not producer.flush(WITHIN_S)

    def produce(self) -> None:
        def delivered(error: KafkaError | None, message: Any) -> None:
            must_succeed(error, message)
            self.acknowledged += 1

        producers = [Producer(self.settings | {"on_delivery": delivered}) for _ in range(self.producers)]
        while not self.stopping.wait(0.02):
            for number, producer in enumerate(producers):
                producer.poll(0)
                while len(producer) < QUEUED_MAX / self.producers and self.acknowledged - self.checked < UNCHECKED_MAX:
                    place = number, random.randrange(PARTITIONS)
                    for _ in range(9):
                        producer.produce("import", VALUE, b"%d %d" % (number, self.sent[place]), partition=place[1])
                        self.sent[place] += 1
        try:
            assert not any(producer.flush(WITHIN_S) for producer in producers), "records were not acknowledged"
        finally:
            self.flushed.set()

    def check_imported(self) -> None:
        """Each producer's records must come once and in order."""
        admin, ends = AdminClient(self.settings), {}
        for message in self._records("import", PARTITIONS, self.flushed.is_set):
            number, sequence = map(int, message.key().split())
            place = number, message.partition()
            assert sequence == self.read[place], f"{place}: record {sequence} came in place of {self.read[place]}"
            assert message.value() == VALUE, f"{place}: record {sequence} has changed"
            self.read[place] += 1
            self.checked += 1
            ends[place[1]] = TopicPartition("import", place[1], message.offset())
            if self.checked % 5_000 == 0:
                for deletion in admin.delete_records(list(ends.values())).values():
                    deletion.result(WITHIN_S)
        assert self.read == self.sent, f"lost: {self.sent - self.read}"

    def replay(self) -> None:
        with WireClient(self.bootstrap, timeout_s=WITHIN_S) as client:
            while not self.stopping.is_set():
                order = random.sample(range(HISTORY_PARTITIONS), HISTORY_PARTITIONS)
                positions = {("history", partition): random.randrange(HISTORY_RECORDS) for partition in order}
                rows = client.fetch(positions, max_bytes=50 * MIB).responses[0].partitions
                assert not any(row.error_code for row in rows), "a replay has failed"
                self.replayed.append(sum(len(row.records or b"") for row in rows))

    def update_table(self) -> None:
        producer = Producer(self.settings | {"on_delivery": must_succeed, "delivery.report.only.error": True})
        while not self.stopping.wait(0.2):
            producer.poll(0)
            for _ in range(KEYS_PER_S // 5 if len(producer) < 50_000 else 0):
                producer.produce("table", b"%d" % self.updates, b"%d" % key_of(self.updates))
                self.updates += 1
        assert not producer.flush(WITHIN_S), "updates were not acknowledged"

    def check_table(self) -> int:
        """Each key must have its last value. Returns how many records the compaction has removed."""
        table, count = {}, 0
        for message in self._records("table", 1, lambda: True):
            assert int(message.value()) == message.offset(), f"offset {message.offset()} has update {message.value()}"
            table[int(message.key())] = message.offset()
            count += 1
        assert table == {key_of(update): update for update in range(self.updates)}, "a key has lost its last value"
        return self.updates - count

    def time_small_records(self) -> None:
        with WireClient(self.bootstrap, timeout_s=WITHIN_S) as client:
            while not self.stopping.wait(0.1):
                began = time.monotonic()
                client.produce("other", 0)
                self.waits.append(time.monotonic() - began)

    def _records(self, topic: str, partitions: int, is_written: Callable[[], bool]) -> Iterator[Any]:
        """All records of a topic, up to the end that it has once ``is_written``."""
        settings = self.settings | {"group.id": "check", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
        places = [TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)]
        reached, ends, deadline = [0] * partitions, None, time.monotonic() + WITHIN_S
        with closing(Consumer(settings)) as consumer:
            consumer.assign(places)
            while reached != ends:
                assert time.monotonic() < deadline, f"{topic} gives no records at {reached}"
                if ends is None and is_written():
                    ends = [consumer.get_watermark_offsets(place, WITHIN_S)[1] for place in places]
                for message in consumer.consume(500, 0.1):
                    must_succeed(message.error(), message)
                    reached[message.partition()], deadline = message.offset() + 1, time.monotonic() + WITHIN_S
                    yield message


def key_of(update: int) -> int:
    """One update in eight replaces the one before it, so that a short run has records to remove too."""
    return (update - (update % 8 == 1)) % KEYS


def must_succeed(error: KafkaError | None, message: Any) -> None:
    assert error is None, f"{message.topic()}: {error}"


def carry(run: Run, limit: MemoryLimit, replays: int, seconds: float) -> int:
    """Run all clients for ``seconds``. Returns the node's highest memory without the page cache."""
    clients = [run.produce, run.check_imported, run.update_table, run.time_small_records, *[run.replay] * replays]
    peak, end = 0, time.monotonic() + seconds
    with ThreadPoolExecutor(len(clients)) as threads:
        running = [threads.submit(client) for client in clients]
        try:
            while time.monotonic() < end and not limit.kills() and not wait(running, 0.1, FIRST_EXCEPTION).done:
                peak = max(peak, limit.anonymous_bytes())
        finally:
            run.stopping.set()
    assert not limit.kills(), f"the kernel has killed {limit.kills()} processes"
    for client in running:
        client.result()
    return peak


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--limit-mib", type=int, default=512)
    parser.add_argument("--producers", type=int, default=6)
    parser.add_argument("--replays", type=int, default=12)
    parser.add_argument("--sync-ms", type=float, default=2)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        memory_limit(options.limit_mib * MIB) as limit,
        cloud_disks(Path(scratch), ["node"], 0) as disks,
    ):
        broker = Broker(Path(scratch))
        broker.data, broker.program = disks["node"].path / "data", [*limit.prefix, *broker.program]
        try:
            broker.start()
            run = Run(broker.bootstrap, options.producers)
            run.prepare()
            processes = broker.processes()
            disks["node"].cloud(options.sync_ms)
            peak = carry(run, limit, options.replays, options.minutes * 60)
            removed = run.check_table()
            assert removed, "no compaction has ended; run for longer"
            assert processes.keys() <= broker.processes().keys(), "a process has ended"
            broker.must_have_no_traceback()
            stored = sum(path.stat().st_size for path in broker.data.glob("import-*/*.log"))
        finally:
            broker.destroy()
            warnings = [line for line in broker.log.read_text().splitlines() if " INFO " not in line]
            print(*warnings[-40:], sep="\n", file=sys.stderr)
    rows = [
        ["highest memory without the page cache, MiB", peak // MIB],
        ["produced and checked, MiB", run.checked * len(VALUE) // MIB],
        ["of that still on the disk, MiB", stored // MIB],
        ["replayed, MiB", sum(run.replayed) // MIB],
        ["records that compaction has removed", removed],
        ["longest wait of a small record, ms", round(max(run.waits) * 1000)],
    ]
    print(report.heading(f"{options.minutes:g} minutes under {options.limit_mib} MiB: no kill, no loss, no duplicate"))
    print(report.table(["what", "value"], rows))


if __name__ == "__main__":
    main()
