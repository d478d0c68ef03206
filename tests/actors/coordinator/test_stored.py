"""The two formats of ``__consumer_offsets``: migration, tombstones and transactions, with and without compaction."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.coordinator import records
from logeion.actors.coordinator.kafka_schemas import decode_key
from logeion.actors.coordinator.step import Now
from logeion.actors.coordinator.stored import UNREADABLE, GroupStore, Stored, assemble_group_records, is_msgpack
from logeion.actors.group_index.index import GroupIndex
from logeion.actors.messages import FetchOffsets, GroupProtocol, TopicPartitions
from logeion.actors.settings.sections import GroupsSection
from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.log.steps import finish
from logeion.wire.batch import iter_headers, read_header
from logeion.wire.errors import MalformedError
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.records import build_batch
from tests.log.world import compact

TOPIC_ID = "ab" * 16
PROTOCOLS = [GroupProtocol(name="sticky", metadata=b"one"), GroupProtocol(name="range", metadata=b"other")]


def position(offset: int, partition: int = 0, group: str = "g", metadata: str = "") -> records.GroupRecord:
    value = records.OffsetValue(offset=offset, commit_time_ms=5, leader_epoch=2, metadata=metadata, topic_id=TOPIC_ID)
    return records.GroupRecord(records.OffsetKey(group, "t", partition), value)


def classic(number: int, member_id: str = "a") -> records.GroupRecord:
    times = {"session_timeout_ms": 1, "rebalance_timeout_ms": 2}
    member = records.SavedMember(
        member_id=member_id, client_id="c", client_host="h", protocols=PROTOCOLS, behind=3, **times
    )
    value = records.ClassicValue(generation=number, protocol_type="any", time_ms=9, protocol="range", members=[member])
    return records.GroupRecord(records.GroupKey("g"), value)


def consumer(number: int, members: list[str]) -> records.GroupRecord:
    targets = {member: [TopicPartitions(topic_id=TOPIC_ID, partitions=[number % 2])] for member in members}
    value = records.ConsumerValue(
        group_epoch=number, assignment_epoch=number, time_ms=9, assignor="range", targets=targets
    )
    return records.GroupRecord(records.GroupKey("g"), value)


def member(number: int, member_id: str) -> records.GroupRecord:
    value = records.MemberValue(
        member_epoch=number,
        previous_epoch=1,
        client_id="c",
        client_host="h",
        owned=[TopicPartitions(topic_id=TOPIC_ID, partitions=[0, 2])],
        revoking=[TopicPartitions(topic_id=TOPIC_ID, partitions=[1])],
        since=[4, 5, 6],
        protocols=PROTOCOLS,
        session_timeout_ms=7,
        left=number % 2 == 0,
    )
    return records.GroupRecord(records.MemberKey("g", member_id), value)


def in_kafkas_format(*group_records: records.GroupRecord) -> list[Stored]:
    store = GroupStore()
    store.migrate_to_kafka_format()
    return [stored_record for record in group_records for stored_record in store.encode_changes(record)]


class History:
    """Random writes of one group into a real log. ``counted`` is the model: the writes that count, with their time."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.chance, self.folder, self.now = random.Random(seed), folder, 0
        config = LogConfig.from_topic({"cleanup.policy": "compact", "delete.retention.ms": "10", "segment.ms": "8"})
        self.log = Log.open(folder, config, now_ms=0)
        self.log.become_leader(1)
        self.store, self.live = GroupStore(), GroupIndex(GroupsSection())
        self.counted: list[tuple[int, records.GroupRecord]] = []
        self.open: dict[int, list[tuple[int, records.GroupRecord]]] = {}
        self.epochs = dict.fromkeys(range(3), 0)
        self.written = 0

    def append(self, batch: bytes) -> None:
        header = read_header(batch)
        self.log.append(batch, header, epoch=1, now_ms=self.now)
        assert not self.live.apply_batch(memoryview(batch), header)
        self.written += header.count

    def write(self, stored: list[Stored], producer: int | None = None) -> None:
        batch = [stored_record.to_record(at, self.now) for at, stored_record in enumerate(stored)]
        if producer is not None:
            of = {"producer_epoch": self.epochs[producer], "base_sequence": len(self.open.get(producer, ()))}
            self.append(build_batch(batch, producer_id=producer, transactional=True, **of))
        elif batch:
            self.append(build_batch(batch))

    def plain(self) -> None:
        chance, now = self.chance, self.now
        others = [classic(now), consumer(now, chance.sample("abc", 2)), member(now, chance.choice("abc"))]
        record = chance.choice(others + [position(now, number) for number in range(4)])
        if chance.random() < 0.3:
            record = records.GroupRecord(record.key, None)
        self.write(self.store.encode_changes(record))
        self.counted.append((now, record))

    def transactional(self) -> None:
        producer = self.chance.randrange(3)
        if self.chance.random() < 0.5:
            record = position(self.now, self.chance.randrange(4))
            self.write(self.store.encode_changes(record), producer)
            self.open.setdefault(producer, []).append((self.now, record))
            return
        commit, writes = self.chance.random() < 0.6, self.open.pop(producer, [])
        self.epochs[producer] += 1
        self.append(
            build_txn_marker_batch(
                producer, self.epochs[producer], commit=commit, coordinator_epoch=1, timestamp=self.now
            )
        )
        self.counted += writes if commit else []

    def restart(self) -> int:
        """Compact the log, and let a new index and a new Coordinator read it. Returns how many records are left."""
        self.log.sync()
        self.log.advance_high_watermark(self.log.end_offset)
        compact(self.log, self.now)
        data = memoryview(b"".join(path.read_bytes() for path in sorted(self.folder.glob("*.log"))))
        self.live = GroupIndex(GroupsSection())
        for at, header in iter_headers(data):
            assert not self.live.apply_batch(data[at : at + header.size], header)
        self.store = GroupStore(stored_record for stored_record, _ in self.live.stored_records("g"))
        return sum(header.count for _, header in iter_headers(data))

    def check(self) -> None:
        newest: dict[records.Key, records.Value | None] = {
            stored_record.key: stored_record.value for _, stored_record in sorted(self.counted)
        }
        found = assemble_group_records(
            stored_record for stored_record, pending in self.live.stored_records("g") if not pending
        )
        assert {stored_record.key: stored_record.value for stored_record in found} == {
            key: value for key, value in newest.items() if value
        }


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(12))
def test_a_group_stays_the_same_through_migration_transactions_and_compaction(tmp_path: Path, seed: int) -> None:
    history = History(tmp_path / "offsets-0", seed)
    for history.now in range(1, 160):
        finalised = history.now > 40
        if history.now == 40:
            # The first Coordinator dies half way through the migration.
            for stored in history.store.migrate_to_kafka_format()[::2]:
                history.write(stored)
        if history.now % 20 == 0:
            history.restart()
        elif finalised:
            for stored in history.store.migrate_to_kafka_format():
                history.write(stored)
            history.chance.choice([history.plain, history.transactional])()
        else:
            history.plain()
            assert all(is_msgpack(stored_record.key) for stored_record, _ in history.live.stored_records("g"))
        history.check()
    assert history.restart() < history.written * 0.7, "compaction has removed records"
    assert not any(is_msgpack(stored_record.key) for stored_record, _ in history.live.stored_records("g"))
    history.log.close()


