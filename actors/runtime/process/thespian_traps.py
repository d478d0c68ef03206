"""Workarounds for Thespian, all in one place.

Everything here touches a private name of thespian 4.0. When such a name changes,
``tests/actors/runtime/test_thespian_traps.py`` fails. ``install_workarounds`` runs in the command before the first
``ActorSystem``; forked processes inherit the changes.
"""

from __future__ import annotations

import contextlib
import logging
import multiprocessing
import os
import selectors
import signal
import socket
from types import SimpleNamespace
from typing import Any

# Read by thespian when it is first imported. A message to a stuck peer must neither live long nor stop all others.
os.environ.setdefault("THESPIAN_TRANSMIT_TIMEOUT_PERIOD", "0:05")
os.environ.setdefault("THESPIAN_MAX_PENDING_TRANSMITS", "500")


def _import_without_dns() -> None:
    """Import Thespian without its look-up of this host's names, which takes seconds where no resolver answers."""
    asked = socket.gethostname, socket.getfqdn, socket.getaddrinfo
    socket.gethostname = socket.getfqdn = lambda *_: "localhost"
    socket.getaddrinfo = lambda *_, **__: []
    try:
        import thespian.system.multiprocTCPBase  # noqa: F401
    finally:
        socket.gethostname, socket.getfqdn, socket.getaddrinfo = asked


_import_without_dns()

import thespian.system.admin.adminCore as admin_core  # noqa: E402
import thespian.system.logdirector as logdirector  # noqa: E402
import thespian.system.multiprocCommon as multiproc  # noqa: E402
import thespian.system.transport.TCPTransport as tcp  # noqa: E402
import thespian.system.utilis as thespian_log  # noqa: E402
from thespian.actors import Actor  # noqa: E402

from logeion import host  # noqa: E402

from ...messages.exit_codes import EXIT_ORPHAN  # noqa: E402

FAULT_SIGNALS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL)

_node: int | str = 0
_kept: set[int] = set()


def die_with_parent(parent: int | None = None) -> None:
    """From now on this process is killed when its parent ends; if that has happened already, it exits here.

    Only for main threads whose parent's forking thread never ends: the signal comes with the end of that thread.
    """
    expected = os.getppid() if parent is None else parent
    host.signal_on_parent_exit()
    if os.getppid() != expected:
        os._exit(EXIT_ORPHAN)


def restore_fault_signals() -> None:
    """Undo Thespian's Python handlers for fault signals and SIGTTOU.

    With such a handler a real fault would run the faulting instruction for ever. A log line would also be repeated for
    ever, on a terminal that refuses output from the background.
    """
    for number in FAULT_SIGNALS:
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)


def _redirect_stdio_to_null() -> None:
    """Point standard input and output at the null device.

    Only the command uses these streams. A pipe that an actor held open would hang the pipe's reader.
    """
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, 0)
    os.dup2(null, 1)
    if null > 2:
        os.close(null)


def _init_forked_process(title: str) -> None:
    """Drop the parent's signal handlers and descriptors. A forked process does this before Thespian's code runs."""
    parent = multiprocessing.parent_process()
    die_with_parent(None if parent is None else parent.pid)
    # The parent's handlers would act on the parent's behalf: raise its flags, stop its children.
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD, *FAULT_SIGNALS):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])  # see ``create_child_actor``
    # Listeners and lanes of the parent would go on accepting after its end, and its locks would stay taken. The objects
    # that believe to own these descriptors are never freed: they hang on the stack that forked, which ends by
    # ``os._exit`` only.
    host.close_inherited_fds(_kept)
    _redirect_stdio_to_null()
    host.set_process_title(title)


def _start_child(*arguments: Any) -> None:
    """``startChild``, in a process that ends with its parent; the actor gives itself a better title."""
    _init_forked_process(f"logeion[{_node}] actor")
    _original_start_child(*arguments)
    os._exit(0)


def _start_logger(*arguments: Any) -> None:
    """``startupASLogger``, in a process that ends with its parent."""
    _init_forked_process(f"logeion[{_node}] logger")
    _original_start_logger(*arguments)
    os._exit(0)


def _start_admin(*arguments: Any) -> None:
    """``startAdmin``, without the fork by which it would leave its parent: it ends with the command."""
    _init_forked_process(f"logeion[{_node}] admin")
    # The admin would report its start on the root logger.
    logging.getLogger().setLevel(logging.WARNING)
    fork, setsid = os.fork, os.setsid

    def skip_fork_once() -> int:
        os.fork, os.setsid = fork, setsid
        return 0

    os.fork, os.setsid = skip_fork_once, host.detach_from_terminal
    _original_start_admin(*arguments)
    os._exit(0)


_original_interrupt_wait = tcp.TCPTransport.interrupt_wait
_original_start_admin = multiproc.startAdmin
_original_start_child = multiproc.startChild
_original_start_logger = multiproc.startupASLogger


class _Selector(selectors.PollSelector):
    """Thespian makes a selector for each wait. This one, unlike epoll, works while the process can open no file."""

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().register(fileobj, events, data)
        # Thespian finds closed descriptors by EBADF at this point.
        os.fstat(key.fd)
        return key


def _interrupt_wait(*arguments: Any, **flags: bool) -> None:
    """Thespian opens a socket to wake its own loop, and would end where that fails.

    The Supervisor does not need this socket: its signal handlers raise flags that the loop watches.
    """
    with contextlib.suppress(OSError):
        _original_interrupt_wait(*arguments, **flags)


def keep_open_in_children(descriptor: int) -> None:
    """Let all processes of the tree inherit this descriptor, and no other."""
    _kept.add(descriptor)


def close_system_transport(system: Any) -> None:
    """Close this process's own end of an actor system: its listener and its connections."""
    with contextlib.suppress(Exception):
        system._systemBase.transport.close()


def install_workarounds(node: int | str) -> None:
    """Install the workarounds for all Thespian processes that the command will start. ``node`` stands in titles."""
    global _node
    _node = node
    multiproc.startAdmin = _start_admin
    multiproc.startChild = _start_child
    multiproc.startupASLogger = _start_logger
    # Thespian would replace our process titles by its own.
    multiproc.setProcName = logdirector.setProcName = lambda *_: None
    # A dead logger is replaced; without this name its replacement fails and takes the admin along.
    admin_core.AdminCore.logDefs = property(lambda admin: admin.logdefs)
    # Switch off Thespian's own log file, which would stay behind unread in the temporary directory.
    thespian_log.thesplog_control(logging.CRITICAL, False, 0)
    tcp.selectors = SimpleNamespace(**vars(selectors) | {"DefaultSelector": _Selector})
    tcp.TCPTransport.interrupt_wait = _interrupt_wait
    host.raise_descriptor_limit()


def create_child_actor(parent: Actor, kind: type, requirements: dict[str, Any]) -> tuple[Any, Any]:
    """Create an actor. Returns its ``multiprocessing.Process`` and its address, or raises ``OSError``.

    Thespian hides a fork that failed, and returns an address all the same.
    """
    # Python forgets a signal sent right after a fork. The kernel keeps a blocked one for ``_init_forked_process``.
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    try:
        address = parent.createActor(kind, targetActorRequirements=requirements)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    for child in getattr(parent._myRef, "_child_procs", ()):
        if child.childAddr is address:
            return child.childProc, address
    raise OSError("no process can be forked: the host is out of open files, processes or memory")
