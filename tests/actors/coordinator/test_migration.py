"""A group with members changes its protocol while they restart one by one, both ways, as on Apache Kafka."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.classic import ClassicGroup
from logeion.actors.coordinator.consumer import ConsumerGroup
from logeion.actors.rules.consumer_protocol import decode_assignment, encode_assignment
from logeion.client.consumer.assignors import Subscription, encode_subscription
from logeion.client.positions import TopicPartition
from logeion.wire import errors
from tests.actors.coordinator.test_machine import Driver, beat, commit, given

REBALANCING = errors.RebalanceInProgressError.code
ALL = [0, 1, 2, 3]


class Group(Driver):
    """A driver whose members speak the classic protocol of consumers as real ones do."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)

    def protocols(self, owned: list[int] | None = None) -> list[m.GroupProtocol]:
        held = tuple(TopicPartition("t", number) for number in owned or [])
        return [m.GroupProtocol(name="range", metadata=encode_subscription(Subscription(("t",), held, 1)))]

    def joins(self, member: str = "", owned: list[int] | None = None, **changes: Any) -> Any:
        """The answer to this join; the member is alone in what it waits for."""
        return self.answers[self.join(member, protocols=self.protocols(owned), **changes)]

    def syncs(self, member: str, generation: int, **assignments: list[int]) -> Any:
        shares = {name: encode_assignment(3, [("t", p) for p in some]) for name, some in assignments.items()}
        return self.ask(m.SyncGroup(group="g", generation=generation, member_id=member, assignments=shares))

    def beats(self, member: str, generation: int) -> int:
        return int(self.ask(m.HeartbeatGroup(group="g", generation=generation, member_id=member)).code)

    def classic(self) -> tuple[str, int]:
        """One classic member that owns all; its id and generation."""
        joined = self.joins()
        assert self.syncs(joined.member_id, joined.generation, **{joined.member_id: ALL}).code == 0
        return joined.member_id, joined.generation


def shares(answer: Any) -> list[int]:
    assert answer.code == 0
    return [number for _, number in decode_assignment(answer.assignment).partitions]


def test_a_live_classic_group_takes_a_consumer_in_and_hands_over_what_was_given_up() -> None:
    group = Group()
    old, generation = group.classic()
    assert group.ask(commit(old, generation, 0)).codes == [0]
    new = group.ask(beat("new", 0))
    assert (new.code, new.member_epoch, given(new)) == (0, generation + 1, []), "the old member holds everything"
    assert group.ask(commit(old, generation, 0)).codes == [0], "the old member's last commit before it joins again"
    assert group.beats(old, generation) == REBALANCING
    again = group.joins(old)
    assert (again.code, again.generation, again.protocol, again.leader) == (0, generation + 1, "range", "")
    kept = shares(group.syncs(old, again.generation))
    got = given(group.ask(beat("new", new.member_epoch))) or []
    assert sorted(kept + got) == ALL and len(kept) == len(got) == 2
    assert group.beats(old, again.generation) == 0
    assert group.ask(m.DescribeGroup(group="g")).group_type == "consumer"
    assert [offset.offset for offset in group.ask(m.FetchOffsets(group="g", partitions=[("t", 0)])).offsets] == [3]


def test_a_cooperative_member_gives_up_only_what_it_must_and_says_when_it_has() -> None:
    group = Group()
    old, generation = group.classic()
    new = group.ask(beat("new", 0))
    assert group.beats(old, generation) == REBALANCING
    first = group.joins(old, ALL)
    kept = shares(group.syncs(old, first.generation))
    assert len(kept) == 2
    assert given(group.ask(beat("new", new.member_epoch))) is None, "not yet given up"
    assert group.beats(old, first.generation) == REBALANCING
    second = group.joins(old, kept)
    assert shares(group.syncs(old, second.generation)) == kept
    assert sorted((given(group.ask(beat("new", new.member_epoch))) or []) + kept) == ALL
    assert group.beats(old, second.generation) == 0


def test_the_last_consumer_that_leaves_makes_it_a_classic_group_again() -> None:
    group = Group()
    old, _ = group.classic()
    new = group.ask(beat("new", 0))
    again = group.joins(old)
    assert group.ask(beat("new", -1)).code == 0
    assert isinstance(group.machine.membership, ClassicGroup)
    for coordinator in (group, group.reborn()):
        assert isinstance(coordinator.machine.membership, ClassicGroup)
        coordinator.wait(7.0)
        code = coordinator.ask(m.HeartbeatGroup(group="g", generation=again.generation, member_id=old)).code
        assert code == REBALANCING, "what the consumer had is nobody's yet"
    joined = group.joins(old)
    assert joined.generation > new.member_epoch and joined.leader == old
    assert shares(group.syncs(old, joined.generation, **{old: ALL})) == ALL


