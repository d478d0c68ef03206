"""The batches that a leader cannot append at once, and the messages that wait behind these.

A batch waits while its records are read, for the schema registry, or until the files of a resting log are open again.
It also waits for a turn if it rolls the log, because all partitions of a topic reach ``segment.ms`` together.
On a full disk it waits while the node deletes old records.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from logeion.log.batches.admission import inspect, needs_record_inspection
from logeion.log.log import Log
from logeion.log.steps import Steps
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import KafkaError, NotEnoughReplicasError, StorageError

from ..runtime.loop.actor_scope import do_nothing
from ..runtime.loop.pacer import Line
from ..runtime.system import System
from ..storage.room import Room
from .effects import Mail
from .writer import Batch

if TYPE_CHECKING:
    from .validation import Validation

# The most batches and bytes of producers that wait. A Gateway sends less, unless its requests time out.
WAITING_MAX, BYTES_MAX = 10_000, 128 * 1024 * 1024
# How long after its time-out a batch's schemas are still checked. After that, its producer has given it up.
LATE_S = 5.0


class Inspections:
    """Gives one leader's batches to ``accept``, in order. Most batches need no inspection, and pass at once."""

    def __init__(
        self,
        log: Log,
        system: System,
        room: Room,
        accept: Callable[[Mail, Batch], object],
        refuse: Callable[[Mail, KafkaError], object],
        write: Callable[[], object],
        run_dir: Path,
        topic: str,
    ) -> None:
        self._log = log
        self._system = system
        self._room = room
        self._accept, self._refuse, self._write = accept, refuse, write
        # None until the first batch has to wait.
        self._line: Line | None = None
        self._bytes = 0
        self._run_dir, self._topic = run_dir, topic
        # None until the topic checks the schemas of a batch.
        self._validation: Validation | None = None

    def submit_batch(self, mail: Mail, batch: Batch) -> None:
        """Take a batch that has just come."""
        log, header = self._log, batch.header
        if log.is_suspended:
            self._queue_log_reopen()
        # The writer refuses a batch that has failed its check.
        needed = isinstance(header, BatchHeader) and (
            log.config.subject_strategies
            or needs_record_inspection(header, log.config, self._system.now_ms())
            or (not log.is_suspended and log.would_roll_by_age(header))
        )
        if (
            not needed
            and (self._line is None or not self._line.job_count)
            and (self._room.claim(len(batch.frame.data)) or not self._room.may_get_room)
        ):
            self._accept(mail, batch)
            return
        line = self._ensure_job_queue()
        if not mail.writer and (line.job_count >= WAITING_MAX or self._bytes >= BYTES_MAX):
            # With this code producers send the batch again.
            self._refuse(mail, NotEnoughReplicasError("too many batches wait for the check of their records"))
        else:
            self._bytes += len(batch.frame.view)
            line.add_job(self._validate_batch(mail, batch))

    def call_after_pending(self, call: Callable[[], None]) -> None:
        """Make this call once all earlier batches are accepted."""
        if self._log.is_suspended:
            self._queue_log_reopen()
        if self._line is not None and self._line.job_count:
            self._line.add_call(call)
        else:
            call()

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._accept = self._refuse = self._write = do_nothing

    def close(self) -> None:
        """Give up the waiting batches. Their buffers do not return to the pool, because a thread may read one."""
        if self._line is not None:
            self._line.close()
        if self._validation is not None:
            self._validation.close()

    def _ensure_job_queue(self) -> Line:
        if self._line is None:
            self._line = Line(self._system.pacer, self._system.loop)
        return self._line

    def _get_or_create_schema_validator(self) -> Validation:
        if self._validation is None:
            from .validation import Validation

            self._validation = Validation(self._system, self._run_dir, self._topic)
        return self._validation

    def _queue_log_reopen(self) -> None:
        """One request may wake thousands of logs. They take turns, so the batches of open logs pass them."""
        line = self._ensure_job_queue()
        if not line.job_count:
            line.add_call(self._reopen_log_files)

    def _reopen_log_files(self) -> None:
        # The write meets the error again, and answers it.
        with contextlib.suppress(StorageError):
            self._log.lock.ensure_log_open()

    def _validate_batch(self, mail: Mail, batch: Batch) -> Steps[None]:
        view = batch.frame.view
        try:
            if isinstance(batch.header, BatchHeader):
                # An actor's own records have no schema.
                if self._log.config.subject_strategies and not mail.writer:
                    if self._system.loop.time() > mail.deadline + LATE_S:
                        raise NotEnoughReplicasError("the batch has waited too long for the check of its records")
                    yield from self._get_or_create_schema_validator().validate_batch_schemas(
                        view, batch.header, self._log.config
                    )
                batch.inspected = yield from inspect(view, batch.header, self._log.config, self._system.now_ms())
        except KafkaError as error:
            # The traceback and the cause would keep the decompressed records in memory.
            error.__cause__ = error.__context__ = None
            batch.inspected = error.with_traceback(None)
        if not mail.writer and not self._room.claim(len(view)) and self._room.may_get_room:
            self._write()  # the batches before it have room
            yield from self._room.wait_for_room(len(view), mail.deadline)
        self._bytes -= len(view)
        if isinstance(batch.inspected, NotEnoughReplicasError):
            self._refuse(mail, batch.inspected)  # so that no later batch of its producer passes it
        else:
            self._accept(mail, batch)
            if isinstance(batch.header, BatchHeader) and self._log.would_roll_by_age(batch.header):
                self._write()  # now, so that the roll counts for this turn
