"""What a fetch learns from a source: all that was acknowledged, the log's own bytes, and that at little cost."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path
from unittest import mock
from unittest.mock import Mock, patch

import pytest
from msgspec.structs import replace

from logeion.actors.gateway.records import fetch, tails
from logeion.actors.gateway.records.tails import BATCH_MAX
from logeion.actors.messages import WATCH_NOTICES, PartitionRunning, TrimLog
from logeion.actors.metadata.image import TopicDeleted
from logeion.actors.metadata.security import Acl, AclChanged
from logeion.actors.partition import publisher
from logeion.actors.storage import bell, commits, leader_state
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.disk.files import Files
from logeion.wire import errors
from tests.actors.gateway.gateway_world import partition
from tests.actors.gateway.reading_world import EPOCH, HOUR_MS, NAME, TOPIC, Gateway, Node, batch, on_node
from tests.actors.lanes.lane_table_world import until

# One read of the bell is all that a fetch may ask of the system.
THE_BELL = ["pread"]


@pytest.fixture(autouse=True)
def _tails_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tails, "GENERATION_S", 3_600.0)


# What was acknowledged


def test_a_record_of_another_gateway_is_seen_although_its_notice_is_late(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reads.hold_notices()
        for offset in range(3):
            assert await writes.produce() == offset
            assert await reads.end(offset + 1) == await reads.end(offset) == offset + 1
            reads.files.calls.clear()
            assert await reads.end(offset + 1) == offset + 1 and reads.files.calls == THE_BELL

    on_node(tmp_path, body, gateways=2)


def test_the_only_gateway_sees_a_record_that_came_by_another_lane(tmp_path: Path) -> None:
    """Such are the batches that another node forwards, and the markers of transactions."""

    async def body(node: Node, reads: Gateway) -> None:
        await reads.watch()
        reads.hold_notices()
        node.gateways.append(other := Gateway(node, 9))
        for offset in range(3):
            await other.produce()
            assert await reads.end(offset) == offset + 1

    on_node(tmp_path, body)


def test_records_are_seen_although_the_end_of_the_watch_is_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publisher, "NOTICES", 2)

    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reads.hold_notices()
        for offset in range(5):
            await writes.produce()
            assert await reads.end(offset) == offset + 1

    on_node(tmp_path, body, gateways=2)


def test_records_are_seen_before_the_gateway_knows_that_its_lane_has_closed(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reads.source().link.lane.on_closed = lambda *_: None  # type: ignore[union-attr]
        node.leaders[0].publisher.gateway_lanes[0].close()
        for offset in range(3):
            assert await reads.end(offset) == offset
            await writes.produce()
            assert await reads.end(offset) == offset + 1

    on_node(tmp_path, body, gateways=2)


def test_records_are_seen_although_neither_state_file_nor_bell_can_be_written(tmp_path: Path) -> None:
    write_all = Files.write_all

    def failing(files: Files, fd: int, buffers: list[bytes], at: int) -> object:
        if [len(buffer) for buffer in buffers] in ([leader_state.SIZE], [bell.SLOT]):
            raise OSError(errno.ENOSPC, "full")
        return write_all(files, fd, buffers, at)

    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        await writes.produce()
        reads.hold_notices()
        with mock.patch.object(Files, "write_all", failing):
            await writes.produce()
            assert not (node.run_dir / bell.NAME).read_bytes()
            assert await reads.end(2) == 2

    on_node(tmp_path, body, gateways=2)


@pytest.mark.plain_build
def test_a_bell_that_has_failed_is_not_believed(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reads.hold_notices()
        (node.run_dir / bell.NAME).write_bytes(b"")
        with mock.patch.object(bell.Ringer, "notify_gateways"):
            for offset in range(3):
                await writes.produce()
                assert await reads.end(offset) == offset + 1

    on_node(tmp_path, body, gateways=2)


def test_a_new_leaders_record_is_seen_before_the_old_leaders_end_is_known(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reads.source().link.lane.on_closed = lambda *_: None  # type: ignore[union-attr]
        node.leaders[0].close()
        node.leaders[0] = node.lead(0, EPOCH + 1)
        writes.dialler.on_node_message(PartitionRunning(topic_id=TOPIC, partition=0, epoch=EPOCH + 1))
        for offset in range(3):
            await writes.produce()
            assert await reads.end(offset) == offset + 1

    on_node(tmp_path, body, gateways=2)


# The deferred file


async def make_busy(node: Node, gateway: Gateway) -> int:
    """Let the first leader defer its file for good, until that lacks a record. Returns the log's end."""
    with mock.patch.object(commits.Commits, "_end_deferral_period"):
        while not node.leaders[0].publisher.deferred:
            await gateway.produce()
    return await gateway.produce() + 1


