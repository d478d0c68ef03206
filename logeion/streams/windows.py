"""Windows of event time: rows that are due when their window closes. Pure."""

from __future__ import annotations

import abc
import functools
import re
from collections.abc import Callable
from typing import Any

import msgspec

from logeion.client.producer.record_bytes import Headers
from logeion.client.topics import Topic
from logeion.wire.errors import ConfigError

from .days import DAY_MS, Days
from .draft import Draft, Record, Task, current_draft_and_rows
from .state.rows import Rows
from .tables import Due, State

START_HEADER, END_HEADER = "logeion.window.start", "logeion.window.end"
LATE_HEADER = "logeion.late.timestamp"
DEFAULT_GRACE_MS = 10_000
_GRACE = re.compile(r"grace=(\d+)")


def check_duration(name: str, span_ms: object, least_ms: int = 1) -> None:
    """Raises ConfigError unless this is a number of milliseconds."""
    if type(span_ms) is not int or span_ms < least_ms:
        raise ConfigError(
            f"{name}={span_ms!r}: must be whole milliseconds from {least_ms} on, such as 5 * streams.SECOND"
        )


def _check_grace(grace_ms: int | None) -> None:
    if grace_ms is not None:
        check_duration("grace", grace_ms, 0)


def _check_zone_and_whole_days(zone: str | None, *spans_ms: int) -> None:
    if zone is not None:
        Days(zone)
        if any(span_ms % DAY_MS for span_ms in spans_ms):
            raise ConfigError(f"zone={zone!r} needs windows of whole days, such as Tumbling(streams.DAY, zone=…)")


class Tumbling(msgspec.Struct, frozen=True):
    """Windows of a fixed size, one after the other from 1970 on."""

    size: int
    """The length of a window, in milliseconds."""
    grace: int | None = None
    """How long a window stays open after its end, in milliseconds. With None, a window that has run before keeps its
    grace, and a new one gets 10 seconds."""
    zone: str | None = None
    """A time zone, such as "Europe/Berlin". Windows of whole days then go from midnight to midnight there."""

    def __post_init__(self) -> None:
        check_duration("size", self.size)
        _check_grace(self.grace)
        _check_zone_and_whole_days(self.zone, self.size)


class Hopping(msgspec.Struct, frozen=True):
    """Windows of a fixed size that overlap."""

    size: int
    """The length of a window, in milliseconds."""
    every: int
    """The time between the starts of two windows, in milliseconds."""
    grace: int | None = None
    """How long a window stays open after its end, in milliseconds. With None, a window that has run before keeps its
    grace, and a new one gets 10 seconds."""
    zone: str | None = None
    """A time zone, such as "Europe/Berlin". Windows of whole days then go from midnight to midnight there."""

    def __post_init__(self) -> None:
        check_duration("every", self.every)
        check_duration("size", self.size, self.every)
        _check_grace(self.grace)
        _check_zone_and_whole_days(self.zone, self.size, self.every)


class Session(msgspec.Struct, frozen=True):
    """A window for each burst of a key's records."""

    gap: int
    """The longest time between two records of one session, in milliseconds."""
    grace: int | None = None
    """How long a window stays open after its end, in milliseconds. With None, a window that has run before keeps its
    grace, and a new one gets 10 seconds."""

    def __post_init__(self) -> None:
        check_duration("gap", self.gap)
        _check_grace(self.grace)


class Window[K, A](msgspec.Struct, frozen=True):
    """A closed window of one key."""

    key: K
    """The key of its records."""
    start_ms: int
    """The window's start, inclusive, in milliseconds since 1970."""
    end_ms: int
    """The window's end, exclusive."""
    value: A
    """The aggregate of its records."""


class Aggregation(msgspec.Struct, frozen=True):
    """The arguments of ``Processor.window``, and the function that it decorates."""

    start: Any
    add: Callable[[Any, Any], Any]
    merge: Callable[[Any, Any], Any] | None
    to: Topic[Any, Any] | Callable[[Window[Any, Any], Task], object]
    late: Topic[Any, Any] | None


