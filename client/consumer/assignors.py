"""Assignment strategies, which the leader of a classic group computes, and their wire formats. Pure.

The embedded formats are Kafka's ConsumerProtocolSubscription (versions 0 to 3) and ConsumerProtocolAssignment.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from logeion.wire.errors import WireError

from ..positions import TopicPartition

Assignment = dict[str, list[TopicPartition]]
COUNT_MAX = 1_000_000
# The user data of incremental members, which keep partitions through a join under the protocol "range". Other clients
# ignore it: docs/design/groups.md#incremental-rebalances-under-range.
INCREMENTAL = b"logeion:incremental"  # in a subscription. A leader of librdkafka copies it into the assignment
ALL_INCREMENTAL = b"logeion:all-incremental"  # in an assignment
WITHHELD = b"logeion:withheld"  # in an assignment: not all are, but no other member got what this one still has


class Subscription(NamedTuple):
    """A member's topics, the partitions it owns now, and the generation in which it got them (-1: unknown)."""

    topics: tuple[str, ...]
    owned: tuple[TopicPartition, ...] = ()
    generation: int = -1
    instance_id: str | None = None
    is_incremental: bool = False


def encode_subscription(subscription: Subscription) -> bytes:
    """The subscription as bytes, in version 3 of the format."""
    topics = sorted(subscription.topics)
    pieces = [struct.pack(">hi", 3, len(topics)), *(_encode_string(name) for name in topics)]
    pieces.append(_encode_bytes(INCREMENTAL if subscription.is_incremental else None))
    pieces += [_encode_partitions(subscription.owned), struct.pack(">ih", subscription.generation, -1)]
    return b"".join(pieces)


def decode_subscription(data: bytes, instance_id: str | None = None) -> Subscription:
    """The subscription in these bytes. Raises WireError."""
    reader = _Reader(data)
    version = reader.read_int16()
    topics = tuple(reader.read_string() for _ in range(reader.read_array_length()))
    is_incremental = reader.read_bytes() == INCREMENTAL
    owned = tuple(reader.read_partitions()) if version >= 1 else ()
    generation = reader.read_int32() if version >= 2 else -1
    return Subscription(topics, owned, generation, instance_id, is_incremental)


def encode_assignment(partitions: Iterable[TopicPartition], user_data: bytes | None = None) -> bytes:
    """The assignment as bytes, in version 0 of the format, which every client reads."""
    return struct.pack(">h", 0) + _encode_partitions(partitions) + _encode_bytes(user_data)


def decode_assignment(data: bytes) -> list[TopicPartition]:
    """The partitions in these bytes; none if there are no bytes. Raises WireError."""
    if not data:
        return []
    reader = _Reader(data)
    reader.read_int16()
    return sorted(reader.read_partitions())


def decode_assignment_user_data(data: bytes) -> bytes:
    """What the leader has added to this assignment. Raises WireError."""
    if not data:
        return b""
    reader = _Reader(data)
    reader.read_int16()
    reader.read_partitions()
    return reader.read_bytes()


def range_assign(members: Mapping[str, Subscription], counts: Mapping[str, int]) -> Assignment:
    """Kafka's "range": each member gets consecutive partitions of each topic; the first members may get one more."""
    given: Assignment = {member: [] for member in members}
    for topic in sorted({name for member in members.values() for name in member.topics}):
        readers = [member for member in _sorted_member_ids(members) if topic in members[member].topics]
        each, more = divmod(counts.get(topic, 0), len(readers))
        at = 0
        for number, member in enumerate(readers):
            size = each + (number < more)
            given[member] += [TopicPartition(topic, index) for index in range(at, at + size)]
            at += size
    return given


def sticky_assign(members: Mapping[str, Subscription], counts: Mapping[str, int]) -> Assignment:
    """The most even assignment that the subscriptions allow, with as few moves as possible."""
    order = _sorted_member_ids(members)
    wanted = {member: set(members[member].topics) for member in members}
    all_partitions = [
        TopicPartition(topic, index)
        for topic in sorted({name for names in wanted.values() for name in names})
        for index in range(counts.get(topic, 0))
    ]
    exists = set(all_partitions)
    owner: dict[TopicPartition, str] = {}
    # If two members claim a partition, the one with the later generation had it last.
    for member in sorted(order, key=lambda name: members[name].generation):
        for tp in members[member].owned:
            if tp in exists and tp.topic in wanted[member]:
                owner[tp] = member
    loads = dict.fromkeys(order, 0)
    for member in owner.values():
        loads[member] += 1
    for tp in all_partitions:
        if tp not in owner:
            taker = min((member for member in order if tp.topic in wanted[member]), key=lambda name: loads[name])
            owner[tp] = taker
            loads[taker] += 1
    moved = True
    while moved:
        moved = False
        for tp in reversed(all_partitions):
            taker = min((member for member in order if tp.topic in wanted[member]), key=lambda name: loads[name])
            if loads[taker] + 1 < loads[owner[tp]]:
                loads[owner[tp]] -= 1
                loads[taker] += 1
                owner[tp] = taker
                moved = True
    given: Assignment = {member: [] for member in members}
    for tp in all_partitions:
        given[owner[tp]].append(tp)
    return given


