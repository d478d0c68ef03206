"""The stream time of one task. Pure."""

from __future__ import annotations

from collections.abc import Container
from typing import Annotated

import msgspec

from .emitted import Emitted
from .rows import NEVER

# The header of a record without key and value, whose content is a Mark.
MARK_HEADER = "logeion.stream-time"
FAR_MS = 3_600_000
# An event time that is further ahead of the wall clock is wrong, unless all event times have been so for DOUBT_MS.
AHEAD_MS, DOUBT_MS = 5000, 60_000
# The time of an upstream task without any record. That of an idle task is NEVER.
EMPTY = NEVER - 1


class Mark(msgspec.Struct, frozen=True, omit_defaults=True):
    """The time of one of the ``tasks`` that feed a topic. Nobody need wait for a task that is ``idle``.

    In a run to the end, nobody need wait for the ``empty`` tasks either. The first mark of the next run ends that.
    """

    processor: Annotated[str, msgspec.Meta(pattern=r"^\S+$")]
    task: Annotated[int, msgspec.Meta(ge=0)]
    tasks: Annotated[int, msgspec.Meta(gt=0, le=100_000)]
    time_ms: int
    idle: bool
    empty: frozenset[int] = frozenset()

    def __post_init__(self) -> None:
        if self.task >= self.tasks:
            raise ValueError(f"there is no task {self.task} among {self.tasks}")


class Times(msgspec.Struct):
    """What a checkpoint keeps of time. ``upstream`` has the times of the tasks that feed each input."""

    stream_ms: int = -1
    highest_ms: int = -1
    upstream: dict[str, list[int]] = {}
    run_on_ms: int = -1  # the last stream time that was reached because an input was silent
    record_ms: int | None = None  # the highest time that a record has given
    emitted: dict[str, Emitted] = {}  # by the name of a window


