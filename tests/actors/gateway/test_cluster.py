from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.admin.cluster import describe_cluster, describe_log_dirs
from logeion.actors.gateway.admin.find_coordinator import find_coordinator
from logeion.actors.gateway.core.requests import TOGETHER, map_concurrently
from logeion.actors.gateway.records.admin import delete_records, offset_for_leader_epoch
from logeion.actors.gateway.state import GatewayState
from logeion.actors.gateway.transactions.producer_ids import init_producer_id
from logeion.actors.lanes.lane import LaneClosed, RefusedError
from logeion.actors.metadata.image import BrokerChanged, ConfigChanged
from logeion.actors.rules.producer_ids import first_producer_id
from logeion.actors.settings.config import Config
from logeion.wire import apis
from logeion.wire.errors import RequestTimedOutError
from tests.actors.gateway.gateway_world import INTERNAL, ORDERS, RECORDS, World, ask, partition
from tests.harness.error_codes import Code


@pytest.mark.parametrize("version", range(3))
def test_the_cluster_as_the_client_can_reach_it(version: int) -> None:
    request = apis.DescribeClusterRequest(include_cluster_authorized_operations=True)
    ours = ask(World(), describe_cluster, 60, version, request)
    assert (ours.error_code, ours.cluster_id, ours.controller_id) == (0, "the-cluster", 1)
    brokers = [(broker.broker_id, broker.host, broker.port, broker.rack) for broker in ours.brokers]
    assert brokers == [(1, "127.0.0.1", 9092, "r1"), (2, "other", 9093, None)]
    assert ours.cluster_authorized_operations == 8096


def test_fenced_brokers_are_told_only_to_those_who_ask() -> None:
    world = World()
    world.image.apply(BrokerChanged(node=2, broker_epoch=2, fenced=True))
    for version, fenced, told in [(0, False, [1]), (2, False, [1]), (2, True, [1, 2])]:
        ours = ask(world, describe_cluster, 60, version, apis.DescribeClusterRequest(include_fenced_brokers=fenced))
        assert [broker.broker_id for broker in ours.brokers] == told
        assert [broker.is_fenced for broker in ours.brokers] == [False, True][: len(told)]


def test_the_leader_of_the_quorum_is_the_controller(tmp_path: Path) -> None:
    async def run() -> None:
        gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=asyncio.get_running_loop())
        gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
        assert gateway.cluster.controller_id == 1, "any node passes requests on"
        gateway.cluster.quorum_leader = 2
        assert gateway.cluster.controller_id == 2
        gateway.cluster.image.apply(BrokerChanged(node=2, broker_epoch=2, fenced=True))
        assert gateway.cluster.controller_id == 1, "clients cannot reach the fenced one"
        gateway.close()

    asyncio.run(run())


@pytest.mark.parametrize(
    ("endpoints", "code"), [(2, Code.MISMATCHED_ENDPOINT_TYPE), (7, Code.UNSUPPORTED_ENDPOINT_TYPE)]
)
def test_controllers_have_no_port_of_kafkas(endpoints: int, code: int) -> None:
    ours = ask(World(), describe_cluster, 60, 1, apis.DescribeClusterRequest(endpoint_type=endpoints))
    assert ours.error_code == code and ours.error_message


def sizes(topic_id: str, index: int, message: m.Message) -> m.Message:
    assert isinstance(message, m.DescribeLog)
    if topic_id == INTERNAL:
        raise LaneClosed("its process has just died")
    if index == 2:
        raise RefusedError(6, "no leader")
    end = 5 - 3 * index
    return m.LogDescribed(
        size=100 + index, segments=1, log_start=0, high_watermark=5, end=end, synced_end=end, producers=0
    )


@pytest.mark.parametrize("version", range(1, 6))
def test_sizes_of_the_partitions_that_answer(version: int, tmp_path: Path) -> None:
    world = World(tmp_path)
    world.partition = world.replica = sizes
    ours = ask(world, describe_log_dirs, 35, version, apis.DescribeLogDirsRequest(topics=None))
    [result] = ours.results
    assert (result.error_code, result.log_dir) == (0, str(tmp_path))
    [topic] = result.topics
    assert topic.name == "orders"
    rows = [
        (partition.partition_index, partition.partition_size, partition.offset_lag) for partition in topic.partitions
    ]
    assert rows == [(0, 100, 0), (1, 101, 3)], "led here, and followed here with a lag"
    if version >= 4:
        assert 0 < result.usable_bytes <= result.total_bytes


