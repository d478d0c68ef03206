"""What clients are told about groups: every version of each request, by a real group machine behind the handlers."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any, cast
from unittest.mock import AsyncMock, patch

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.coordinator.step import Now
from logeion.actors.gateway.core.requests import Deadline
from logeion.actors.gateway.groups import membership
from logeion.actors.gateway.groups.admin import (
    consumer_group_describe,
    delete_groups,
    describe_groups,
    list_groups,
)
from logeion.actors.gateway.groups.offsets import offset_commit, offset_delete, offset_fetch
from logeion.actors.lanes.lane import LaneTimeout
from logeion.actors.settings.sections import GroupsSection
from logeion.wire import apis, errors
from tests.actors.gateway.gateway_world import INTERNAL, ORDERS, World
from tests.harness.error_codes import Code
from tests.harness.metadata_records import partition_record

NOWHERE = "f" * 32
SUBSCRIPTION = b"\0\0\0\0\0\1\0\6orders\xff\xff\xff\xff"


class Coordinators:
    """In place of the gateway's routing: every group's machine, at once and without a log."""

    def __init__(self) -> None:
        self.machines: dict[str, GroupMachine] = {}
        self.tokens = itertools.count(1)
        self.refusal: errors.KafkaError | None = None

    async def call_coordinator(self, group: str, message: Any, expected: type[Any], timeout_s: float) -> Any:
        assert timeout_s > 0
        if self.refusal is not None:
            raise self.refusal
        machine = self.machines.setdefault(group, GroupMachine(group, GroupsSection()))
        machine.topics = {"orders": (ORDERS, 3)}
        token = next(self.tokens)
        message = m.decode(m.encode(message))
        step = machine.handle(token, message, Now(0.0, 1_000), f"id-{token}")
        ((answered, reply),) = step.replies
        assert answered == token
        reply = m.decode(m.encode(reply))
        assert isinstance(reply, expected)
        return reply

    async def query_coordinator_or_index(
        self, group: str, message: Any, expected: type[Any], deadline: Deadline
    ) -> Any:
        reply = await self.call_coordinator(group, message, expected, deadline.remaining_s)
        if not self.machines[group].exists:
            del self.machines[group]
        return reply

    async def fetch_committed_offsets(self, message: m.FetchOffsets, deadline: Deadline) -> m.OffsetsFetched:
        ask = self.query_coordinator_or_index(message.group, message, m.OffsetsFetched, deadline)
        return cast(m.OffsetsFetched, await ask)

    async def list_local_groups(self, message: m.ListGroups, deadline: Deadline) -> list[m.GroupEntry]:
        return [machine.to_list_groups_entry() for machine in self.machines.values()]


class GroupWorld(World):
    def __init__(self) -> None:
        super().__init__()
        self.groups: Any = Coordinators()
        self.forget_progress = AsyncMock()

    def call(self, handler: Any, key: int, version: int, request: Any) -> Any:
        """Our codec's answer; kio has read it, too."""
        return asyncio.run(self.ask(handler, key, version, request))[0]

    def join(self, version: int = 9, member_id: str = "", **changes: Any) -> Any:
        fields: dict[str, Any] = {
            "group_id": "g",
            "session_timeout_ms": 10_000,
            "rebalance_timeout_ms": 20_000,
            "member_id": member_id,
            "protocol_type": "consumer",
            "protocols": [apis.JoinGroupRequestProtocol(name="range", metadata=SUBSCRIPTION)],
        }
        return self.call(membership.join_group, 11, version, apis.JoinGroupRequest(**(fields | changes)))

    def member(self) -> str:
        """The id of the one member of a settled group."""
        member_id = str(self.join().member_id)
        assert self.join(member_id=member_id).error_code == 0
        request = apis.SyncGroupRequest(
            group_id="g",
            generation_id=1,
            member_id=member_id,
            assignments=[apis.SyncGroupRequestAssignment(member_id=member_id, assignment=b"all")],
        )
        assert self.call(membership.sync_group, 14, 5, request).assignment == b"all"
        return member_id

    def commit(self, version: int, partition: int = 0, offset: int = 7, **changes: Any) -> list[int]:
        row = apis.OffsetCommitRequestPartition(
            partition_index=partition, committed_offset=offset, committed_metadata=changes.pop("metadata", "note")
        )
        topic = apis.OffsetCommitRequestTopic(
            name=changes.pop("topic", "orders"), topic_id=changes.pop("topic_id", ORDERS), partitions=[row]
        )
        request = apis.OffsetCommitRequest(**({"group_id": "g", "topics": [topic]} | changes))
        answer = self.call(offset_commit, 8, version, request)
        return [partition.error_code for topic in answer.topics for partition in topic.partitions]