def test_a_committed_offset_has_kafkas_bytes() -> None:
    (stored,) = in_kafkas_format(position(7, 1, metadata="m"))
    assert stored.key == bytes.fromhex("0001 000167 000174 00000001")
    assert stored.value == bytes.fromhex("0003 0000000000000007 00000002 00016d 0000000000000005")
    with pytest.raises(MalformedError, match="not UTF-8"):
        decode_key(stored.key.replace(b"g", b"\xff"))


def test_only_the_changed_parts_of_a_target_are_written_again() -> None:
    first = in_kafkas_format(consumer(2, ["a", "b"]))
    later = in_kafkas_format(consumer(2, ["a", "b"]), consumer(4, ["a"]))[len(first) :]
    assert [(stored_record.key[1], stored_record.value is None) for stored_record in later] == [
        (7, True),
        (3, False),
        (6, False),
    ]


@pytest.mark.parametrize(
    "record", [position(1, group="g" * 40_000), position(1, metadata="m" * 40_000), classic(1, "a" * 40_000)]
)
def test_strings_that_are_too_long_for_kafkas_usual_records_are_kept(record: records.GroupRecord) -> None:
    stored = in_kafkas_format(record)
    assert assemble_group_records(stored) == [record]
    assert GroupStore(stored).migrate_to_kafka_format() == []


def test_an_idle_group_with_msgpack_records_needs_upkeep_once_the_feature_is_finalised() -> None:
    index = GroupIndex(GroupsSection())
    for stored in GroupStore().encode_changes(position(1, group="old")) + in_kafkas_format(position(1, group="new")):
        index.apply_record(stored)
    assert not finish(index.find_groups_due_upkeep(["old"], {TOPIC_ID}, Now(0, 5)))
    index.kafka_format = True
    assert finish(index.find_groups_due_upkeep(index.groups, {TOPIC_ID}, Now(0, 5))) == ["old"]


def test_what_an_older_release_wrote_after_an_unsafe_downgrade_counts() -> None:
    both = in_kafkas_format(position(1)) + GroupStore().encode_changes(position(2))
    assert assemble_group_records(both) == [position(2)]
    (rewritten,) = GroupStore(both).migrate_to_kafka_format()
    assert rewritten == [Stored(both[1].key, None), *in_kafkas_format(position(2))]


SAMPLES = in_kafkas_format(position(1), consumer(1, ["a"]), member(1, "a")) + in_kafkas_format(classic(1))


@given(st.sampled_from(SAMPLES), st.integers(0, 2), st.integers(0, 40), st.binary(max_size=6))
def test_a_damaged_record_is_refused_or_leaves_the_index_readable(
    stored_record: Stored, part: int, at: int, junk: bytes
) -> None:
    parts = [stored_record.key, stored_record.value or b"", stored_record.extra]
    parts[part] = parts[part][:at] + junk + parts[part][at + 3 :]
    index = GroupIndex(GroupsSection())
    for whole in SAMPLES[:-1]:
        index.apply_record(whole)
    try:
        index.apply_record(Stored(*parts))
    except UNREADABLE:
        assert index.fetch_offsets(FetchOffsets(group="g")).offsets[0].offset == 1
    assert "g" in [entry.group for entry in finish(index.list_groups_page(None, 0)).groups]
