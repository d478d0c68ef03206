"""A consumer's part in a transaction: the offsets to commit, and where to read again after an abort."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from logeion.wire.errors import IllegalGenerationError

from ..consumer.consumer import Consumer
from ..consumer.group_offsets import CommittedOffset
from ..positions import Position, TopicPartition

if TYPE_CHECKING:
    from ..consumer.member import Member


class GroupIdentity(NamedTuple):
    """The member that commits offsets. The coordinator refuses an outdated member (KIP-447)."""

    group: str
    """The group's name."""
    generation: int = -1
    """The group's generation, or the member's epoch."""
    member_id: str = ""
    """The member's id in its group."""
    instance_id: str | None = None
    """The id of a static member, else None."""


# By partition, the offset of the next record to read.
Offsets = Mapping[TopicPartition, int | CommittedOffset]


class TransactionSource:
    """A consumer whose records one transaction processes: its member of the group, and the reader that fetches for it.

    ``finish`` marks all records that the consumer has handed out as finished. ``seek`` is the consumer's own.
    """

    def __init__(
        self,
        member: Member,
        reader: Consumer,
        finish: Callable[[], None],
        seek: Callable[[TopicPartition, int], Awaitable[None]],
        owner: object = None,
    ) -> None:
        self._owner = owner  # a blocking consumer would leave its group if it were garbage collected
        self._member, self._reader, self._finish, self._seek = member, reader, finish, seek
        self._sent: dict[Position, int] = {}
        self._losses, self._began_expelled = self._member.life.losses, self._member.life.expelled
        self._chosen: dict[TopicPartition, CommittedOffset] = {}

    @property
    def group_identity(self) -> GroupIdentity:
        """The consumer's current identity in its group."""
        return GroupIdentity(self._member.group, *self._member.membership_identity[:3])

    def record_explicit_offsets(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        """Notes offsets that the program sends for this group, so that no unchanged offset replaces them."""
        self._chosen.update(offsets)

    def _uncommitted_offsets(self) -> dict[Position, int]:
        """The uncommitted offsets. Progress over markers alone does not replace an offset that the program chose."""
        return {
            position: at
            for position, at in self._member.commits.uncommitted_offsets().items()
            if position.progress.has_uncommitted_records or not self._has_explicit_offset(position)
        }

    def _has_explicit_offset(self, position: Position) -> bool:
        stored = position.progress.stored
        return position.tp in self._chosen or (stored is not None and stored[0] != position.progress.settled)

    async def wait_for_other_sends(self) -> None:
        """Waits for what the consumer's loop has sent outside the transaction. Raises the error of such a send."""
        if (sends := self._member.commits.sends) is not None:
            await sends.wait_for_sends(None)
            sends.check()

    def has_uncommitted_progress(self) -> bool:
        """Whether the consumer has read anything that is not committed."""
        self._finish()
        return bool(self._uncommitted_offsets()) or any(
            position.progress.has_uncommitted_records for position in self._member.given_up.values()
        )

    def collect_offsets_to_commit(self) -> Offsets:
        """The offsets after all records that were handed out, in all of the consumer's partitions.

        Unchanged offsets count too. With them the coordinator refuses an expelled member, and makes the next owner of
        each partition wait for the transaction's end.

        Raises IllegalGenerationError if another member may do the same work. The coordinator cannot see that once this
        member has joined again, or has no partition left.
        """
        self._finish()
        self._sent = self._uncommitted_offsets()
        lost = [position for position in self._member.given_up.values() if position.progress.has_uncommitted_records]
        if self.group_identity.generation < 0:
            lost += self._reader.positions
        if lost:
            names = ", ".join(f"{position.tp.topic}[{position.tp.partition}]" for position in lost)
            raise IllegalGenerationError(f"a rebalance of group {self._member.group!r} took {names} from the consumer")
        # A transaction may begin before its consumer has joined again, if it then processes the new member's records.
        if self._member.life.losses != self._losses or (
            self._began_expelled and not any(position.progress.has_uncommitted_records for position in self._sent)
        ):
            raise IllegalGenerationError(
                f"group {self._member.group!r} has expelled the consumer, which joins again when it reads on"
            )
        moved = {
            position.tp: CommittedOffset(offset, "", position.epoch_before(offset))
            for position, offset in self._sent.items()
        }
        return self._member.commits.offsets_to_recommit() | self._chosen | moved

    def on_offsets_committed(self) -> None:
        """Notes that the last ``collect_offsets_to_commit`` are committed."""
        for position, offset in self._sent.items():
            position.progress.end_commit(offset)
            if (current := self._reader.at(position.tp)) is not None:  # another one after a seek
                current.progress.committed = offset

    async def rewind_to_committed(self) -> None:
        """Makes the consumer hand out its uncommitted records again."""
        self._finish()
        self._member.given_up.clear()
        for position in self._reader.positions:
            if position.progress.has_uncommitted_records and not position.gone:
                await self._seek(position.tp, position.progress.settled)
