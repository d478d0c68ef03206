"""The lanes a gateway keeps to its partitions' leaders, with real sockets in one loop."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.core.requests import Deadline
from logeion.actors.gateway.dialler import Dialler
from logeion.actors.gateway.records.fetch import handle_fetch
from logeion.actors.gateway.records.links import Link
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes import kept_lane
from logeion.actors.lanes.lane import Lane, LaneListener, set_process_hello, socket_path
from logeion.actors.settings.config import Config
from logeion.actors.storage.leader_state import StateFile
from logeion.log.disk.files import Files
from logeion.wire.errors import CoordinatorLoadInProgressError, KafkaError
from tests.actors.gateway.gateway_world import INTERNAL, ORDERS, RECORDS
from tests.actors.gateway.test_fetch import fetching, produced, producing, state
from tests.harness.async_polling import until
from tests.harness.error_codes import Code
from tests.harness.fetch_fakes import Request


def leader(epoch: int) -> m.Hello:
    return m.Hello(
        actor="partition/orders-0", kind="partition", node=1, pid=os.getpid(), topic_id=ORDERS, partition=0, epoch=epoch
    )


def park(gateway: GatewayState) -> Link:
    """Somebody waits for records, and so needs the leader."""
    Request(gateway, handle_fetch, fetching(5))
    return gateway.partitions.links[ORDERS, 0]


def test_a_new_leader_that_node_names_before_the_old_ones_lane_is_gone_is_dialled_once(tmp_path: Path) -> None:
    async def run() -> None:
        loop = asyncio.get_running_loop()
        failures: list[dict[str, Any]] = []
        loop.set_exception_handler(lambda _loop, context: failures.append(context))
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=loop)
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        dialler = Dialler(gateway, tmp_path)
        path = socket_path(tmp_path, f"partition-{ORDERS}-0")
        opened: list[Lane] = []

        def on_lane(lane: Lane) -> None:
            opened.append(lane)
            lane.on_message = lambda lane, request, message, frame: lane.reply(
                request, m.Refused(code=Code.NOT_LEADER_OR_FOLLOWER, reason="no")
            )

        async def until_epoch(epoch: int) -> None:
            while not (
                gateway.partitions.links.get((ORDERS, 0)) and gateway.partitions.links[ORDERS, 0].epoch == epoch
            ):
                await asyncio.sleep(0.005)

        park(gateway)
        set_process_hello(leader(3))
        first = LaneListener(loop, path, on_lane)
        dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=3))
        await asyncio.wait_for(until_epoch(3), 5)
        set_process_hello(leader(4))
        opened.clear()
        second = LaneListener(loop, path, on_lane)
        dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=4))
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.wait_for(until_epoch(4), 5)
        await asyncio.wait_for(asyncio.gather(*tasks), 5)
        assert len(opened) == 1
        assert failures == []
        dialler.close()
        first.close()
        second.close()
        gateway.close()

    asyncio.run(run())


def test_a_leader_that_node_says_serves_is_dialled_at_once_however_long_the_retries_have_become(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kept_lane, "FIRST_S", 30.0)

    async def run() -> None:
        loop = asyncio.get_running_loop()
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=loop)
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        dialler = Dialler(gateway, tmp_path)
        link = park(gateway)
        dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=3))
        await asyncio.sleep(0.02)  # nothing may happen
        assert link.lane is None, "nobody listens yet"
        set_process_hello(leader(4))
        listener = LaneListener(loop, socket_path(tmp_path, f"partition-{ORDERS}-0"), lambda lane: None)
        dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=4))
        while link.lane is None:
            await asyncio.sleep(0.002)
        dialler.close()
        listener.close()
        gateway.close()

    asyncio.run(asyncio.wait_for(run(), 10))


@pytest.mark.anyio
async def test_node_hears_once_of_each_missing_leader_for_which_a_client_waits(tmp_path: Path) -> None:
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
    gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
    told: list[Any] = []
    gateway.cluster.tell_node = told.append
    dialler = Dialler(gateway, tmp_path)
    park(gateway).ensure_connecting()
    assert told == [m.PartitionWanted(topic_id=ORDERS, partition=0)]
    dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=3))
    dialler.on_node_message(m.PartitionStopped(topic_id=ORDERS, partition=0, epoch=3))
    assert told == [told[0]] * 2
    dialler.close()
    gateway.close()


class Silent:
    """A lane to somebody who accepts and says nothing more; only that it is there counts."""

    closed = False

    async def request(self, message: object, payload: object = (), *, timeout_s: float) -> object:
        return m.Refused(code=0, reason="reached")


@pytest.mark.plain_build
def test_a_controller_that_comes_and_goes_at_once_is_waited_for_again(tmp_path: Path) -> None:
    async def run() -> None:
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        asked = asyncio.ensure_future(gateway.cluster.call_controller(m.Ping(), 5))
        await asyncio.sleep(0)
        gateway.cluster.set_controller_lane(Silent())  # type: ignore[arg-type]
        gateway.cluster.set_controller_lane(None)
        for _ in range(5):
            await asyncio.sleep(0)
        assert not asked.done()
        gateway.cluster.set_controller_lane(Silent())  # type: ignore[arg-type]
        assert await asked == m.Refused(code=0, reason="reached")
        gateway.close()

    asyncio.run(run())


@pytest.mark.plain_build
def test_a_leader_that_comes_and_goes_at_once_is_waited_for_again(tmp_path: Path) -> None:
    async def run() -> None:
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        topic = gateway.cluster.image.topic_by_id(ORDERS)
        assert topic is not None
        link = gateway.partitions.get_or_create_link(topic, 0)
        asked = asyncio.ensure_future(gateway.partitions.call_partition_leader(ORDERS, 0, lambda epoch: m.Ping(), 600))
        await asyncio.sleep(0)
        link.lane = Silent()  # type: ignore[assignment]
        gateway.partitions.notify_changed([link.key])
        link.lane = None
        for _ in range(5):
            await asyncio.sleep(0)
        assert not asked.done()
        link.lane = Silent()  # type: ignore[assignment]
        gateway.partitions.notify_changed([link.key])
        assert await asked == m.Refused(code=0, reason="reached")
        gateway.close()

    asyncio.run(run())


@pytest.mark.plain_build
def test_a_group_index_that_comes_and_goes_at_once_is_waited_for_again(tmp_path: Path) -> None:
    async def run() -> None:
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        groups = gateway.groups
        asked = asyncio.ensure_future(
            groups.query_group_index((INTERNAL, 0), m.ListGroups(), m.GroupsListed, Deadline(0.2))
        )
        await asyncio.sleep(0)
        groups.on_node_message(m.IndexRunning(topic_id=INTERNAL, partition=0, epoch=3, incarnation=5))
        groups.on_node_message(m.IndexStopped(topic_id=INTERNAL, partition=0, incarnation=5))
        with pytest.raises(CoordinatorLoadInProgressError):
            await asked
        gateway.close()

    asyncio.run(run())


def test_a_snapshot_that_leads_back_is_not_taken_and_its_lane_ends(tmp_path: Path) -> None:
    """A controller that has just started may know less of the metadata log than we have heard."""

    async def run() -> None:
        loop = asyncio.get_running_loop()
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=loop)
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        dialler = Dialler(gateway, tmp_path)
        over: list[str] = []

        def on_lane(lane: Lane) -> None:
            lane.on_message = lambda lane, request, message, frame: lane.reply(
                request, m.Committed(offset=0, next_offset=1, records=[], snapshot=True)
            )
            lane.on_closed = lambda lane, reason: over.append(reason)

        set_process_hello(m.Hello(actor="controller/1", kind="controller", node=1, pid=os.getpid()))
        controller = LaneListener(loop, socket_path(tmp_path, "controller"), on_lane)
        dialler.start()
        async with asyncio.timeout(5):
            while not over:
                await asyncio.sleep(0.005)
        assert gateway.cluster.applied == len(RECORDS) and gateway.cluster.image.topic_by_id(ORDERS) is not None
        dialler.close()
        controller.close()
        gateway.close()

    asyncio.run(run())


class OnDemand:
    """A gateway whose partition's leader runs in epoch 3, as Node has said, and was never needed."""

    def __init__(self, folder: Path) -> None:
        loop = asyncio.get_running_loop()
        self.gateway = GatewayState(node=1, config=Config(), data_dir=folder, loop=loop)
        self.gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        self.dialler = Dialler(self.gateway, folder)
        self.lanes: list[Lane] = []
        self.heard: list[m.AnyMessage] = []
        set_process_hello(leader(3))
        self.listener = LaneListener(loop, socket_path(folder, f"partition-{ORDERS}-0"), self._on_lane)
        self.dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=3))

    def _on_lane(self, lane: Lane) -> None:
        self.lanes.append(lane)
        lane.on_message = self._on_message

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: object) -> None:
        self.heard.append(message)
        if isinstance(message, m.Watch) and message.offset < 0:
            lane.reply(request, state(7))
        elif isinstance(message, m.Append):
            lane.reply(request, m.Appended(base_offset=len(self.appends) - 1, log_start=0))

    @property
    def appends(self) -> list[m.Append]:
        return [message for message in self.heard if isinstance(message, m.Append)]

    @property
    def link(self) -> Link:
        topic = self.gateway.cluster.image.topic_by_id(ORDERS)
        assert topic is not None
        return self.gateway.partitions.get_or_create_link(topic, 0)

    def close(self) -> None:
        self.dialler.close()
        self.listener.close()
        self.gateway.close()


