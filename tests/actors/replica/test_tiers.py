"""Leader and followers of a tiered partition, with real logs and lanes. The test speaks for each node's Tiering."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, socket_path
from logeion.actors.lanes.stream import Frame
from logeion.actors.partition.leader import LeaderService
from logeion.actors.storage import leader_state, upkeep
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.restart.tier import producer_snapshot_at
from tests.actors.replica.replica_world import World, batch, running
from tests.harness.async_polling import until
from tests.harness.error_codes import Code

# Two such records fill a segment.
VALUE = b"x" * 400


@pytest.fixture(autouse=True)
def _prompt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upkeep, "TIERS_CHECK_S", 0.01)


class Tiering:
    """Keeps the newest report, and the questions."""

    lane: Lane

    def __init__(self, world: World, node: int) -> None:
        self.local: m.LocalTier | None = None
        self.asked: asyncio.Queue[tuple[int, m.FindRemoteState]] = asyncio.Queue()
        world.path(node).parent.mkdir(exist_ok=True)
        listener = world.system.listen(socket_path(world.path(node).parent, m.TIERING), self._on_lane)
        world.at_end.callback(listener.close)

    def _on_lane(self, lane: Lane) -> None:
        self.lane, self.local, lane.on_message = lane, None, self._on_message

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.LocalTier):
            self.local = message
        else:
            self.asked.put_nowait((request, message))

    async def hears(self, **fields: object) -> m.LocalTier:
        await until(lambda: self.local and all(getattr(self.local, key) == fields[key] for key in fields))
        return self.local

    def has(self, end: int, start: int = 0) -> None:
        self.lane.tell(m.RemoteTier(log_start=start, remote_end=end, size=end - start))


async def filled(world: World) -> tuple[LeaderService, Tiering]:
    """Node 1 leads alone, with ten records in five segments. Only the first has a producer id."""
    world.tier_id = "first"
    world.configs |= {"segment.bytes": "1024", "local.retention.bytes": "0"}
    tiering = Tiering(world, 1)
    leader = await world.lead(1, isr=[1])
    await world.append(batch(VALUE, producer=7, sequence=0), *[batch(VALUE)] * 9)
    await tiering.hears(last_stable=10)
    return leader, tiering


async def offsets(world: World) -> list[int]:
    """ListOffsets -2, -4, -5 and -6."""
    asked = [m.FindOffset(epoch=world.epoch, timestamp=timestamp) for timestamp in (-2, -4, -5, -6)]
    return [(await world.lane.request(message, timeout_s=20)).offset for message in asked]


def published(world: World) -> tuple[int, int]:
    state = leader_state.decode_state((world.directory(world.leading) / "leader-state").read_bytes())
    return state.log_start, state.local_start


@running
async def test_a_leader_deletes_only_what_the_store_has_and_reports_the_rest(world: World) -> None:
    _, tiering = await filled(world)
    size = len(batch(VALUE))
    assert tiering.local.segments == [m.ClosedSegment(base, base + 2, 2 * size) for base in (0, 2, 4, 6)]
    assert await offsets(world) == [0, 0, -1, 0] and published(world) == (0, -1)
    tiering.has(5)
    local = await tiering.hears(local_start=4, pending_from=5)
    assert (local.pending_bytes, local.lag_bytes, local.lag_segments) == (5 * size, 3 * size, 2)
    assert await offsets(world) == [0, 4, 4, 5] and published(world) == (0, 4)
    tiering.has(5, start=2)
    await tiering.hears(log_start=2)
    world.kill_leader()
    await world.lead(1)
    assert await offsets(world) == [2, 4, -1, -1] and published(world) == (2, 4)


@running
async def test_the_log_names_the_settings_with_which_tiering_has_decided(world: World) -> None:
    info = world.at_end.enter_context(mock.patch.object(upkeep.log, "info"))
    _, tiering = await filled(world)
    # The leader has not yet heard of these settings.
    tiering.lane.tell(m.RemoteTier(log_start=2, remote_end=5, retention=(60_000, 4_000)))
    await tiering.hears(log_start=2)
    tiering.has(5, start=4)
    await tiering.hears(log_start=4)
    assert [call.args[1].partition("): ")[2] for call in info.call_args_list] == [
        "the remote tier keeps retention.ms=60000 and retention.bytes=4000",
        "the remote tier has deleted them already",
    ]


@running
async def test_uncommitted_segments_are_not_offered_and_a_new_tiering_hears_all_again(world: World) -> None:
    leader, tiering = await filled(world)
    leader.apply_topic_config(world.configs | {"min.insync.replicas": "2"})
    await world.append(*[batch(VALUE)] * 4, acks=0)
    local = await tiering.hears(end=14)
    assert (local.segments[-1].end, local.lag_segments) == (10, 6)
    tiering.lane.close()
    tiering.local = None
    assert await tiering.hears() == local


@running
async def test_a_quiet_segment_is_closed_for_its_upload_and_the_log_can_rest(world: World) -> None:
    world.configs |= {"logeion.remote.copy.max.lag.ms": "50", "file.delete.delay.ms": "0"}
    leader, tiering = await filled(world)
    await until(lambda: tiering.local.segments[-1].end == 10)
    await until(leader.close_files_if_idle)
    tiering.has(10)
    await tiering.hears(local_start=10, size=0)
    assert await offsets(world) == [0, 10, 9, -1]
    await world.lane.request(m.TrimLog(epoch=1, offset=10), timeout_s=20)
    assert await offsets(world) == [10, 10, -1, -1] and published(world) == (10, -1)


@running
async def test_a_log_can_rest_though_it_has_rolled_during_another_sync(world: World) -> None:
    world.configs |= {"logeion.remote.copy.max.lag.ms": "50"}
    with mock.patch.object(LogSyncer, "sync_in_background"):  # it does nothing while a sync runs
        leader, tiering = await filled(world)
        await world.append(batch(VALUE))
        await until(lambda: tiering.local.segments[-1].end == 11)
    await asyncio.wait_for(until(leader.close_files_if_idle), 20)


@running
async def test_a_new_replica_waits_for_the_store_and_then_knows_the_old_producers(world: World) -> None:
    leader, tiering = await filled(world)
    tiering.has(6)
    await tiering.hears(local_start=6)
    own, follower = Tiering(world, 2), world.follow(2)
    state = {"log_start": 0, "remote_end": 8, "epochs": [(1, 0)]}
    for answer in (
        m.Refused(code=Code.KAFKA_STORAGE_ERROR, reason="the store is down"),
        m.RemoteStateFound(**state, snapshot=b"damaged"),
        m.RemoteStateFound(**state, snapshot=producer_snapshot_at(leader.log.store, 8, 0)),
    ):
        request, question = await own.asked.get()
        assert (question, follower.log.end_offset, world.isr) == (m.FindRemoteState(epoch=1, offset=6), 0, [1])
        own.lane.reply(request, answer)
    await until(lambda: world.isr == [1, 2])
    world.close_logs()
    leader = await world.lead(2, isr=[2])
    assert published(world) == (0, 8) and leader.log.leader_epoch_cache.entries == [(1, 0), (2, 10)]
    assert await world.append(batch(VALUE, producer=7, sequence=0)) == [0]


@running
async def test_a_follower_needs_its_own_permission_which_ends_with_the_leader_epoch(world: World) -> None:
    _, tiering = await filled(world)
    own, follower = Tiering(world, 2), world.follow(2)
    await world.agreed(2)
    tiering.has(8)
    await tiering.hears(local_start=8)
    await own.hears(wanted_end=8, local_start=0)
    own.has(5, start=2)
    await own.hears(local_start=4)
    assert (follower.log.start_offset, follower.log.tier.permitted) == (0, 5)
    world.kill_leader()
    await world.lead(1)
    assert follower.log.tier.permitted == -1
    await own.hears(epoch=2)


@running
async def test_after_an_unclean_election_a_follower_cuts_below_its_local_start(world: World) -> None:
    _, tiering = await filled(world)
    world.follow(2)
    await world.agreed(2)
    world.close_logs()
    await world.lead(1, isr=[1])
    await world.append(*[batch(VALUE)] * 10)
    await tiering.hears(last_stable=20)
    tiering.has(18)
    await tiering.hears(local_start=18)
    world.kill_leader()
    await world.lead(2, isr=[2])
    await world.append(*[batch(b"other")] * 12)
    follower = world.follow(1)
    await world.agreed(1)
    assert (follower.log.start_offset, follower.log.local_start_offset) == (0, 0)


@running
async def test_only_newer_metadata_ends_the_tier_and_moves_the_log_start(world: World) -> None:
    leader, tiering = await filled(world)
    tiering.has(4)
    await tiering.hears(local_start=4)
    world.tier_id, world.applied = "", world.applied - 1
    leader.on_slice_changed(world.slice(1))
    assert published(world) == (0, 4)
    world.tier_id, world.applied = "second", world.applied + 2
    leader.on_slice_changed(world.slice(1))
    assert await offsets(world) == [4, 4, -1, 4] and published(world) == (4, -1)
    await tiering.hears(tier_id="second", pending_from=4)
    world.tier_id = ""
    leader.on_slice_changed(world.slice(1))
    await until(lambda: tiering.lane.closed)
    assert await offsets(world) == [4, 4, -1, -1]


@running
async def test_searches_that_wait_for_the_store_share_one_lane_which_ends_with_them(world: World) -> None:
    _, tiering = await filled(world)
    tiering.has(4)
    await tiering.hears(local_start=4)
    for _ in range(2):
        search = m.FindOffset(epoch=world.epoch, timestamp=0)
        answers = asyncio.gather(*(world.lane.request(search, timeout_s=20) for _ in range(50)))
        requests = {(await tiering.asked.get())[0] for _ in range(50)}
        assert len(requests) == 50  # each lane numbers its own requests
        for request in requests:
            tiering.lane.reply(request, m.OffsetFound(offset=1))
        assert {found.offset for found in await answers} == {1}
        await until(lambda: tiering.lane.closed)
