"""Translates the checkpoints of stream processors, which name offsets and topic ids of the saved cluster.

A checkpoint is saved in one transaction with its state and outputs. The group's offsets may be older.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from logeion.cli.kit.common import CliError
from logeion.client.positions import TopicPartition
from logeion.streams.cluster import own_offsets
from logeion.streams.task.checkpoint import CHECKPOINT_KEY, Checkpoint

from . import archive, contents
from .archive import SavedOffset, SavedTopic
from .refill import Refill

SUFFIX = "-checkpoints"


class Newest(NamedTuple):
    """A task's last checkpoint, and the offset of its record."""

    offset: int
    checkpoint: Checkpoint


class Processors:
    """The checkpoints among ``topics``. Those are verified, and include the topics that the restore skips."""

    def __init__(self, folder: Path, manifest: archive.Manifest, topics: list[SavedTopic]) -> None:
        self._folder = folder
        self._all = {topic.name: topic for topic in (*manifest.topics, *topics)}
        self._saved = {topic.name: topic for topic in topics}
        self._tasks = {
            topic.name: dict(_read_latest_checkpoints(folder, topic)) for topic in topics if topic.name.endswith(SUFFIX)
        }
        self._restored: dict[str, tuple[str, list[Refill]]] = {}

    def has_checkpoints(self, topic: SavedTopic) -> bool:
        """Whether this topic must be restored after the others."""
        return bool(self._tasks.get(topic.name))

    def changelog_topics(self, topics: list[SavedTopic]) -> set[str]:
        """The topics with the state that belongs to the checkpoints among ``topics``, by their restored names."""
        return {
            f"{topic.name.removesuffix(SUFFIX)}-{state}-changelog"
            for topic in topics
            for task in self._tasks.get(topic.name, {}).values()
            for state in task.checkpoint.shapes
        }

    def check_state_not_newer(self, ends: Mapping[TopicPartition, int], *, keeps_offsets: bool) -> None:
        """Raises CliError if old checkpoints would meet newer state: the processor would count records twice.

        ``ends`` are those of the ``changelog_topics`` that exist. They may hold only what an interrupted restore has
        written.
        """
        for (name, partition), end in sorted(ends.items()):
            topic, count = self._all.get(name), 0
            if topic is not None and partition < len(topic.partitions):
                if keeps_offsets and end == topic.partitions[partition].end:
                    continue
                path = archive.records_file_path(self._folder, topic.number, partition)
                count = sum(header.count for header, _ in archive.read_batches(path, topic.partitions[partition].size))
            if end > count:
                raise CliError(
                    f"the state in {name} may be newer than the saved checkpoints",
                    "delete the processor's changelogs, and restore them together with its checkpoints",
                )

    def resume_offsets(self, topic: SavedTopic, partition: int) -> set[int]:
        """The offsets at which processors go on in this partition."""
        return {
            offset for name in self._tasks if (offset := self._checkpoint_offset(name, topic, partition)) is not None
        }

    def on_topic_restored(self, name: str, topic_id: str, refills: list[Refill]) -> None:
        """Notes a topic that is filled."""
        self._restored[name] = topic_id, refills

    def translate_checkpoint(self, topic: SavedTopic, partition: int) -> dict[int, bytes]:
        """The translated checkpoint of this partition by its saved offset, if it has one."""
        if (newest := self._tasks.get(topic.name, {}).get(partition)) is None:
            return {}
        old = newest.checkpoint
        offsets, topic_ids, written = dict(old.offsets), dict(old.topic_ids), dict(old.written)
        for name in offsets.keys() & self._restored.keys():
            if (offset := self._checkpoint_offset(topic.name, self._saved[name], partition)) is not None:
                topic_ids[name], refills = self._restored[name]
                offsets[name] = refills[partition].translate_offset(offset)
        for name in written.keys() & self._saved.keys():
            saved = self._saved[name].partitions
            # A changelog that had lost state before the backup is still refused.
            if partition < len(saved) and saved[partition].end >= written[name]:
                filled = self._restored.get(name)
                written[name] = filled[1][partition].end if filled else min(saved[partition].size, 1)
        new = msgspec.structs.replace(old, offsets=offsets, topic_ids=topic_ids, written=written)
        return {newest.offset: msgspec.json.encode(new)}

    def translate_group_offset(self, topic: SavedTopic, saved: SavedOffset, refill: Refill) -> tuple[int, str]:
        """The new offset and metadata of any group."""
        if not own_offsets.is_own_commit(saved.offset, saved.metadata):
            return refill.translate_offset(saved.offset), saved.metadata
        exact = self._checkpoint_offset(saved.group + SUFFIX, topic, saved.partition)
        old, partition = saved.offset if exact is None else exact, topic.partitions[saved.partition]
        new = refill.translate_offset(old)
        if not topic.topic_id or old < partition.start:
            return new, own_offsets.tag_as_own_commit(new).metadata
        # A processor that has not run since a promotion still knows the id of the mirror's source.
        task = self._tasks.get(saved.group + SUFFIX, {}).get(saved.partition)
        known_id = topic.topic_id if task is None or exact is None else task.checkpoint.topic_ids[topic.name]
        return new, own_offsets.format_restore_metadata(new, refill.end, known_id, old, partition.end)

    def _checkpoint_offset(self, checkpoints: str, topic: SavedTopic, partition: int) -> int | None:
        """None also if the processor had lost its place before the backup. It must then refuse after the restore."""
        newest = self._tasks.get(checkpoints, {}).get(partition)
        if newest is None or partition >= len(topic.partitions):
            return None
        offset, saved = newest.checkpoint.offsets.get(topic.name, -1), topic.partitions[partition]
        known_id = newest.checkpoint.topic_ids.get(topic.name)
        is_same_topic = not topic.topic_id or known_id in (topic.topic_id, topic.source_id)
        return offset if is_same_topic and saved.start <= offset <= saved.end else None


def _read_latest_checkpoints(folder: Path, topic: SavedTopic) -> Iterator[tuple[int, Newest]]:
    for partition, saved in enumerate(topic.partitions):
        last = None
        for _, records, _ in contents.decode_batches(archive.records_file_path(folder, topic.number, partition), saved):
            last = next((record for record in reversed(records) if record.key == CHECKPOINT_KEY), last)
        if last is not None and last.value:
            with contextlib.suppress(ValueError, RecursionError):  # another program's topic with such a name
                yield partition, Newest(last.offset, msgspec.json.decode(last.value, type=Checkpoint))
