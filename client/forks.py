"""Clients in a forked process: they stay the parent's, and raise ClosedError in the child.

The child has copies of the parent's sockets. A byte that the child wrote or read there would corrupt the parent's
connections. No thread or task of the parent runs in the child, so a call that needs one would wait for ever.
"""

from __future__ import annotations

import contextlib
import logging
import os
import socket
import sys
import threading
from typing import Protocol
from weakref import WeakSet

from .errors import ClosedError

log: logging.Logger = logging.getLogger("logeion.client")


class Forked(Protocol):
    """An object that has to react when its process is a forked child."""

    def forked(self) -> None:
        """Called in the child, before anything else of the program runs there. Takes no lock, calls no callback."""


_all: WeakSet[Forked] = WeakSet()
# Keeps the parent's objects alive in the child: garbage collection would make their tasks and sockets log warnings.
_kept: list[Forked] = []
_pid = os.getpid()
_parent = 0
_warned = False
# Whether this process, or an ancestor of it, was forked by another thread than the main one. Such a process ends with
# its last thread, without exit handlers.
_headless = _by_thread = False


def skips_exit_handlers() -> bool:
    """Whether this process ends with its last thread, without any exit handlers.

    A child of ``multiprocessing`` runs that module's own, whichever thread has forked it. Its own forks do not.
    """
    process = sys.modules.get("multiprocessing.process")
    parent = None if process is None else process.parent_process()
    return _headless and (parent is None or parent.pid != _parent)


def is_gevent_patched() -> bool:
    """Whether gevent has made threads greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def register_for_fork(client: Forked) -> None:
    """Registers an object: its ``forked`` is called in a forked child."""
    _all.add(client)


def stand_still_in_child_of(pid: int) -> None:
    """Never returns in a forked child of that process. A background thread calls it each time that it wakes.

    Under gevent a thread is a greenlet, which survives a fork. It may not end there either: Python has forgotten the
    thread, and would print a KeyError.
    """
    if os.getpid() != pid:
        threading.Event().wait()


def used_after_fork_error() -> ClosedError:
    """The error of every call of the parent's client in a forked child."""
    return ClosedError(
        f"this client belongs to process {_parent or _pid}, from which this process was forked",
        "connect after the fork: each process needs a client of its own",
    )


def not_picklable_error() -> TypeError:
    """The error of pickling a client, alone or as a part of another object."""
    return TypeError("a client belongs to its process and cannot be pickled: connect in each process that needs one")


def warn_close_after_fork() -> None:
    """Warns, once per process, that closing the parent's client in a forked child does nothing."""
    global _warned
    if not _warned:
        _warned = True
        log.warning("the client of process %d stays open: closing it in a forked child has no effect", _parent or _pid)


def detach_inherited_socket(sock: socket.socket | None) -> None:
    """Replaces the child's copy of this socket, so that nothing in the child can affect the parent's connection."""
    if sock is None or (number := sock.fileno()) < 0:
        return
    with contextlib.suppress(OSError):
        ours, theirs = socket.socketpair()
        with ours, theirs:
            os.dup2(ours.fileno(), number, inheritable=False)


def _before_fork() -> None:
    global _by_thread
    _by_thread = threading.current_thread() is not threading.main_thread()


def _after_fork_in_child() -> None:
    global _pid, _parent, _warned, _headless
    _headless = _headless or _by_thread
    _parent, _pid, _warned = _pid, os.getpid(), False
    found = list(_all)
    _all.clear()
    _kept.extend(found)
    for client in found:
        client.forked()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_child=_after_fork_in_child)
