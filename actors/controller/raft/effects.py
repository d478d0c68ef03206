"""What a step asks of the shell, and in which order. The protocol is safe only if the shell keeps this order.

    1. ``before`` may be sent at once (a leader's entries travel while its own disk works);
    2. ``writes`` are carried out in their order, then one sync makes them durable;
    3. only then ``after`` is sent (votes and acknowledgements, which promise what was written);
    4. only then ``committed`` is applied and answered.

The machine's state already assumes that all of this is done. So the next ``step`` must come after 4, and a machine
whose writes or sync have failed must not go on: the content of the disk is unknown. No message that depends on the
failed write has been sent, so a new machine can start from what the disk holds.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from ...messages.quorum import Entry, Snapshot, Told, VoterId


class Send(NamedTuple):
    """A message to the voter ``to``. One that cannot be delivered is dropped; the machines send again what matters."""

    to: VoterId
    message: Told


class SaveVote(msgspec.Struct, frozen=True, gc=False):
    """Replace the stored term and vote, and whether this voter is blank, atomically."""

    term: int
    voted_for: VoterId | None
    blank: bool = False


class SaveSnapshot(msgspec.Struct, frozen=True, gc=False):
    """Store this snapshot durably before anything is deleted from the log.

    Then entries that end at or before ``start`` may be deleted. With ``reset`` the whole log is deleted, because it
    does not continue the snapshot. After a crash in between, ``log.entries_matching_snapshot`` tells which entries to
    keep.
    """

    snapshot: Snapshot
    start: int
    reset: bool


class TruncateLog(msgspec.Struct, frozen=True, gc=False):
    """Cut the log so that it ends at ``end``, an entry's boundary."""

    end: int


class AppendLog(msgspec.Struct, frozen=True):
    """Write these entries at the log's end."""

    entries: list[Entry]


Write = SaveVote | SaveSnapshot | TruncateLog | AppendLog


class Effects(msgspec.Struct):
    """The effects of one step, in the order that the module describes.

    ``committed`` is in log order; a snapshot in it replaces everything before.
    """

    before: list[Send] = []
    writes: list[Write] = []
    after: list[Send] = []
    committed: list[Entry | Snapshot] = []


def queue_message(out: list[Send], to: VoterId, message: Told) -> None:
    out.append(Send(to, message))
