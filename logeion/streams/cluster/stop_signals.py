"""SIGTERM and SIGINT while a processor runs. A child that a handler forks has the program's own signal handlers."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Iterator
from typing import Any

from logeion.client.sigterm_watch import has_sigterm
from logeion.client.stop_signals import return_on_sigterm

# The handlers that the running processor has replaced.
_replaced: dict[int, Any] = {}
_forking = threading.local()


@contextlib.contextmanager
def capture_stop_signals(signals: list[int]) -> Iterator[None]:
    """Notes the first SIGTERM or SIGINT in ``signals``. A SIGTERM without a handler also ends the process later."""
    with return_on_sigterm(lambda: signals.append(signal.SIGTERM)), _replace_signal_handlers(signals):
        yield


@contextlib.contextmanager
def _replace_signal_handlers(signals: list[int]) -> Iterator[None]:
    """Takes SIGINT, and SIGTERM from a handler of the program. A second signal acts as it did before."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def on_stop_signal(number: int, frame: object) -> None:
        signals.append(number)
        _restore_signal_handlers()

    for number in (signal.SIGINT,) if has_sigterm() else (signal.SIGTERM, signal.SIGINT):
        _replaced.setdefault(number, signal.getsignal(number))
        signal.signal(number, on_stop_signal)
    try:
        yield
    finally:
        _restore_signal_handlers()


def _restore_signal_handlers() -> None:
    for number, handler in list(_replaced.items()):
        signal.signal(number, signal.SIG_DFL if handler is None else handler)
    _replaced.clear()


def _block_stop_signals() -> None:
    """Python drops a signal that reaches a child before the child has restored its handlers. So the signal waits."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, list(_replaced))


def _unblock_stop_signals() -> None:
    if hasattr(_forking, "mask"):  # not if the fork has waited for the import of this module
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _after_fork_in_child() -> None:
    try:
        _restore_signal_handlers()
    finally:
        _unblock_stop_signals()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_block_stop_signals, after_in_parent=_unblock_stop_signals, after_in_child=_after_fork_in_child
    )