@pytest.mark.parametrize("version", range(10))
def test_joining_gives_an_id_first_where_the_version_knows_that(version: int) -> None:
    world = GroupWorld()
    answer = world.join(version)
    if version < 4:
        assert (answer.error_code, answer.generation_id, answer.leader) == (0, 1, answer.member_id)
        assert [(member.member_id, bytes(member.metadata)) for member in answer.members] == [
            (answer.member_id, SUBSCRIPTION)
        ]
        return
    assert answer.error_code == errors.MemberIdRequiredError.code
    assert answer.protocol_name == (None if version >= 7 else "")
    answer = world.join(version, answer.member_id)
    assert (answer.error_code, answer.protocol_name) == (0, "range")
    assert answer.protocol_type == ("consumer" if version >= 7 else None)


def test_a_group_without_a_name_and_metadata_that_cannot_be_stored_are_refused_before_they_do_harm() -> None:
    world = GroupWorld()
    assert world.join(group_id="").error_code == errors.InvalidGroupIdError.code
    huge = [apis.JoinGroupRequestProtocol(name="range", metadata=bytes(3 << 20))]
    assert world.join(protocols=huge).error_code == errors.UnknownServerError.code
    assert world.groups.machines == {}
    member = world.member()
    assignments = [apis.SyncGroupRequestAssignment(member_id=member, assignment=bytes(3 << 20))]
    request = apis.SyncGroupRequest(group_id="g", generation_id=1, member_id=member, assignments=assignments)
    assert world.call(membership.sync_group, 14, 5, request).error_code == errors.UnknownServerError.code


@pytest.mark.parametrize("version", range(5))
def test_a_heartbeat_to_a_group_that_still_loads_is_well(version: int) -> None:
    world = GroupWorld()
    world.groups.refusal = errors.CoordinatorLoadInProgressError("it starts")
    assert world.call(membership.handle_heartbeat, 12, version, apis.HeartbeatRequest(group_id="g")).error_code == 0
    assert world.join().error_code == errors.CoordinatorLoadInProgressError.code


def test_a_refusal_of_the_coordinator_is_the_clients_code_in_every_answer() -> None:
    world = GroupWorld()
    world.groups.refusal = errors.NotCoordinatorError("it died")
    code = errors.NotCoordinatorError.code
    assert world.join().error_code == code
    assert world.call(membership.sync_group, 14, 5, apis.SyncGroupRequest(group_id="g")).error_code == code
    assert world.call(membership.handle_heartbeat, 12, 4, apis.HeartbeatRequest(group_id="g")).error_code == code
    assert world.call(membership.leave_group, 13, 5, apis.LeaveGroupRequest(group_id="g")).error_code == code
    assert world.commit(9) == [code]
    for version in (1, 2, 7):
        answer = world.call(
            offset_fetch,
            9,
            version,
            apis.OffsetFetchRequest(
                group_id="g", topics=[apis.OffsetFetchRequestTopic(name="orders", partition_indexes=[0])]
            ),
        )
        row = answer.topics[0].partitions[0]
        # aiokafka speaks version 3 and looks at the partitions only: without a code it would begin anew at offset 0.
        assert (answer.error_code, row.error_code) == (0 if version < 2 else code, code)
        assert row.committed_offset == -1
    request = apis.OffsetFetchRequest(groups=[apis.OffsetFetchRequestGroup(group_id="g", topics=None)])
    assert world.call(offset_fetch, 9, 8, request).groups[0].error_code == code
    assert world.call(membership.consumer_group_heartbeat, 68, 1, beat()).error_code == code
    assert world.call(delete_groups, 42, 2, apis.DeleteGroupsRequest(groups_names=["g"])).results[0].error_code == code
    assert world.call(describe_groups, 15, 6, apis.DescribeGroupsRequest(groups=["g"])).groups[0].error_code == code


async def offset_across_a_new_epoch(leader: int, seconds: float) -> int:
    """The group's offset, if this leader begins an epoch during the first read. That read finds 7, the next one 8."""
    world, offsets = World(), [8, 7]

    async def read(*_: Any) -> m.OffsetsFetched:
        world.image.apply_all([partition_record(INTERNAL, 0, [1, 2], leader=leader, leader_epoch=4, partition_epoch=2)])
        return m.OffsetsFetched(offsets=[m.OffsetToCommit(topic="orders", partition=0, offset=offsets.pop())])

    with patch.object(world.groups, "query_coordinator_or_index", read):
        return (
            (await world.groups.fetch_committed_offsets(m.FetchOffsets(group="g"), Deadline(seconds))).offsets[0].offset
        )