def cooperative_assign(members: Mapping[str, Subscription], counts: Mapping[str, int]) -> Assignment:
    """Kafka's "cooperative-sticky" (KIP-429): a partition moves only after its old owner has released it."""
    given = sticky_assign(members, counts)
    holders: dict[TopicPartition, set[str]] = {}
    newest = max((member.generation for member in members.values()), default=-1)
    for member, subscription in members.items():
        if subscription.generation in (-1, newest):
            for tp in subscription.owned:
                holders.setdefault(tp, set()).add(member)
    return {member: [tp for tp in tps if holders.get(tp, {member}) <= {member}] for member, tps in given.items()}


ASSIGNORS = {"range": range_assign, "cooperative-sticky": cooperative_assign}


def encode_assignments(
    protocol: str, members: Mapping[str, Subscription], counts: Mapping[str, int]
) -> dict[str, bytes]:
    """Each member's assignment. A partition that an incremental member still has goes to nobody else."""
    are_all = all(member.is_incremental for member in members.values())
    # A member with several topics may join them by key, and "range" promises it the same partitions of each.
    is_sticky = are_all and all(len(member.topics) <= 1 for member in members.values())
    given = (sticky_assign if is_sticky else ASSIGNORS[protocol])(members, counts)
    holders = Counter(tp for member in members.values() if member.is_incremental for tp in set(member.owned))
    encoded = {}
    for name, member in members.items():
        own = set(member.owned if member.is_incremental else ())
        free = [tp for tp in given[name] if holders[tp] == (tp in own)]
        note = ALL_INCREMENTAL if are_all else WITHHELD if member.is_incremental else None
        encoded[name] = encode_assignment(free, note)
    return encoded


def _sorted_member_ids(members: Mapping[str, Subscription]) -> Sequence[str]:
    """The members in order: static ones first, by instance id, so that a member's restart changes nothing."""
    return sorted(members, key=lambda name: (members[name].instance_id is None, members[name].instance_id or name))


def _encode_string(text: str) -> bytes:
    data = text.encode()
    return struct.pack(">h", len(data)) + data


def _encode_bytes(data: bytes | None) -> bytes:
    return struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data


def _encode_partitions(partitions: Iterable[TopicPartition]) -> bytes:
    topics: dict[str, list[int]] = {}
    for topic, index in partitions:
        topics.setdefault(topic, []).append(index)
    pieces = [struct.pack(">i", len(topics))]
    for topic, indexes in topics.items():
        pieces += [_encode_string(topic), struct.pack(f">i{len(indexes)}i", len(indexes), *indexes)]
    return b"".join(pieces)


class _Reader:
    """Reads big-endian fields from bytes that another member sent. Raises WireError if they are malformed."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def _unpack_int(self, layout: str) -> int:
        try:
            (value,) = struct.unpack_from(layout, self._data, self._at)
        except struct.error:
            raise WireError("a group member's subscription or assignment ends too early") from None
        self._at += struct.calcsize(layout)
        return int(value)

    def read_int16(self) -> int:
        return self._unpack_int(">h")

    def read_int32(self) -> int:
        return self._unpack_int(">i")

    def read_array_length(self) -> int:
        count = self.read_int32()
        if not 0 <= count <= min(COUNT_MAX, len(self._data) - self._at):
            raise WireError(f"a group member's subscription or assignment claims {count} entries")
        return count

    def read_string(self) -> str:
        size = self.read_int16()
        data = self._data[self._at : self._at + max(size, 0)]
        if size < 0 or len(data) < size:
            raise WireError("a group member's subscription or assignment ends too early")
        self._at += size
        try:
            return bytes(data).decode()
        except UnicodeDecodeError:
            raise WireError("a group member's topic name is not text") from None

    def read_bytes(self) -> bytes:
        size = self.read_int32()
        if size > len(self._data) - self._at:
            raise WireError("a group member's subscription or assignment ends too early")
        start, self._at = self._at, self._at + max(size, 0)
        return bytes(self._data[start : self._at])

    def read_partitions(self) -> list[TopicPartition]:
        found = []
        for _ in range(self.read_array_length()):
            topic = self.read_string()
            found += [TopicPartition(topic, self.read_int32()) for _ in range(self.read_array_length())]
        return found
