"""One call of ``run``: reads records into ``Mailboxes``, starts their handlers, and watches them.

All of this runs on the consumer's event loop. ``Handlers`` run the program's code, in tasks or in threads.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import math
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Protocol

from logeion.wire.errors import LogeionError

from .. import clock, instance, telemetry, troubles
from ..consumer.closing import run_to_completion
from ..consumer.consumer import Consumer
from ..consumer.handout import Gathered, Handout
from ..consumer.life import Life, State
from ..consumer.look_ahead import Dead
from ..crashes import GRACE_S
from ..errors import DeadlineError, HandlerNotRunError, RetryLaterError
from ..positions import Position, TopicPartition
from ..registry.readers import SchemaNeededError
from ..topics import DecodeError
from ..work import Work, works
from .failure_log import FailureLog
from .later import Later
from .mailboxes import Entry, Mailboxes
from .retrier import STORE_AGAIN_S, Retrier, Safety
from .sends import HandlerSends
from .slow_calls import SlowCalls
from .waits import Waits

# After ``close``, tasks are cancelled when they have had this long to end.
CANCEL_AFTER_S = 5.0
LOOK_S = 1.0
log: logging.Logger = logging.getLogger("logeion.client")
OnEnd = Callable[[Entry, BaseException | None], None]
# The record whose handler this code runs in.
_current: contextvars.ContextVar[Entry | None] = contextvars.ContextVar("logeion_handler", default=None)


class Handlers(Protocol):
    """Calls the program's handler."""

    cancel_s: float  # how long a cancelled handler may take to end
    on_end: OnEnd  # called on the loop, with the handler's error; never inside ``start``

    def make_room(self) -> bool:
        """Whether another call can start now. Raises RuntimeError if none ever can."""

    def start(self, entry: Entry) -> None: ...

    def cancel(self, entry: Entry) -> None: ...

    async def close(self) -> None: ...


def enter_handler(group: str, entry: Entry) -> telemetry.Span | None:
    """Call this first in a handler's own context. Returns the record's span, which is then the current one."""
    _current.set(entry)
    works.set((entry.work,))
    if (tracer := telemetry.tracer) is None:
        return None
    record = entry.record
    span = tracer.process(group, record.topic, record.partition, record.offset, record.headers)
    span.enter()
    return span


