"""How far ``topic copy`` has come. Each of its transactions commits that together with the records.

The receipt is kept as those of ``produce --transaction`` are: in groups of the target's cluster. That cluster refuses
offsets of a topic that it lacks. So the source's offsets are in the metadata of an offset of the target.
docs/reference/formats.md#the-receipt-of-a-copy has the format.
"""

from __future__ import annotations

import hashlib

import msgspec

from logeion.cli.kit.common import CliError
from logeion.cli.records.copy_settings import Due
from logeion.cli.records.copy_target import Side
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets
from logeion.client.positions import TopicPartition
from logeion.wire.receipts import receipt_group_name, receipt_name_with_topic

# The source's partitions in one group. Brokers take 4096 bytes of metadata by default.
PARTITIONS_PER_GROUP = 40
FORMAT = 2


class Cursor(msgspec.Struct, array_like=True):
    """Where the copy is in one partition of the source. -1 is "unknown" or "none"."""

    offset: int = 0
    """The next offset to read. The partition has reached it."""
    epoch: int = -1
    """The leader epoch of the batch that was read last."""
    has_begun: bool = True
    """False while the partition has no record for --from @TIME."""
    stop: int = -1
    """The offset of --to @TIME, once the partition has a record for it."""
    cut: int = -1
    """The offset at which the source was truncated. It is kept, because new records would hide that."""

    def jump_to(self, offset: int) -> None:
        """Moves to an offset without reading the batch before it."""
        if offset != self.offset:
            self.offset, self.epoch = offset, -1


class Progress(msgspec.Struct, kw_only=True):
    """The cursor of each of the source's partitions, and what the first run has decided."""

    format: int
    partitions: tuple[int, int]
    """Counts those of the source and of the target."""
    times: tuple[int | None, int | None, int]
    """--since, --until and the value of --to."""
    from_ms: int = 0
    """The time of --from @TIME."""
    is_complete: bool = False
    current_ms: int = 0
    """Each tombstone that the copy still needs was written, or has removed its key, after this time."""
    doubts_keys: bool = False
    """Whether the copy has passed a place from which compaction may have removed such a tombstone."""
    has_made_target: bool = False
    due: Due = {}
    cursors: list[Cursor] = []


class _Offsets(msgspec.Struct):
    """What format 1 has in the place of cursors."""

    offsets: list[int]


class Receipt:
    """The receipt of the copy between these topics. ``identity`` stands for its selection."""

    def __init__(self, source: Side, target: Side, identity: str) -> None:
        self._target, self._first = target, TopicPartition(target.topic.name, 0)
        self._source_id = source.topic.topic_id
        self._seed = f"copy {source.cluster_id} {source.topic.name} {self._source_id} {identity}"
        self.name: str = self._name_part(0)
        # This name lacks the source's id, so a run finds the group also after the source was created again.
        self._id_group = self._name_group(f"source of copy {source.cluster_id} {source.topic.name} {identity}")
        self._written: dict[str, str] = {}

    def _name_part(self, first: int) -> str:
        return self._name_group(f"{self._seed} {first}")

    def _name_group(self, seed: str) -> str:
        topic, digest = self._target.topic, hashlib.sha256(seed.encode()).digest()
        return receipt_name_with_topic(receipt_group_name(digest, topic.name, topic.topic_id), topic.name)

    async def had_other_source(self) -> bool:
        """Whether the last run has read another topic of the source's name. Raises KafkaError."""
        return await self._fetch_metadata(self._id_group) not in (None, self._source_id)

    async def fetch_progress(self) -> Progress | None:
        """What earlier runs have committed. Their transactions must be ended first. Raises CliError and KafkaError."""
        if (progress := await self._fetch_part(0)) is None:
            return None
        while (first := len(progress.cursors)) < progress.partitions[0]:
            if (part := await self._fetch_part(first)) is None:
                raise CliError(f"the group {self._name_part(first)} of the receipt is gone", "copy into a new topic")
            progress.cursors += part.cursors
        return progress

    async def _fetch_part(self, first: int) -> Progress | None:
        group = self._name_part(first)
        if (text := await self._fetch_metadata(group)) is None:
            return None
        try:
            part = msgspec.json.decode(text, type=Progress)
            if part.format == 1:
                part.format, part.cursors = FORMAT, list(map(Cursor, msgspec.json.decode(text, type=_Offsets).offsets))
        except msgspec.DecodeError:
            part = None
        if part is None or part.format != FORMAT or not part.cursors:
            raise CliError(f"the receipt {group} was reset, or is of a newer release", "copy into a new topic")
        return part

    async def _fetch_metadata(self, group: str) -> str | None:
        found = await GroupOffsets(self._target.cluster).fetch_offsets_with_metadata(group, [self._first], stable=True)
        return found[self._first].metadata if self._first in found else None

    def encode_changes(self, progress: Progress) -> dict[str, dict[TopicPartition, CommittedOffset]]:
        """The offsets to commit, by group. A run's first commit has all groups, so that they expire together."""
        texts = {self._id_group: self._source_id}
        for first in range(0, len(progress.cursors), PARTITIONS_PER_GROUP):
            part = msgspec.structs.replace(progress, cursors=progress.cursors[first : first + PARTITIONS_PER_GROUP])
            texts[self._name_part(first)] = msgspec.json.encode(part).decode()
        changed = {group: text for group, text in texts.items() if self._written.get(group) != text}
        self._written = texts
        return {group: {self._first: CommittedOffset(0, text)} for group, text in changed.items()}
