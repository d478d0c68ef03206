"""Logeion: a replicated, partitioned commit log whose parts are actors.

``logeion.connect`` and the classes here block. ``logeion.aio.connect`` is the same client for asyncio, and
``logeion.client.connect`` is another name of that asyncio function.

    with logeion.connect("localhost:9092") as client, client.producer() as producer:
        producer.send("orders", b"9.50").result()
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

from .late_imports import register_fork_hook as _register_fork_hook

if TYPE_CHECKING:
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

_register_fork_hook()


def __getattr__(name: str) -> object:
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if home.startswith("logeion.client."):
        importlib.import_module("logeion.client")  # docs/internals/ARCHITECTURE.md#late-imports
    module = importlib.import_module(home)
    value: object = module if home == f"{__name__}.{name}" else getattr(module, name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *_HOMES})