def on_demand(folder: Path, body: Callable[[OnDemand], Awaitable[None]]) -> None:
    async def run() -> None:
        world = OnDemand(folder)
        try:
            await asyncio.wait_for(body(world), 10)
        finally:
            world.close()

    asyncio.run(run())


def test_a_leader_that_nothing_needs_runs_and_has_no_lane(tmp_path: Path) -> None:
    async def body(world: OnDemand) -> None:
        assert world.gateway.cluster.is_leader_running(ORDERS, 0) and not world.gateway.cluster.is_leader_running(
            ORDERS, 1
        )
        assert await world.gateway.cluster.wait_leaders_running([ORDERS], 0)
        assert not world.gateway.partitions.links and not world.dialler._pool.active_keys
        found = await world.gateway.partitions.call_partition_leader(
            ORDERS, 0, lambda epoch: m.Watch(epoch=epoch, offset=-1), 5
        )
        assert found == state(7) and len(world.lanes) == 1

    on_demand(tmp_path, body)


@pytest.mark.parametrize("acks", [-1, 0])
def test_batches_wait_in_order_while_their_leader_is_dialled(tmp_path: Path, acks: int) -> None:
    async def body(world: OnDemand) -> None:
        # These time-outs leave no time to hold a batch, but the leader runs.
        requests = [producing(world.gateway, acks=acks, timeout_ms=number) for number in range(3)]
        await until(lambda: all(request.exchange.closed for request in requests))
        assert [append.timeout_ms for append in world.appends] == [0, 1, 2]
        assert len(world.lanes) == 1

    on_demand(tmp_path, body)