class StreamTime:
    """The highest event time, but no later than the wall clock or the slowest upstream task.

    It goes back only if it is far ahead of both the clock and a record: docs/design/streams.md#wrong-clocks.
    """

    def __init__(self, times: Times, idle_s: float | None, inputs: Container[str]) -> None:
        self.now_ms: int = times.stream_ms
        self.emitted: dict[str, Emitted] = times.emitted
        self.set_back_ms: int = 0  # by how much, since the last commit
        self._record_ms = times.highest_ms if times.record_ms is None else times.record_ms
        self._ttl_floor = (-1, -1)  # the records' time before it was set back, and until when that counts
        self._highest_ms = times.highest_ms
        self._run_on_ms = times.run_on_ms
        self._upstream = {
            source: upstream for source, upstream in times.upstream.items() if source.split()[0] in inputs
        }
        # The inputs of another version of the processor, which may take this task again in a rolling upgrade.
        self._others = {source: upstream for source, upstream in times.upstream.items() if source not in self._upstream}
        self._limit_ms = self._slowest_upstream_ms()
        self._idle_ms = NEVER if idle_s is None else round(idle_s * 1000)
        self._quiet_ms = 0  # for how long fetches have confirmed that there is no record
        self._confirmed_ms: int | None = None
        self._ahead_since_ms = NEVER  # since when each record has been ahead of the wall clock
        self._marks_ahead_since_ms = NEVER  # the same for marks

    @property
    def times_for_checkpoint(self) -> Times:
        """The state to be kept."""
        upstream = self._others | self._upstream
        return Times(self.now_ms, self._highest_ms, upstream, self._run_on_ms, self._record_ms, self.emitted)

    def init_emitted_ranges(self, name: str) -> None:
        """Makes the entry in ``emitted``. Release 0.3.0 kept none, and may have emitted any window up to now."""
        self.emitted.setdefault(name, Emitted([(0, self.now_ms)] if self.now_ms >= 0 else []))

    @property
    def ttl_start_ms(self) -> int:
        """From when a ``ttl`` counts. The clock that has set the time back may be the wrong one, and soon return."""
        floor_ms, until_ms = self._ttl_floor
        return max(floor_ms, self.now_ms) if self.now_ms < until_ms else self.now_ms

    def time_for_downstream(self, wall_ms: int) -> int:
        """The time for other processors: not one that the next record may set back."""
        if self.now_ms <= wall_ms + DOUBT_MS:
            return self.now_ms
        return self._record_ms if self._record_ms <= wall_ms else -1

    @property
    def is_advanced_by_idle(self) -> bool:
        """Whether stream time is where it is because of ``idle``, here or upstream."""
        return self.now_ms == self._run_on_ms

    @property
    def is_idle(self) -> bool:
        """Whether stream time runs on by the clock, and waits for no upstream task."""
        return self._quiet_ms > self._idle_ms and self._limit_ms == NEVER

    @property
    def lagging_upstream_task(self) -> str | None:
        """The upstream task that holds stream time far back, if there is one."""
        for source, times in self._upstream.items():
            if min(times) + FAR_MS < self._highest_ms:
                topic, processor = source.split(maxsplit=1)
                return f"task {times.index(min(times))} of processor {processor!r}, which feeds {topic}"
        return None

    def observe_event_time(self, event_ms: int, wall_ms: int) -> None:
        """Notes the event time of a record. A wrong time moves nothing: the backlog behind it would be late."""
        self._quiet_ms, self._confirmed_ms = 0, None
        if event_ms > wall_ms + AHEAD_MS:
            self._ahead_since_ms = min(self._ahead_since_ms, wall_ms)
            if wall_ms < self._ahead_since_ms + DOUBT_MS:
                return
        else:
            self._ahead_since_ms = NEVER
            if self._highest_ms > wall_ms + DOUBT_MS and event_ms >= 0:
                self._rewind(event_ms, wall_ms)
        if event_ms > self._record_ms and wall_ms > self._record_ms:
            self._record_ms = event_ms if event_ms < wall_ms else wall_ms
        if event_ms > self._highest_ms:
            self._advance_to(event_ms, wall_ms)

    def _rewind(self, event_ms: int, wall_ms: int) -> None:
        if self._record_ms > wall_ms:
            self._ttl_floor = self._record_ms, wall_ms + FAR_MS
            self._record_ms = min(event_ms, wall_ms)
        self.set_back_ms = self._highest_ms - wall_ms
        self._highest_ms = self._record_ms
        self.now_ms = min(self.now_ms, self._highest_ms, self._limit_ms)
        for emitted in self.emitted.values():
            emitted.sealed = emitted.ranges.copy()

    def on_upstream_watermark(self, topic: str, mark: Mark, wall_ms: int) -> None:
        """Notes the time of a task that feeds ``topic``."""
        known = self._upstream.get(f"{topic} {mark.processor}", [])
        if not mark.idle and known[mark.task : mark.task + 1] == [NEVER]:
            self._run_on_ms = self.now_ms
        self._upstream = self._upstream_times_with(topic, mark)
        self._limit_ms = self._slowest_upstream_ms()
        is_ahead = mark.time_ms > wall_ms + DOUBT_MS
        self._marks_ahead_since_ms = min(self._marks_ahead_since_ms, wall_ms) if is_ahead else NEVER
        self._advance_to(self._trusted_watermark_ms(mark, wall_ms), wall_ms)

    def _trusted_watermark_ms(self, mark: Mark, wall_ms: int) -> int:
        """The mark's time, or -1 if it is from a wrong clock: it would delay the backlog behind it, or make it late."""
        tolerance_ms = FAR_MS if wall_ms >= self._marks_ahead_since_ms + DOUBT_MS else DOUBT_MS
        return mark.time_ms if mark.time_ms <= wall_ms + tolerance_ms else -1

    def limit_after_watermark(self, topic: str, mark: Mark, wall_ms: int) -> int:
        """How far the tasks that feed ``topic`` would let stream time go after this mark."""
        upstream = self._upstream_times_with(topic, mark)
        slowest_ms = min(min(times) for source, times in upstream.items() if source.split()[0] == topic)
        return min(slowest_ms, max(self._highest_ms, self._trusted_watermark_ms(mark, wall_ms)))

    def _upstream_times_with(self, topic: str, mark: Mark) -> dict[str, list[int]]:
        source = f"{topic} {mark.processor}"
        known = self._upstream.get(source, [])
        times = known.copy() if len(known) == mark.tasks else [-1] * mark.tasks
        times[mark.task] = NEVER if mark.idle else mark.time_ms
        for task, time_ms in enumerate(times):
            if time_ms in (-1, EMPTY):
                times[task] = EMPTY if task in mark.empty else -1
        return self._upstream | {source: times}

    def advance_while_idle(self, wall_ms: int, *, confirmed: bool) -> bool:
        """Notes that no record is there. ``confirmed``: the brokers say so too. Returns whether stream time moved."""
        since_ms, self._confirmed_ms = self._confirmed_ms, wall_ms if confirmed else None
        if not confirmed or since_ms is None or wall_ms <= since_ms:
            return False
        self._quiet_ms += wall_ms - since_ms
        before_ms = self.now_ms
        if self._quiet_ms > self._idle_ms and self._highest_ms >= 0:
            self._advance_to(self._highest_ms + min(wall_ms - since_ms, self._quiet_ms - self._idle_ms), wall_ms)
        elif self._quiet_ms > self._idle_ms and self._ahead_since_ms < NEVER:
            self._advance_to(wall_ms, wall_ms)  # no record has given a time from which to run on
        if self.now_ms > before_ms:
            self._run_on_ms = self.now_ms
        return self.now_ms > before_ms

    def _advance_to(self, time_ms: int, wall_ms: int) -> None:
        # Nearly every record comes here, and min() and max() are slow.
        if (time_ms := time_ms if time_ms < wall_ms else wall_ms) > self._highest_ms:
            self._highest_ms = time_ms
        if (time_ms := self._highest_ms if self._highest_ms < self._limit_ms else self._limit_ms) > self.now_ms:
            self.now_ms = time_ms

    def _slowest_upstream_ms(self) -> int:
        return min((min(times) for times in self._upstream.values()), default=NEVER)
