"""Chooses the partition of each record of a producer, by the current metadata. Pure."""

from __future__ import annotations

import operator

from logeion.wire.errors import ConfigError, KafkaError

from ..net.metadata import Metadata
from ..partitioner import Partitioner, Sticky, by_murmur2, partition_by_crc32

PARTITIONERS: dict[str, Partitioner] = {"murmur2": by_murmur2, "crc32": partition_by_crc32}


class Placement:
    """A producer's choice of partitions.

    ``counts`` holds the number of partitions of each topic that was passed to ``track_topic``. It follows metadata, so
    that partitions that are added later are used, too.
    """

    def __init__(self, metadata: Metadata, partitioner: str | Partitioner, sticky: Sticky | None = None) -> None:
        """Raises ConfigError."""
        if isinstance(partitioner, str):
            if partitioner not in PARTITIONERS:
                raise ConfigError(
                    f"partitioner={partitioner!r}: must be one of {', '.join(PARTITIONERS)}, or a callable"
                )
            self.by_key: Partitioner = PARTITIONERS[partitioner]
        else:
            self._theirs = partitioner
            self.by_key = self._call_custom_partitioner
        self.sticky: Sticky = Sticky() if sticky is None else sticky
        self.counts: dict[str, int] = {}
        self._metadata = metadata
        self._heard = -1

    def track_topic(self, topic: str) -> int:
        """Begins to follow this topic, which must be in the metadata. Returns its number of partitions."""
        count = self.counts[topic] = len(self._metadata.topic(topic).partitions)
        return count

    def refresh_partition_counts(self) -> None:
        """Updates ``counts`` from newer metadata. A topic that is missing there at the moment keeps its count."""
        if self._heard == self._metadata.heard:
            return
        self._heard = self._metadata.heard
        for topic in self.counts:
            info = self._metadata.topics.get(topic)
            if info is not None and info.partitions:
                self.counts[topic] = len(info.partitions)

    def on_batch_closed(self, slot: tuple[str, int]) -> None:
        """Sends records without a key to another partition from now on, if possible to one with a leader."""
        topic, partition = slot

        def has_leader(other: int) -> bool:
            try:
                return self._metadata.leader_id(topic, other) >= 0
            except KafkaError:
                return False

        self.sticky.on_batch_closed(topic, partition, self.counts.get(topic, 1), has_leader)

    def _call_custom_partitioner(self, key: bytes, count: int) -> int:
        """The partition that the program's own partitioner chooses. Raises TypeError or ValueError if it is invalid."""
        partition = operator.index(self._theirs(key, count))
        if not 0 <= partition < count:
            raise ValueError(
                f"the partitioner chose {partition} for the key {key!r}, but the partitions are 0 to {count - 1}"
            )
        return partition
