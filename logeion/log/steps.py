"""Long work as a generator of short steps. Pure.

A step yields None, or what the next step needs. A caller that shares its process with others heeds these needs
(``actors/runtime/loop/pacer.py``). Any other caller only iterates.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, cast


class Aside:
    """A long call that should run in a thread. The caller then replaces ``call`` by a function that has the result."""

    def __init__(self, call: Callable[[], Any]) -> None:
        self.call = call


class Claim:
    """The need for much memory, until the ``with`` block ends. A process grants one claim of each kind at a time."""

    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.over: bool = False

    def __enter__(self) -> Claim:
        return self

    def __exit__(self, *error: object) -> None:
        self.over = True


class Wait:
    """The need for an answer from elsewhere. ``begin`` asks, and later calls its argument. Only a pacer heeds this."""

    def __init__(self, begin: Callable[[Callable[[], None]], None]) -> None:
        self.begin = begin


class Syncs:
    """The next step syncs files, so an event loop must leave it to a thread (``actors/storage/disk_jobs.py``)."""


Need = Aside | Claim | Wait | Syncs | None
type Steps[T] = Generator[Need, None, T]


def run_in_thread[T](call: Callable[[], T], *, long: bool = True) -> Steps[T]:
    """The result of a call that cannot be split. The call must use no file: it may outlive its actor."""
    need = Aside(call)
    if long:
        yield need
    try:
        return cast(T, need.call())
    finally:
        # An error would form a cycle with this frame, and keep the call's buffers until the next collection.
        del need.call


def finish[T](steps: Steps[T]) -> T:
    """Take all steps here and now."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return cast(T, end.value)
