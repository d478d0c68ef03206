"""Old logs, made by records with old timestamps: they have closed segments and recovery points, and roll together."""

from __future__ import annotations

import time

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

# Without this, retention would delete the old records.
KEEP_ALL = {"retention.ms": "-1"}
# Longer than the default of segment.ms.
ROLL_MS = 8 * 86_400_000
WITHIN_S = 300.0


class AgedTopic:
    """Writes to a topic that has ``KEEP_ALL``. Its time begins so early that ``rolls`` rolls bring it up to now."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, rolls: int) -> None:
        self.topic, self._partitions = topic, partitions
        self._settings = {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200}
        self._producer = Producer(self._settings)
        self._now_ms = int(time.time() * 1000) - rolls * ROLL_MS
        self._acknowledged: set[tuple[int, int, bytes]] = set()
        self._errors: list[KafkaError] = []

    def send(self, *, roll: bool) -> None:
        """Send a record to each partition. With ``roll`` each begins a new segment."""
        self._now_ms += ROLL_MS if roll else 1
        for number in range(self._partitions):
            value = f"{number} at {self._now_ms}"
            self._producer.produce(self.topic, value, partition=number, timestamp=self._now_ms, on_delivery=self._note)

    def _note(self, error: KafkaError | None, record: Message) -> None:
        if error is None:
            self._acknowledged.add((record.partition(), record.offset(), record.value()))
        else:
            self._errors.append(error)

    def flush(self) -> None:
        assert not self._producer.flush(WITHIN_S), f"{self.topic} acknowledges nothing"
        assert not self._errors, self._errors[0]

    def age(self) -> None:
        """Give each log a closed segment. That takes one of the rolls."""
        for roll in False, True:
            self.send(roll=roll)
            self.flush()

    def lost(self, within_s: float) -> int:
        """How many acknowledged records cannot be read at their offsets."""
        self.flush()
        missing = set(self._acknowledged)
        consumer = Consumer(self._settings | {"group.id": self.topic, "enable.auto.commit": False})
        consumer.assign([TopicPartition(self.topic, number, 0) for number in range(self._partitions)])
        deadline = time.monotonic() + within_s
        while missing and time.monotonic() < deadline:
            for record in consumer.consume(len(missing), 0.2):
                missing.discard((record.partition(), record.offset(), record.value()))
        consumer.close()
        return len(missing)
