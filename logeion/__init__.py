"""Logeion: a replicated, partitioned commit log whose parts are actors.

``logeion.connect`` and the classes here block. ``logeion.aio.connect`` is the same client for asyncio, and
``logeion.client.connect`` is another name of that asyncio function.

    with logeion.connect("localhost:9092") as client, client.producer() as producer:
        producer.send("orders", b"9.50").result()
"""

from __future__ import annotations

import atexit
import importlib
import logging  # before our hook for forks: Python runs the newest hook first, and an import needs logging's lock
import os
import sys
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from types import FrameType

    from logeion.client.blocking.client import Admin as Admin
    from logeion.client.blocking.client import Client as Client
    from logeion.client.blocking.client import Consumer as Consumer
    from logeion.client.blocking.client import Producer as Producer
    from logeion.client.blocking.client import Queue as Queue
    from logeion.client.blocking.client import connect as connect

    from . import aio as aio
    from . import errors as errors
    from .client import RecordMetadata as RecordMetadata
    from .client import Start as Start
    from .client import TopicPartition as TopicPartition
    from .client.acls import Acl as Acl
    from .client.errors import ArgumentError as ArgumentError
    from .client.errors import BufferFullError as BufferFullError
    from .client.errors import CallbackWaitError as CallbackWaitError
    from .client.errors import ClientError as ClientError
    from .client.errors import ClosedError as ClosedError
    from .client.errors import ConnectError as ConnectError
    from .client.errors import ConnectionLostError as ConnectionLostError
    from .client.errors import DeadlineError as DeadlineError
    from .client.errors import GapError as GapError
    from .client.errors import LockLostError as LockLostError
    from .client.errors import RegistryError as RegistryError
    from .client.errors import RegistryUnavailableError as RegistryUnavailableError
    from .client.errors import RejectError as RejectError
    from .client.errors import RetryLaterError as RetryLaterError
    from .client.errors import TransactionError as TransactionError
    from .client.errors import TransactionFailedError as TransactionFailedError
    from .client.errors import TransactionFatalError as TransactionFatalError
    from .client.errors import TransactionPendingError as TransactionPendingError
    from .client.errors import TransactionStateError as TransactionStateError
    from .client.frames.scan import TopicScan as TopicScan
    from .client.queues.jobs import Job as Job
    from .client.queues.jobs import Receipt as Receipt
    from .client.topics import DecodeError as DecodeError
    from .client.topics import Record as Record
    from .client.topics import Topic as Topic
    from .errors import ConfigError as ConfigError
    from .errors import KafkaError as KafkaError
    from .errors import LogeionError as LogeionError
    from .errors import StorageError as StorageError
    from .errors import WireError as WireError

# Names are loaded at their first use: an import of ``logeion.wire`` must load neither the client nor asyncio.
# Public name -> the module that defines it, or the module itself if the name is that of a module.
_HOMES = {
    "aio": "logeion.aio",
    "Acl": "logeion.client.acls",
    "Admin": "logeion.client.blocking.client",
    "Client": "logeion.client.blocking.client",
    "Consumer": "logeion.client.blocking.client",
    "Producer": "logeion.client.blocking.client",
    "Queue": "logeion.client.blocking.client",
    "Job": "logeion.client.queues.jobs",
    "Receipt": "logeion.client.queues.jobs",
    "LockLostError": "logeion.client.errors",
    "RejectError": "logeion.client.errors",
    "RetryLaterError": "logeion.client.errors",
    "TopicScan": "logeion.client.frames.scan",
    "GapError": "logeion.client.errors",
    "connect": "logeion.client.blocking.client",
    "RecordMetadata": "logeion.client",
    "Start": "logeion.client",
    "TopicPartition": "logeion.client",
    "DecodeError": "logeion.client.topics",
    "BufferFullError": "logeion.client.errors",
    "ArgumentError": "logeion.client.errors",
    "CallbackWaitError": "logeion.client.errors",
    "ClientError": "logeion.client.errors",
    "ClosedError": "logeion.client.errors",
    "ConnectError": "logeion.client.errors",
    "ConnectionLostError": "logeion.client.errors",
    "DeadlineError": "logeion.client.errors",
    "RegistryError": "logeion.client.errors",
    "RegistryUnavailableError": "logeion.client.errors",
    "TransactionError": "logeion.client.errors",
    "TransactionFailedError": "logeion.client.errors",
    "TransactionFatalError": "logeion.client.errors",
    "TransactionPendingError": "logeion.client.errors",
    "TransactionStateError": "logeion.client.errors",
    "Record": "logeion.client.topics",
    "Topic": "logeion.client.topics",
    "ConfigError": "logeion.errors",
    "KafkaError": "logeion.errors",
    "LogeionError": "logeion.errors",
    "StorageError": "logeion.errors",
    "WireError": "logeion.errors",
    "errors": "logeion.errors",
}

# Type checkers cannot read a computed list. They follow the imports above.
if not TYPE_CHECKING:
    __all__ = sorted(_HOMES)

_FORK_WAIT_S, _POLL_S = 20.0, 0.002
_EXECUTORS = "concurrent.futures.thread"
# This module imports the user's program, whose body may itself wait for a thread that forks.
_USER_CODE = "logeion.cli.kit.user_code"


def __getattr__(name: str) -> object:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module = importlib.import_module(home)
    value: object = module if home == f"{__name__}.{name}" else getattr(module, name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *_HOMES})


@atexit.register
def _report_crash() -> None:
    """``logeion run`` learns the exception that ends a program, also one from before its first connection."""
    if hasattr(sys, "last_exc") and "LOGEION_PROGRESS" in os.environ:
        importlib.import_module("logeion.client.troubles").report_crash(sys.last_exc)


def _before_fork() -> None:
    """Waits for our imports in other threads: a child would inherit a module's lock, but not its owner."""
    had_lock = hasattr(sys.modules.get(_EXECUTORS), "_global_shutdown_lock")
    _wait_for_imports()
    # That module's hooks take its lock before a fork, and release it afterwards. If they were registered during the
    # wait, Python runs only the second one.
    executors = sys.modules.get(_EXECUTORS)
    lock = getattr(executors, "_global_shutdown_lock", None)
    if lock is not None and not had_lock and hasattr(executors, "ThreadPoolExecutor"):
        lock.acquire(timeout=_FORK_WAIT_S)


def _wait_for_imports() -> None:
    for _ in range(round(_FORK_WAIT_S / _POLL_S)):  # not by the clock, which a test may have frozen
        if not any(_is_importing(frame) for frame in sys._current_frames().values() if not _is_forking(frame)):
            return
        time.sleep(_POLL_S)
    logging.getLogger("logeion.client").warning(
        "this process forks while another thread still imports a module for Logeion, so the child may hang when it "
        "needs that module: fork before you start threads"
    )


def _is_forking(frame: FrameType) -> bool:
    """Whether this top frame is of the hook. gevent's thread ids are not those of ``_current_frames``."""
    return frame.f_globals is globals() and frame.f_code.co_name not in ("__getattr__", "__dir__")


def _is_importing(frame: FrameType | None) -> bool:
    """Whether this stack runs the body of one of our modules, or an import that our code has begun."""
    calls_importlib = False
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        package = module.partition(".")[0]
        if package == "logeion" and module != _USER_CODE and (calls_importlib or frame.f_code.co_name == "<module>"):
            return True
        calls_importlib = package == "importlib"
        frame = frame.f_back
    return False


# The hook is in this file, so that the package imports none of its modules before it is complete.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork)
