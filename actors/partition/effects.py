"""The effects of a leader's machine, as plain data. ``leader`` carries them out."""

from __future__ import annotations

from collections.abc import Hashable
from typing import final

import msgspec

from logeion.wire.errors import KafkaError

from ..messages import AlterPartition, FetchStands, LogFetched, Message, Refused, Watermark

# The shell's name for a request. The machine only hands a ticket back.
Ticket = Hashable


class Mail(msgspec.Struct):
    """One batch that waits to be appended; ``batch`` is the shell's, the machine never looks at it.

    ``deadline`` is in seconds of the machine's clock.
    """

    ticket: Ticket
    epoch: int
    acks: int
    deadline: float
    batch: object
    writer: str = ""
    incarnation: int = 0


class Written(msgspec.Struct, frozen=True, gc=False):
    """Where one batch of a ``Write`` went; for a duplicate, where its first copy is. See ``Appended``."""

    first_offset: int
    last_offset: int
    append_time_ms: int = -1
    differs: bool = False


@final
class Write(msgspec.Struct, frozen=True):
    """Append these batches, in this order, with one write; then call ``written`` with one result for each."""

    batches: list[Mail]


@final
class Sync(msgspec.Struct, frozen=True, gc=False):
    """Make all that is written durable, then call ``synced``; no other sync is asked for until then."""


@final
class Commit(msgspec.Struct, frozen=True, gc=False):
    """Record this new high watermark."""

    high_watermark: int


@final
class Answer(msgspec.Struct, frozen=True):
    """Reply to this ticket."""

    ticket: Ticket
    message: Message


class Refuse(msgspec.Struct, frozen=True):
    """Reply to this mail, which is not appended."""

    mail: Mail
    message: Refused


class Notify(msgspec.Struct, frozen=True):
    """Reply to this ticket with ``state()`` as it is when the effect is carried out."""

    ticket: Ticket


@final
class SendLog(msgspec.Struct, frozen=True):
    """Send ``message`` to a follower, with whole batches of the log from ``offset`` on.

    The first batch is always sent; further batches only up to ``max_bytes``.
    """

    lane: Hashable
    offset: int
    max_bytes: int
    message: LogFetched


class Tell(msgspec.Struct, frozen=True):
    """Send this message to a follower."""

    lane: Hashable
    message: LogFetched | Watermark | FetchStands


class Drop(msgspec.Struct, frozen=True):
    """Close a follower's lane."""

    lane: Hashable
    reason: str


class ProposeIsr(msgspec.Struct, frozen=True, gc=False):
    """Ask the controller for another ISR; then call ``altered`` with this number and the answer."""

    number: int
    message: AlterPartition


class Resigned(msgspec.Struct, frozen=True, gc=False):
    """Another epoch has begun: all waiting requests are refused, and nothing will be appended here any more."""


class GiveUp(msgspec.Struct, frozen=True, gc=False):
    """This log has lost committed records: end as a replica whose storage is lost."""

    reason: str


Effect = Write | Sync | Commit | Answer | Refuse | Notify | SendLog | Tell | Drop | ProposeIsr | Resigned | GiveUp


def refusal(error: KafkaError, epoch: int = -1) -> Refused:
    """The message that carries a typed error over a lane."""
    return Refused(code=error.code, reason=str(error), leader_epoch=epoch, records=list(error.records))
