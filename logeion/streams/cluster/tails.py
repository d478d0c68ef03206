"""Fetches the keys of the newest records in all partitions, because a process may own only one of them."""

from __future__ import annotations

import contextlib
from collections import Counter

from logeion.client import clock
from logeion.client.consumer.consumer import EARLIEST, LATEST, Consumer
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.registry.readers import Readers, SchemaNeededError
from logeion.client.topics import Topic
from logeion.wire.errors import LogeionError
from logeion.wire.records import Record as RawRecord

from ..processor import Processor
from ..task.keys import KEYS_MAX, Seen
from .copies import log
from .reader import FETCH_BYTES, FETCH_WAIT_MS

RECORDS = 500
FIRST_PAUSE_S, PAUSE_S, TIMEOUT_S = 2.0, 60.0, 10.0


class Tails:
    """Runs on the client's loop. Another thread may pop from ``found``, which has the last sample of each partition.

    ``earlier`` has a stream's keys from before the group's offset, by their offsets. Only the partition's task knows
    whether they count: they may be from before the processor began, when the topic had fewer partitions.
    """

    def __init__(self, cluster: Cluster, schemas: Readers, processor: Processor, partitions: int) -> None:
        self.found: dict[TopicPartition, list[Seen]] = {}
        self.earlier: dict[TopicPartition, dict[int, Seen]] = {}
        self._committed: dict[TopicPartition, CommittedOffset] | None = None  # at the first sample
        self._processor = processor
        self._cluster = cluster
        self._schemas = schemas
        self._partitions = range(partitions)
        self._records = min(RECORDS, KEYS_MAX // partitions + 1)
        self._reads = {
            name: schemas.decoder_for_topic(Topic(name, key=source.topic.types[0], codec=source.topic.types[2]))
            for name, source in processor.sources.items()
            if source.handlers
        }
        self._ends: dict[TopicPartition, int] = {}

    async def sample_keys_forever(self) -> None:
        """Samples again and again. The pauses grow once records have come."""
        pause_s = FIRST_PAUSE_S
        while True:
            await clock.sleep(pause_s)
            await self.sample_newest_keys()
            if self._ends:
                pause_s = min(2 * pause_s, PAUSE_S)

    async def sample_newest_keys(self) -> None:
        """Samples the partitions that have grown. The tasks meet any trouble too, and report it."""
        with contextlib.suppress(LogeionError, TimeoutError):
            async with (
                Consumer(
                    self._cluster,
                    isolation_level="read_committed",
                    fetch_max_wait_ms=FETCH_WAIT_MS,
                    fetch_max_bytes=4 * FETCH_BYTES,
                    max_partition_fetch_bytes=FETCH_BYTES,
                    buffer_bytes=4 * FETCH_BYTES,
                ) as consumer,
                clock.timeout(TIMEOUT_S),
            ):
                await self._fetch_newest_keys(consumer)

    async def _fetch_newest_keys(self, consumer: Consumer) -> None:
        if self._committed is None:
            streams = [name for name, source in self._processor.sources.items() if not source.is_table]
            every = [TopicPartition(name, index) for name in streams for index in self._partitions]
            self._committed = await GroupOffsets(self._cluster).fetch_offsets_with_metadata(self._processor.name, every)
        for name in self._reads:
            starts = await consumer.offsets(name, self._partitions, EARLIEST)
            for index, end in (await consumer.offsets(name, self._partitions, LATEST)).items():
                tp = TopicPartition(name, index)
                if (first := max(starts[index], end - self._records, self._ends.get(tp, 0))) < end:
                    consumer.place(tp, first, end)
        sizes = Counter[TopicPartition]()
        found: dict[TopicPartition, list[Seen]] = {}
        while consumer.assignment and (fetched := await consumer.getmany()):
            for tp, records in fetched.items():
                distinct = {raw.key: raw for raw in records if raw.key}.values()
                keys = {raw.offset: await self._decode_sampled_key(tp, raw) for raw in distinct}
                if committed := self._committed.get(tp):
                    earlier = {offset: keys.pop(offset) for offset in list(keys) if offset < committed.offset}
                    self.earlier[tp] = self.earlier.get(tp, {}) | earlier
                self.found[tp] = found[tp] = [*found.get(tp, []), *keys.values()]
                self._ends[tp] = records[-1].offset + 1
                sizes[tp] += sum(len(raw.key or b"") + len(raw.value or b"") for raw in records)
                if sizes[tp] >= 4 * FETCH_BYTES:
                    consumer.drop(tp)

    async def _decode_sampled_key(self, tp: TopicPartition, raw: RawRecord) -> Seen:
        while True:
            try:
                return Seen(self._reads[tp.topic](tp, raw).key, tp.partition, raw.key or b"")
            except SchemaNeededError as needed:
                await self._schemas.fetch_schema(needed)
            except Exception as error:  # a key's class may raise anything; on_error decides when a task gets there
                log.debug("the sample of keys leaves out a record: %s", error)
                return Seen(None, tp.partition, b"")
