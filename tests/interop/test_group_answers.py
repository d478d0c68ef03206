"""What a coordinator answers to single requests, by their version: no library can be made to ask this."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from typing import Any

import pytest

from logeion.wire import apis
from tests.harness.polling import until
from tests.harness.wire_client import ask
from tests.interop.asking import NOT_YET, settled

pytestmark = pytest.mark.second_tier

MakeTopic = Callable[..., str]
OFFSET_COMMIT, FIND_COORDINATOR, CONSUMER_HEARTBEAT = 8, 10, 68
UNKNOWN_MEMBER, ILLEGAL_GENERATION, INVALID_REQUEST, GROUP_MISSING, STALE_EPOCH, INVALID_PATTERN = (
    25,
    22,
    42,
    69,
    113,
    128,
)


class Asker:
    """Asks about one topic and a group that nobody else knows."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.bootstrap, self.topic, self.group = bootstrap, topic, f"g-{uuid.uuid4().hex[:8]}"
        # The first of these questions makes a broker create the topic of all groups.
        question = apis.FindCoordinatorRequest(key=self.group)
        assert settled(lambda: int(ask(bootstrap, FIND_COORDINATOR, 3, question).error_code)) == 0

    def commit(self, version: int, epoch: int, member: str, *partitions: int) -> int:
        """The error of these positions: it is one for all."""
        rows = [apis.OffsetCommitRequestPartition(partition_index=p, committed_offset=3) for p in partitions]
        request = apis.OffsetCommitRequest(
            group_id=self.group,
            generation_id_or_member_epoch=epoch,
            member_id=member,
            topics=[apis.OffsetCommitRequestTopic(name=self.topic, partitions=rows)],
        )

        def once() -> int:
            response = ask(self.bootstrap, OFFSET_COMMIT, version, request)
            (code,) = {row.error_code for topic in response.topics for row in topic.partitions}
            return int(code)

        return settled(once)

    def beat(self, member: str, epoch: int, owned: Any = None, **changes: Any) -> Any:
        """The response to a heartbeat of the consumer protocol."""
        fields: dict[str, Any] = {"group_id": self.group, "member_id": member, "member_epoch": epoch}
        if epoch == 0:
            fields |= {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": [self.topic], "topic_partitions": []}
        if owned is not None:
            fields["topic_partitions"] = owned
        request = apis.ConsumerGroupHeartbeatRequest(**(fields | changes))
        answers: list[Any] = []

        def once() -> int:
            answers.append(ask(self.bootstrap, CONSUMER_HEARTBEAT, 1, request))
            return int(answers[-1].error_code)

        assert settled(once) not in NOT_YET
        return answers[-1]


@pytest.fixture
def asker(bootstrap: str, make_topic: MakeTopic) -> Asker:
    return Asker(bootstrap, make_topic(partitions=4))


def test_a_commit_of_a_generation_to_a_group_that_is_not_there(asker: Asker) -> None:
    assert asker.commit(8, 3, "m", 0) == ILLEGAL_GENERATION
    assert asker.commit(9, 3, "m", 0) == GROUP_MISSING
    assert asker.commit(9, -1, "", 0) == 0
    assert asker.commit(8, 3, "m", 0) == asker.commit(9, 3, "m", 0) == UNKNOWN_MEMBER


@pytest.mark.parametrize(
    ("subscription", "code"),
    [
        ({"subscribed_topic_names": []}, 0),
        ({"subscribed_topic_names": None, "subscribed_topic_regex": ""}, 0),
        ({"subscribed_topic_names": None}, INVALID_REQUEST),
        ({"subscribed_topic_regex": r"\Qa.b\E\p{L}+"}, 0),
        ({"subscribed_topic_regex": "("}, INVALID_PATTERN),
        ({"subscribed_topic_regex": "(?=a)"}, INVALID_PATTERN),
    ],
)
def test_what_a_member_may_subscribe_to(subscription: dict[str, Any], code: int, asker: Asker) -> None:
    answer = asker.beat("m", 0, **subscription)
    assert answer.error_code == code, answer.error_message
    assert bool(answer.error_message) == bool(code)


def numbers(partitions: list[apis.ConsumerGroupHeartbeatTopicPartitions]) -> list[int]:
    return sorted(number for partition in partitions for number in partition.partitions)


def test_a_commit_of_an_older_epoch_counts_while_its_partitions_are_the_members(asker: Asker) -> None:
    epoch, owned = 0, []

    def told(member: str, count: int) -> bool:
        nonlocal epoch, owned
        answer = asker.beat(member, epoch)
        assert answer.error_code == 0, answer.error_message
        epoch = answer.member_epoch
        if answer.assignment is not None:
            owned = answer.assignment.topic_partitions
        return len(numbers(owned)) == count

    until(lambda: told("a", 4), 20, "all partitions for the only member")
    old = epoch
    assert asker.commit(9, old, "a", 0, 1, 2, 3) == 0
    assert asker.commit(9, old + 1, "a", 0) == STALE_EPOCH
    assert asker.beat("b", 0).error_code == 0
    until(lambda: told("a", 2), 20, "half of them for the first of two")
    kept = numbers(owned)
    lost = sorted({0, 1, 2, 3} - set(kept))
    assert asker.commit(9, old, "a", *lost) == 0, "not given up yet"
    after = asker.beat("a", epoch, owned)
    assert after.member_epoch > old
    assert asker.commit(9, old, "a", *kept) == 0
    assert asker.commit(9, old, "a", kept[0], lost[0]) == STALE_EPOCH
