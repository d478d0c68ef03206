"""How far ``topic copy`` has come. Each of its transactions commits that together with the records.

The receipt is kept as those of ``produce --transaction`` are: in groups of the target's cluster. That cluster refuses
offsets of a topic that it lacks. So the source's offsets are in the metadata of an offset of the target.
"""

from __future__ import annotations

import hashlib

import msgspec

from logeion.cli.kit.common import CliError
from logeion.cli.records.copy_target import Side
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets
from logeion.client.positions import TopicPartition
from logeion.wire.receipts import receipt_group_name, receipt_name_with_topic

# The source's partitions in one group. Brokers take 4096 bytes of metadata by default.
PARTITIONS_PER_GROUP = 150
FORMAT = 1


class Progress(msgspec.Struct, kw_only=True):
    """The next offset in each of the source's partitions, and what the first run has decided.

    ``partitions`` counts those of the source and of the target. ``times`` are --since, --until and the value of --to.
    """

    format: int
    offsets: list[int]
    partitions: tuple[int, int]
    times: tuple[int | None, int | None, int]
    is_complete: bool = False


class Receipt:
    """The receipt of the copy between these topics. ``identity`` stands for its selection."""

    def __init__(self, source: Side, target: Side, identity: str) -> None:
        self._target, self._first = target, TopicPartition(target.topic.name, 0)
        self._seed = f"copy {source.cluster_id} {source.topic.name} {source.topic.topic_id} {identity}"
        self.name: str = self._name_group(0)

    def _name_group(self, first: int) -> str:
        topic, digest = self._target.topic, hashlib.sha256(f"{self._seed} {first}".encode()).digest()
        return receipt_name_with_topic(receipt_group_name(digest, topic.name, topic.topic_id), topic.name)

    async def fetch_progress(self) -> Progress | None:
        """What earlier runs have committed. Their transactions must be ended first. Raises CliError and KafkaError."""
        if (progress := await self._fetch_part(0)) is None:
            return None
        for first in range(PARTITIONS_PER_GROUP, progress.partitions[0], PARTITIONS_PER_GROUP):
            if (part := await self._fetch_part(first)) is None:
                raise CliError(f"the group {self._name_group(first)} of the receipt is gone", "copy into a new topic")
            progress.offsets += part.offsets
        return progress

    async def _fetch_part(self, first: int) -> Progress | None:
        group = self._name_group(first)
        found = await GroupOffsets(self._target.cluster).fetch_offsets_with_metadata(group, [self._first], stable=True)
        if self._first not in found:
            return None
        try:
            part = msgspec.json.decode(found[self._first].metadata, type=Progress)
        except msgspec.DecodeError:
            part = None
        if part is None or part.format != FORMAT:
            raise CliError(f"the receipt {group} was reset, or is of a newer release", "copy into a new topic")
        return part

    def encode_progress(self, progress: Progress) -> dict[str, dict[TopicPartition, CommittedOffset]]:
        """The offsets to commit, by group."""
        groups = {}
        for first in range(0, len(progress.offsets), PARTITIONS_PER_GROUP):
            part = msgspec.structs.replace(progress, offsets=progress.offsets[first : first + PARTITIONS_PER_GROUP])
            groups[self._name_group(first)] = {self._first: CommittedOffset(0, msgspec.json.encode(part).decode())}
        return groups
