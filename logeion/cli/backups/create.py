"""Makes a backup of a running cluster.

Compaction may remove a record before it is copied, in favour of a newer record beyond the backup's end. The key would
then be missing. So the end moves on, and the new records are copied too, until a round meets no such gap.
The same goes for a processor's repartition topic, from which it may delete records that its saved checkpoint needs.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import defaultdict
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, NamedTuple

from logeion.cli.kit.progress import ProgressBar
from logeion.client.admin.admin import Admin
from logeion.client.admin.groups import Groups
from logeion.client.admin.operations import Operations
from logeion.client.admin.queues import SHARE
from logeion.client.admin.retention import is_unchosen, looks_unchosen
from logeion.client.consumer.group_offsets import GROUPS_TOGETHER, GroupOffsets
from logeion.client.consumer.scan import for_each_concurrently
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import TopicInfo
from logeion.client.positions import Aborted, TopicPartition
from logeion.log.config import TIERED, is_true
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.errors import LogeionError, OffsetOutOfRangeError
from logeion.wording import format_count

from . import archive, cut, queues, shared
from .archive import Manifest, SavedOffset, SavedPartition, SavedProgress, SavedTopic, Shared
from .source import END, START, SourceCluster

ROUNDS = 8
MOVES_S = 5.0
# The settings that decide which records a topic keeps, and for how long.
INHERITED = (
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
)
LOCAL_RETENTION = ("local.retention.bytes", "local.retention.ms")


class Positions(NamedTuple):
    """Where the consumer groups and the queues stand, by topic."""

    offsets: dict[str, list[SavedOffset]]
    queues: dict[str, list[SavedProgress]]


class Copy:
    """One partition's file. The part below the last stable offset is final; each round writes the tail anew."""

    def __init__(self, source: SourceCluster, tp: TopicPartition, path: Path, start: int) -> None:
        self._source, self._tp, self._path = source, tp, path
        self._start = self._stable = start
        self._stable_size = 0
        self.end: int = start
        self.met_gap: bool = False
        self.lost_repartitioned: bool = False

    async def copy_to_tail_end(self, tail: cut.Tail, advance: Callable[[int], None]) -> None:
        """Copies up to the tail's end. ``advance`` gets the number of offsets of each step."""
        self.met_gap = self.lost_repartitioned = False
        with self._path.open("ab") as file:
            while True:
                file.truncate(self._stable_size)
                try:
                    await self._copy_batches(file, tail.stable, None, advance)
                    self._stable, self._stable_size = max(self._stable, tail.stable), file.seek(0, os.SEEK_END)
                    await self._copy_batches(file, tail.end, Aborted([*tail.aborted, *tail.open.items()]), advance)
                    break
                except OffsetOutOfRangeError:
                    start = (await self._source.fetch_offsets([self._tp], START))[self._tp]
                    if start > self._stable and _is_repartition_topic(self._tp):
                        self.lost_repartitioned = True
                    elif not self._stable < start <= tail.stable and not self._stable < tail.end <= start:
                        raise
                    # Retention has overtaken the copy. The file begins again where the partition begins now.
                    self._start, self._stable, self._stable_size = start, start, 0
        self.end = max(self._start, tail.end)

    async def _copy_batches(
        self, file: BinaryIO, end: int, hidden: Aborted | None, advance: Callable[[int], None]
    ) -> None:
        at = self._stable
        async for header, batch, shown in self._source.read_batches(self._tp, at, end, committed=hidden is None):
            self.met_gap |= header.base_offset > at or header.count <= header.last_offset_delta
            if (shown if hidden is None else hidden.is_batch_visible(batch, header)) and header.count:
                file.write(batch)
            advance(header.next_offset - at)
            at = header.next_offset
        self.met_gap |= at < end

    def sync_and_describe_file(self) -> SavedPartition:
        """Syncs the file, and describes it."""
        with self._path.open("ab") as file:
            os.fsync(file.fileno())
        return SavedPartition(self._start, self.end, self._path.stat().st_size, archive.file_sha256(self._path))


def _is_repartition_topic(tp: TopicPartition) -> bool:
    return tp.topic.endswith("-repartition")


async def create(cluster: Cluster, folder: Path, topics: list[TopicInfo], *, whole: bool) -> Manifest:
    """Saves these topics into a new folder. ``whole`` adds what belongs to the cluster."""
    of_cluster = await shared.fetch_cluster_wide_state(cluster) if whole else Shared()
    replicas = await _fetch_replication_factors(cluster, topics)
    saved = [
        await _build_saved_topic(cluster, number, topic, replicas[topic.name]) for number, topic in enumerate(topics)
    ]
    unfinished = [topic.name for topic in saved if topic.settings.pop(MARK, None)]
    numbers = {topic.name: topic.number for topic in saved}
    source = SourceCluster(cluster, topics)
    starts = await source.fetch_offsets(source.partitions, START)
    archive.create_backup_folder(folder)
    copies = {
        tp: Copy(source, tp, archive.records_file_path(folder, numbers[tp.topic], tp.partition), starts[tp])
        for tp in source.partitions
    }
    positions, warnings = await _copy_all_records(source, copies)
    if unfinished:
        warnings.append(
            f"a mirror or restore was filling {format_count(len(unfinished), 'topic')}, such as {unfinished[0]}: "
            "the last transactions may be saved in only some of their partitions"
        )
    for tp, copy in copies.items():
        saved[numbers[tp.topic]].partitions.append(await asyncio.to_thread(copy.sync_and_describe_file))
    for topic in saved:
        topic.offsets.extend(
            offset for offset in positions.offsets[topic.name] if offset.partition < len(topic.partitions)
        )
        topic.queues.extend(queue for queue in positions.queues[topic.name] if queue.partition < len(topic.partitions))
    created = datetime.now(UTC).isoformat(timespec="seconds")
    manifest = Manifest(archive.FORMAT, created, cluster.metadata.cluster_id, saved, of_cluster, warnings)
    archive.write_manifest(folder, manifest)
    return manifest


