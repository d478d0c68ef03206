"""A task from its assignment on: first its file is restored, then its machine runs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from logeion.client.consumer.group_offsets import CommittedOffset
from logeion.client.positions import Position, TopicPartition
from logeion.client.registry.readers import Read

from ..deploys import checks
from ..errors import StreamsError
from ..machine import Machine
from ..processor import Processor
from ..state.stored_schemas import Schemas, Unframe
from ..task.changelogs import format_state_reset_hint, load_checkpoint, read_checkpoint
from ..task.checkpoint import Checkpoint
from ..task.inputs import Fetched
from ..task.table_gaps import TombstoneWatch
from . import own_offsets
from .copies import Copy
from .reader import Span


class OwnedTask:
    """``inputs`` has the span of each input, and ``group_offsets`` what the group has committed, both at the claim.

    ``source_id`` gives ``layout.fetch_mirror_source_id`` of an input.
    """

    def __init__(
        self,
        processor: Processor,
        claim: Position,
        copy: Copy,
        inputs: Mapping[TopicPartition, Span],
        group_offsets: Mapping[TopicPartition, CommittedOffset],
        unframe: Unframe,
        source_id: Callable[[str], str | None],
    ) -> None:
        self.claim: Position = claim
        self.copy: Copy = copy
        self.inputs: Mapping[TopicPartition, Span] = inputs
        self.machine: Machine | None = None
        self._processor = processor
        self._group_offsets = group_offsets
        self._ends = {tp: span.end for tp, span in inputs.items()}
        self._source_id = source_id
        self._schemas = Schemas(copy.store, processor.checkpoints, unframe)
        self._steps = self._validate_restored_state()

    def advance_state_validation(self, enough: Callable[[], bool]) -> bool:
        """Checks a restored task until it has had ``enough``. Returns whether it is done. Raises as ``start``."""
        return not any(enough() for _ in self._steps)

    @property
    def has_new_schemas(self) -> bool:
        """Whether the first commit of a checked task will store other types."""
        return bool(self._schemas.changed)

    @property
    def inputs_of_new_tables(self) -> list[str]:
        """Of a checked task: the topics from which it must load a ``table_of`` that it has not had before."""
        return [
            name
            for name, source in self._processor.sources.items()
            for each in (source, *source.routes.values())
            if each.is_table and any(table.name not in self._stored_states for table in each.dependent_state_stores)
        ]

    def sampling_start_offset(self, topic: str) -> int:
        """Of a started task: where it first began in this input, or went on after a reset."""
        return self._checkpoint.sampled_from[topic]

    def last_caught_up_ms(self, topic: str) -> int | None:
        """Of a checked task: when it last had all records of a table's input. None if it has not read any."""
        checkpoint = self._checkpoint
        if not checkpoint.offsets.get(topic):
            return None
        return checkpoint.complete_ms.get(topic, checkpoint.times.stream_ms)  # release 0.3.0 kept only the second

    def update_caught_up_times(self, watches: Mapping[TopicPartition, TombstoneWatch]) -> None:
        """Brings ``last_caught_up_ms`` up to date, for the next commit."""
        for tp in self.inputs:
            if self.machine is not None and (watch := watches.get(tp)) is not None:
                watch.on_processed_up_to(self.machine.resume_offsets[tp.topic])
                self._checkpoint.complete_ms[tp.topic] = watch.complete_ms

    def lag_by_partition(self, news: Mapping[TopicPartition, Fetched]) -> dict[TopicPartition, int]:
        """By input, the offsets that are not processed. During the restore: as they were at the claim."""
        if self.machine is None:
            offsets = {tp.topic: self._group_offsets[tp].offset for tp in self.inputs if tp in self._group_offsets}
        else:
            offsets = self.machine.resume_offsets
        self._ends |= {tp: news[tp].offset + news[tp].lag for tp in self.inputs if tp in news}
        return {tp: self._ends[tp] - offsets.get(tp.topic, span.start) for tp, span in self.inputs.items()}

    def close(self) -> None:
        """Drops all that is uncommitted, and closes the file."""
        if self.machine is not None:
            self.machine.on_task_dropped()
        self.copy.store.close()

    def _validate_restored_state(self) -> Iterator[None]:
        processor = self._processor
        self._stored_states = set(read_checkpoint(processor, self.copy.store).shapes)
        self._checkpoint = checkpoint = load_checkpoint(processor, self.copy.store)
        for tp, span in self.copy.spans.items():
            if span.end < checkpoint.written.get(tp.topic, 0):
                raise StreamsError(
                    f"the changelog {tp.topic}[{tp.partition}] has lost state: it was made again, or cut short",
                    format_state_reset_hint(processor),
                )
        yield from checks.check_state_in_steps(processor.states, self._schemas)

    def start(self, partitions: int, everywhere: Schemas, reads: Mapping[str, Read]) -> dict[TopicPartition, int]:
        """Makes the machine of a checked task. Returns where to read each input. Raises StreamsError, StoreError."""
        processor, checkpoint = self._processor, self._checkpoint
        offsets = {tp: self._resolve_start_offset(checkpoint, tp, span) for tp, span in self.inputs.items()}
        for tp, offset in offsets.items():
            goes_on = checkpoint.offsets.get(tp.topic) == offset
            if not goes_on or checkpoint.sampled_from.get(tp.topic, offset) >= offset:  # a restore lowers offsets
                checkpoint.sampled_from[tp.topic] = offset
            topic_id = self.inputs[tp].topic_id
            if (
                self._group_offsets.get(tp) != own_offsets.tag_as_own_commit(offset)
                or checkpoint.topic_ids.get(tp.topic) != topic_id
            ):
                checkpoint.offsets.pop(tp.topic, None)  # so that a commit follows, which stores both
            checkpoint.topic_ids[tp.topic] = topic_id
        starts = {tp.topic: (offset, reads[tp.topic]) for tp, offset in offsets.items()}
        schemas = self._schemas, everywhere
        self.machine = Machine(processor, self.claim.tp.partition, partitions, schemas, checkpoint, starts)
        return offsets

    def _resolve_start_offset(self, checkpoint: Checkpoint, tp: TopicPartition, span: Span) -> int:
        """The checkpoint decides, since a group's offsets expire. They count where someone else has set them."""
        processor, where = self._processor, f"{tp.topic}[{tp.partition}]"
        reset = f"logeion group reset {processor.name} -t {tp.topic}:{tp.partition}"
        offset, of_group = checkpoint.offsets.get(tp.topic), self._group_offsets.get(tp)
        if offset is None and of_group is not None and of_group.offset == 0:
            return span.start  # the broker gives 0 for a partition that the topic has gained, whatever its start
        topic_id = checkpoint.topic_ids.get(tp.topic, "")
        # A mirror's copy has another id, but the same offsets.
        is_same = topic_id == span.topic_id or (bool(topic_id) and topic_id == self._source_id(tp.topic))
        if of_group is not None and not own_offsets.is_own_commit(of_group.offset, of_group.metadata):
            if offset is None or is_same:
                self._check_offset_reset(tp, span, offset, of_group.offset)
            offset = of_group.offset
        elif offset is None:
            return span.start
        elif not is_same:
            offset = (
                None if of_group is None else own_offsets.translate_restored_offset(of_group.metadata, topic_id, offset)
            )
            if offset is None:
                is_hidden = self._source_id(tp.topic) is None
                grant = "if a mirror has copied it, grant DescribeConfigs on it; else " if is_hidden else ""
                raise StreamsError(
                    f"{processor!r} cannot go on in {where}: the topic was made again, or restored alone",
                    f"{grant}name the first unprocessed record with --to-offset; if all records are new: "
                    f"{reset} --to-earliest --yes",
                )
        if not span.start <= offset <= span.end:
            nearest = "latest" if offset > span.end else "earliest"
            raise StreamsError(
                f"{processor!r} cannot go on in {where}: it is at offset {offset}, but the partition goes from "
                f"{span.start} to {span.end}",
                f"to go on without the lost records: {reset} --to-{nearest} --yes",
            )
        return offset

    def _check_offset_reset(self, tp: TopicPartition, span: Span, reached: int | None, wanted: int) -> None:
        processor, source = self._processor, self._processor.sources[tp.topic]
        what = f"the group of {processor!r} was set to offset {wanted} of {tp.topic}[{tp.partition}]"
        reset = f"logeion group reset {processor.name} -t {tp.topic}"
        if reached is None:
            if wanted > span.start and any(each.is_table for each in (source, *source.routes.values())):
                raise StreamsError(f"{what}, but a new table_of needs all records", f"{reset} --to-earliest --yes")
        elif wanted < reached <= span.end and processor.has_state:
            raise StreamsError(
                f"{what}, but its state has the records before {reached} already, and would count them twice",
                f"to replay, {format_state_reset_hint(processor)}. "
                f"To undo the reset: logeion group delete {processor.name} --yes",
            )