def test_a_fetch_that_cannot_wait_is_told_the_state_of_a_leader_that_was_never_needed(tmp_path: Path) -> None:
    async def body(world: OnDemand) -> None:
        reader = Request(world.gateway, handle_fetch, fetching(7, wait_ms=0))
        await until(lambda: reader.answers)
        [row] = reader.answers[0].responses[0].partitions
        assert (row.error_code, row.high_watermark) == (0, 7)

    on_demand(tmp_path, body)


def test_the_state_file_is_believed_from_the_epoch_on_that_node_has_named(tmp_path: Path) -> None:
    async def body(world: OnDemand) -> None:
        Path(world.link.source.view.directory).mkdir()
        told = StateFile(Files(), world.link.source.view.directory)
        told.write(state(100, epoch=2))
        assert not world.link.source.refresh_from_state_file(), "a leader before a restart of the host wrote it"
        assert world.link.source.state is None
        told.write(state(5, epoch=3))
        assert world.link.source.refresh_from_state_file() and world.link.source.state == state(5)
        world.dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=4))
        assert not world.link.source.refresh_from_state_file()
        assert not world.lanes
        told.close()

    on_demand(tmp_path, body)


def test_who_waits_for_a_leader_that_ends_while_it_is_dialled_gets_the_next_one(tmp_path: Path) -> None:
    async def body(world: OnDemand) -> None:
        request, told = producing(world.gateway, producer_id=7), list[bool]()
        world.link.source.request_leader_state(told.append)
        world.dialler.on_node_message(m.PartitionStopped(topic_id=ORDERS, partition=0, epoch=3))
        assert (
            told == [False]
            and not world.gateway.cluster.is_leader_running(ORDERS, 0)
            and not world.dialler._pool.active_keys
        )
        set_process_hello(leader(4))
        world.dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=4))
        await until(lambda: request.answers)
        assert produced(request) == [0] and [append.epoch for append in world.appends] == [4]

    on_demand(tmp_path, body)


def test_the_error_of_an_offline_partition_keeps_no_earlier_request(tmp_path: Path) -> None:
    async def body(world: OnDemand) -> None:
        world.dialler.on_node_message(
            m.PartitionStopped(topic_id=ORDERS, partition=0, epoch=3, cause="its disk", code=Code.KAFKA_STORAGE_ERROR)
        )
        depths = set()
        for _ in range(3):
            with pytest.raises(KafkaError, match="its disk") as raised:
                await world.gateway.partitions.call_partition_leader(ORDERS, 0, lambda epoch: m.Ping(), 5.0)
            depths.add(len(raised.traceback))
        assert len(depths) == 1

    on_demand(tmp_path, body)


def test_a_partition_is_offline_until_node_names_a_leader_again(tmp_path: Path) -> None:
    async def body(world: OnDemand) -> None:
        gateway = world.gateway
        world.dialler.on_node_message(
            m.PartitionStopped(topic_id=ORDERS, partition=0, epoch=3, cause="its disk", code=Code.KAFKA_STORAGE_ERROR)
        )
        shown = gateway.cluster.metadata_cache_key
        assert gateway.cluster.is_offline(ORDERS, 0) and produced(producing(gateway)) == [56]
        world.dialler.on_node_message(m.PartitionRunning(topic_id=ORDERS, partition=0, epoch=4))
        assert not gateway.cluster.is_offline(ORDERS, 0) and gateway.cluster.metadata_cache_key != shown

    on_demand(tmp_path, body)
