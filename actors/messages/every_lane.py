"""Messages that are used on every lane: the greeting, signs of life, and plain answers."""

from __future__ import annotations

from .base import Message

# An actor's ``Hello.protocol``. The releases up to 0.6.0 say 1.
PROTOCOL = 2


class Hello(Message, frozen=True, kw_only=True):
    """Dialler to listener, and back: the first frame of a lane, with the sender's identity and protocol version.

    ``to`` is the name of the listener, on both ways: several can share one socket. ``process`` names the socket of the
    sender's process, if further lanes can be opened on this connection.
    """

    actor: str
    kind: str
    node: int
    pid: int
    incarnation: int = 0
    protocol: int = 1
    features: list[str] = []
    topic_id: str | None = None
    partition: int | None = None
    epoch: int | None = None
    to: str = ""
    process: str = ""


class LaneEnded(Message, frozen=True, kw_only=True):
    """Either end of a lane to the other: the last frame of a lane whose connection goes on."""

    reason: str


class Refused(Message, frozen=True, kw_only=True):
    """Any actor to the sender of a request: refused, with Kafka's error code and a sentence for a person.

    In place of the listener's ``Hello``: no actor of the name in ``to`` listens.

    ``records`` are the faulty records of a batch, each with its number in the batch and a sentence.
    """

    code: int
    reason: str
    leader_epoch: int = -1
    records: list[tuple[int, str]] = []


class Ping(Message, frozen=True, kw_only=True):
    """Node to an actor: give a sign of life, from the event loop that does the actor's work."""


class Pong(Message, frozen=True, kw_only=True):
    """An actor to Node: the actor's event loop runs."""


class Done(Message, frozen=True, kw_only=True):
    """Any actor to the sender of a request: done, with nothing more to tell."""


AnyPlainMessage = Hello | LaneEnded | Refused | Ping | Pong | Done
