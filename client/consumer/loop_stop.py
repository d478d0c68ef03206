"""How SIGTERM ends the loops over a consumer. It uses only the checks that each record passes anyway."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from ..stop_signals import LoopSource, StoppableLoop, on_loop
from .closing import Closing
from .handout import Handout
from .life import Life


class LoopStop:
    """``is_lookup`` says that the consumer has an end, and no group."""

    def __init__(self, handout: Handout[Any, Any], life: Life, closing: Closing, *, is_lookup: bool) -> None:
        self._handout, self._life, self._closing, self._is_lookup = handout, life, closing, is_lookup

    def new_block(
        self, home: asyncio.AbstractEventLoop | None, commit: Callable[[], Coroutine[Any, Any, None]] | None = None
    ) -> StoppableLoop:
        """The block of one loop. ``home`` is the consumer's event loop; None stands for that of the block."""
        return StoppableLoop(LoopSource(self._stop, lambda: self._closing.begun, commit, self._is_lookup), home)

    def _stop(self, home: asyncio.AbstractEventLoop) -> None:
        if self._handout.is_reserved:  # ``run`` has the consumer, beside a kept iterator
            return
        self._halt()
        on_loop(home, self._interrupt_reads)()

    def _halt(self) -> None:
        """Only sets flags, so any thread or a signal handler may call it."""
        # A loop whose body never awaits reads again before its event loop calls ``_interrupt_reads``.
        self._closing.refuse_reads("has stopped, because the process has got SIGTERM")
        self._life.halt()
        if not self._handout.tracks:  # such a loop does not look at ``Life`` for each record
            for position in self._handout.buffered_counts():
                position.paused = True

    def _interrupt_reads(self) -> None:
        self._halt()  # the event loop may have renewed the session at the same time
        self._closing.expire_waits()