@pytest.mark.plain_build
@pytest.mark.parametrize("wait_ms", [0, HOUR_MS])
@pytest.mark.parametrize("bell_works", [True, False])
def test_each_fetch_sees_all_that_a_busy_leader_has_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wait_ms: int, bell_works: bool
) -> None:
    monkeypatch.setattr(publisher, "NOTICES", 2)
    if not bell_works:
        monkeypatch.setattr(bell.BellReader, "open", lambda self: None)

    async def body(node: Node, gateway: Gateway) -> None:
        end = await make_busy(node, gateway)
        for more in (0, 1, 1, 1, 4, 2, 3):
            for _ in range(more):
                end = await gateway.produce() + 1
            [row] = await gateway.fetch({0: 0}, wait_ms=wait_ms).rows()
            assert (row.high_watermark, row.records) == (
                end,
                node.written(),
            ) and gateway.source().is_state_file_deferred

    on_node(tmp_path, body)


@pytest.mark.plain_build
def test_a_slow_reader_gets_a_busy_partition_although_another_always_has_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its watch ends between any two fetches."""
    monkeypatch.setattr(publisher, "NOTICES", 1)

    async def body(node: Node, gateway: Gateway) -> None:
        await make_busy(node, gateway)
        await gateway.produce(index=1)
        for _ in range(2):
            rows = await gateway.fetch({1: 0, 0: 0}, wait_ms=HOUR_MS).rows()
            assert [row.records for row in rows] == [node.written(1), node.written(0)]
            for _ in range(3):
                await gateway.produce()

    on_node(tmp_path, body, partitions=2)


@pytest.mark.plain_build
@pytest.mark.parametrize("lane_closes", [False, True])
def test_a_record_of_another_lane_is_seen_after_the_file_was_deferred(tmp_path: Path, lane_closes: bool) -> None:
    async def body(node: Node, reads: Gateway) -> None:
        await reads.watch()
        end = await make_busy(node, reads)
        reads.hold_notices()
        if lane_closes:
            reads.source().link.lane.on_closed = lambda *_: None
            node.leaders[0].publisher.gateway_lanes[0].close()
            await until(lambda: not node.leaders[0].publisher.deferred)
        assert await reads.end(end) == end
        node.gateways.append(other := Gateway(node, 9))
        # The batches that another node forwards.
        other.state.cluster.system.hello = replace(other.state.cluster.system.hello, node=2)
        for offset in range(end, end + 2):
            await other.produce()
            assert await reads.end(offset) == offset + 1

    on_node(tmp_path, body)


@pytest.mark.plain_build
def test_a_busy_leader_does_not_rest_and_leaves_a_file_that_tells_all(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        end, leader = await make_busy(node, gateway), node.leaders.pop(0)
        assert not leader.close_files_if_idle() and not leader.close_files_if_idle()
        leader.close()
        assert (tmp_path / f"{NAME}-0" / "leader-state").read_bytes() == leader_state.encode_state(leader._log_state())
        assert (await gateway.fetch({0: end - 1}).rows())[0].records == node.written()[-len(batch()) :]

    on_node(tmp_path, body)


@pytest.mark.plain_build
def test_the_only_replica_tells_no_older_watermark_after_a_crash_while_busy(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        gateway.apply(replace(partition(TOPIC, 0), replicas=[1], isr=[1]))
        end = await make_busy(node, gateway)
        with mock.patch.object(commits.Commits, "close"):
            node.leaders[0].close(clean=False)
        with mock.patch.object(LogSyncer, "sync"):
            leader = node.leaders[0] = node.lead(0, EPOCH + 1)
        gateway.dialler.on_node_message(PartitionRunning(topic_id=TOPIC, partition=0, epoch=EPOCH + 1))
        assert leader.log.high_watermark < end and await gateway.end(0) == -1
        reader = gateway.fetch({0: 0}, wait_ms=HOUR_MS)
        await until(lambda: gateway.state.partitions.parked_fetches)
        leader.syncer.sync(0, 0)
        [row] = await reader.rows()
        assert (row.high_watermark, row.records) == (end, node.written())

    on_node(tmp_path, body, configs={"logeion.flush": "ack"})


@pytest.mark.plain_build
def test_a_reader_that_keeps_up_renews_its_watch_before_the_end(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        await make_busy(node, gateway)
        with mock.patch.object(gateway.source(), "on_unsubscribed") as ended:
            for _ in range(WATCH_NOTICES + 8):
                offset = await gateway.produce()
                if offset % 16 == 0:
                    [row] = await gateway.fetch({0: offset}, wait_ms=HOUR_MS).rows()
                    assert row.high_watermark == offset + 1
        assert not ended.called

    on_node(tmp_path, body)


# The tail


def test_a_fetch_at_the_tail_gets_the_logs_bytes_and_reads_no_file_of_the_partition(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        gateway.files.calls.clear()
        for value in (b"one", b"two", b"three"):
            await gateway.produce(batch(value))
        for isolation_level in (0, 1):
            [row] = await gateway.fetch({0: 0}, isolation_level=isolation_level).rows()
            assert row.records == node.written() and row.high_watermark == 3
        assert gateway.files.calls == 2 * THE_BELL

    on_node(tmp_path, body)


@pytest.mark.parametrize(
    ("configs", "records"),
    [
        ({"message.timestamp.type": "LogAppendTime"}, batch()),
        ({"compression.type": "gzip"}, batch(bytes(1_000))),
        ({}, batch(bytes(BATCH_MAX))),
    ],
    ids=["stamped with the time", "compressed", "large"],
)
def test_a_changed_or_large_batch_is_read_from_the_log(tmp_path: Path, configs: dict[str, str], records: bytes) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        await gateway.produce(records)
        reader = gateway.fetch({0: 0})
        assert (await reader.rows())[0].records == node.written() and reader.from_files

    on_node(tmp_path, body, configs=configs)


def test_a_duplicate_with_other_bytes_is_never_served(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        for value in (b"first", b"again"):
            assert await gateway.produce(batch(value, producer_id=7, producer_epoch=0, base_sequence=0)) == 0
        [row] = await gateway.fetch({0: 0}).rows()
        assert row.records == node.written() and b"first" in row.records

    on_node(tmp_path, body)


def test_batches_of_two_gateways_are_read_without_a_gap(tmp_path: Path) -> None:
    async def body(node: Node, first: Gateway, other: Gateway) -> None:
        await first.watch()
        for number, gateway in enumerate((first, other, first, first, other)):
            await gateway.produce(batch(b"%d" % number))
            for offset in range(number + 1):
                [row] = await first.fetch({0: offset}).rows()
                assert row.records == node.written()[offset * len(batch(b"0")) :]

    on_node(tmp_path, body, gateways=2)


def test_one_of_two_gateways_reads_new_batches_once_and_no_state_file(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway, other: Gateway) -> None:
        await reads.watch()
        await reads.produce()
        await reads.end(0)
        for offset in (1, 3):
            known = len(node.written())
            await other.produce(batch(b"other"))
            await reads.produce()
            for calls in (["device_and_inode_at", "pread"], []):
                reads.files.calls.clear()
                [row] = await reads.fetch({0: offset}).rows()
                assert row.records == node.written()[known:] and reads.files.calls == THE_BELL + calls

    on_node(tmp_path, body, gateways=2)


@pytest.mark.parametrize("event", ["large batch", "new leader", "lost file"])
def test_one_of_two_gateways_leaves_to_the_files_what_its_tail_cannot_take(tmp_path: Path, event: str) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await writes.produce()
        await reads.end(0)
        if event == "new leader":
            node.leaders[0].close()
            node.leaders[0] = node.lead(0, EPOCH + 1)
            for gateway in node.gateways:
                gateway.dialler.on_node_message(PartitionRunning(topic_id=TOPIC, partition=0, epoch=EPOCH + 1))
        await writes.produce(batch(bytes(tails.REFILL_MAX if event == "large batch" else 1)))
        if event == "lost file":
            next((tmp_path / f"{NAME}-0").glob("*.log")).unlink()
            assert (await reads.fetch({0: 1}).rows())[0].error_code
            return
        reader = reads.fetch({0: 1})
        assert (await reader.rows())[0].records == node.written()[len(batch()) :] and reader.from_files
        await writes.produce()
        reader = reads.fetch({0: 2})
        assert (await reader.rows())[0].records == node.written()[-len(batch()) :] and not reader.from_files

    on_node(tmp_path, body, gateways=2)


def test_deleted_records_are_not_served_from_the_tail(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        await gateway.produce()
        await gateway.state.partitions.call_partition_leader(TOPIC, 0, lambda epoch: TrimLog(epoch=epoch, offset=1), 60)
        [row] = await gateway.fetch({0: 0}).rows()
        assert row.error_code == errors.OffsetOutOfRangeError.code and not row.records

    on_node(tmp_path, body)


def test_an_unconfirmed_node_sends_records_but_tells_no_end(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch(0, 1)
        await gateway.produce()
        confirmation = Mock(
            is_confirmed=False,
            has_held_since=lambda began: False,
            wait_for_confirmation=mock.AsyncMock(return_value=False),
        )
        confirmation.is_expected_soon.return_value, confirmation.is_confirmed_since.return_value = True, False
        gateway.state.cluster.confirmation = confirmation
        rows = await gateway.fetch({0: 0, 1: 0}).rows()
        assert [row.high_watermark for row in rows] == [1, -1] and rows[0].records == node.written()
        [beyond] = await gateway.fetch({0: 9}).rows()
        assert (beyond.error_code, beyond.high_watermark) == (0, -1)
        assert confirmation.wait_for_confirmation.await_count == 2, "once for each fetch"

        confirmation.is_confirmed, confirmation.has_held_since = True, lambda began: True
        [beyond] = await gateway.fetch({0: 9}).rows()
        assert beyond.error_code == 0, "an earlier confirmation resets no reader"

    on_node(tmp_path, body, partitions=2)


# Waiting


def test_a_client_that_leaves_while_its_records_come_from_the_disk_is_not_answered(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway) -> None:
        await reads.produce()
        reads.files.is_in_page_cache = Mock(return_value=False)
        load = reads.state.partitions.cold.load_into_page_cache = Mock()
        client = reads.fetch({0: 0})
        await until(lambda: load.called)
        client.leave()
        [piece], send = load.call_args.args
        with patch.object(type(piece), "release", autospec=True, side_effect=type(piece).release) as release:
            send()
        assert release.call_count == 1 and not client.answers

    on_node(tmp_path, body)


@pytest.mark.parametrize("in_session", [False, True])
@pytest.mark.parametrize("small", [False, True], ids=["in steps", "at once"])
def test_each_record_wakes_the_fetch_that_waits_also_when_watches_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_session: bool, small: bool
) -> None:
    monkeypatch.setattr(publisher, "NOTICES", 2)

    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        opening = reads.fetch({0: 0, 1: 0}, session=(0, 0 if in_session else -1), small=small)
        await opening.rows()
        number, ends = opening.answers[0].session_id, {0: 0, 1: 0}
        for step in range(16):
            reader = reads.fetch(ends, wait_ms=HOUR_MS, session=(number, step + 1 if in_session else -1), small=small)
            await until(lambda: reads.state.partitions.parked_fetches)
            await (reads if step % 3 else writes).produce(index=step % 2)
            assert [row.partition_index for row in await reader.rows() if row.records] == [step % 2]
            ends[step % 2] += 1

    on_node(tmp_path, body, gateways=2, partitions=2)


def test_a_fetch_that_waits_at_many_partitions_is_answered_once_and_leaves_them_all(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch(0, 1, 2)
        reader, gone = (gateway.fetch({0: 0, 1: 0, 2: 0}, wait_ms=HOUR_MS) for _ in range(2))
        gone.leave()
        await asyncio.gather(gateway.produce(index=0), gateway.produce(index=1))
        await reader.rows()
        assert (len(reader.answers), gone.answers) == (1, [])
        assert not gateway.state.partitions.parked_fetches and not any(
            gateway.source(index).waiters for index in range(3)
        )

    on_node(tmp_path, body, partitions=3)


def test_a_fetch_waits_on_until_it_has_its_least_bytes(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        reader = gateway.fetch({0: 0}, wait_ms=HOUR_MS, min_bytes=3 * len(batch()))
        for _ in range(3):
            await until(lambda: gateway.state.partitions.parked_fetches)
            await gateway.produce()
        assert (await reader.rows())[0].records == node.written()

    on_node(tmp_path, body)


def test_a_fetch_that_waits_gets_the_first_record_of_the_next_leader(tmp_path: Path) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reader = reads.fetch({0: 0}, wait_ms=HOUR_MS)
        node.leaders[0].close()
        node.leaders[0] = node.lead(0, EPOCH + 1)
        for gateway in node.gateways:
            gateway.dialler.on_node_message(PartitionRunning(topic_id=TOPIC, partition=0, epoch=EPOCH + 1))
        await writes.produce()
        assert (await reader.rows())[0].records == node.written()

    on_node(tmp_path, body, gateways=2)


@pytest.mark.parametrize("deleted", [False, True])
def test_all_who_wait_at_a_partition_are_sent_away_when_it_goes(tmp_path: Path, deleted: bool) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        source, number = gateway.source(), await session(gateway, 0)
        readers = [gateway.fetch({0: 0}, wait_ms=HOUR_MS), gateway.fetch({}, wait_ms=HOUR_MS, session=(number, 1))]
        gateway.apply(TopicDeleted(topic_id=TOPIC) if deleted else partition(TOPIC, 0, leader=2, epoch=EPOCH + 1))
        error = errors.UnknownTopicOrPartitionError if deleted else errors.NotLeaderOrFollowerError
        for reader in readers:
            assert [row.error_code for row in await reader.rows()] == [error.code]
        assert not source.waiters and not gateway.state.partitions.sources.live

    on_node(tmp_path, body)


# Unchanged partitions


async def session(gateway: Gateway, *indexes: int) -> int:
    """The id of a session with these empty partitions."""
    opening = gateway.fetch(dict.fromkeys(indexes, 0), session=(0, 0))
    await opening.rows()
    return opening.answers[0].session_id


def test_an_unchanged_partition_costs_no_system_call(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway, _other: Gateway) -> None:
        await gateway.watch(*range(10))
        gateway.files.calls.clear()
        rows = await gateway.fetch(dict.fromkeys(range(10), 0)).rows()
        assert [row.high_watermark for row in rows] == [0] * 10 and gateway.files.calls == THE_BELL

    on_node(tmp_path, body, gateways=2, partitions=10)


@pytest.mark.plain_build
def test_within_a_session_only_the_partitions_that_changed_are_read(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch(*range(10))
        number = await session(gateway, *range(10))
        assert await gateway.fetch({}, session=(number, 1)).rows() == []
        with mock.patch.object(
            fetch._Reading, "_read_partition", autospec=True, side_effect=fetch._Reading._read_partition
        ) as read:
            assert await gateway.fetch({}, session=(number, 2)).rows() == [] and not read.called
            await gateway.produce(index=4)
            [row] = await gateway.fetch({}, session=(number, 3)).rows()
            assert (row.partition_index, row.records, read.call_count) == (4, node.written(4), 1)

    on_node(tmp_path, body, partitions=10)


@pytest.mark.parametrize("file_was_read", [False, True])
def test_a_sleeping_partition_tells_a_record_of_another_gateway_although_its_notice_is_late(
    tmp_path: Path, file_was_read: bool
) -> None:
    async def body(node: Node, reads: Gateway, writes: Gateway) -> None:
        await reads.watch()
        reads.hold_notices()
        number = await session(reads, 0)
        assert await reads.fetch({}, session=(number, 1)).rows() == [] and reads.source().waiters
        await writes.produce()
        if file_was_read:
            assert reads.source().refresh_from_state_file()  # as TxnOffsetCommit does
        assert [row.records for row in await reads.fetch({}, session=(number, 2)).rows()] == [node.written()]

    on_node(tmp_path, body, gateways=2)


def test_a_sleeping_partition_is_refused_once_its_right_is_gone(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        number = await session(gateway, 0)
        assert await gateway.fetch({}, session=(number, 1)).rows() == [] and gateway.source().waiters
        gateway.state.cluster.access = mock.Mock(
            authorization_error=lambda *_: errors.TopicAuthorizationFailedError("no")
        )
        gateway.apply(AclChanged(acl=Acl(2, 3, NAME, "User:a", "*", 3, 3), removed=True))
        [row] = await gateway.fetch({}, session=(number, 2)).rows()
        assert row.error_code == errors.TopicAuthorizationFailedError.code

    on_node(tmp_path, body)


def test_the_end_of_a_session_leaves_no_waiter_and_its_fetch_is_still_woken(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch(0, 1)
        number = await session(gateway, 0, 1)
        reader = gateway.fetch({}, wait_ms=HOUR_MS, session=(number, 1))
        await gateway.fetch({}, session=(number, -1)).rows()
        await gateway.produce(index=1)
        assert [row.records for row in await reader.rows()] == [node.written(1)]
        assert not gateway.source(0).waiters and not gateway.source(1).waiters

    on_node(tmp_path, body, partitions=2)


def test_a_fetch_that_its_client_has_given_up_does_not_take_the_next_ones_wake_up(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.watch()
        number = await session(gateway, 0)
        old, new = (gateway.fetch({}, wait_ms=HOUR_MS, session=(number, epoch)) for epoch in (1, 2))
        old.leave()
        await gateway.produce()
        assert [row.records for row in await new.rows()] == [node.written()]

    on_node(tmp_path, body)