class Windows(State[Any, Any], abc.ABC):
    """The open windows of one aggregation. The grace is part of the shape, so each task has it from its checkpoint."""

    def __init__(
        self, name: str, topic: Topic[Any, Any], kind: Tumbling | Hopping | Session, aggregation: Aggregation
    ) -> None:
        # Checkpoints keep this text, and those of earlier versions name no zone.
        text = repr(kind).replace(", zone=None", "").replace("grace=None", f"grace={DEFAULT_GRACE_MS}")
        super().__init__(name, topic, text)
        self._names_grace = kind.grace is not None
        self._gap_ms = kind.gap if isinstance(kind, Session) else 0
        self._aggregation = aggregation
        try:
            self._start = self.encoded_value(aggregation.start)  # each window decodes a copy of its own
        except TypeError as cause:
            raise ConfigError(f"start={aggregation.start!r}: {cause.__cause__}") from cause

    def __repr__(self) -> str:
        return f"window {self.name!r}"

    def fits_shape(self, stored: str) -> bool:
        """See ``State.fits_shape``. If the program names no grace, the stored one holds."""
        if self._names_grace:
            return stored == self.shape
        return _GRACE.sub("", stored, count=1) == _GRACE.sub("", self.shape, count=1)

    def closing_delay_ms(self, shape: str) -> int:
        """How long after its end a window closes, in a task that has stored this shape."""
        return self._gap_ms + int(_GRACE.findall(shape)[0])

    def _format_value_error(self, value: object, cause: Exception) -> str:
        advice = "the function must return the total" if value is None else "change start= or value=, such as to 0.0"
        return f"the total of {self!r} cannot be {value!r:.80} ({cause}): {advice}"

    def on_record(self, record: Record[Any, Any], task: Task) -> None:
        """The handler of the input."""
        draft, rows = current_draft_and_rows(self)
        if draft.time_ms < 0:
            raise ValueError(f"the record has no timestamp: give {self!r} a function time=")
        if not self._add_to_windows(draft, rows, self.encoded_key(record.key), record.value):
            draft.late += 1
            draft.late_by_idle |= draft.time.is_advanced_by_idle
            if (late := self._aggregation.late) is not None:
                raw = draft.raw  # with its own timestamp, retention might delete the copy at once
                headers = [*raw.headers, (LATE_HEADER, b"%d" % raw.timestamp)]
                draft.add_output(late.name, raw.value, raw.key, headers, timestamp_ms=draft.wall_ms)
            else:
                draft.missed_by.append(self.name)

    @abc.abstractmethod
    def _add_to_windows(self, draft: Draft, rows: Rows, key: bytes, value: Any) -> bool:
        """Adds a record's value to its open windows. Returns whether it has any."""

    def _decode_aggregate(self, stored: bytes | None) -> Any:
        return self.decoded(self._decode_value, self._start if stored is None else stored)

    def _make_emit_call(self, key: bytes, start_ms: int, end_ms: int, total: bytes | None) -> Due:
        window = Window(self.decoded(self.topic.decode_key, key), start_ms, end_ms, self._decode_aggregate(total))
        return Due(functools.partial(self._emit_window, window), key, total)

    def _emit_window(self, window: Window[Any, Any], task: Task) -> None:
        draft, to = current_draft_and_rows(self)[0], self._aggregation.to
        draft.time_ms = window.end_ms - 1
        if isinstance(to, Topic):
            # Not through ``task.send``: its check of these headers would take a twentieth of a hopping window's time.
            headers = _bounds_headers(window.start_ms, window.end_ms)
            draft.add_traced_output(to, *to.encode(window.value, window.key), headers)
        else:
            to(window, task)


@functools.lru_cache(1)
def _bounds_headers(start_ms: int, end_ms: int) -> Headers:
    """The windows of all keys close one after the other, so they share these."""
    return (START_HEADER, b"%d" % start_ms), (END_HEADER, b"%d" % end_ms)


class FixedWindows(Windows):
    """Tumbling and hopping windows. A row's key is the window's start in eight bytes, and then the record's key."""

    def __init__(self, name: str, topic: Topic[Any, Any], kind: Tumbling | Hopping, aggregation: Aggregation) -> None:
        super().__init__(name, topic, kind, aggregation)
        self._size_ms = kind.size
        self._every_ms = kind.every if isinstance(kind, Hopping) else kind.size

    def _add_to_windows(self, draft: Draft, rows: Rows, key: bytes, value: Any) -> bool:
        time_ms, add = draft.time_ms, self._aggregation.add
        emitted, is_added = draft.time.emitted[self.name], False
        open_ms = self._size_ms + draft.delays_ms[self]
        age_ms = time_ms % self._every_ms  # how long before the record a window starts
        while age_ms < self._size_ms and age_ms <= time_ms:
            start_ms = time_ms - age_ms
            if (due_ms := start_ms + open_ms) <= draft.time.now_ms:
                break
            if not (emitted.sealed and emitted.may_have_been_emitted(due_ms)):
                row_key, is_added = start_ms.to_bytes(8) + key, True
                total = add(self._decode_aggregate(rows.get(row_key)[0]), value)
                draft.put_row(rows, row_key, self.encoded_value(total), due_ms)
            age_ms += self._every_ms
        return is_added

    def expire(self, draft: Draft, rows: Rows, key: bytes) -> Due:
        """Deletes a window. Returns the call that emits it."""
        start_ms, end_ms = self._window_bounds(int.from_bytes(key[:8], signed=True))
        emit = self._make_emit_call(key[8:], start_ms, end_ms, rows.get(key)[0])
        due_ms = end_ms + draft.delays_ms[self]
        draft.time.emitted[self.name].add_window(due_ms, due_ms)
        draft.put_row(rows, key, None)
        return emit

    def parts(self, key: bytes, value: bytes) -> tuple[bytes, list[bytes]]:
        """See ``State.parts``."""
        return key[8:], [value]

    def _window_bounds(self, start: int) -> tuple[int, int]:
        return start, start + self._size_ms