def test_sizes_of_the_partitions_that_are_named(tmp_path: Path) -> None:
    world = World(tmp_path)
    world.partition = world.replica = sizes
    topics = [apis.DescribableLogDirTopic(topic="orders", partitions=[1, 9]), apis.DescribableLogDirTopic(topic="x")]
    ours = ask(world, describe_log_dirs, 35, 4, apis.DescribeLogDirsRequest(topics=topics))
    [topic] = ours.results[0].topics
    assert [partition.partition_index for partition in topic.partitions] == [1]


def blocks(world: World) -> list[m.Message]:
    asked: list[m.Message] = []

    def controller(message: m.Message) -> m.Message:
        assert isinstance(message, m.AllocateProducerIds) and message.node == 1
        asked.append(message)
        return m.ProducerIdsAllocated(first=1000 * len(asked), count=2)

    world.controller = controller
    return asked


@pytest.mark.parametrize("version", range(6))
def test_each_producer_gets_an_id_of_its_own_from_blocks(version: int) -> None:
    world = World()
    asked = blocks(world)

    async def three() -> list[Any]:
        request = apis.InitProducerIdRequest(transactional_id=None)
        return await asyncio.gather(*(world.ask(init_producer_id, 22, version, request) for _ in range(3)))

    answers = [ours for ours, _ in asyncio.run(three())]
    first = first_producer_id(world.image.cluster_id)
    assert [(answer.error_code, answer.producer_id - first, answer.producer_epoch) for answer in answers] == [
        (0, 1000, 0),
        (0, 1001, 0),
        (0, 2000, 0),
    ]
    assert len(asked) == 2


@pytest.mark.parametrize(
    ("transactional_id", "code"), [("tx", Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED), ("", Code.INVALID_REQUEST)]
)
@pytest.mark.parametrize("version", [0, 5])
def test_transactions_are_refused_until_their_feature_is_finalised(
    version: int, transactional_id: str, code: int
) -> None:
    ours = ask(World(), init_producer_id, 22, version, apis.InitProducerIdRequest(transactional_id=transactional_id))
    assert (ours.error_code, ours.producer_id, ours.producer_epoch) == (code, -1, -1)


def test_an_id_without_its_epoch_is_refused() -> None:
    request = apis.InitProducerIdRequest(transactional_id=None, producer_id=5)
    assert ask(World(), init_producer_id, 22, 4, request).error_code == Code.INVALID_REQUEST


def test_a_controller_that_goes_away_is_asked_again() -> None:
    world = World()
    blocks(world)
    working = world.controller

    def gone(message: m.Message) -> m.Message:
        world.controller = working
        raise LaneClosed("gone")

    world.controller = gone
    ours = ask(world, init_producer_id, 22, 4, apis.InitProducerIdRequest(transactional_id=None))
    assert (ours.error_code, ours.producer_id) == (0, first_producer_id(world.image.cluster_id) + 1000)


def test_a_controller_that_stays_away_is_answered_by_what_clients_ask_again_after() -> None:
    world = World()

    def away(message: m.Message) -> m.Message:
        raise RequestTimedOutError("the controller cannot be reached")

    world.controller = away
    ours = ask(world, init_producer_id, 22, 4, apis.InitProducerIdRequest(transactional_id=None))
    assert ours.error_code == Code.COORDINATOR_LOAD_IN_PROGRESS


@pytest.mark.parametrize("version", range(7))
def test_a_group_is_coordinated_by_the_leader_of_its_offsets_partition(version: int) -> None:
    ours = ask(
        World(), find_coordinator, 10, version, apis.FindCoordinatorRequest(key="g", coordinator_keys=["g", "h"])
    )
    if version < 4:
        assert (ours.error_code, ours.node_id, ours.host, ours.port) == (0, 1, "127.0.0.1", 9092)
    else:
        assert [
            (coordinator.key, coordinator.error_code, coordinator.node_id) for coordinator in ours.coordinators
        ] == [("g", 0, 1), ("h", 0, 1)]


@pytest.mark.parametrize("fenced", [False, True])
def test_a_group_of_another_nodes_partition_is_coordinated_there_unless_that_is_fenced(fenced: bool) -> None:
    world = World()
    world.image.apply(partition(INTERNAL, 0, leader=2))
    world.image.apply(BrokerChanged(node=2, broker_epoch=2, fenced=fenced))
    ours = ask(world, find_coordinator, 10, 4, apis.FindCoordinatorRequest(coordinator_keys=["g"]))
    [coordinator] = ours.coordinators
    assert (coordinator.error_code, coordinator.node_id, coordinator.host) == (
        (Code.COORDINATOR_NOT_AVAILABLE, -1, "") if fenced else (0, 2, "other")
    )