@pytest.mark.parametrize("fails", [False, True])
def test_the_groups_of_one_request_share_a_message_to_the_index_or_ask_alone(fails: bool) -> None:
    asked = []

    async def query_index(key: Any, message: Any, expected: Any, deadline: Deadline) -> m.Message:
        asked.append(message.groups if expected is m.GroupsQueried else message.group)
        if expected is m.GroupDescribed:
            return m.GroupDescribed(group=message.group)
        if fails:
            raise errors.CoordinatorLoadInProgressError("it starts")
        return m.GroupsQueried(replies=[m.GroupDescribed(group="a"), None, m.GroupDescribed(group="c")])

    async def describe_all() -> list[Any]:
        groups, deadline = World().groups, Deadline(60)
        query = groups.query_coordinator_or_index
        with patch.object(groups, "query_group_index", query_index):
            calls = (query(name, m.DescribeGroup(group=name), m.GroupDescribed, deadline) for name in "abc")
            return await asyncio.gather(*calls, return_exceptions=True)

    found = [getattr(reply, "group", "error") for reply in asyncio.run(describe_all())]
    assert found == ["error" if fails else "a", "b", "c"]
    assert asked == [["a", "b", "c"], "b", *("c" if fails else "")]


def test_a_list_that_asks_for_hidden_readers_ignores_the_filters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logeion.actors.gateway.groups.admin.find_hidden_readers", AsyncMock(return_value=[]))
    world = GroupWorld()
    world.groups.list_local_groups = listed = AsyncMock(return_value=[])
    for topics, expected in (([], m.ListGroups(among=["g"], omit_idle=True)), (["orders"], m.ListGroups())):
        request = apis.ListGroupsRequest(among=["g"], omit_idle=True, hidden_readers_of=topics)
        assert world.call(list_groups, 16, 5, request).error_code == 0
        assert listed.call_args.args[0] == expected


def test_offsets_are_read_again_if_this_node_leads_their_partition_in_a_new_epoch() -> None:
    assert asyncio.run(offset_across_a_new_epoch(leader=1, seconds=60)) == 8
    with pytest.raises(errors.CoordinatorLoadInProgressError):
        asyncio.run(offset_across_a_new_epoch(leader=1, seconds=0))


def test_offsets_are_not_told_if_another_node_leads_their_partition_after_the_read() -> None:
    with pytest.raises(errors.NotCoordinatorError):
        asyncio.run(offset_across_a_new_epoch(leader=2, seconds=60))


@pytest.mark.parametrize(
    ("confirmed", "error"),
    [(True, errors.CoordinatorLoadInProgressError), (False, errors.CoordinatorNotAvailableError)],
)
def test_a_late_read_of_offsets_sends_the_client_away_only_if_the_node_may_be_cut_off(confirmed, error) -> None:
    world, lane = World(), AsyncMock()
    # On a quiet cluster no confirmation holds until one is asked for.
    world.confirmation = AsyncMock(is_confirmed=False, wait_for_confirmation=AsyncMock(return_value=confirmed))
    lane.request.side_effect = LaneTimeout("no answer")
    request = apis.OffsetFetchRequest(groups=[apis.OffsetFetchRequestGroup(group_id="g", topics=None)])
    with patch.object(world.groups, "_get_or_dial_lane", return_value=lane):
        answer, _ = asyncio.run(world.ask(offset_fetch, 9, 9, request))
    assert answer.groups[0].error_code == error.code


@pytest.mark.parametrize("version", range(5))
def test_heartbeats_know_member_and_generation(version: int) -> None:
    world = GroupWorld()
    member = world.member()

    def beaten(member_id: str, generation: int) -> int:
        request = apis.HeartbeatRequest(group_id="g", generation_id=generation, member_id=member_id)
        return int(world.call(membership.handle_heartbeat, 12, version, request).error_code)

    assert [beaten(member, 1), beaten(member, 0), beaten("nobody", 1)] == [0, 22, 25]


@pytest.mark.parametrize("version", range(6))
def test_leaving_is_one_member_in_old_versions_and_several_in_new_ones(version: int) -> None:
    world = GroupWorld()
    member = world.member()
    request = apis.LeaveGroupRequest(
        group_id="g",
        member_id=member,
        members=[apis.MemberIdentity(member_id=member), apis.MemberIdentity(member_id="nobody")],
    )
    answer = world.call(membership.leave_group, 13, version, request)
    assert answer.error_code == 0
    if version >= 3:
        assert [(member.member_id, member.error_code) for member in answer.members] == [
            (member, 0),
            ("nobody", Code.UNKNOWN_MEMBER_ID),
        ]
    else:
        assert world.call(membership.leave_group, 13, version, request).error_code == Code.UNKNOWN_MEMBER_ID


