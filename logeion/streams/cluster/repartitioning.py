"""What a process asks the brokers for its repartitioned inputs. All of it runs on the client's loop."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from logeion.client import clock
from logeion.client.admin.admin import Admin
from logeion.client.consumer.consumer import LATEST, Consumer
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wire.errors import LogeionError

from ..processor import Processor
from .copies import log

ENDS_S, DELETE_S, DELETE_TIMEOUT_S = 1.0, 60.0, 5.0


class Repartitioning:
    """Finds out how far the inputs reach, and deletes the processed records of ``<processor>-repartition``."""

    def __init__(self, cluster: Cluster, processor: Processor, partitions: int) -> None:
        self._admin = Admin(cluster)
        self._consumer = Consumer(cluster)
        self._processor = processor
        self._partitions = range(partitions)
        self._next_ends, self._next_delete = clock.now(), clock.now() + DELETE_S

    async def fetch_end_offsets(self, *topics: str) -> dict[TopicPartition, int]:
        """The high watermarks. Raises KafkaError, ClientError."""
        return {
            TopicPartition(topic, index): end
            for topic in topics
            for index, end in (await self._consumer.offsets(topic, self._partitions, LATEST)).items()
        }

    async def fetch_origin_end_offsets(self, *, needed: bool) -> dict[TopicPartition, int] | None:
        """``fetch_end_offsets`` of the repartitioned topics.

        Unless they are ``needed``, they are fetched once a second, if the brokers answer.
        """
        origins = [name for name, source in self._processor.sources.items() if source.routes]
        if not needed and clock.now() < self._next_ends:
            return None
        self._next_ends = clock.now() + ENDS_S
        if needed:
            return await self.fetch_end_offsets(*origins)
        with contextlib.suppress(LogeionError, TimeoutError):
            async with clock.timeout(ENDS_S):
                return await self.fetch_end_offsets(*origins)
        return None

    async def delete_records_before(self, offsets: Mapping[int, int], *, at_once: bool) -> None:
        """Deletes up to these committed offsets, once a minute or ``at_once``. A failure only costs disk space."""
        if not at_once and clock.now() < self._next_delete:
            return
        self._next_delete, topic = clock.now() + DELETE_S, self._processor.exchange
        try:
            async with clock.timeout(DELETE_TIMEOUT_S):
                for partition, offset in offsets.items():
                    await self._admin.delete_records(topic, partition, offset)
        except (LogeionError, TimeoutError) as error:
            log.warning("%s keeps its processed records; deleting them needs the Delete permission: %r", topic, error)

    async def close(self) -> None:
        """Ends all requests."""
        await self._consumer.close()
