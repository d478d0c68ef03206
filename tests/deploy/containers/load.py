"""A continuous load for a cluster in containers. ``tests.harness.soak.soak`` runs it through faults."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import logeion
from tests.harness.soak import Workload
from tests.soak.securing import TOPIC, Application


class Load(Workload):
    """librdkafka's idempotent producer, with acks=all, and a consumer in a group. ``settings`` have Kafka's names."""

    def __init__(self, settings: dict[str, Any], replicas: int = 3) -> None:
        self.settings, self.replicas = settings, replicas
        self.applications: list[Application] = []

    def start(self, **for_librdkafka: Any) -> None:
        with logeion.Admin(config=self.settings) as admin:
            admin.create_topic(TOPIC, partitions=3, replication_factor=self.replicas)
        self.applications.append(Application("load", self.settings | for_librdkafka))
        self.go_on()

    def go_on(self) -> None:
        """Waits until the consumer has read all that was sent so far, and some more."""
        application = self.applications[0]
        sent = len(application.sent)
        while not application.errors and len(application.read) <= sent:
            application.go_on()
        assert not application.errors, application.errors

    def forget_waits(self) -> None:
        self.applications[0].waits.clear()

    def longest_waits(self) -> dict[str, float]:
        """The five longest waits of records that ended in different seconds."""
        longest = {end: round(wait_s, 2) for wait_s, end in sorted(self.applications[0].waits)}
        return dict(Counter(longest).most_common(5))

    def has_preferred_leaders(self) -> bool:
        partitions = self.applications[0].producer.list_topics(TOPIC, timeout=60).topics[TOPIC].partitions
        return all(partition.leader == partition.replicas[0] for partition in partitions.values())

    def finish(self) -> None:
        self.applications[0].finish()
        assert not self.applications[0].producer.flush(90) and not self.applications[0].errors

    def end(self) -> None:
        for application in self.applications:
            application.reading = False
            application.join()
            # An open producer would create its topic in the next test's node, which has the same port.
            application.producer.purge()
            application.producer.close()

    def judge(self) -> int:
        """Reads the topic again: each record is still there, once, at its offset. Returns their number."""
        stored = asyncio.run(self._stored())
        assert stored == self.applications[0].read
        return len(stored)

    async def _stored(self) -> dict[tuple[int, int], bytes | None]:
        async with asyncio.timeout(120), logeion.aio.connect(config=self.settings) as client:
            async with client.consumer() as reader:
                for partition, end in (await reader.offsets(TOPIC, [0, 1, 2], -1)).items():
                    reader.place(logeion.TopicPartition(TOPIC, partition), 0, end)
                return {(place.partition, record.offset): record.value async for place, record in reader}