async def _fetch_replication_factors(cluster: Cluster, topics: list[TopicInfo]) -> dict[str, int]:
    """Each topic's replication factor. During a reassignment the metadata lists old and new replicas together."""
    counts = {
        (topic.name, partition.index): len(partition.replicas) for topic in topics for partition in topic.partitions
    }
    if max(counts.values(), default=0) > 1:
        # A user without rights on the cluster, and a cluster without a quorum, still get their backup.
        with contextlib.suppress(LogeionError, TimeoutError):
            async with asyncio.timeout(MOVES_S):
                for move in await Operations(cluster).list_reassignments():
                    counts[move.topic, move.partition] = len(move.replicas) - len(move.removing)
    # A reassignment may have ended since ``topics`` were read.
    now = {topic.name: topic for topic in await Admin(cluster).topics()}
    return {
        topic.name: min(
            [counts[topic.name, partition.index] for partition in topic.partitions]
            + [len(partition.replicas) for partition in now.get(topic.name, topic).partitions]
        )
        for topic in topics
    }


async def _build_saved_topic(cluster: Cluster, number: int, topic: TopicInfo, replicas: int) -> SavedTopic:
    own, inherited = {}, {}
    configs = await Admin(cluster).topic_configs(topic.name)
    tiered = any(config.name == TIERED and is_true(config.value) for config in configs)
    for config in configs:
        if config.value is None or shared.THROTTLE in config.name:
            continue
        # Among the inherited settings, seven days stand for a retention that nobody has chosen.
        if config.source == "topic" or (looks_unchosen(config.name, config.value) and not is_unchosen(config)):
            own[config.name] = config.value
        elif config.name in INHERITED or (tiered and config.name in LOCAL_RETENTION):
            inherited[config.name] = config.value
    source_id = own.pop(SOURCE_ID, "")
    return SavedTopic(
        number, topic.name, replicas, own, inherited, [], [], topic_id=topic.topic_id, source_id=source_id
    )


async def _copy_all_records(source: SourceCluster, copies: dict[TopicPartition, Copy]) -> tuple[Positions, list[str]]:
    """Copies all records. Returns the groups' positions and the warnings."""
    for _ in range(ROUNDS):
        # The positions are older than the ends, so a restored group may repeat work but skips none.
        positions = await _fetch_group_positions(source.cluster)
        tails, safe = await cut.find_consistent_ends(source)
        await _copy_partitions_to_end(copies, tails)
        ends = await source.fetch_offsets([tp for tp, copy in copies.items() if copy.met_gap], END)
        overtaken = {tp.topic for tp, end in ends.items() if end > copies[tp].end}
        emptied = {tp.topic for tp, copy in copies.items() if copy.lost_repartitioned}
        if not overtaken and not emptied:
            break
    warnings = [f"compaction of {name} was faster than the backup: keys may be missing" for name in sorted(overtaken)]
    warnings += [f"{name} lost records during the backup: its processor may not go on" for name in sorted(emptied)]
    if not safe:
        warnings.append("commits never paused: the last transactions may be saved in only some of their partitions")
    return positions, warnings


async def _copy_partitions_to_end(copies: dict[TopicPartition, Copy], tails: dict[TopicPartition, cut.Tail]) -> None:
    order = sorted(copies, key=lambda tp: not _is_repartition_topic(tp))
    with ProgressBar(sum(tails[tp].end - copy.end for tp, copy in copies.items())) as progress:
        await for_each_concurrently(
            order, lambda tp: copies[tp].copy_to_tail_end(tails[tp], lambda step: progress.advance(step, tp.topic))
        )


async def _fetch_group_positions(cluster: Cluster) -> Positions:
    found: dict[str, list[SavedOffset]] = defaultdict(list)
    shares = {group.group: group.kind.lower() == SHARE for group in await Groups(cluster).groups()}
    names = [group for group, share in shares.items() if not share]
    for at in range(0, len(names), GROUPS_TOGETHER):
        committed = await GroupOffsets(cluster).committed_for_groups(names[at : at + GROUPS_TOGETHER])
        for group, offsets in committed.items():
            if isinstance(offsets, LogeionError):
                raise offsets
            for tp, offset in offsets.items():
                found[tp.topic].append(SavedOffset(group, tp.partition, offset.offset, offset.metadata))
    return Positions(
        found, await queues.fetch_share_group_progress(cluster, [group for group, share in shares.items() if share])
    )
