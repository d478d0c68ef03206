"""A gateway that was stopped or cut off must find out who leads before it tells where a log ends."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.records.fetch import handle_fetch
from logeion.actors.gateway.records.list_offsets import list_offsets
from logeion.actors.gateway.state import GatewayState
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection, ControllerSection
from logeion.wire.apis import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tests.actors.gateway.gateway_world import ORDERS, RECORDS, World, partition
from tests.actors.gateway.test_fetch import OUT_OF_RANGE, Leader, fetching, state
from tests.harness import waiting_clock
from tests.harness.error_codes import Code
from tests.harness.fetch_fakes import Request

NOT_AVAILABLE, NOT_LEADER = 78, 6


class Controller:
    """The Controller. It answers with the quorum as it is told to see it; None: there is none."""

    def __init__(self) -> None:
        self.asked = 0
        self.delay_s = 0.0
        self.quorum: m.QuorumDescribed | None = None

    async def request(self, message: m.Message, timeout_s: float) -> m.Message:
        self.asked += 1
        if self.quorum is None:
            await asyncio.sleep(min(timeout_s, 0.05))  # nothing may happen
            return m.Refused(code=Code.NOT_CONTROLLER, reason="nobody leads")
        if self.delay_s:
            await asyncio.sleep(self.delay_s)  # nothing may happen
        return self.quorum


def quorum(committed: int, *contacts_ms: int) -> m.QuorumDescribed:
    followers = [m.VoterState(voter=2 + at, end=committed, contact_ms=ms) for at, ms in enumerate(contacts_ms)]
    return m.QuorumDescribed(
        leader=1, term=1, committed=committed, voters=[m.VoterState(voter=1, end=committed), *followers]
    )


Body = Callable[[GatewayState, Controller], Awaitable[None]]


def in_cluster(tmp_path: Path, body: Body, *, voters: bool = True) -> None:
    async def run() -> None:
        names = [f"{node}@127.0.0.1:{node}" for node in (1, 2, 3)] if voters else []
        config = Config(cluster=ClusterSection(voters=names), controller=ControllerSection(session_ms=400))
        gateway = GatewayState(node=1, config=config, data_dir=tmp_path, loop=asyncio.get_running_loop())
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        controller = Controller()
        gateway.cluster.call_controller = controller.request
        await asyncio.wait_for(body(gateway, controller), 10)
        gateway.close()

    waiting_clock.run(run())


def test_a_node_that_is_alone_is_certain(tmp_path: Path) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        assert await gateway.cluster.confirmation.wait_for_confirmation(0.1) and controller.asked == 0

    in_cluster(tmp_path, body, voters=False)


def test_one_answer_serves_all_who_ask_for_half_a_session(tmp_path: Path) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        controller.quorum = quorum(len(RECORDS), 20, 8_000)
        assert all(await asyncio.gather(*(gateway.cluster.confirmation.wait_for_confirmation(5) for _ in range(20))))
        assert gateway.cluster.confirmation.is_confirmed and controller.asked == 1
        while gateway.cluster.confirmation.is_confirmed:
            await asyncio.sleep(0.01)
        assert await gateway.cluster.confirmation.wait_for_confirmation(5) and controller.asked == 2

    in_cluster(tmp_path, body)


def test_who_must_be_right_is_confirmed_by_a_question_that_was_asked_after_he_came(tmp_path: Path) -> None:
    """A leader that lives may be replaced at any time: by a drain, or by a reassignment."""

    async def body(gateway: GatewayState, controller: Controller) -> None:
        confirm, clock = gateway.cluster.confirmation.wait_for_confirmation, gateway.cluster.loop.time
        controller.quorum = quorum(len(RECORDS), 20, 20)
        assert await confirm(5, began=clock()) and await confirm(5, began=clock()) and controller.asked == 2
        early = clock()
        controller.quorum = quorum(len(RECORDS) + 1, 20, 20)
        asked = [asyncio.ensure_future(confirm(5, began=early)) for _ in range(5)]
        await asyncio.sleep(0.05)  # nothing may happen
        assert gateway.cluster.confirmation.is_confirmed and not any(task.done() for task in asked)
        gateway.apply_metadata(gateway.cluster.applied, gateway.cluster.applied + 1, [], False)
        assert all(await asyncio.gather(*asked)) and controller.asked == 3

    in_cluster(tmp_path, body)


def test_an_answer_that_takes_over_half_a_session_serves_only_those_who_waited_for_it(tmp_path: Path) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        controller.quorum, controller.delay_s = quorum(len(RECORDS), 20, 20), 0.25
        for asked in (1, 2):
            assert await gateway.cluster.confirmation.wait_for_confirmation(3)
            assert controller.asked == asked and not gateway.cluster.confirmation.is_confirmed

    in_cluster(tmp_path, body)


def test_a_lost_lane_ends_the_lease_and_an_answer_on_its_way_gives_no_new_one(tmp_path: Path) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        confirmation, clock = gateway.cluster.confirmation, gateway.cluster.loop.time
        controller.quorum, controller.delay_s = quorum(len(RECORDS), 20, 20), 0.02
        assert await confirmation.wait_for_confirmation(3)
        before = clock()
        waiting = asyncio.ensure_future(confirmation.wait_for_confirmation(3, began=before))
        while controller.asked < 2:
            await asyncio.sleep(0)
        gateway.cluster.set_controller_lane(None)
        assert not confirmation.is_confirmed
        assert await waiting and confirmation.has_held_since(before) and not confirmation.is_confirmed
        assert await confirmation.wait_for_confirmation(3) and confirmation.is_confirmed

    in_cluster(tmp_path, body)


def test_a_controller_that_refuses_at_once_is_not_asked_without_a_pause(tmp_path: Path) -> None:
    """As while the quorum elects a leader, when there is enough to do."""

    async def body(gateway: GatewayState, controller: Controller) -> None:
        controller.quorum = quorum(len(RECORDS), 20, 20)
        assert await gateway.cluster.confirmation.wait_for_confirmation(5)
        controller.quorum = quorum(len(RECORDS), -1, -1)
        assert not await gateway.cluster.confirmation.wait_for_confirmation(0.1, began=gateway.cluster.loop.time())
        assert 1 < controller.asked < 10

    in_cluster(tmp_path, body)


def test_what_is_committed_must_be_known_here_first(tmp_path: Path) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        controller.quorum = quorum(len(RECORDS) + 1, 20, 20)
        asked = asyncio.ensure_future(gateway.cluster.confirmation.wait_for_confirmation(5))
        await asyncio.sleep(0.05)  # nothing may happen
        assert not asked.done()
        gateway.apply_metadata(gateway.cluster.applied, gateway.cluster.applied + 1, [], False)
        assert await asked

    in_cluster(tmp_path, body)


def test_a_controller_that_was_stopped_itself_is_not_believed(tmp_path: Path) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        controller.quorum = quorum(len(RECORDS), 8_000, -1)
        asked = asyncio.ensure_future(gateway.cluster.confirmation.wait_for_confirmation(5))
        await asyncio.sleep(0.1)  # nothing may happen
        assert not asked.done() and controller.asked >= 1
        controller.quorum = quorum(len(RECORDS), 10, -1)
        assert await asked

    in_cluster(tmp_path, body)


@pytest.mark.parametrize("delay_s", [0.0, 0.25])
def test_beyond_the_end_of_a_log_is_out_of_range_only_when_it_is_certain_whose_log_that_is(
    tmp_path: Path, delay_s: float
) -> None:
    async def body(gateway: GatewayState, controller: Controller) -> None:
        topic = gateway.cluster.image.topic_by_id(ORDERS)
        assert topic is not None
        leader = await Leader.of(gateway.partitions.get_or_create_link(topic, 0), state(0))
        reader = Request(gateway, handle_fetch, fetching(50))
        leader.answer(state(10))
        await asyncio.sleep(0.1)  # nothing may happen
        assert reader.answers == [], "perhaps it is an old leader's log"
        controller.quorum, controller.delay_s = quorum(len(RECORDS), 20, 20), delay_s
        while not reader.answers:
            await asyncio.sleep(0.01)
        assert reader.answers[0].responses[0].partitions[0].error_code == OUT_OF_RANGE
        leader.close()

    in_cluster(tmp_path, body)


def offsets(world: World, version: int, timestamp: int) -> tuple[int, int]:
    asked = ListOffsetsPartition(partition_index=0, timestamp=timestamp)
    request = ListOffsetsRequest(topics=[ListOffsetsTopic(name="orders", partitions=[asked])], timeout_ms=1_000)
    ours, _ = asyncio.run(world.ask(list_offsets, 2, version, request))
    [row] = ours.topics[0].partitions
    return row.error_code, row.offset


def test_the_newest_offsets_of_a_log_are_told_only_by_who_surely_leads() -> None:
    world = World()
    world.partition = lambda topic_id, index, message: m.OffsetFound(offset=42)
    for timestamp in (-1, -2, -3, 5):
        assert offsets(world, 7, timestamp) == (0, 42)
    world.confirmation.is_confirmed = False
    assert offsets(world, 7, -1) == offsets(world, 7, -3) == offsets(world, 7, 5) == (NOT_AVAILABLE, -1)
    assert offsets(world, 3, -1) == (NOT_LEADER, -1)
    assert offsets(world, 7, -2) == (0, 42), "where it begins does not depend on who leads"


def test_a_snapshot_in_the_middle_of_list_offsets_may_bring_a_partition_and_an_epoch() -> None:
    world = World()

    def answer(topic_id: str, index: int, message: m.Message) -> m.Message:
        world.image = world.image.build_from_snapshot(
            [*RECORDS, partition(ORDERS, 1, epoch=4), partition(ORDERS, 3, epoch=4)]
        )
        return m.OffsetFound(offset=42)

    world.partition = answer
    asked = [
        ListOffsetsPartition(partition_index=index, current_leader_epoch=epoch, timestamp=-1)
        for index, epoch in ((0, 3), (1, 4), (3, 4))
    ]
    request = ListOffsetsRequest(topics=[ListOffsetsTopic(name="orders", partitions=asked)], timeout_ms=1_000)
    ours, _ = asyncio.run(world.ask(list_offsets, 2, 7, request))
    assert [(row.error_code, row.offset) for row in ours.topics[0].partitions] == [(0, 42)] * 3
