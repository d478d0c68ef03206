"""The committed positions of one group, and all records that change them: pure bookkeeping.

A position that a transaction wrote is *in doubt*. The marker goes straight to the partition, so only the group index
sees how the transaction ends. A Coordinator asks the index about such positions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from logeion.wire import errors

from ..messages import FetchOffsets, OffsetsFetched, OffsetToCommit
from ..settings.sections import GroupsSection
from .records import GroupRecord, OffsetKey, OffsetValue
from .step import Now


class Offsets:
    """Positions by (topic, partition). Records change them through ``apply_record``, live and in replay alike."""

    def __init__(self, group: str, settings: GroupsSection) -> None:
        self.group = group
        self.settings = settings
        self.committed: dict[tuple[str, int], OffsetValue] = {}
        self.in_doubt: dict[tuple[str, int], OffsetValue] = {}
        """The newest write of each position that is in doubt."""
        # None after a position has gone, until it is needed again.
        self._first_partitions: dict[str, int] | None = None

    def __bool__(self) -> bool:
        return bool(self.committed or self.in_doubt)

    @property
    def newest_offsets(self) -> dict[tuple[str, int], OffsetValue]:
        """The newest write of each position, in doubt or not."""
        return self.committed | self.in_doubt

    @property
    def topic_ids(self) -> set[str]:
        """The topics in which the group has positions."""
        return {value.topic_id for value in self.newest_offsets.values()}

    @property
    def first_partitions(self) -> dict[str, int]:
        """By topic id: how many partitions the topic had at the group's first commit in it.

        Each position carries the number on, so it lasts as long as the group has a position in the topic. Only
        ``forget_positions`` raises it.
        """
        if self._first_partitions is None:
            self._first_partitions = {}
            for value in (*self.committed.values(), *self.in_doubt.values()):
                self._note_first_partitions(value)
        return self._first_partitions

    def _note_first_partitions(self, value: OffsetValue) -> None:
        if self._first_partitions is not None and value.first_partitions:
            known = self._first_partitions.get(value.topic_id, 0)
            self._first_partitions[value.topic_id] = max(known, value.first_partitions)

    def commit(
        self, offsets: list[OffsetToCommit], now: Now, *, pending: bool = False
    ) -> tuple[list[GroupRecord], list[int]]:
        """The records of all acceptable positions, as one atomic batch, and one error code for each position."""
        records = []
        codes = []
        first = self.first_partitions
        for wanted in offsets:
            if len(wanted.metadata.encode()) > self.settings.offset_metadata_max_bytes:
                codes.append(errors.OffsetMetadataTooLargeError.code)
                continue
            codes.append(0)
            value = _to_offset_value(wanted, now.wall_ms, first.get(wanted.topic_id, wanted.topic_partitions))
            records.append(GroupRecord(OffsetKey(self.group, wanted.topic, wanted.partition), value))
        for record in records:
            self.apply_record(record, pending=pending)
        return records, codes

    def apply_record(self, record: GroupRecord, *, pending: bool = False) -> None:
        """Take over one record of the log. A ``pending`` record belongs to an open transaction."""
        key = record.key
        assert isinstance(key, OffsetKey)
        place = key.topic, key.partition
        if record.value is None:
            self.committed.pop(place, None)
            self.in_doubt.pop(place, None)
            self._first_partitions = None
        else:
            assert isinstance(record.value, OffsetValue)
            self._note_first_partitions(record.value)
            (self.in_doubt if pending or place in self.in_doubt else self.committed)[place] = record.value

    def is_any_in_doubt(self, partitions: list[tuple[str, int]] | None) -> bool:
        """Whether the position of one of these partitions is in doubt. None means all partitions."""
        return bool(self.in_doubt) and (
            partitions is None or any(partition in self.in_doubt for partition in partitions)
        )

    def resolve_in_doubt(self, asked: Mapping[tuple[str, int], OffsetValue], found: list[OffsetToCommit]) -> None:
        """Take over the stable positions that the index has ``found`` after it had read the writes in ``asked``."""
        for result in found:
            place = result.topic, result.partition
            if result.code or self.in_doubt.get(place) is not asked[place]:
                continue
            written = self.in_doubt.pop(place)
            if result == OffsetToCommit(topic=result.topic, partition=result.partition, offset=-1):
                self.committed.pop(place, None)
                self._first_partitions = None
            else:
                self.committed[place] = _to_offset_value(result, written.commit_time_ms, written.first_partitions)

    def fetch(self, partitions: list[tuple[str, int]] | None, *, stable: bool = False) -> list[OffsetToCommit]:
        """The committed positions, with offset -1 where there is none; all of them if ``partitions`` is None.

        With ``stable`` a position in doubt gets UNSTABLE_OFFSET_COMMIT, and the client asks again (KIP-447).
        """
        wanted = sorted(self.committed) if partitions is None else partitions
        found = []
        for topic, partition in wanted:
            value = self.committed.get((topic, partition))
            if stable and (topic, partition) in self.in_doubt:
                code = errors.UnstableOffsetCommitError.code
                found.append(OffsetToCommit(topic=topic, partition=partition, offset=-1, code=code))
            elif value is None:
                found.append(OffsetToCommit(topic=topic, partition=partition, offset=-1))
            else:
                found.append(
                    OffsetToCommit(
                        topic=topic,
                        partition=partition,
                        offset=value.offset,
                        leader_epoch=value.leader_epoch,
                        metadata=value.metadata,
                        topic_id=value.topic_id,
                    )
                )
        return found

    def answer_fetch(self, request: FetchOffsets, *, stable: bool = False) -> OffsetsFetched:
        """The result of ``fetch``. If it may lack a partition that a topic has gained, also ``first_partitions``."""
        offsets = self.fetch(request.partitions, stable=stable)
        complete = request.partitions is not None and all(offset.offset >= 0 for offset in offsets)
        return OffsetsFetched(offsets=offsets, first_partitions={} if complete else dict(self.first_partitions))

    def delete_with_tombstones(self, partitions: Iterable[tuple[str, int]]) -> list[GroupRecord]:
        """Tombstones for those of ``partitions`` that have a position."""
        records = [
            GroupRecord(OffsetKey(self.group, topic, partition), None)
            for topic, partition in sorted(partitions)
            if (topic, partition) in self.committed or (topic, partition) in self.in_doubt
        ]
        for record in records:
            self.apply_record(record)
        return records

    def forget_positions(self, partitions: Collection[tuple[str, int]]) -> list[GroupRecord]:
        """The records after which these partitions have no position, also if their topic has gained them.

        A tombstone alone would put such a partition at offset 0, and the group would read all of it again. So the
        topic's ``first_partitions`` rises above it, and the gained partitions below it get their 0 as a position.
        """
        records, first, gone = self.delete_with_tombstones(partitions), self.first_partitions, set(partitions)
        ends = {topic: partition + 1 for topic, partition in sorted(gone)}
        kept, written = self.newest_offsets, dict[tuple[str, int], OffsetValue]()
        before = dict(first)
        for place, value in kept.items():
            topic, topic_id, end = place[0], value.topic_id, ends.get(place[0], 0)
            if place not in self.in_doubt and 0 < before.get(topic_id, 0) < end:
                written[place] = replace(value, first_partitions=end)
            if 0 < first.get(topic_id, 0) < end:
                start = OffsetValue(
                    offset=0, commit_time_ms=value.commit_time_ms, topic_id=topic_id, first_partitions=end
                )
                gained = ((topic, number) for number in range(first[topic_id], end))
                written |= {key: start for key in gained if key not in kept and key not in gone}
                first[topic_id] = end
        self.committed |= written
        return records + [GroupRecord(OffsetKey(self.group, *place), value) for place, value in written.items()]

    def partitions_of_topics(self, topic_ids: Collection[str]) -> list[tuple[str, int]]:
        """The partitions whose positions were committed for topics of these ids."""
        return [key for key, value in self.newest_offsets.items() if value.topic_id in topic_ids]

    def expired_partitions(
        self, now: Now, *, idle_since_ms: int | None, subscribed: frozenset[str] | None
    ) -> list[tuple[str, int]]:
        """Positions past their retention (KIP-211).

        With ``idle_since_ms`` the group has had no members since then, and retention begins at the later of that time
        and the commit. Otherwise only positions in topics without a subscribed member can expire. If ``subscribed`` is
        None, the subscriptions are unknown and no position expires. A position in doubt does not expire.
        """
        horizon = now.wall_ms - self.settings.offsets_retention_ms
        gone = []
        for (topic, partition), value in self.committed.items():
            if idle_since_ms is None and (subscribed is None or topic in subscribed):
                continue
            if max(value.commit_time_ms, idle_since_ms or 0) <= horizon and (topic, partition) not in self.in_doubt:
                gone.append((topic, partition))
        return gone


def _to_offset_value(position: OffsetToCommit, commit_time_ms: int, first_partitions: int) -> OffsetValue:
    return OffsetValue(
        offset=position.offset,
        commit_time_ms=commit_time_ms,
        leader_epoch=position.leader_epoch,
        metadata=position.metadata,
        topic_id=position.topic_id,
        first_partitions=first_partitions,
    )
