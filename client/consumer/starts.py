"""Where a consumer begins in a new partition: at a seek, at the committed offset, or by ``auto_offset_reset``."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence

from logeion.wire.errors import OffsetOutOfRangeError, UnknownTopicOrPartitionError

from ..finished_list import Subject, parse_list
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo
from ..permissions import name_permission_on_denial
from ..positions import TopicPartition
from .consumer import EARLIEST, LATEST, Consumer
from .controls import Controls
from .group_offsets import CommittedOffset

log: logging.Logger = logging.getLogger("logeion.client")
# How often to look for new partitions of existing topics, and for topics that do not exist yet.
METADATA_AGE_S = 30.0
MISSING_AGE_S = 2.0


class Starts:
    """Places partitions in a ``Consumer``. The methods raise LogeionError."""

    def __init__(self, cluster: Cluster, consumer: Consumer, controls: Controls, reset: str, group: str | None) -> None:
        self._cluster, self._consumer, self._controls = cluster, consumer, controls
        self._reset, self._group = reset, group or ""
        self._who = "a consumer" if group is None else f"group {group!r}"
        self._old: set[tuple[str, int]] = set()  # by topic id and name: existed at the start, or was read since

    async def record_initial_partitions(self, topics: Iterable[str], *, fresh: bool = False) -> None:
        """Notes which partitions exist at the consumer's start, to recognise those that are added later."""
        for topic in topics:
            try:
                with name_permission_on_denial("READ"):
                    info = await self._cluster.topic(topic, fresh=fresh)
            except UnknownTopicOrPartitionError:
                log.warning("%s waits for topic %r, which does not exist yet: check the topic's name", self._who, topic)
            else:
                self._old.update(_partition_key(info, partition.index) for partition in info.partitions)

    async def assign_at_start_offsets(
        self,
        partitions: Sequence[TopicPartition],
        committed: Mapping[TopicPartition, CommittedOffset],
        generation: int = -1,
    ) -> None:
        """Begins to fetch these partitions. Their records are ``held`` until the caller releases them."""
        consumer, controls = self._consumer, self._controls
        topics = {name: await self._cluster.topic(name) for name in dict.fromkeys(tp.topic for tp in partitions)}
        if self._reset == "latest":
            # Logeion gives offset 0 for a partition that a topic has gained. If that record is deleted, the reset
            # policy would skip the others too.
            committed = {
                tp: stored
                for tp, stored in committed.items()
                if stored.offset or _partition_key(topics[tp.topic], tp.partition) in self._old
            }
        unknown = [tp for tp in partitions if tp not in committed and self._reset != "none"]
        # All records of a partition that was added after the consumer's start are new to it.
        old = {
            tp
            for tp in unknown
            if self._reset == "latest" and _partition_key(topics[tp.topic], tp.partition) in self._old
        }
        resets = await consumer.offsets_at(old, LATEST)
        resets |= await consumer.offsets_at([tp for tp in unknown if tp not in old], EARLIEST)
        time, at_time = None, {}
        while (wanted := controls.time) is not None and wanted != time:  # the program may seek again meanwhile
            time, at_time = wanted, await consumer.offsets_at(partitions, wanted)
        seeks = controls.pop_pending_seeks(at_time, generation)
        consumer.held.update(partitions)
        for tp in partitions:
            self._old.add(_partition_key(topics[tp.topic], tp.partition))
            if tp in seeks:
                position = consumer.seek(tp, seeks[tp])
            elif (stored := committed.get(tp)) is not None:
                position = consumer.place(tp, stored.offset, epoch=stored.leader_epoch)
                position.progress.stored = stored.offset, stored.metadata, stored.leader_epoch
                topic_id = topics[tp.topic].topic_id
                subject = Subject(self._cluster.metadata.cluster_id, self._group, topic_id, tp.partition, stored.offset)
                if (listed := parse_list(stored.metadata, subject)) is not None:
                    position.progress.ahead = position.progress.listed = listed
                    position.topic_id = topic_id  # so a topic that is created again meanwhile is noticed
            else:
                position = consumer.place(tp, resets.get(tp, 0))
                if self._reset == "none":
                    position.error = OffsetOutOfRangeError(
                        f"{self._who} has no committed offset in {tp.topic}[{tp.partition}], "
                        "and auto_offset_reset is none"
                    )
                elif self._reset == "latest":
                    # Commit this start at the end, too. Otherwise the next owner would start at a later end, and skip
                    # the records that arrive while no member reads.
                    position.progress.mark_start_committable()
            position.paused = controls.is_paused(tp)


def _partition_key(info: TopicInfo, index: int) -> tuple[str, int]:
    return info.topic_id + info.name, index  # an old broker gives all topics the same id
