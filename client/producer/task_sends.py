"""A ``send`` that a handler has made a task of. That task awaits the record, but nobody need await the task."""

from __future__ import annotations

import asyncio
from typing import Any

from .. import clock
from ..errors import ClosedError
from ..work import Failure, Hold
from .deliveries import Delivery


class TaskSend:
    """Calls the holds once the task has ended. The program has looked at its error only if it has asked the task."""

    def __init__(self, task: asyncio.Task[Any], holds: list[Hold]) -> None:
        self._task: Any = task  # asyncio has no public way to ask for an error without marking it as retrieved
        self._holds = holds
        self._failure: Failure | None = None
        self.delivery: Delivery | None = None
        task.add_done_callback(self._on_task_done)

    @property
    def is_watched(self) -> bool:
        return not (self._task.cancelled() or self._task._log_traceback)

    def locate_failure(self) -> tuple[Failure, int] | None:
        return None if self._failure is None else (self._failure, 0)

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        error = self._task._exception
        if task.cancelled() and self.delivery is None:
            error = ClosedError("the task of a send was cancelled before its record was sent")
        elif task.cancelled() and self.delivery is not None:  # the record is still on its way
            self.delivery.attach_holds(self._holds)
            return
        if error is not None:
            self._failure = Failure("", error, 1, clock.now())
        for hold in self._holds:
            hold.send = self
            hold()
