"""A consumer's part in a transaction: the offsets to commit, and where to read again after an abort."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from logeion.wire.errors import ConfigError, IllegalGenerationError

from ..admin.groups import CommittedOffset
from ..positions import Position, TopicPartition

if TYPE_CHECKING:
    from ..aio.subscriber import Subscriber


class GroupIdentity(NamedTuple):
    """The member that commits offsets. The coordinator refuses an outdated member (KIP-447)."""

    group: str
    generation: int = -1
    member_id: str = ""
    instance_id: str | None = None


# By partition, the offset of the next record to read.
Offsets = Mapping[TopicPartition, int | CommittedOffset]


class Source:
    """A consumer whose records one transaction processes."""

    def __init__(self, consumer: Subscriber[Any, Any]) -> None:
        """Raises TypeError, and ConfigError for a consumer whose offsets a transaction cannot commit."""
        if not hasattr(consumer, "member"):
            raise TypeError(f"a transaction takes consumers from client.consume(…), not {type(consumer).__name__}")
        if consumer.member is None:
            raise ConfigError("a transaction commits offsets for a group: create the consumer with group=…")
        if consumer.member.auto_commit:
            raise ConfigError(
                "this consumer would also commit the offsets of aborted transactions: "
                "create it with enable_auto_commit=False"
            )
        self._consumer = consumer
        self._member = consumer.member
        self._sent: dict[Position, int] = {}
        self._losses, self._began_expelled = self._member.losses, self._member.expelled
        self._chosen: dict[TopicPartition, CommittedOffset] = {}

    @property
    def identity(self) -> GroupIdentity:
        """The consumer's current identity in its group."""
        return GroupIdentity(self._member.group, *self._member.identity[:3])

    def choose(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        """Notes offsets that the program sends for this group, so that no unchanged offset replaces them."""
        self._chosen.update(offsets)

    def _progress(self) -> dict[Position, int]:
        """The uncommitted offsets. Progress over markers alone does not replace an offset that the program chose."""
        return {
            position: at
            for position, at in self._member.uncommitted().items()
            if position.ahead or not self._is_chosen(position)
        }

    def _is_chosen(self, position: Position) -> bool:
        return position.tp in self._chosen or (position.stored is not None and position.stored[0] != position.settled)

    def has_moved(self) -> bool:
        """Whether the consumer has read anything that is not committed."""
        self._consumer.finish()
        return bool(self._progress()) or any(position.ahead for position in self._member.given_up.values())

    def offsets(self) -> Offsets:
        """The offsets after all records that were handed out, in all of the consumer's partitions.

        Unchanged offsets count too. With them the coordinator refuses an expelled member, and makes the next owner of
        each partition wait for the transaction's end.

        Raises IllegalGenerationError if another member may do the same work. The coordinator cannot see that once this
        member has joined again, or has no partition left.
        """
        self._consumer.finish()
        self._sent = self._progress()
        lost = [position for position in self._member.given_up.values() if position.ahead]
        if self.identity.generation < 0:
            lost += self._consumer.reader.positions
        if lost:
            names = ", ".join(f"{position.tp.topic}[{position.tp.partition}]" for position in lost)
            raise IllegalGenerationError(f"a rebalance of group {self._member.group!r} took {names} from the consumer")
        # A transaction may begin before its consumer has joined again, if it then processes the new member's records.
        if self._member.losses != self._losses or (
            self._began_expelled and not any(position.ahead for position in self._sent)
        ):
            raise IllegalGenerationError(
                f"group {self._member.group!r} has expelled the consumer, which joins again when it reads on"
            )
        moved = {
            position.tp: CommittedOffset(offset, "", position.epoch_before(offset))
            for position, offset in self._sent.items()
        }
        return self._member.standing() | self._chosen | moved

    def committed(self) -> None:
        """Notes that the last ``offsets`` are committed."""
        for position, offset in self._sent.items():
            before = position.settled
            for current in (position, self._consumer.reader.at(position.tp)):  # a pause replaces the Position
                if current is not None and current.settled == before:
                    current.settled = current.committed = offset
                    current.stored = None

    async def rewind(self) -> None:
        """Makes the consumer hand out its uncommitted records again."""
        self._consumer.finish()
        self._member.given_up.clear()
        for position in self._consumer.reader.positions:
            if position.ahead and not position.gone:
                await self._consumer.seek(position.tp, position.settled)
