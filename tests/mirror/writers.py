"""The load on a mirror's source: producers of librdkafka, which write on through the source's restarts."""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import confluent_kafka

from tests.harness.stored_batches import CODEC_NAMES
from tests.mirror.harness import PROMPT, WITHIN_S

COMPACTED_SOON = {"cleanup.policy": "compact", "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"}
TOPICS = {
    "plain": {},
    "stamped": {"message.timestamp.type": "LogAppendTime"},
    "trimmed": {},
    "compacted": COMPACTED_SOON,
    "transactional": {},
    "changelog": COMPACTED_SOON,
}
IN_TRANSACTIONS = ("transactional", "changelog", "trimmed")
PAUSE_S = 0.02


class Writers:
    """A producer for each codec, and two whose transactions overlap. They write to each topic of ``topics``."""

    def __init__(self, bootstrap: str, seed: int) -> None:
        self.bootstrap, self.chance = bootstrap, random.Random(seed)
        self.topics = list(TOPICS)
        self.counts: Counter[str] = Counter()
        # Set this for some large batches, which keep the copier busy for a moment.
        self.burst = threading.Event()
        self._numbers = itertools.count()
        self._stop = threading.Event()
        self._threads = ThreadPoolExecutor(3)
        self._running: list[Future[None]] = []

    def start(self) -> None:
        self._running = [self._threads.submit(self._transact, name) for name in ("first", "second")]
        self._running.append(self._threads.submit(self._write))

    def check(self) -> None:
        """Raises what has ended a producer."""
        for thread in filter(Future.done, self._running):
            thread.result()

    def stop(self) -> None:
        self._stop.set()
        self._threads.shutdown()

    def _producer(self, settings: dict[str, Any]) -> confluent_kafka.Producer:
        common = {"bootstrap.servers": self.bootstrap, "topic.metadata.refresh.interval.ms": 2000}
        return confluent_kafka.Producer(PROMPT | common | settings)

    def _send(self, producer: confluent_kafka.Producer, topic: str) -> None:
        chance = self.chance
        for number in itertools.islice(self._numbers, chance.randint(1, 30)):
            # Keys go out of use, so that each part of a compacted log has newest records.
            key = b"key %d" % (number // 100 + chance.randrange(10))
            producer.produce(
                topic,
                key=None if topic == "plain" and number % 7 == 0 else key,
                value=None if number % 11 == 0 else b"%d " % number * chance.randrange(30),
                headers=[("number", b"%d" % number), ("number", b""), ("null", None)][: number % 4],
                timestamp=time.time_ns() // 1_000_000 - chance.randrange(500),
            )

    def _write(self) -> None:
        settings = [{"compression.type": codec, "enable.idempotence": codec != "gzip"} for codec in CODEC_NAMES]
        producers = [self._producer(each) for each in settings]
        while not self._stop.wait(PAUSE_S):
            producer = self.chance.choice(producers)
            self._send(producer, self.chance.choice([topic for topic in self.topics if topic not in IN_TRANSACTIONS]))
            if self.burst.is_set():
                self.burst.clear()
                for number in range(100):
                    producer.produce("plain", self.chance.randbytes(15_000), b"large %d" % number)
            producer.poll(0)
        assert not any(producer.flush(WITHIN_S) for producer in producers), "the source takes no records"

    def _transact(self, name: str) -> None:
        while True:
            # A new producer aborts what the last one has left open.
            producer = self._producer({"transactional.id": name, "compression.type": "lz4"})
            producer.init_transactions(WITHIN_S)
            try:
                while not self._stop.wait(PAUSE_S):
                    self._transaction(producer)
                return
            except confluent_kafka.KafkaException as error:
                self.counts[f"transactions ended by {error.args[0].name()}"] += 1

    def _transaction(self, producer: confluent_kafka.Producer) -> None:
        producer.begin_transaction()
        for topic in IN_TRANSACTIONS * self.chance.randint(1, 3):
            self._send(producer, topic)
            self._stop.wait(2 * PAUSE_S)
        producer.flush(WITHIN_S)
        aborts = self.chance.random() < 0.3
        (producer.abort_transaction if aborts else producer.commit_transaction)(WITHIN_S)
        self.counts["aborts" if aborts else "commits"] += 1