class Dispatcher:
    """``read`` waits for more records in the handout, and returns whether the consumer is at its end."""

    def __init__(
        self,
        consumer: Consumer,
        handout: Handout[Any, Any],
        life: Life,
        read: Callable[[], Awaitable[bool]],
        handlers: Handlers,
        *,
        group: str,
        concurrency: int,
        limit_s: float,
        must_end: bool,
        safety: Safety | None,
    ) -> None:
        self._consumer, self._handout, self._life, self._read = consumer, handout, life, read
        self._handlers, self._group, self._limit_s = handlers, group, limit_s
        handlers.on_end = self._on_handler_ended
        self._loop = asyncio.get_running_loop()
        self._boxes = Mailboxes(concurrency, consumer.buffer_bytes)
        self._waits = Waits(self._boxes, self._start_handlers)
        self._later = Later(self._waits, must_end=must_end)
        self._sends = HandlerSends(self._boxes, self._on_work_ended)
        self._retrier: Retrier | None = None
        if safety is not None:
            self._retrier = Retrier(safety, self._boxes, self._waits, self._on_retrier_changed, self._end_with_error)
        self._further_errors = FailureLog(logging.ERROR, "errors have followed the one that ends run()")
        self._reader: asyncio.Task[None] | None = None  # until it has ended
        self._wanted = asyncio.Event()  # the reader may have something to do
        self._changed = asyncio.Event()  # the last handler of a closed window may have ended
        self._is_stop_wanted = self._is_ending = False
        self._error: BaseException | None = None
        self._cancel_at = math.inf
        self._cancelled: set[Entry] = set()
        self._closers: set[Entry] = set()  # the handlers that have called ``close``, and so wait for it
        self._slow = SlowCalls(self._boxes, limit_s)
        # The handlers that run past their limit, also after the end of ``run``. Each has a report to ``logeion run``.
        self.overdue: dict[Entry, instance.Progress] = {}

    async def run(self) -> BaseException | None:
        """Returns the first error of a handler or of reading. Unfinished records are then the consumer's next ones."""
        consumer = self._consumer
        consumer.blocked, consumer.is_busy = self._boxes.blocked, self._is_busy
        self._handout.reserve()
        self._reader = asyncio.create_task(self._read_records())
        self._reader.add_done_callback(self._on_reader_done)
        try:
            await self._supervise()
        except asyncio.CancelledError:
            self._end()
            self._cancel_at = 0.0
            await run_to_completion(self._supervise_after_cancellation)
            raise
        finally:
            self._slow.report_oldest_handler(clock.now())
            self._return_records([*self._boxes.windows, *self._boxes.blocked])
            consumer.is_busy, consumer.is_interrupted, self._handout.is_reserved = None, False, False
            self._notify()
            self._further_errors.flush()
            try:
                if self._retrier is not None:
                    await self._retrier.close()
            finally:
                await self._handlers.close()
        error, self._error = self._error, None
        return error

    def stop(self) -> None:
        """Ends ``run``. Any thread and any signal handler may call this."""
        self._is_stop_wanted = True
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._start_handlers)

    def abandon_handlers(self) -> None:
        """Ends ``run``: cancels the handlers' tasks, or leaves their threads behind. Their records stay unfinished."""
        self._end()
        for entry in list(self._boxes.sending):
            self._sends.give_up(entry)
        for entry in list(self._boxes.running):
            self._cancel(entry)
            if not self._handlers.cancel_s:
                if entry not in self.overdue:
                    self.overdue[entry] = instance.Progress(f"the abandoned handler of {entry}", GRACE_S)
                self._boxes.fail(entry)

    def _end(self) -> None:
        if not self._is_ending and self._reader is not None:
            self._reader.cancel()
        self._is_ending = True
        self._boxes.close(self._boxes.windows)
        self._notify()

    def _end_with_error(self, error: BaseException) -> None:
        if self._error is None:
            self._error = error
        else:
            self._further_errors.add(
                "run() ends with an earlier error, and this one has followed", error, is_repeat=True
            )
        self._end()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def wait_for_change(self) -> None:
        """Waits until ``release`` may succeed."""
        await self._changed.wait()

    def unfinished_counts(self) -> dict[TopicPartition, int]:
        """How many records wait in mailboxes, or run. Any thread may ask."""
        return self._boxes.unfinished_counts()

    # Reading

    async def _read_records(self) -> None:
        boxes = self._boxes
        while not self._is_ending:
            if not boxes.wants_records or self._life.rules.holds_reads:
                await self._wait_until_wanted()
            elif self._take_records():
                self._start_handlers()
            elif self._retrier is not None and self._handout.dead and self._life.state is not State.FAILED:
                await self._set_undecodable_record_aside(self._retrier, self._handout.dead)
            elif self._consumer.finished and not boxes.is_empty and not self._has_reason_to_read:
                await self._wait_until_wanted()
            else:
                was_empty = boxes.is_empty  # else partitions may still come before the last handler ends
                if await self._read() and was_empty:
                    return
                await asyncio.sleep(0)

    async def _set_undecodable_record_aside(self, retrier: Retrier, dead: Dead) -> None:
        """After a failure the record is still the handout's next one."""
        if await retrier.try_to_store_undecodable(self._handout.ahead, dead, self._handout.dead_letter_topic):
            self._handout.skip_dead_lettered_record()
        else:
            await clock.sleep(STORE_AGAIN_S)

    @property
    def _has_reason_to_read(self) -> bool:
        """A failed member begins no record any more, and only a read raises its error."""
        return self._handout.needs_read or self._life.state is State.FAILED

    async def _wait_until_wanted(self) -> None:
        self._wanted.clear()
        await self._wanted.wait()

    def _take_records(self) -> bool:
        """Moves some records from the handout to the mailboxes. Returns whether to go on without a read."""
        boxes, gathered = self._boxes, Gathered()
        try:
            try:
                return self._handout.fill_from_unblocked_partition(gathered, boxes.room)
            finally:
                for position, fetched, records in gathered.runs:
                    boxes.add(position.tp, position.progress, fetched, records)
        except DecodeError as error:
            sets_aside = self._retrier is not None and not self._retrier.must_end
            if sets_aside and (at := self._consumer.at(error.where)) is not None:
                self._handout.wait_for_letter(at, error, 1)
                return True
            # The program may seek past the bad record, so all records before it must be finished first.
            if not boxes.has_unfinished_records(error.where):
                raise
            boxes.block_until_empty(error.where)
            return True

    def _is_busy(self, position: Position) -> bool:
        return self._boxes.has_unfinished_records(position.tp) or self._handout.next_offset(position) is not None

    def _wake_reader(self) -> None:
        self._wanted.set()
        self._consumer._interrupt_read()

    def _on_reader_done(self, reader: asyncio.Task[None]) -> None:
        self._reader = None
        if not reader.cancelled() and (error := reader.exception()) is not None:
            self._end_with_error(error)
        else:
            self._end()

    # Handlers

    def _start_handlers(self) -> None:
        if self._is_stop_wanted and not self._is_ending:
            self._end()
        boxes, now = self._boxes, clock.now()
        # Without a session, other members may have the partitions. ``on_state_changed`` goes on afterwards.
        while now < self._life.session_until and (entry := boxes.begin_next(now)) is not None:
            if not self._make_room_for(entry):
                break
            if entry.work is not None:
                self._prepare_retry(entry)
            entry.work = Work()
            self._handlers.start(entry)
        if self._retrier is not None and self._retrier.rule.failing:
            self._retrier.set_timer()
        if boxes.wants_records:
            self._wanted.set()
        if self._later.must_end and self._later.since and not self._is_ending and self._has_done_all_but_later():
            self._end_with_error(self._later.make_final_error(sum(boxes.unfinished_counts().values())))

    def _prepare_retry(self, entry: Entry) -> None:
        if self._retrier is not None and entry.failing is not None:
            self._retrier.on_retry_begun(entry)
        with contextlib.suppress(LogeionError, SchemaNeededError):  # the last call may have changed the value
            entry.record = self._handout.decode_again(entry.window.tp, entry.fetched)

    def _has_done_all_but_later(self) -> bool:
        """Whether each partition is read to its end, or can go on only after a record that is postponed."""
        boxes, consumer = self._boxes, self._consumer
        if not boxes.is_idle or self._handout.needs_read or (self._retrier is not None and self._retrier.has_records):
            return False
        return all(
            at.tp in boxes.blocked
            or (at.has_reached_stop_offset and self._handout.next_offset(at) is None)
            or (boxes.has_unfinished_records(at.tp) and self._has_reset_or_error(at.tp))
            or (at.tp in consumer.transactions.waits and not at.batches and self._handout.next_offset(at) is None)
            for at in consumer.positions
        )

    def _make_room_for(self, entry: Entry) -> bool:
        """A lack of threads is no failure of the record. It begins when another call has ended."""
        try:
            if self._handlers.make_room():
                return True
        except RuntimeError as error:
            self._boxes.fail(entry)
            self._end_with_error(error)
        else:
            self._boxes.put_back(entry)
        return False

    def _on_handler_ended(self, entry: Entry, error: BaseException | None) -> None:
        work: Work = entry.work
        work.is_open = False
        if self.overdue and entry in self.overdue:
            self.overdue.pop(entry).close()
            if entry not in self._boxes.running:
                return work.dismiss()
        if error is not None or not work.pending:
            return self._on_work_ended(entry, error)
        self._sends.add(entry, clock.now())
        self._start_handlers()
        return self._sends.hurry_if_awaited(entry)

    def _on_work_ended(self, entry: Entry, error: BaseException | None = None) -> None:
        boxes, window = self._boxes, entry.window
        if error is None and entry.work.failed:
            error = entry.work.take_error()
        if self._later.since and not isinstance(error, RetryLaterError):
            self._later.since.pop(entry, None)
        if error is not None:
            entry.work.dismiss()
            self._on_handler_failed(entry, error)
        else:
            troubles.has_succeeded = True
            if self._retrier is not None:
                self._retrier.rule.on_success(entry, boxes.running[entry], clock.now())
            if boxes.finish(entry) or (not window.entries and self._has_reset_or_error(window.tp)):
                self._wake_reader()
        self._start_handlers()
        if window.is_closed:
            self._notify()

    def _on_retrier_changed(self, has_room: bool) -> None:
        windows = self._boxes.windows.values()
        if has_room or any(not window.entries and self._has_reset_or_error(window.tp) for window in windows):
            self._wake_reader()
        self._start_handlers()
        if any(window.is_closed for window in windows):
            self._notify()

    def _has_reset_or_error(self, tp: TopicPartition) -> bool:
        position = self._consumer.at(tp)
        return position is not None and (position.moving or position.error is not None)

    def _on_handler_failed(self, entry: Entry, error: BaseException) -> None:
        if isinstance(error, RetryLaterError):
            self._boxes.end_call(entry)
            if self._retrier is not None and self._later.must_end:  # ``run`` need not wait for its retries
                self._retrier.rule.forget(entry)
            troubles.note_postponed(self._group, (entry.window.tp, entry.offset), error)
            return self._later.add(entry, error)
        if is_cancelled := isinstance(error, asyncio.CancelledError):
            if entry in self._cancelled or self._error is not None:
                return self._boxes.fail(entry)
            # Raised as it is, it would end the program's task without a word.
            cause, error = error, LogeionError(f"the handler of {entry} was cancelled, so its record is not finished")
            error.__cause__ = cause
        telemetry.FAILED.add(1, self._group, entry.window.tp.topic, telemetry.error_type_label(error))
        troubles.note_error(self._group, error)
        if self._retrier is not None and isinstance(error, Exception) and not isinstance(error, HandlerNotRunError):
            if entry in self._cancelled:  # it has failed while it was cleaning up
                return self._boxes.fail(entry)
            if self._retrier.on_failure(entry, error):
                return None
        if not is_cancelled:
            with contextlib.suppress(AttributeError):  # a frozen class
                error.add_note(f"in the handler of {entry}")
        self._boxes.fail(entry)
        return self._end_with_error(error)

    async def _supervise(self) -> None:
        """Watches the handlers until ``run`` may end."""
        look_at = 0.0
        while True:
            now = clock.now()
            if now + clock.EARLY_S >= min(look_at, self._cancel_at):
                look_at = now + min(LOOK_S, self._limit_s / 4)
                self._sends.look(now)
                self._slow.report_oldest_handler(now)
                self._cancel_late_handlers(now)
                self._slow.warn_of_held_up_partitions(now)
                if self._retrier is not None:
                    self._retrier.report(now)
                self._start_handlers()  # a partition may have reached its end without a further record
                self._notify()
            if self._reader is None and not self._boxes.running:
                return
            with contextlib.suppress(TimeoutError):
                async with clock.timeout_at(min(look_at, self._cancel_at)):
                    await self._changed.wait()

    async def _supervise_after_cancellation(self) -> None:
        warning = clock.call_later(LOOK_S, self._warn_of_awaited_handlers)
        try:
            await self._supervise()
        finally:
            warning.cancel()
        error, self._error = self._error, None
        if error is not None and not isinstance(error.__cause__, asyncio.CancelledError):
            log.error("run() was cancelled, so it does not raise this error", exc_info=error)

    def _warn_of_awaited_handlers(self) -> None:
        if (running := dict(self._slow.iter_calls())) and not self._handlers.cancel_s:
            log.warning(
                "run() is interrupted, and waits for its running handlers (%d), the oldest at %s. "
                "Another Ctrl-C ends it without them, and their records are repeated",
                *(len(running), next(iter(running))),
            )

    def _cancel_late_handlers(self, now: float) -> None:
        if now + clock.EARLY_S >= self._cancel_at:
            self._cancel_at = math.inf
            self._end()
            for entry, _ in self._slow.iter_calls():
                if entry not in self._closers:
                    self._cancel(entry)
        for entry, began in list(self._slow.iter_calls()):
            if now - began <= self._limit_s:
                break
            if entry not in self.overdue:
                text = f"the handler of {entry} runs past max_poll_interval_ms ({self._limit_s * 1000:.0f})"
                self.overdue[entry] = instance.Progress(text, GRACE_S)
                self.overdue[entry].alive()
                self._cancel(entry)
                self._end_with_error(DeadlineError(text, "give its calls a timeout, or raise that setting"))
            if now - began >= self._limit_s + self._handlers.cancel_s:
                self._boxes.fail(entry)  # ``run`` ends without it

    def _cancel(self, entry: Entry) -> None:
        if entry not in self._cancelled:
            self._cancelled.add(entry)
            self._handlers.cancel(entry)

    # What the consumer and its member report

    def set_paused(self, tp: TopicPartition, paused: bool) -> None:
        self._boxes.set_paused(tp, paused)
        self._start_handlers()

    def on_state_changed(self) -> None:
        """Call this after each event of the member's ``Life``."""
        if self._life.state in (State.LOSING, State.FAILED):  # other members get the partitions
            self._boxes.close(self._boxes.windows)
            self._notify()
        self._wanted.set()
        self._start_handlers()

    @property
    def calling_entry(self) -> Entry | None:
        """The record whose handler is the caller, if any."""
        return caller if (caller := _current.get()) is not None and caller in self._boxes.running else None

    def on_commit_called(self) -> None:
        """Call this in the context of the caller of ``commit``. A handler's own record follows once it is finished."""
        if (entry := self.calling_entry) is not None:
            entry.window.progress.ask_for_commit(entry.offset + 1)

    def release(self, partitions: list[TopicPartition] | None) -> bool:
        """Closes these partitions, or all. True once none of their handlers runs: then stop their hand-out at once."""
        windows = self._boxes.windows
        self._boxes.close(partitions := list(windows) if partitions is None else partitions)
        if any(windows[tp].running for tp in partitions if tp in windows):
            return False
        self._return_records(partitions)
        self._start_handlers()
        self._wake_reader()
        return True

    def _return_records(self, partitions: Iterable[TopicPartition]) -> None:
        for tp in partitions:
            self._slow.forget_partition(tp)
            if self._boxes.has_unfinished_records(tp):
                self._handout.rewind(tp, self._boxes.windows[tp].progress, self._boxes.windows[tp].oldest)
            self._boxes.remove(tp)
        self._waits.forget_removed_records()
        self._later.forget_removed_records()
        if self._retrier is not None:
            self._retrier.forget_removed_records()

    def on_close(self) -> None:
        """Call this in the context of the caller of ``close``."""
        if (caller := self.calling_entry) is not None:
            self._closers.add(caller)
        self._cancel_at = min(self._cancel_at, clock.now() + CANCEL_AFTER_S)
        self._end()

    async def wait_for_handlers(self) -> None:
        """Once ``run`` is ending: waits for all handlers but those that have called ``close``."""
        while not self._boxes.running.keys() <= self._closers:
            await self.wait_for_change()