class DailyWindows(FixedWindows):
    """Windows of a zone's calendar days. A row's key begins with the number of the first day."""

    def __init__(self, name: str, topic: Topic[Any, Any], kind: Tumbling | Hopping, aggregation: Aggregation) -> None:
        super().__init__(name, topic, kind, aggregation)
        assert kind.zone is not None
        self._days = Days(kind.zone)
        self._size, self._every = self._size_ms // DAY_MS, self._every_ms // DAY_MS

    def _add_to_windows(self, draft: Draft, rows: Rows, key: bytes, value: Any) -> bool:
        day = self._days.day_number_of(draft.time_ms)
        first, is_added, delay_ms = day - day % self._every, False, draft.delays_ms[self]
        while first + self._size > day and (due_ms := self._window_bounds(first)[1] + delay_ms) > draft.time.now_ms:
            if not draft.time.emitted[self.name].may_have_been_emitted(due_ms):
                row_key, is_added = first.to_bytes(8, signed=True) + key, True
                total = self._aggregation.add(self._decode_aggregate(rows.get(row_key)[0]), value)
                draft.put_row(rows, row_key, self.encoded_value(total), due_ms)
            first -= self._every
        return is_added

    def _window_bounds(self, start: int) -> tuple[int, int]:
        return self._days.start_ms(start), self._days.start_ms(start + self._size)


# A key's open sessions in order: (start, end, encoded total).
Sessions = list[tuple[int, int, bytes]]
_decode_sessions: Callable[[bytes], Sessions] = msgspec.msgpack.Decoder(Sessions).decode


class SessionWindows(Windows):
    """Sessions. One row holds all open sessions of a key, and is due when the first closes."""

    def __init__(self, name: str, topic: Topic[Any, Any], kind: Session, aggregation: Aggregation) -> None:
        super().__init__(name, topic, kind, aggregation)
        if aggregation.merge is None:
            raise ConfigError(f"window {name!r}: a record can join two sessions, so give merge=, which adds two totals")
        self._merge = aggregation.merge

    def _add_to_windows(self, draft: Draft, rows: Rows, key: bytes, value: Any) -> bool:
        time_ms, sessions = draft.time_ms, self._load_sessions(rows, key)
        joined = [kept for kept in sessions if kept[0] - self._gap_ms <= time_ms < kept[1] + self._gap_ms]
        start_ms, end_ms = time_ms, time_ms + 1
        if joined:
            start_ms, end_ms = min(start_ms, joined[0][0]), max(end_ms, joined[-1][1])
        elif draft.time.emitted[self.name].may_have_been_emitted(time_ms):
            return False
        if end_ms + draft.delays_ms[self] <= draft.time.now_ms:
            return False
        total = functools.reduce(
            self._merge, [self._decode_aggregate(kept[2]) for kept in joined] or [self._decode_aggregate(None)]
        )
        session = start_ms, end_ms, self.encoded_value(self._aggregation.add(total, value))
        self._store_sessions(draft, rows, key, sorted([session, *(kept for kept in sessions if kept not in joined)]))
        return True

    def expire(self, draft: Draft, rows: Rows, key: bytes) -> Due:
        """Deletes the key's first session. Returns the call that emits it."""
        first, *later = self._load_sessions(rows, key)
        emit = self._make_emit_call(key, *first)
        draft.time.emitted[self.name].add_window(first[0], first[1] - 1)
        self._store_sessions(draft, rows, key, later)
        return emit

    def parts(self, key: bytes, value: bytes) -> tuple[bytes, list[bytes]]:
        """See ``State.parts``."""
        return key, [total for _, _, total in self.decoded(_decode_sessions, value)]

    def _load_sessions(self, rows: Rows, key: bytes) -> Sessions:
        stored = rows.get(key)[0]
        return [] if stored is None else self.decoded(_decode_sessions, stored)

    def _store_sessions(self, draft: Draft, rows: Rows, key: bytes, sessions: Sessions) -> None:
        if sessions:
            draft.put_row(rows, key, msgspec.msgpack.encode(sessions), sessions[0][1] + draft.delays_ms[self])
        else:
            draft.put_row(rows, key, None)
