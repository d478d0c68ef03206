"""The records of ``__share_group_state``, in msgpack. Pure. docs/design/queues.md describes them."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from logeion.wire.errors import StorageError
from logeion.wire.records import Record

from ..messages import QueueProgress
from ..rules.queues_topic import QUEUES_TOPIC


class QueueKey(NamedTuple):
    """One group in one partition."""

    group: str
    topic_id: str
    partition: int


class Snapshot(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """All that is stored of a key. Without ``progress`` the group has not begun.

    ``leader_epoch`` is that of the newest Queue, which fences older ones. ``written_in`` and ``written_on`` are the
    leader epoch and the node of the Queue that has written last, or -1.
    """

    state_epoch: int
    leader_epoch: int = -1
    written_in: int = -1
    written_on: int = -1
    progress: QueueProgress | None = None


class Update(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The changes since the key's last record."""

    changes: QueueProgress


Value = Snapshot | Update | None
"""None deletes the key."""

_encode = msgspec.msgpack.Encoder().encode
_decode_key = msgspec.msgpack.Decoder(QueueKey).decode
_decode_value = msgspec.msgpack.Decoder(Snapshot | Update).decode


def encode(key: QueueKey, value: Value) -> Record:
    """The record for the log."""
    return Record(key=_encode(key), value=None if value is None else _encode(value))


def decode(key: bytes, value: bytes | None) -> tuple[QueueKey, Value]:
    """What ``encode`` was given. Raises ``StorageError``: to skip a record would deliver finished records again."""
    try:
        return _decode_key(key), None if value is None else _decode_value(value)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageError(f"{QUEUES_TOPIC} has a record that this release cannot read: {error}", "") from error