def test_members_with_very_long_ids_leave_in_several_messages() -> None:
    world = GroupWorld()
    ids = [*(str(number).ljust(30_000) for number in range(100)), world.member()]
    request = apis.LeaveGroupRequest(
        group_id="g", members=[apis.MemberIdentity(member_id=group_id) for group_id in ids]
    )
    with patch.object(GroupMachine, "handle", autospec=True, side_effect=GroupMachine.handle) as handle:
        answer = world.call(membership.leave_group, 13, 5, request)
    assert [(member.member_id, member.error_code) for member in answer.members] == [
        *zip(ids, [25] * 100 + [0], strict=True)
    ]
    assert handle.call_count == 3


@pytest.mark.parametrize("version", range(2, 11))
def test_what_is_committed_is_fetched_in_every_version(version: int) -> None:
    world = GroupWorld()
    assert world.commit(version) == [0]
    assert world.commit(version, partition=9) == [errors.UnknownTopicOrPartitionError.code]
    unknown = world.commit(version, topic="nope", topic_id=NOWHERE)
    assert unknown == [errors.UnknownTopicIdError.code if version >= 10 else errors.UnknownTopicOrPartitionError.code]
    assert world.commit(version, metadata="x" * 5000) == [errors.OffsetMetadataTooLargeError.code]
    for fetching in range(1, 8):
        asked = [apis.OffsetFetchRequestTopic(name="orders", partition_indexes=[0, 1])]
        for topics in [asked] if fetching < 2 else [asked, None]:
            answer = world.call(offset_fetch, 9, fetching, apis.OffsetFetchRequest(group_id="g", topics=topics))
            (topic,) = answer.topics
            rows = [
                (partition.partition_index, partition.committed_offset, partition.metadata)
                for partition in topic.partitions
            ]
            assert rows == [(0, 7, "note")] + ([(1, -1, "")] if topics else [])


@pytest.mark.parametrize("version", (8, 9, 10))
def test_several_groups_are_fetched_at_once_by_name_or_by_id(version: int) -> None:
    world = GroupWorld()
    world.commit(9)
    topics = [
        apis.OffsetFetchRequestTopics(name="orders", topic_id=ORDERS, partition_indexes=[0]),
        apis.OffsetFetchRequestTopics(name="nope", topic_id=NOWHERE, partition_indexes=[0]),
    ]
    request = apis.OffsetFetchRequest(
        groups=[
            apis.OffsetFetchRequestGroup(group_id="g", topics=topics),
            apis.OffsetFetchRequestGroup(group_id="other", topics=None),
            apis.OffsetFetchRequestGroup(group_id="g", topics=None),
        ]
    )
    named, other, all_of_it = world.call(offset_fetch, 9, version, request).groups
    rows = [
        (topic.name or topic.topic_id, partition.committed_offset, partition.error_code)
        for topic in named.topics
        for partition in topic.partitions
    ]
    if version >= 10:
        assert rows == [(ORDERS, 7, 0), (NOWHERE, -1, errors.UnknownTopicIdError.code)]
    else:
        assert rows == [("orders", 7, 0), ("nope", -1, 0)]
    assert (other.group_id, other.topics, other.error_code) == ("other", [], 0)
    assert [partition.committed_offset for topic in all_of_it.topics for partition in topic.partitions] == [7]


def test_a_commit_larger_than_a_record_batch_is_refused_as_a_whole() -> None:
    world = GroupWorld()
    rows = [apis.OffsetCommitRequestPartition(partition_index=0, committed_metadata="x" * 4000) for _ in range(3000)]
    request = apis.OffsetCommitRequest(
        group_id="g", topics=[apis.OffsetCommitRequestTopic(name="orders", partitions=rows)]
    )
    codes = {partition.error_code for partition in world.call(offset_commit, 8, 9, request).topics[0].partitions}
    assert codes == {errors.InvalidCommitOffsetSizeError.code} and world.groups.machines == {}


