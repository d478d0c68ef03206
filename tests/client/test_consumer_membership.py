"""The machine of a KIP-848 member: no sockets."""

from __future__ import annotations

import math
import random

import pytest

from logeion import errors
from logeion.client.consumer.consumer_membership import ConsumerMembership
from logeion.client.positions import TopicPartition
from logeion.wire import apis

T_ID, NAMES = "a" * 32, {"a" * 32: "t"}


def tps(*indexes: int) -> list[TopicPartition]:
    return [TopicPartition("t", index) for index in indexes]


def answer(epoch: int, *indexes: int, silent: bool = False) -> apis.ConsumerGroupHeartbeatResponse:
    rows = [apis.ConsumerGroupHeartbeatTopicPartitions(topic_id=T_ID, partitions=list(indexes))] if indexes else []
    return apis.ConsumerGroupHeartbeatResponse(
        member_id="m",
        member_epoch=epoch,
        heartbeat_interval_ms=500,
        assignment=None if silent else apis.ConsumerGroupHeartbeatAssignment(topic_partitions=rows),
    )


def joined(*indexes: int) -> ConsumerMembership:
    member = ConsumerMembership("g", ["t"], member_id="m")
    member.build_heartbeat_request()
    member.on_heartbeat_response(answer(1, *indexes))
    change = member.pending_assignment_change(NAMES)
    member.on_partitions_assigned(change.added)
    return member


def test_the_first_heartbeat_says_everything_and_the_next_nothing() -> None:
    member = ConsumerMembership("g", ["t"], member_id="m", instance_id="i", assignor="uniform")
    first = member.build_heartbeat_request()
    assert (first.member_epoch, first.subscribed_topic_names, first.topic_partitions) == (0, ["t"], [])
    assert (first.instance_id, first.server_assignor, first.rebalance_timeout_ms) == ("i", "uniform", 300_000)
    assert not member.has_joined
    member.on_heartbeat_response(answer(3, silent=True))
    assert member.has_joined and member.heartbeat_s == 0.5
    later = member.build_heartbeat_request()
    assert (later.member_epoch, later.subscribed_topic_names, later.topic_partitions) == (3, None, None)


def test_what_is_let_go_is_reported_before_anything_else_is_read() -> None:
    member = joined(0, 1, 2)
    assert member.owned == tps(0, 1, 2)
    told = member.build_heartbeat_request().topic_partitions
    assert told is not None and sorted(told[0].partitions) == [0, 1, 2]
    member.on_heartbeat_response(answer(1, 0))
    assert member.pending_assignment_change(NAMES).revoked == tps(1, 2)
    assert member.build_heartbeat_request().topic_partitions is None, "still in hand: nothing new to tell"
    member.on_partitions_released(tps(1, 2))
    told = member.build_heartbeat_request().topic_partitions
    assert told is not None and told[0].partitions == [0]


def test_nothing_in_hand_is_told_too() -> None:
    member = joined(0)
    member.build_heartbeat_request()
    member.on_heartbeat_response(answer(2))
    member.on_partitions_released(member.pending_assignment_change(NAMES).revoked)
    assert member.build_heartbeat_request().topic_partitions == []
    assert member.build_heartbeat_request().topic_partitions is None


def test_a_heartbeat_that_may_not_have_arrived_is_said_again() -> None:
    member = joined(0)
    first = member.build_heartbeat_request().topic_partitions
    member.on_heartbeat_lost()
    assert member.build_heartbeat_request().topic_partitions == first


def test_a_topic_without_a_name_waits_until_it_has_one() -> None:
    member = ConsumerMembership("g", ["t"], member_id="m")
    member.build_heartbeat_request()
    member.on_heartbeat_response(answer(1, 0))
    assert member.has_unknown_topic_ids({}) and member.pending_assignment_change({}).added == []
    assert not member.has_unknown_topic_ids(NAMES) and member.pending_assignment_change(NAMES).added == tps(0)


@pytest.mark.parametrize(
    ("error", "meaning"),
    [
        (errors.FencedMemberEpochError("x"), "lost"),
        (errors.UnknownMemberIdError("x"), "lost"),
        (errors.StaleMemberEpochError("x"), "behind"),
        (errors.NotCoordinatorError("x"), "elsewhere"),
        (errors.GroupAuthorizationFailedError("x"), "fatal"),
    ],
)
def test_what_a_refusal_means(error: Exception, meaning: str) -> None:
    member = joined(0)
    assert member.on_coordinator_error(error) == meaning  # type: ignore[arg-type]
    if meaning == "lost":
        assert member.owned == [] and not member.has_joined and member.build_heartbeat_request().topic_partitions == []
    else:
        assert member.owned == tps(0)


def test_leaving() -> None:
    assert ConsumerMembership("g", ["t"], member_id="m").build_leave_request() is None
    leave = joined(0).build_leave_request()
    assert leave is not None and leave.member_epoch == -1
    member = joined(0)
    member.instance_id = "i"
    leave = member.build_leave_request()
    assert leave is not None and (leave.member_epoch, leave.instance_id) == (-2, "i")


@pytest.mark.second_tier
def test_two_members_never_hold_a_partition_together() -> None:
    """A coordinator that gives a partition only once nobody reports it, against random targets and lost answers."""
    for seed in range(200):
        dice = random.Random(seed)
        members = [ConsumerMembership("g", ["t"], member_id=str(at)) for at in range(2)]
        reported: list[set[int]] = [set(), set()]
        target: list[set[int]] = [set(), set()]
        for step in range(160):
            if step % 10 == 0 and step < 100:
                target[0] = {index for index in range(6) if dice.random() < 0.5}
                target[1] = set(range(6)) - target[0]
            at = dice.randrange(2)
            member = members[at]
            if step < 110 and dice.random() < 0.03:
                member.reset_membership()  # it was gone for too long
                reported[at] = set()
            request = member.build_heartbeat_request()
            if step < 110 and dice.random() < 0.1:
                member.on_heartbeat_lost()
                continue
            if request.topic_partitions is not None:
                reported[at] = {index for row in request.topic_partitions for index in row.partitions}
            free = target[at] - reported[1 - at]
            reported[at] |= free  # promised: the other cannot have them from now on
            member.on_heartbeat_response(answer(step + 1, *sorted(free)))
            change = member.pending_assignment_change(NAMES)
            member.on_partitions_released(change.revoked)
            member.on_partitions_assigned(change.added)
            held = [{tp.partition for tp in member.owned} for member in members]
            assert not held[0] & held[1], (seed, step, held)
        assert held[0] | held[1] == set(range(6)), (seed, held, target)


def test_a_release_is_due_a_rebalance_timeout_after_its_request_until_it_is_reported() -> None:
    member = joined(0, 1, 2)

    def beat(sent_at: float, *target: int) -> float:
        member.build_heartbeat_request()
        member.on_heartbeat_response(answer(1, *target, silent=not target))
        return member.release_due(sent_at)

    assert [beat(1), beat(2, 0, 1), beat(3)] == [math.inf, 302, 302]
    member.on_partitions_released(tps(2))
    assert member.release_due(3) == 302
    assert beat(4, 0) == 304
    member.on_partitions_released(tps(1))
    assert beat(5) == math.inf