@pytest.mark.parametrize(
    ("key_type", "code"), [(1, Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED), (7, Code.INVALID_REQUEST)]
)
def test_no_coordinator_is_found_without_the_feature_or_for_an_unknown_type(key_type: int, code: int) -> None:
    request = apis.FindCoordinatorRequest(key="tx", key_type=key_type, coordinator_keys=["tx"])
    assert ask(World(), find_coordinator, 10, 3, request).error_code == code
    assert ask(World(), find_coordinator, 10, 4, request).coordinators[0].error_code == code


def trim(world: World, version: int, topic: str, *partitions: tuple[int, int]) -> Any:
    asked = [apis.DeleteRecordsPartition(partition_index=index, offset=offset) for index, offset in partitions]
    request = apis.DeleteRecordsRequest(topics=[apis.DeleteRecordsTopic(name=topic, partitions=asked)], timeout_ms=1000)
    [result] = ask(world, delete_records, 21, version, request).topics
    assert result.name == topic
    return [
        (partition.partition_index, partition.low_watermark, partition.error_code) for partition in result.partitions
    ]


def trimming(topic_id: str, index: int, message: m.Message) -> m.Message:
    assert isinstance(message, m.TrimLog) and message.epoch == 3
    if message.offset > 100:
        raise RefusedError(1, "beyond the high watermark")
    return m.LogTrimmed(low_watermark=message.offset if message.offset >= 0 else 100)


@pytest.mark.parametrize("version", range(3))
def test_records_are_deleted_partition_by_partition(version: int) -> None:
    world = World()
    world.partition = trimming
    rows = trim(world, version, "orders", (0, 10), (0, -1), (0, 500), (1, 1), (2, 1), (7, 1))
    assert rows == [(0, 10, 0), (0, 100, 0), (0, -1, 1), (1, -1, 6), (2, -1, 5), (7, -1, 3)]
    assert trim(world, version, "nope", (0, 1)) == [(0, -1, Code.UNKNOWN_TOPIC_OR_PARTITION)]


def test_records_that_are_not_the_clients_to_delete() -> None:
    world = World()
    assert trim(world, 2, "__consumer_offsets", (0, 1)) == [(0, -1, Code.INVALID_TOPIC_EXCEPTION)]
    world.image.apply(ConfigChanged(resource="topic", name="orders", key="cleanup.policy", value="compact"))
    assert trim(world, 2, "orders", (0, 1)) == [(0, -1, Code.POLICY_VIOLATION)]


@pytest.mark.parametrize("version", range(2, 5))
def test_where_an_epoch_ended(version: int) -> None:
    world = World()

    def ends(topic_id: str, index: int, message: m.Message) -> m.Message:
        assert topic_id == ORDERS and isinstance(message, m.FindEpochEnd) and message.epoch == 3
        return m.EpochEndFound(leader_epoch=message.asked_epoch, end_offset=42)

    world.partition = ends
    partitions = [
        apis.OffsetForLeaderPartition(partition=index, current_leader_epoch=current, leader_epoch=2)
        for index, current in [(0, -1), (0, 3), (0, 2), (0, 4), (1, -1), (9, -1)]
    ]
    request = apis.OffsetForLeaderEpochRequest(
        topics=[apis.OffsetForLeaderTopic(topic="orders", partitions=partitions)]
    )
    [topic] = ask(world, offset_for_leader_epoch, 23, version, request).topics
    rows = [
        (partition.partition, partition.error_code, partition.leader_epoch, partition.end_offset)
        for partition in topic.partitions
    ]
    assert rows == [
        (0, 0, 2, 42),
        (0, 0, 2, 42),
        (0, 74, -1, -1),
        (0, 75, -1, -1),
        (1, 6, -1, -1),
        (9, 3, -1, -1),
    ]


def test_many_questions_of_one_request_are_asked_a_few_at_a_time() -> None:
    under_way = most = 0

    async def work(item: int) -> int:
        nonlocal under_way, most
        under_way += 1
        most = max(most, under_way)
        await asyncio.sleep(0)
        under_way -= 1
        return -item

    assert asyncio.run(map_concurrently(range(1000), work)) == [-item for item in range(1000)]
    assert most == TOGETHER
