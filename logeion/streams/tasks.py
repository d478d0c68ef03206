"""A task from its assignment on: first its file is restored, then its machine runs."""

from __future__ import annotations

from collections.abc import Mapping

from logeion.client.consumer.group_offsets import CommittedOffset
from logeion.client.positions import Position, TopicPartition
from logeion.client.registry.readers import Read

from .changelogs import Checkpoint, checkpoint_of, start_anew
from .copies import Copy
from .errors import StreamsError
from .machine import Machine
from .processor import Processor
from .reader import Span
from .store import Store

# The metadata of the offsets that a processor commits. Any other offset of its group was set by a person.
OWN_OFFSET = "logeion.streams"


class OwnedTask:
    """``inputs`` has the span of each input, and ``group_offsets`` what the group has committed, both at the claim."""

    def __init__(
        self,
        processor: Processor,
        claim: Position,
        copy: Copy,
        inputs: Mapping[TopicPartition, Span],
        group_offsets: Mapping[TopicPartition, CommittedOffset],
    ) -> None:
        self.claim: Position = claim
        self.copy: Copy = copy
        self.inputs: Mapping[TopicPartition, Span] = inputs
        self.machine: Machine | None = None
        self._processor = processor
        self._group_offsets = group_offsets

    def start(self, partitions: int, everywhere: Store, reads: Mapping[str, Read]) -> dict[TopicPartition, int]:
        """Makes the machine of a restored task. Returns where to read each input. Raises StreamsError, StoreError."""
        processor = self._processor
        checkpoint = checkpoint_of(processor, self.copy.store)
        for tp, span in self.copy.spans.items():
            if span.end < checkpoint.written.get(tp.topic, 0):
                raise StreamsError(
                    f"the changelog {tp.topic}[{tp.partition}] has lost state: it was made again, or cut short",
                    start_anew(processor),
                )
        offsets = {tp: self._offset(checkpoint, tp, span) for tp, span in self.inputs.items()}
        checkpoint.topic_ids |= {tp.topic: span.topic_id for tp, span in self.inputs.items()}
        for tp, offset in offsets.items():
            if self._group_offsets.get(tp) != CommittedOffset(offset, OWN_OFFSET):
                checkpoint.offsets.pop(tp.topic, None)  # so that a commit follows, which tells the group
        starts = {tp.topic: (offset, reads[tp.topic]) for tp, offset in offsets.items()}
        stores = self.copy.store, everywhere
        self.machine = Machine(processor, self.claim.tp.partition, partitions, stores, checkpoint, starts)
        return offsets

    def _offset(self, checkpoint: Checkpoint, tp: TopicPartition, span: Span) -> int:
        """The checkpoint decides, since a group's offsets expire. They count only where a person has moved them on."""
        offset, of_group = checkpoint.offsets.get(tp.topic), self._group_offsets.get(tp)
        chosen = -1 if of_group is None or of_group.metadata == OWN_OFFSET else of_group.offset
        if offset is None:
            return span.start
        if checkpoint.topic_ids.get(tp.topic) != span.topic_id:
            offset, why = chosen, "the topic was made again"
        else:
            offset = max(offset, chosen)
            why = f"it is at offset {offset}, but the partition goes from {span.start} to {span.end}"
        if not span.start <= offset <= span.end:
            raise StreamsError(
                f"{self._processor!r} cannot go on in {tp.topic}[{tp.partition}]: {why}",
                f"to go on without the lost records: logeion group reset {self._processor.name} "
                f"-t {tp.topic}:{tp.partition} --to-earliest --yes",
            )
        return offset
