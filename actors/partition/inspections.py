"""The batches whose records a leader must read before it appends them, and the messages that wait behind these."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from logeion.log.admission import inspect, needs_inspection
from logeion.log.log import Log
from logeion.log.steps import Steps, aside
from logeion.wire.batch import read_header
from logeion.wire.errors import CorruptMessageError, KafkaError, NotEnoughReplicasError

from ..runtime.pacer import Line
from ..runtime.system import System
from .effects import Mail
from .writer import Batch, checked

# The most batches and bytes of producers that wait. A Gateway sends less, unless its requests time out.
WAITING_MAX, BYTES_MAX = 10_000, 128 * 1024 * 1024


class Inspections:
    """Gives one leader's batches to ``accept``, in order. Most batches need no inspection, and pass at once."""

    def __init__(
        self, log: Log, system: System, accept: Callable[[Mail], None], refuse: Callable[[Mail, KafkaError], None]
    ) -> None:
        self._log = log
        self._system = system
        self._accept, self._refuse = accept, refuse
        # None until the first inspection.
        self._line: Line | None = None
        self._bytes = 0

    def take(self, mail: Mail, view: memoryview) -> None:
        """Take a batch that has just come."""
        line = self._line
        if (line is None or not line.jobs) and not self._is_needed(view):
            self._accept(mail)
            return
        if line is None:
            line = self._line = Line(self._system.pacer, self._system.loop)
        if not mail.writer and (line.jobs >= WAITING_MAX or self._bytes >= BYTES_MAX):
            # With this code producers send the batch again.
            self._refuse(mail, NotEnoughReplicasError("too many batches wait for the check of their records"))
        else:
            self._bytes += len(view)
            line.add(self._inspect(mail, view))

    def then(self, call: Callable[[], None]) -> None:
        """Make this call once all earlier batches are accepted."""
        if self._line is not None and self._line.jobs:
            self._line.add(aside(call, long=False))
        else:
            call()

    def close(self) -> None:
        """Give up the waiting batches. Their buffers do not return to the pool, because a thread may read one."""
        if self._line is not None:
            self._line.close()

    def _is_needed(self, view: memoryview) -> bool:
        try:
            return needs_inspection(read_header(view), self._log.config, self._system.now_ms())
        except CorruptMessageError:
            return False  # the writer refuses the batch

    def _inspect(self, mail: Mail, view: memoryview) -> Steps[None]:
        batch, config = cast(Batch, mail.batch), self._log.config
        try:
            header = checked(mail, view, config.max_message_bytes)
            batch.inspected = yield from inspect(view, header, config, self._system.now_ms())
        except KafkaError as error:
            # The traceback and the cause would keep the decompressed records in memory.
            error.__cause__ = error.__context__ = None
            batch.inspected = error.with_traceback(None)
        self._bytes -= len(view)
        self._accept(mail)
