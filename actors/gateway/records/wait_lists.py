"""How fetches and fetch sessions wait for a change of a source. Pure."""

from __future__ import annotations

from abc import abstractmethod
from typing import Any


class Waiter:
    """A fetch or a fetch session."""

    __slots__ = ()

    @abstractmethod
    def wake(self, note: Any, /) -> None:
        """The source may have changed. This must only plan work: other waiters are woken after it."""


class WaitingFetch(Waiter):
    """A fetch, as its timer sees it."""

    __slots__ = ("deadline_ms",)

    deadline_ms: int

    @abstractmethod
    def try_complete(self, *, final: bool = False) -> None:
        """Answer or wait again; ``final``: the deadline has come."""


WaitList = dict[Waiter, Any]
"""The waiters of one source, each with the note that it gets back."""
