"""An idempotent producer of numbered records: how long each record waits, and whether the topic has each one once."""

from __future__ import annotations

import itertools
import threading
import time
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from tests.harness.polling import until

WITHIN_S = 120.0


class Numbered:
    """Sends ``rate`` records a second to the partitions in turn, from a thread, as long as its context lasts."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, rate: float) -> None:
        self._bootstrap, self._topic, self._partitions, self._rate = bootstrap, topic, partitions, rate
        # When each record was sent, and after how many milliseconds it was acknowledged.
        self.waits: list[tuple[float, float]] = []
        self.errors: list[KafkaError] = []
        settings = {"enable.idempotence": True, "linger.ms": 0, "log_level": 2}
        self._producer = Producer({"bootstrap.servers": bootstrap, **settings})
        self._sent = 0
        self._unanswered: set[int] = set()
        self._ends = False
        self._thread = threading.Thread(target=self._send, daemon=True)

    def __enter__(self) -> Numbered:
        self._producer.list_topics(self._topic, WITHIN_S)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ends = True
        self._thread.join()
        self._producer.flush(WITHIN_S)

    def _send(self) -> None:
        began = time.monotonic()
        while not self._ends:
            now = time.monotonic()
            early = began + self._sent / self._rate - now
            if early <= 0:
                answered, partition = partial(self._answered, self._sent, now), self._sent % self._partitions
                self._unanswered.add(self._sent)
                self._producer.produce(self._topic, str(self._sent), partition=partition, on_delivery=answered)
                self._sent += 1
            self._producer.poll(max(early, 0.001) if early > 0 else 0)

    def _answered(self, number: int, sent: float, error: KafkaError | None, _message: Message) -> None:
        if error is not None:
            self.errors.append(error)
        self.waits.append((sent, (time.monotonic() - sent) * 1000))
        self._unanswered.remove(number)

    def catch_up(self) -> None:
        """Waits for the answers to all records that are sent by now."""
        awaited = self._unanswered.copy()
        until(lambda: awaited.isdisjoint(self._unanswered), WITHIN_S, "the answers")

    def waits_between(self, begin: float, end: float) -> list[float]:
        """The milliseconds that the records of this time have waited."""
        return [ms for sent, ms in self.waits if begin <= sent < end]

    def check(self, first_offset: int = 0) -> int:
        """Reads the topic. Returns the number of records; raises RuntimeError if one is lost, doubled or reordered."""
        if self.errors:
            raise RuntimeError(f"{len(self.errors)} records have failed, the first with {self.errors[0]}")
        found: list[list[int]] = [[] for _ in range(self._partitions)]
        settings = {"group.id": "numbered", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({"bootstrap.servers": self._bootstrap, **settings})
        unread = set(range(self._partitions))
        consumer.assign([TopicPartition(self._topic, partition, first_offset) for partition in unread])
        while unread and (message := consumer.poll(WITHIN_S)) is not None:
            if message.error():
                unread.discard(message.partition())
            else:
                found[message.partition()].append(int(message.value()))
        consumer.close()
        for partition, numbers in enumerate(found):
            for number, sent in itertools.zip_longest(numbers, range(partition, self._sent, self._partitions)):
                if number != sent:
                    raise RuntimeError(f"{self._topic}-{partition} has the record {number} in the place of {sent}")
        return self._sent
