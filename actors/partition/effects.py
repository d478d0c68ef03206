"""The effects of a leader's machine, as plain data. ``leader`` carries them out."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import final

from logeion.wire.errors import KafkaError
from logeion.wire.native import mypyc_attr

from ..messages import AlterPartition, FetchStands, LogFetched, Message, Refused, Watermark

# The shell's name for a request. The machine only hands a ticket back.
Ticket = Hashable


@final
class Mail:
    """One batch that waits to be appended; ``batch`` is the shell's, the machine never looks at it.

    ``deadline`` is in seconds of the machine's clock.
    """

    def __init__(
        self,
        ticket: Ticket,
        epoch: int,
        acks: int,
        deadline: float,
        batch: object,
        writer: str = "",
        incarnation: int = 0,
        attempt: int = 0,
    ) -> None:
        self.ticket = ticket
        self.epoch = epoch
        self.acks = acks
        self.deadline = deadline
        self.batch = batch
        self.writer = writer
        self.incarnation = incarnation
        self.attempt = attempt


@mypyc_attr(acyclic=True, free_list_len=1)
@final
class Written:
    """Where one batch of a ``Write`` went; for a duplicate, where its first copy is. See ``Appended``."""

    def __init__(self, first_offset: int, last_offset: int, append_time_ms: int = -1, differs: bool = False) -> None:
        self.first_offset = first_offset
        self.last_offset = last_offset
        self.append_time_ms = append_time_ms
        self.differs = differs


@mypyc_attr(acyclic=True, free_list_len=1)
@final
class Write:
    """Append these batches, in this order, with one write; then call ``on_written`` with one result for each."""

    def __init__(self, batches: list[Mail]) -> None:
        self.batches = batches


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Sync:
    """Make all that is written durable, then call ``on_synced``; no other sync is asked for until then."""


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Commit:
    """Record this new high watermark."""

    high_watermark: int

    def __init__(self, high_watermark: int) -> None:
        self.high_watermark = high_watermark


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False)
class Answer:
    """Reply to this ticket."""

    ticket: Ticket
    message: Message

    def __init__(self, ticket: Ticket, message: Message) -> None:
        self.ticket = ticket
        self.message = message


@dataclass
class Refuse:
    """Reply to this mail, which is not appended."""

    mail: Mail
    message: Refused


@dataclass
class Notify:
    """Reply to this ticket with ``log_state()`` as it is when the effect is carried out."""

    ticket: Ticket


@final
@dataclass(init=False)
class SendLog:
    """Send ``message`` to a follower, with whole batches of the log from ``offset`` on.

    The first batch is always sent; further batches only up to ``max_bytes``.
    """

    lane: Hashable
    offset: int
    max_bytes: int
    message: LogFetched

    def __init__(self, lane: Hashable, offset: int, max_bytes: int, message: LogFetched) -> None:
        self.lane = lane
        self.offset = offset
        self.max_bytes = max_bytes
        self.message = message


@dataclass
class Tell:
    """Send this message to a follower."""

    lane: Hashable
    message: LogFetched | Watermark | FetchStands


@dataclass
class Drop:
    """Close a follower's lane."""

    lane: Hashable
    reason: str


@dataclass
class ProposeIsr:
    """Ask the controller for another ISR; then call ``on_isr_response`` with this number and the answer."""

    number: int
    message: AlterPartition


@dataclass
class Resigned:
    """Another epoch has begun: all waiting requests are refused, and nothing will be appended here any more."""


@dataclass
class GiveUp:
    """This log has lost committed records: end as a replica whose storage is lost."""

    reason: str


Effect = Write | Sync | Commit | Answer | Refuse | Notify | SendLog | Tell | Drop | ProposeIsr | Resigned | GiveUp


def make_refusal(error: KafkaError, epoch: int = -1) -> Refused:
    """The message that carries a typed error over a lane."""
    return Refused(code=error.code, reason=str(error), leader_epoch=epoch, records=list(error.records))
