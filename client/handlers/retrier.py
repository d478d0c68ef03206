"""Retries the failed records of one call of a group's ``run``, and stores the letters of bad ones."""

from __future__ import annotations

import asyncio
import logging
import math
import shlex
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, NamedTuple, Protocol

from logeion.wire.errors import LogeionError
from logeion.wire.letter_topics import default_dead_letter_topic

from .. import clock, telemetry
from ..consumer.look_ahead import Dead, LookAhead
from ..consumer.tasks import cancel_and_wait
from ..errors import RejectError
from ..positions import TopicPartition
from ..topics import DecodeError
from .failure_log import FailureLog, describe_error, log
from .mailboxes import Entry, Mailboxes
from .retries import Retries, RetryPolicy
from .waits import Waits

# The pause before another try to store a letter.
STORE_AGAIN_S = 2.0
# A record that is retried for this long is reported as a wait for an outage.
OUTAGE_S = 10.0
WARN_EVERY_S = 60.0


class Letters(Protocol):
    """Stores dead letters, as ``LetterWriter`` does. All calls raise LogeionError."""

    async def prepare(self, topic: str) -> None: ...

    async def write(
        self,
        topic: str,
        where: TopicPartition,
        fetched: Any,
        error: BaseException,
        attempts: int | None = None,
        *,
        needs_copy: bool = True,
    ) -> None: ...

    async def write_together(
        self, topic: str, undecodable: Sequence[DecodeError], stored: list[DecodeError], *, needs_copy: bool = True
    ) -> None: ...


class Safety(NamedTuple):
    """The settings of a group's retries and dead letters."""

    group: str
    policy: RetryPolicy
    topic: str  # of the dead letters
    letters: Letters


def _format_advice(group: str, topic: str) -> str:
    """The commands for the group's dead letters in this topic."""
    name = shlex.join([group, *([] if topic == default_dead_letter_topic(group) else ["--from", topic])])
    return f"`logeion group letters {name}` lists the dead letters, and `logeion group redrive {name}` sends them back"


