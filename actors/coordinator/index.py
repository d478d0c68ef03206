"""A group index: the newest record of each key of one offsets partition, by group. Pure.

It holds the stored bytes and decodes them only for a request, with the same machine that a Coordinator runs. So ten
thousand groups cost their bytes and no process. The index never writes: only a group's own Coordinator changes the
group (docs/design/groups.md#the-group-index).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial

from sortedcontainers import SortedDict

from logeion.log.steps import Steps, T, aside
from logeion.wire.batch import BatchHeader
from logeion.wire.markers import read_marker
from logeion.wire.records import batch_records

from ..messages import FetchOffsets, GroupEntry, GroupPositions, OffsetsFetched, PositionsListed
from ..settings.sections import GroupsSection
from ..storage.tail import BATCH_BYTES_MAX
from .kafka_schemas import usual_commit
from .machine import OFFSETS_CHECK_MS, GroupMachine
from .pending import Pending
from .records import ClassicValue, GroupKey, MemberKey, OffsetKey, OffsetValue, ShareValue
from .step import Now
from .stored import LARGE_GROUP, UNREADABLE, GroupStore, Stored, assemble, checked_key, is_msgpack, keys_of

# Records read for one page of positions.
PAGE_RECORDS = 2_000


class GroupIndex:
    """The groups of one partition. ``take`` gets its batches in order; requests only read."""

    def __init__(self, settings: GroupsSection) -> None:
        self.settings = settings
        # Sorted by name, for requests that read all groups page by page.
        self.groups: dict[str, dict[bytes, Stored]] = SortedDict()
        self.kafka_format: bool = False
        """Whether the cluster writes Kafka's format. Then a group with msgpack records needs upkeep."""
        self.keep_until: float = -math.inf
        """No position of any group expires before this monotonic time."""
        # The groups that have, or once had, a record about the whole group.
        self._heads: set[str] = set()
        self._pending = Pending()
        # The decoded positions of the groups that have not changed since the last listing.
        self._listed: dict[str, GroupPositions] = {}

    def loaded(self, mono: float) -> None:
        """Delay all expiry by one check interval, as Kafka does, or by the retention if that is shorter.

        The cluster may have been down for longer than the retention. Its consumers then need time to return.
        """
        self.keep_until = mono + min(OFFSETS_CHECK_MS, self.settings.offsets_retention_ms) / 1000

    def take(self, batch: memoryview, header: BatchHeader) -> list[str]:
        """Take over one batch. Returns a message for each record that was skipped.

        A later version may have written such a record. Skipping the record keeps the other groups readable.
        """
        if header.is_control:
            # Compaction keeps a marker for a day longer than its records.
            marker = read_marker(batch, header) if self._pending.is_open(header.producer_id) else None
            if marker is not None:
                self.end(header.producer_id, marker.commit)
            return []
        producer_id = header.producer_id if header.is_transactional else None
        skipped = []
        for record in batch_records(batch, header, max_bytes=BATCH_BYTES_MAX):
            try:
                self.apply(Stored.of(record), producer_id)
            except UNREADABLE as error:
                skipped.append(f"the record at offset {record.offset} is skipped: {error}")
        return skipped

    def apply(self, record: Stored, producer_id: int | None = None) -> None:
        """Take over one record. With ``producer_id`` the record is pending until ``end``.

        Raises one of ``stored.UNREADABLE`` if no Coordinator of this version wrote the record.
        """
        # Nearly every record is a committed offset. Decoding those would double the time of a replay.
        group = usual_commit(record.key, record.value)
        if group is None:
            key = checked_key(record)
            group = key.group
            if type(key) is GroupKey:
                self._heads.add(group)
        self._listed.pop(group, None)
        records = self.groups.setdefault(group, {})
        if producer_id is not None:
            self._pending.add(producer_id, group, record)
            return
        if group in self._pending:
            self._pending.overtake(group, record)
        if record.value is None:
            records.pop(record.key, None)
            self._drop_if_empty(group)
        else:
            records[record.key] = record

    def end(self, producer_id: int, commit: bool) -> None:
        """Take over the marker that ends this producer's transaction."""
        ended = self._pending.end(producer_id, commit)
        for group, record in ended:
            if record is not None:
                self.groups[group][record.key] = record
        for group in dict(ended):
            self._listed.pop(group, None)
            self._drop_if_empty(group)

    def _drop_if_empty(self, group: str) -> None:
        if not self.groups[group] and group not in self._pending:
            del self.groups[group]
            self._heads.discard(group)

    def read(self, group: str) -> list[tuple[Stored, bool]]:
        """The group's records as stored, each with whether it is pending; none if the group does not exist."""
        settled = [(stored, False) for stored in self._settled(group)]
        return settled + [(stored, True) for stored in self._pending.of(group).values()]

    def _settled(self, group: str) -> Collection[Stored]:
        return self.groups.get(group, {}).values()

    def machine(self, group: str) -> GroupMachine:
        """The group's machine as the log has it. It may only be read, not changed."""
        return self._machine(group, self._settled(group), self._pending.of(group).values())

    def _machine(self, group: str, settled: Iterable[Stored], pending: Iterable[Stored]) -> GroupMachine:
        machine = GroupMachine(group, self.settings)
        machine.keep_until = self.keep_until
        machine.restore(assemble(settled), assemble(pending))
        return machine

    def fetch(self, request: FetchOffsets) -> OffsetsFetched:
        """The committed positions. Only a Coordinator checks the member. Only the wanted records are decoded."""
        group = request.group
        found = [self.groups.get(group, {}), self._pending.of(group)]
        if request.partitions is not None and len(request.partitions) < len(found[0]):
            keys = [key for partition in request.partitions for key in keys_of(OffsetKey(group, *partition))]
            found = [{key: records[key] for key in keys if key in records} for records in found]
        offsets = self._machine(group, found[0].values(), found[1].values()).offsets
        return OffsetsFetched(offsets=offsets.fetch(request.partitions, stable=request.require_stable))

    def about(self, group: str, read: Callable[[], T]) -> Steps[T]:
        """The result of ``read``, which decodes this group. The index must not change during the steps."""
        size = len(self._settled(group)) + len(self._pending.of(group))
        return (yield from aside(read, long=size > LARGE_GROUP))

    def entries(self) -> Steps[list[GroupEntry]]:
        """A list entry for every group. Only groups that have a record of their own must be decoded for that."""
        found = []
        for group in self.groups:
            if group in self._heads:
                found.append((yield from self.about(group, partial(self.machine, group))).entry())
            else:
                found.append(GroupEntry(group=group))
            yield None
        return found

    def positions(self, after: str | None) -> Steps[PositionsListed]:
        """One page of committed positions: those of the groups whose names follow ``after``, sorted by name."""
        assert isinstance(self.groups, SortedDict)
        found: list[GroupPositions] = []
        records = 0
        for group in self.groups.irange(after, inclusive=(False, False)):
            if records >= PAGE_RECORDS:
                return PositionsListed(groups=found, more=True)
            if group not in self._listed:
                self._listed[group] = yield from self.about(group, partial(self._positions, group))
                yield None
            found.append(self._listed[group])
            records += len(self.groups[group])
        return PositionsListed(groups=found)

    def _positions(self, group: str) -> GroupPositions:
        members, share, topics = 0, False, dict[str, list[tuple[int, int]]]()
        for record in assemble(self._settled(group)):
            match record.key, record.value:
                case OffsetKey(partition=partition), OffsetValue() as position:
                    topics.setdefault(position.topic_id, []).append((partition, position.offset))
                case MemberKey(), _:
                    members += 1
                case _, ClassicValue() as head:
                    members += len(head.members)
                case _, ShareValue():
                    share = True
        return GroupPositions(group, members, topics, share)

    def gone(self, group: str, existing: Collection[str] | Mapping[str, object]) -> list[str]:
        """The topics in which the group has positions, but which are not among the ``existing``."""
        return sorted(self.machine(group).offsets.topic_ids.difference(existing))

    def due(self, group: str, existing: Collection[str] | Mapping[str, object], now: Now) -> bool:
        """Whether the group's Coordinator has something to do that no client will ask it for.

        That is retention, positions in deleted topics, msgpack records to rewrite, and members that may be dead.
        """
        records = self._settled(group)
        if self.kafka_format and any(is_msgpack(record.key) for record in records) and GroupStore(records).migrate():
            return True
        machine = self.machine(group)
        gone = any(topic_id not in existing for topic_id in machine.offsets.topic_ids)
        return not machine.idle or gone or bool(machine.expire(now).records)