@pytest.mark.parametrize("version", range(7))
def test_groups_are_described_and_unknown_ones_are_dead_or_not_found(version: int) -> None:
    world = GroupWorld()
    member = world.member()
    request = apis.DescribeGroupsRequest(groups=["g", "nope", ""], include_authorized_operations=version >= 3)
    group, nope, unnamed = world.call(describe_groups, 15, version, request).groups
    assert (group.group_state, group.protocol_type, group.protocol_data) == ("Stable", "consumer", "range")
    (described,) = group.members
    assert (described.member_id, described.client_id, described.client_host) == (member, "a client", "/127.0.0.1")
    assert bytes(described.member_assignment) == b"all"
    assert nope.group_state == "Dead"
    assert nope.error_code == (errors.GroupIdNotFoundError.code if version >= 6 else 0)
    assert unnamed.error_code == errors.InvalidGroupIdError.code
    if version >= 3:
        assert group.authorized_operations > 0


@pytest.mark.parametrize("version", range(6))
def test_groups_are_listed_by_state_and_type(version: int) -> None:
    world = GroupWorld()
    world.member()
    world.commit(9, group_id="simple")

    def listed(**filters: Any) -> list[str]:
        answer = world.call(list_groups, 16, version, apis.ListGroupsRequest(**filters))
        return [group.group_id for group in answer.groups]

    assert listed() == ["g", "simple"]
    if version >= 4:
        assert listed(states_filter=["stable"]) == ["g"]
    if version >= 5:
        assert listed(types_filter=["Classic"]) == ["g", "simple"] and listed(types_filter=["consumer"]) == []


@pytest.mark.parametrize("version", range(3))
def test_only_groups_without_members_are_deleted(version: int) -> None:
    world = GroupWorld()
    world.member()
    world.commit(9, group_id="simple")
    results = world.call(
        delete_groups, 42, version, apis.DeleteGroupsRequest(groups_names=["g", "simple", "nope"])
    ).results
    assert [(result.group_id, result.error_code) for result in results] == [
        ("g", Code.NON_EMPTY_GROUP),
        ("simple", 0),
        ("nope", Code.GROUP_ID_NOT_FOUND),
    ]


def test_single_positions_are_deleted() -> None:
    world = GroupWorld()
    world.commit(9)
    world.commit(9, partition=1)
    topic = apis.OffsetDeleteRequestTopic(
        name="orders", partitions=[apis.OffsetDeleteRequestPartition(partition_index=at) for at in (0, 9)]
    )
    answer = world.call(offset_delete, 47, 0, apis.OffsetDeleteRequest(group_id="g", topics=[topic]))
    assert [partition.error_code for partition in answer.topics[0].partitions] == [0, Code.UNKNOWN_TOPIC_OR_PARTITION]
    assert list(world.groups.machines["g"].offsets.committed) == [("orders", 1)]
    assert (
        world.call(offset_delete, 47, 0, apis.OffsetDeleteRequest(group_id="no", topics=[topic])).error_code
        == Code.GROUP_ID_NOT_FOUND
    )


def beat(**changes: Any) -> apis.ConsumerGroupHeartbeatRequest:
    fields: dict[str, Any] = {
        "group_id": "c",
        "member_id": "me",
        "member_epoch": 0,
        "rebalance_timeout_ms": 5_000,
        "subscribed_topic_names": ["orders"],
        "topic_partitions": [],
    }
    return apis.ConsumerGroupHeartbeatRequest(**(fields | changes))


@pytest.mark.parametrize("version", (0, 1))
def test_a_member_of_the_new_protocol_is_assigned_by_topic_id_and_described(version: int) -> None:
    world = GroupWorld()
    answer = world.call(membership.consumer_group_heartbeat, 68, version, beat())
    assert (answer.error_code, answer.member_id, answer.member_epoch) == (0, "me", 1)
    assert [(partition.topic_id, partition.partitions) for partition in answer.assignment.topic_partitions] == [
        (ORDERS, [0, 1, 2])
    ]
    refused = world.call(membership.consumer_group_heartbeat, 68, version, beat(server_assignor="unheard of"))
    assert refused.error_code == errors.UnsupportedAssignorError.code and "uniform" in refused.error_message
    nameless = world.call(membership.consumer_group_heartbeat, 68, version, beat(member_id=""))
    assert nameless.error_code == (errors.InvalidRequestError.code if version else 0)
    request = apis.ConsumerGroupDescribeRequest(group_ids=["c", "nope"], include_authorized_operations=True)
    described, nope = world.call(consumer_group_describe, 69, version, request).groups
    assert described.members[0].assignment.topic_partitions[0].topic_name == "orders"
    assert (described.assignor_name, nope.error_code) == ("uniform", errors.GroupIdNotFoundError.code)
    classic = world.call(describe_groups, 15, 5, apis.DescribeGroupsRequest(groups=["c"])).groups[0]
    assert classic.group_state == "Dead", "the old request does not know groups of the new protocol"