class Retrier:
    """``on_change`` is called when a record may begin or a window has room. ``on_error`` gets what must end ``run``."""

    def __init__(
        self,
        safety: Safety,
        boxes: Mailboxes,
        waits: Waits,
        on_change: Callable[[bool], None],
        on_error: Callable[[BaseException], None],
    ) -> None:
        self.rule: Retries = Retries(safety.policy)
        self.must_end: bool = safety.policy.must_end
        self._is_prepared = False
        self._preparing = asyncio.Lock()
        self._group, self._topic, self._letters, self._boxes = safety.group, safety.topic, safety.letters, boxes
        self._waits, self._first_delay_s = waits, safety.policy.delays_s[0]
        self._on_change, self._on_error = on_change, on_error
        self._timer: clock.Timer | None = None
        self._storing: dict[Entry, asyncio.Task[None]] = {}
        self._failures = FailureLog(logging.WARNING, "calls of the handler have failed")
        self._given_up = FailureLog(logging.ERROR, "records have become dead letters")
        self._unstored = FailureLog(logging.ERROR, "tries to store a dead letter have failed")
        self._last_error = ""
        self._outage_s = 0.0
        self._warned_at: float | None = None
        telemetry.OUTAGE_TIME.add_source(self._outage_samples)

    @property
    def has_records(self) -> bool:
        """Whether a record waits for a retry, or for its letter."""
        return bool(self.rule.failing or self._storing)

    def on_failure(self, entry: Entry, error: Exception) -> bool:
        """The record waits for a retry, or becomes a dead letter. False if its error must end ``run`` instead."""
        running, rule = self._boxes.running, self.rule
        is_alone = all(other is entry or other.failing is not None for other in running)
        if isinstance(error, RejectError):
            rule.forget(entry)
            self._give_up(entry, error, 1 if entry.failing is None else entry.failing.calls + 1)
        elif not rule.on_failure(entry, running[entry], clock.now(), is_alone=is_alone):
            self._wait_for_retry(entry, error)
        elif self.must_end:
            return False
        else:
            rule.on_letter(entry)
            self._give_up(entry, error, entry.failing.calls)
        return True

    def _wait_for_retry(self, entry: Entry, error: Exception) -> None:
        is_repeat = entry.failing.calls > 1
        self._boxes.end_call(entry)
        if not is_repeat:  # not paced, or a healthy key's mishap would wait behind all records of an outage
            self._waits.add(entry, self._first_delay_s)
        self._last_error = f"{entry}: {describe_error(error)}"
        text = f"the handler of {entry} has failed, and the record will be retried"
        self._failures.add(text, error, is_repeat=is_repeat or self.rule.is_outage)
        if self.rule.needs_success(entry.failing) and self._boxes.admit_probe(entry.window):
            self._on_change(True)

    def on_retry_begun(self, entry: Entry) -> None:
        self.rule.on_retry_begun(entry.failing)
        telemetry.RETRIES.add(1, self._group, entry.window.tp.topic)

    def set_timer(self) -> None:
        """Call this after each call's end, while records are failing."""
        if (at := self.rule.due_at) < math.inf:
            self._timer = clock.call_by(at, self._on_timer, self._timer)

    def _on_timer(self) -> None:
        for entry in self.rule.pop_due(clock.now() + 2 * clock.EARLY_S):
            self._boxes.retry(entry)
        self._on_change(False)

    # Dead letters

    def _give_up(self, entry: Entry, error: Exception, calls: int) -> None:
        self._boxes.sending[entry] = clock.now()  # a stop waits for the first try, or it would repeat the letter
        task = self._storing[entry] = asyncio.create_task(self._store_letter(entry, error, calls))
        task.add_done_callback(lambda _: self._on_letter_stored(entry, task))

    async def _store_letter(self, entry: Entry, error: Exception, calls: int) -> None:
        tp, fetched, topic = entry.window.tp, entry.fetched, self._topic
        write = partial(self._letters.write, topic, tp, fetched, error, attempts=calls, needs_copy=False)
        while not await self._try_to_store(write, topic, tp, fetched.offset):
            self._boxes.end_call(entry)
            self._on_change(False)
            await clock.sleep(STORE_AGAIN_S)
        telemetry.DEAD_LETTERS.add(1, self._group, tp.topic)
        self._log_letter(topic, tp, fetched.offset, error)

    async def try_to_store_undecodable(self, ahead: LookAhead, dead: Dead, topic: str) -> bool:
        """Returns whether the first of these letters is stored. A ``topic`` replaces the group's own."""
        topic, first = topic or self._topic, dead[0][1]

        async def write() -> None:
            write_together = partial(self._letters.write_together, topic, needs_copy=False)
            for error in await ahead.store_letters(dead, write_together):
                self._log_letter(topic, error.where, error.raw.offset, error)

        return await self._try_to_store(write, topic, first.where, first.raw.offset)

    async def _try_to_store(
        self, write: Callable[[], Awaitable[None]], topic: str, tp: TopicPartition, offset: int
    ) -> bool:
        """Logs a failure. A ``run`` that must end does not wait for its letters' topic: it gets the LogeionError."""
        try:
            if topic == self._topic:
                await self._prepare_topic()
            await write()
        except LogeionError as failure:
            place = f"{tp.topic}[{tp.partition}] offset {offset}"
            if self.must_end:
                failure.add_note(f"while storing the dead letter of {place}")
                raise
            self._unstored.add(f"{place} stays unfinished until topic {topic!r} takes its dead letter", failure)
            return False
        return True

    def _log_letter(self, topic: str, tp: TopicPartition, offset: int, error: Exception) -> None:
        text = f"{tp.topic}[{tp.partition}] offset {offset} is now a dead letter in topic {topic!r}"
        self._given_up.add(text, error, advice=_format_advice(self._group, topic))

    async def _prepare_topic(self) -> None:
        """Only the first letter does this, so a service that may only read can start."""
        async with self._preparing:
            if not self._is_prepared:
                await self._letters.prepare(self._topic)
                self._is_prepared = True

    def _on_letter_stored(self, entry: Entry, task: asyncio.Task[None]) -> None:
        del self._storing[entry]
        if task.cancelled() or entry.record is None:  # its partition is removed
            return
        if (error := task.exception()) is not None:
            self._boxes.fail(entry)
            self._on_error(error)
        else:
            self._on_change(self._boxes.finish(entry))

    def forget_removed_records(self) -> None:
        """Call this after ``Mailboxes.remove``."""
        self.rule.forget_removed_records()
        for entry, task in self._storing.items():
            if entry.record is None:
                task.cancel()

    async def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._outage_s = 0.0
        self._flush_logs(math.inf)
        await cancel_and_wait(*self._storing.values())

    # Reports

    def report(self, now: float) -> None:
        """Call this about once a second."""
        self._flush_logs(now)
        since = self.rule.undecided_since()
        self._outage_s = 0.0 if since is None or now - since < OUTAGE_S else now - since
        if not self._outage_s:
            if self._warned_at is not None and not self.rule.failing:
                self._flush_logs(math.inf)  # a later count would read like a new outage
                log.warning("no record of group %r waits for a retry any more", self._group)
                self._warned_at = None
        elif self._warned_at is None or now - self._warned_at >= WARN_EVERY_S:
            self._warned_at = now
            log.warning(
                "group %r has waited for %.0f s for the end of an outage. Records that fail: %d. Too few others "
                "succeed to take them for bad records, so they are retried until they succeed. If they are bad, mend "
                "the handler, or let it raise logeion.RejectError for them. The last failure: %s",
                *(self._group, self._outage_s, len(self.rule.failing), self._last_error),
            )

    def _flush_logs(self, now: float) -> None:
        for failures in (self._failures, self._given_up, self._unstored):
            failures.flush(now)

    def _outage_samples(self) -> telemetry.Samples:
        return {(self._group,): self._outage_s}
