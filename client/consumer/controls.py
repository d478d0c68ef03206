"""The pauses and seeks that a program has asked for, and that outlast a consumer's assignment. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from ..positions import Position, TopicPartition


class Controls:
    """A pause lasts while its partition stays with the consumer. A seek waits while the consumer has no partitions."""

    def __init__(self) -> None:
        self._all_paused = False
        self._paused: dict[TopicPartition, bool] = {}  # the exceptions from ``_all_paused``
        self._had_partitions = False
        self.time: int | None = None  # where the next partitions begin: a timestamp, EARLIEST or LATEST
        self._offsets: dict[TopicPartition, int] = {}
        self._unused: dict[TopicPartition, tuple[int, int]] = {}  # (generation, offset)

    def is_paused(self, tp: TopicPartition) -> bool:
        """Whether this partition is paused, or will be when it is assigned."""
        return self._paused.get(tp, self._all_paused)

    def set_paused(
        self, partitions: Collection[TopicPartition], paused: bool, assigned: Collection[TopicPartition]
    ) -> None:
        """Pauses or resumes these partitions. Without any, that holds for all: also for those assigned later."""
        if not partitions:
            self._all_paused, self._paused = paused, {}
        self._paused |= dict.fromkeys(partitions, paused)
        if not paused and not any(map(self.is_paused, assigned)):
            self._all_paused = False  # each partition was resumed by name

    def copy_pauses_from(self, earlier: Controls) -> None:
        """Takes over the pauses of the consumer that this one replaces."""
        self._all_paused, self._paused = earlier._all_paused, dict(earlier._paused)

    def seek(self, tp: TopicPartition, offset: int) -> None:
        """Makes this partition begin at ``offset``, if it is among the next ones."""
        self._offsets[tp] = offset

    def seek_to_time(self, timestamp_ms: int) -> None:
        """Makes all of the next partitions begin at this time."""
        self.time, self._offsets, self._unused = timestamp_ms, {}, {}

    def on_partitions_revoked(self, positions: Iterable[Position], generation: int) -> None:
        """Keeps the seeks after which nothing was finished or committed: an eager rebalance would undo them."""
        self._unused = {at.tp: (generation, at.progress.sought) for at in positions if at.progress.has_unused_seek}

    def pop_pending_seeks(self, at_time: dict[TopicPartition, int], generation: int) -> dict[TopicPartition, int]:
        """The offsets at which new partitions begin. ``at_time`` has the offsets of ``time``. Each seek counts once."""
        # After a gap in the generations, another member may have read the partition.
        unused = {tp: offset for tp, (then, offset) in self._unused.items() if generation == then + 1}
        seeks = unused | at_time | self._offsets
        self.time, self._offsets, self._unused = None, {}, {}
        return seeks

    def on_assignment_complete(self, assigned: Collection[TopicPartition]) -> None:
        """Forgets the pauses of partitions that went to other members."""
        self._had_partitions |= bool(assigned)
        if self._had_partitions and self._paused:
            kept = set(assigned)
            self._paused = {tp: paused for tp, paused in self._paused.items() if tp in kept}
