"""The dead letters of late records, and which handlers get such a record when it returns. Pure.

See docs/design/streams.md#late-records.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from logeion.client.letters.headers import Death
from logeion.client.positions import TopicPartition
from logeion.wire.records import Record as RawRecord

from ..processor import Handler, Processor
from ..windows import Windows

# The name of the processor, and those of the windows that have missed the record, with spaces between them.
MISSED_HEADER = "logeion.late.windows"


class LateLetter(NamedTuple):
    """The place of a late record, and the index of its letter among the task's uncommitted outputs."""

    where: TopicPartition
    offset: int
    output: int


class LateRecords:
    """The rules for one processor."""

    def __init__(self, processor: Processor) -> None:
        self._name = processor.name
        # By each input that has several handlers, repartitioned ones included, those that are windows.
        self.shared_inputs: dict[str, dict[str, Handler[Any, Any]]] = {}
        for topic, source in processor.sources.items():
            inputs = source, *source.routes.values()
            states = [state for each in inputs for state in each.dependent_state_stores]
            windows = {state.name: state.on_record for state in states if isinstance(state, Windows)}
            if windows and sum(len(each.handlers) for each in inputs) > 1:
                self.shared_inputs[topic] = dict(windows)

    def describe_death(self, windows: Sequence[str], behind_ms: int, partitions: int) -> Death:
        """Why these windows have not counted the record."""
        names = " and ".join(map(repr, windows))
        reason = f"late for window {names}: the record was {behind_ms / 1000:.3f} s behind the stream time"
        return Death(self._name, reason, attempts=1, partitions=partitions)

    def address_to_windows(self, raw: RawRecord, windows: Sequence[str]) -> RawRecord:
        """The record as its letter keeps it, and as a redrive sends it."""
        headers = [header for header in raw.headers if header[0] != MISSED_HEADER]
        headers.append((MISSED_HEADER, " ".join([self._name, *windows]).encode()))
        return RawRecord(raw.offset, raw.timestamp, raw.key, raw.value, headers)

    def select_handlers(self, topic: str, raw: RawRecord, handlers: list[Handler[Any, Any]]) -> list[Handler[Any, Any]]:
        """Those of the handlers that have not had this record of one of the ``shared_inputs`` before.

        A record for windows that the input does not have counts as new, since it would otherwise reach nobody.
        """
        for name, text in raw.headers:
            if name == MISSED_HEADER and text:
                processor, *named = text.decode(errors="replace").split(" ")
                missed = [handler for window, handler in self.shared_inputs[topic].items() if window in named]
                if processor == self._name and missed:
                    return [handler for handler in handlers if handler in missed]
        return handlers
