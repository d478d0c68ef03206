"""Old records and waiting jobs that 0.6.0 keeps, for a cluster that changes its release."""

from __future__ import annotations

import time

import logeion
from tests.harness.polling import until

DAY_MS = 86_400_000
RECORDS, PARTITIONS, JOBS_OF_A_STEP = 60, 3, 10
# Its records are due at once. When they are gone, the nodes have applied retention.
WITNESS = "witness"


class KeptRecords:
    """Topics whose records are nearly as old as their retention allows. ``default_days`` is that of the nodes."""

    def __init__(self, client: logeion.Client, default_days: int) -> None:
        self._client, self._step = client, 0
        self._done: list[int] = []
        self._topics = {
            "inherits": ({}, default_days - 1),
            "month": ({"retention.ms": 30 * DAY_MS}, 29),
            "for-ever": ({"retention.ms": -1}, 400),
            "compacted": ({"cleanup.policy": "compact"}, 400),
        }
        for topic, (settings, days) in self._topics.items():
            client.admin.create_topic(topic, partitions=PARTITIONS, replication_factor=3, configs=settings)
            self._fill(topic, days)
        client.admin.create_topic(WITNESS, partitions=PARTITIONS, replication_factor=3, configs={"retention.ms": 1})
        self.check()

    def _fill(self, topic: str, days: int) -> None:
        written_ms = int(time.time() * 1000) - days * DAY_MS
        with self._client.producer() as producer:
            for number in range(RECORDS):
                text = str(number).encode()
                producer.send(topic, text, key=text, partition=number % PARTITIONS, timestamp_ms=written_ms)

    def _read(self, topic: str) -> list[int]:
        with self._client.consume(topic, auto_offset_reset="earliest", until="end") as records:
            return sorted(int(record.value) for record in records)

    def _apply_retention(self) -> None:
        """Any new setting has a log apply its retention, ahead of the next regular check."""
        self._fill(WITNESS, 1)
        self._step += 1
        for topic in (*self._topics, WITNESS):
            self._client.admin.alter_topic(topic, set_values={"max.message.bytes": 1_000_000 + self._step})
        until(lambda: not self._read(WITNESS), 60.0, "retention has run", pause_s=0.2)

    def _work(self, total: int) -> None:
        with self._client.queue("inherits", group="workers", until="end") as queue:

            def finish(job: logeion.Job) -> None:
                self._done.append(int(job.value))
                if len(self._done) == total:
                    queue.stop()

            queue.run(finish)

    def check(self, *, last: bool = False) -> None:
        """All records are there. The queue goes on at its place, with some jobs or with all that are left."""
        self._apply_retention()
        for topic in self._topics:
            assert self._read(topic) == list(range(RECORDS)), topic
        total = RECORDS if last else len(self._done) + JOBS_OF_A_STEP
        self._work(total)
        assert len(self._done) == len(set(self._done)) == total, self._done
