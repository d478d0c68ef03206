"""Clients of librdkafka that fill one topic and read it again and again, and the ledger by which they are judged."""

from __future__ import annotations

import itertools
import random
import threading
import zlib
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import confluent_kafka

from tests.mirror.harness import COMMITTED, ISOLATIONS, PROMPT, WITHIN_S, read

PAUSE_S = 0.05
# A batch must fit into a segment, and these are small.
BATCH_BYTES = 16_384
# The CRC-32 of the value at each partition and offset.
Checksums = dict[tuple[int, int], int]


class Replays:
    """An idempotent producer, two with transactions, and a consumer. Each value begins with a number of its own."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, seed: int) -> None:
        self.bootstrap, self.topic, self.partitions, self.chance = bootstrap, topic, partitions, random.Random(seed)
        self.counts: Counter[str] = Counter()
        self.sizes = [0] * partitions
        self._acknowledged: Checksums = {}
        # Groups of records that are visible together or not at all, and which of the two; None if that is unknown.
        self._outcomes: list[tuple[list[int], bool | None]] = []
        self._seen: dict[str, Checksums] = {isolation: {} for isolation in ISOLATIONS}
        # For each replay of a partition: isolation level, partition, last offset, and number of records.
        self._replays: list[tuple[str, int, int, int]] = []
        self._numbers = itertools.count()
        self._stop = threading.Event()
        self._threads = ThreadPoolExecutor(4)
        self._running: list[Future[None]] = []

    def start(self) -> None:
        submit = self._threads.submit
        # The long transactions span several segments.
        self._running = [submit(self._transact, "short", 3), submit(self._transact, "long", 30)]
        self._running += [submit(self._write), submit(self._replay)]

    def check(self) -> None:
        """Raises what has ended a client."""
        for thread in filter(Future.done, self._running):
            thread.result()

    def stop(self) -> None:
        self._stop.set()
        self._threads.shutdown()

    def _producer(self, settings: dict[str, Any]) -> confluent_kafka.Producer:
        return confluent_kafka.Producer(
            PROMPT | {"bootstrap.servers": self.bootstrap, "batch.size": BATCH_BYTES} | settings
        )

    def _send(self, producer: confluent_kafka.Producer) -> list[int]:
        numbers = [next(self._numbers) for _ in range(self.chance.randint(1, 5))]
        for number in numbers:
            value = number.to_bytes(8) + self.chance.randbytes(self.chance.randrange(3000))
            producer.produce(self.topic, value, partition=number % self.partitions, on_delivery=self._delivered)
        producer.poll(0)
        return numbers

    def _delivered(self, error: confluent_kafka.KafkaError | None, message: confluent_kafka.Message) -> None:
        if error is None and message.offset() is not None:
            self._acknowledged[message.partition(), message.offset()] = zlib.crc32(message.value())
            self.sizes[message.partition()] += len(message)

    def _write(self) -> None:
        producer = self._producer({"enable.idempotence": True, "message.timeout.ms": 0})
        while not self._stop.wait(PAUSE_S):
            self._outcomes.append((self._send(producer), True))
        assert not producer.flush(WITHIN_S), "the cluster takes no records"

    def _transact(self, name: str, steps_max: int) -> None:
        while True:
            # A new producer ends what the last one has left open.
            producer = self._producer({"transactional.id": name})
            producer.init_transactions(WITHIN_S)
            try:
                while not self._stop.is_set():
                    self._transaction(producer, self.chance.randint(1, steps_max))
                return
            except confluent_kafka.KafkaException as error:
                self.counts[f"transactions ended by {error.args[0].name()}"] += 1

    def _transaction(self, producer: confluent_kafka.Producer, steps: int) -> None:
        numbers: list[int] = []
        visible: bool | None = False
        try:
            producer.begin_transaction()
            for _ in range(steps):
                numbers += self._send(producer)
                self._stop.wait(PAUSE_S)
            producer.flush(WITHIN_S)
            if self.chance.random() < 0.4:
                producer.abort_transaction(WITHIN_S)
            else:
                visible = None
                producer.commit_transaction(WITHIN_S)
                visible = True
            self.counts["commits" if visible else "aborts"] += 1
        finally:
            self._outcomes.append((numbers, visible))

    def _replay(self) -> None:
        for isolation in itertools.cycle(ISOLATIONS):
            if self._stop.wait(10 * PAUSE_S):
                return
            for partition, records in read(self.bootstrap, self.topic, isolation).items():
                self._replays.append((isolation, partition, max(records, default=-1), len(records)))
                for offset, record in records.items():
                    crc = zlib.crc32(record.value)
                    first = self._seen[isolation].setdefault((partition, offset), crc)
                    assert crc == first, f"offset {offset} of partition {partition} has changed"
            self.counts["replays"] += 1

    def anomalies(self, isolation: str, values: dict[tuple[int, int], bytes]) -> Iterator[str]:
        """What is wrong with these values, which are the whole topic after the load."""
        numbers = Counter(int.from_bytes(value[:8]) for value in values.values())
        yield from (f"record {number} is there {count} times" for number, count in numbers.items() if count > 1)
        known = [*self._seen[isolation].items(), *(() if isolation == COMMITTED else self._acknowledged.items())]
        for place, crc in known:
            if place not in values or zlib.crc32(values[place]) != crc:
                yield f"the record at {place} was acknowledged or read, and is now missing or changed"
        for level, partition, last, count in self._replays:
            if level == isolation and count != sum(place[0] == partition and place[1] <= last for place in values):
                yield f"a replay of partition {partition} up to offset {last} had a wrong number of records: {count}"
        for group, visible in self._outcomes if isolation == COMMITTED else ():
            found = [number for number in group if number in numbers]
            if found != (group if visible or (visible is None and found) else []):
                yield f"of the records {group} (committed: {visible}), these are visible: {found}"
