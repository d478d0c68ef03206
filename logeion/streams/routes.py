"""An input under new keys, and the records in which tasks send such inputs to each other. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any, NoReturn

import msgspec

from logeion.client.topics import Codec, Topic
from logeion.wire.errors import ConfigError

# The route of the records for an input's own handlers. They stay in their task.
DIRECT = ""


class Repartitioned[K, V](Topic[K, V]):
    """The records of ``origin``, each in the task of the key that ``by`` gives it. No broker has this topic."""

    def __init__(self, name: str, origin: Topic[Any, V], key: type[K], by: Callable[[Any], K | None] | None) -> None:
        _, value, codec = origin.types
        policy = ":".join(filter(None, (origin.policy, origin.dead_letters)))
        super().__init__(name, key=origin.types[0], value=value, codec=codec, on_decode_error=policy)
        self._types = key, value, codec  # ``keys`` encodes the new keys, so they need not fit the codec
        self.origin: Topic[Any, V] = origin
        self.by: Callable[[Any], K | None] | None = by
        self.keys: Topic[K, bytes] = partitioning_key_encoder(key, codec)

    def encode(self, value: V | None, key: K | None) -> NoReturn:
        """Raises TypeError."""
        raise TypeError(f"{self.name} is a repartitioned input, so nothing can be sent to it: send to {self.origin!r}")


def partitioning_key_encoder[K](key: type[K], codec: Codec) -> Topic[K, bytes]:
    """Encodes the bytes by which a key is placed. They are JSON if possible, so that inputs of two codecs meet."""
    if hasattr(key, "DESCRIPTOR"):
        return Topic("keys", key=key, codec="protobuf")
    with contextlib.suppress(ConfigError):
        return Topic("keys", key=key)
    return Topic("keys", key=key, codec=codec)


class Reached(msgspec.Struct, frozen=True, array_like=True):
    """A sender has sent all before ``offset`` of its partition. Nothing that follows comes before ``turn_ms``."""

    topic_id: str = ""
    offset: int = 0
    turn_ms: int = -1


# (sequence number, turn, route, new key), and then the record's (offset, timestamp, key, value, headers).
Entry = tuple[int, int, str, bytes | None, int, int, bytes | None, bytes | None, list[tuple[bytes, bytes | None]]]


class Batch(msgspec.Struct, array_like=True, tag=1):
    """The value of a record in ``<processor>-repartition``, as MessagePack. The tag is the format's number.

    A sender's sequence numbers count the bytes that it has sent to all tasks. Unlike offsets, they survive a restore.
    ``stopped``: the sender's run to the end reads no further.
    """

    origin: str
    sender: int
    entries: list[Entry]
    sequence: int
    reached: Reached
    stopped: bool


class ExchangeProgress(msgspec.Struct):
    """What a checkpoint keeps of a repartitioned input: what the task has sent, and what it has taken of each sender.

    ``routes`` has the routes by which it has sent any record.
    """

    routes: set[str] = set()
    sequence: int = 0
    turn_ms: int = -1
    taken: dict[int, tuple[int, Reached]] = {}
