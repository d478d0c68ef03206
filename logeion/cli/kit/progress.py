"""A progress bar for long work. It is shown only if stderr is a terminal."""

from __future__ import annotations

import time
from types import TracebackType
from typing import TYPE_CHECKING

from logeion.cli.kit.terminal import stderr_is_terminal

if TYPE_CHECKING:
    from rich.progress import Progress as Bar

# The bar appears only after SHOWN_AFTER_S and is then redrawn every DRAWN_EVERY_S.
SHOWN_AFTER_S = 0.5
DRAWN_EVERY_S = 0.1


class ProgressBar:
    """The progress of one piece of work. ``update`` may be called very often. Without a ``total`` there is no bar."""

    def __init__(self, total: int | None) -> None:
        self._total = total if total and stderr_is_terminal() else None
        self._next = time.monotonic() + SHOWN_AFTER_S
        self._bar: Bar | None = None
        self._done = 0

    def __enter__(self) -> ProgressBar:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._bar is not None:
            self._bar.stop()

    def advance(self, step: int, description: str) -> None:
        """Like ``update``, for work whose parts each report their own steps."""
        self._done += step
        self.update(self._done, description)

    def update(self, done: int, description: str) -> None:
        """Reports that ``done`` of the total is finished; the bar shows ``description`` beside it."""
        now = time.monotonic()
        if self._total is None or now < self._next:
            return
        self._next = now + DRAWN_EVERY_S
        if self._bar is None:
            self._bar = _start_bar(self._total)
        (task,) = self._bar.task_ids
        self._bar.update(task, completed=done, description=description, refresh=True)


def _start_bar(total: int) -> Bar:
    from rich.console import Console
    from rich.progress import BarColumn, TaskProgressColumn, TextColumn, TimeRemainingColumn
    from rich.progress import Progress as Bar

    columns = (BarColumn(), TaskProgressColumn(), TextColumn("{task.description}", markup=False), TimeRemainingColumn())
    bar = Bar(*columns, console=Console(stderr=True), transient=True, auto_refresh=False)
    bar.add_task("", total=total)
    bar.start()
    return bar
