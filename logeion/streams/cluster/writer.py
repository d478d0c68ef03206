"""Sends the records of a commit. All of it runs on the client's loop."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

import msgspec

from logeion.client.admin.retention import CHECKED_AGE_MS, DueRecords
from logeion.client.aio.clients import OpenClients, Producer
from logeion.client.errors import BufferFullError
from logeion.client.letters.topics import try_to_create_letters_topic
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.producer.deliveries import Delivery
from logeion.client.producer.record_bytes import record_size_upper_bound
from logeion.client.registry.registered import Registered
from logeion.client.topics import Topic
from logeion.wire.errors import UnknownTopicOrPartitionError

from ..draft import EVERY_PARTITION, Output
from ..errors import StreamsError
from .copies import log
from .layout import require_topic
from .reader import FETCH_BYTES


class Writer:
    """The one transactional producer of a process. The methods raise what the producer raises, and StreamsError."""

    def __init__(self, cluster: Cluster, transactional_id: str, timeout_ms: int, letters: Collection[str]) -> None:
        """``letters`` are the topics of dead letters."""
        settings = {
            "transactional_id": transactional_id,
            "transaction_timeout_ms": timeout_ms,
            "linger_ms": 0,
            "batch_size": FETCH_BYTES,
        }
        self.producer: Producer = Producer.of(cluster, OpenClients(), settings)
        self.producer.failures.muted = True  # a failed record fails the commit, and its work is repeated
        self._cluster, self._letters = cluster, letters
        self._registered = Registered(cluster, cluster.deadline_s)
        self._partitions: dict[str, int] = {}
        self._due_records = DueRecords(cluster)

    async def prepare_topics(self, topics: Iterable[str | Topic[object, object]]) -> None:
        """Finds these topics and registers their schemas. That may take longer than a transaction may."""
        for topic in topics:
            if isinstance(topic, Topic):
                await self._registered.register_schemas(topic)
                topic = topic.name
            if topic in self._letters:  # each time, because a person may delete the topic to empty it
                await try_to_create_letters_topic(self._cluster, topic)
            if topic not in self._partitions:
                await require_topic(self._cluster, topic, auto_create=True)
                self._partitions[topic] = await self.producer.prepare(topic)

    async def warn_if_past_retention(self, outputs: Sequence[Output], wall_ms: int) -> None:
        """Warns once for each topic of outputs that its retention may delete at once."""
        oldest: dict[str | Topic[object, object], int] = {}
        young_ms = wall_ms - CHECKED_AGE_MS
        for output in outputs:
            if 0 <= output.timestamp_ms < oldest.get(output.topic, young_ms):
                oldest[output.topic] = output.timestamp_ms
        for topic, time_ms in oldest.items():
            name = topic if isinstance(topic, str) else topic.name
            if warning := await self._due_records.warning_if_past_retention(name, wall_ms - time_ms):
                log.warning("%s", warning)

    async def send(self, outputs: Sequence[Output]) -> dict[TopicPartition, Delivery]:
        """Adds records of prepared topics to the transaction. Returns the last of each partition that they name."""
        place, last = self.producer.place, {}
        for topic, value, key, headers, partition, timestamp_ms in map(msgspec.structs.astuple, outputs):
            if not isinstance(topic, str):
                try:
                    value, key = self._registered.prefix_schema_ids(topic, value, key)
                except ValueError as error:
                    raise StreamsError(str(error), "fix the handler, or register a schema that fits") from error
                topic = topic.name
            if partition == EVERY_PARTITION:
                every = range(self._partitions[topic])
                await self.send([Output(topic, value, key, headers, index, timestamp_ms) for index in every])
                continue
            while True:
                try:
                    placed = place(topic, value, key, headers, partition, timestamp_ms)
                    break
                except BufferFullError:
                    await self.producer.room(record_size_upper_bound(key, value, headers))
                except UnknownTopicOrPartitionError as error:
                    raise StreamsError(str(error), "fix the handler's partition=") from error
            if partition is not None:
                last[topic, partition] = placed
        return {TopicPartition(*slot): Delivery(*placed, 0) for slot, placed in last.items()}

    async def close(self) -> None:
        """Aborts an open transaction, and closes the producer."""
        self._registered.close()
        await self.producer.close(flush=False, told=True)