def test_a_member_that_has_not_joined_since_may_commit_until_it_does() -> None:
    group = Group()
    old, generation = group.classic()
    assert group.ask(beat("new", 0)).member_epoch == generation + 1
    assert group.ask(beat("new", -1)).code == 0
    for coordinator in (group, group.reborn()):
        assert isinstance(coordinator.machine.membership, ClassicGroup)
        assert coordinator.ask(commit(old, generation, 0, 3)).codes == [0, 0]
        assert coordinator.ask(commit(old, generation - 1, 0)).code == errors.IllegalGenerationError.code
        assert coordinator.ask(commit(old, -1, 0)).code == errors.IllegalGenerationError.code
    assert group.beats(old, generation) == REBALANCING
    assert group.joins(old).generation > generation + 1
    assert group.ask(commit(old, generation, 0)).code == errors.IllegalGenerationError.code


def test_an_id_given_out_before_the_protocol_changes_is_good_after_it() -> None:
    group = Group()
    group.ask(beat("new", 0))
    given_out = group.joins(require_member_id=True)
    assert given_out.code == errors.MemberIdRequiredError.code
    group.ask(beat("new", -1))
    assert group.joins(given_out.member_id, require_member_id=True).code == 0
    assert isinstance(group.machine.membership, ClassicGroup)


def test_joins_and_syncs_that_wait_are_answered_when_the_protocol_changes() -> None:
    group = Group()
    group.classic()
    waiting = group.join(protocols=group.protocols())
    assert waiting not in group.answers
    new = group.ask(beat("new", 0))
    assert group.answers[waiting].generation == new.member_epoch
    other = Group()
    first = other.joins()
    second = other.join(protocols=other.protocols())
    back = other.joins(first.member_id)
    follower = other.answers[second].member_id
    parked = other.send(m.SyncGroup(group="g", generation=back.generation, member_id=follower))
    assert other.ask(beat("new", 0)).code == 0
    assert other.answers[parked].code == REBALANCING


def test_a_static_member_changes_its_protocol_and_keeps_its_place() -> None:
    group = Group()
    joined = group.joins(instance_id="i")
    old = joined.member_id
    group.syncs(old, joined.generation, **{old: ALL})
    new = group.ask(beat("new", 0, instance_id="i"))
    assert new.code == 0 and given(new) == ALL
    assert group.beats(old, joined.generation) == errors.UnknownMemberIdError.code
    assert group.ask(beat("new", -2, instance_id="i")).code == 0
    back = group.joins(instance_id="i")
    assert back.code == 0 and isinstance(group.machine.membership, ClassicGroup)
    assert back.generation > new.member_epoch


def test_a_group_of_another_kind_of_client_or_assignor_stays_classic() -> None:
    group = Group()
    joined = group.joins(protocol_type="connect")
    group.syncs(joined.member_id, joined.generation)
    assert group.ask(beat("new", 0)).code == errors.GroupIdNotFoundError.code
    assert isinstance(group.machine.membership, ClassicGroup)
    assert group.beats(joined.member_id, joined.generation) == 0


def test_a_coordinator_that_dies_on_the_way_knows_both_kinds_of_members() -> None:
    group = Group()
    old, _ = group.classic()
    new = group.ask(beat("new", 0))
    again = group.joins(old)
    kept = shares(group.syncs(old, again.generation))
    back = group.reborn()
    assert isinstance(back.machine.membership, ConsumerGroup)
    assert back.ask(m.HeartbeatGroup(group="g", generation=again.generation, member_id=old)).code == 0
    assert sorted((given(back.ask(beat("new", new.member_epoch))) or []) + kept) == ALL


@pytest.mark.parametrize("how", ["leaves", "lapses"])
def test_a_classic_member_that_is_gone_leaves_its_partitions_to_the_others(how: str) -> None:
    group = Group(consumer_session_timeout_ms=100_000)
    old, _ = group.classic()
    new = group.ask(beat("new", 0))
    if how == "leaves":
        group.ask(m.LeaveGroup(group="g", members=[m.LeavingMember(member_id=old)]))
    else:
        group.wait(11.0)
    assert given(group.ask(beat("new", new.member_epoch))) == ALL


def test_a_classic_member_that_does_not_join_again_in_time_is_out() -> None:
    group = Group(consumer_session_timeout_ms=100_000)
    old, generation = group.classic()
    new: Any = group.ask(beat("new", 0))
    for _ in range(8):
        group.wait(3.0)
        code = group.beats(old, generation)
    assert code == errors.UnknownMemberIdError.code
    assert given(group.ask(beat("new", new.member_epoch))) == ALL
