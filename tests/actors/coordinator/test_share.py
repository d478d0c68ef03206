"""The members of a share group (KIP-932)."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.stored import GroupStore, assemble_group_records
from logeion.actors.coordinator.tenure import describe_past
from logeion.wire import errors
from tests.actors.coordinator.test_machine import TOPIC_ID, Driver, beat

OTHER_ID = "0" * 31 + "2"
NOT_FOUND = errors.GroupIdNotFoundError.code


def work(member: str, epoch: int, *topics: str) -> m.ShareHeartbeat:
    return m.ShareHeartbeat(
        group="g",
        member_id=member,
        member_epoch=epoch,
        client_id="c",
        client_host="/h",
        subscribed_topics=[*topics] or None,
    )


def assigned(answer: Any) -> dict[str, int] | None:
    assert not answer.code, answer
    return None if answer.assignment is None else {topic.topic_id: len(topic.partitions) for topic in answer.assignment}


def change_topics(group: Driver, **topics: tuple[str, int]) -> None:
    group.take(group.machine.on_topics_changed(topics, group.now()))


def test_each_new_member_has_all_partitions_in_its_first_answer_and_disturbs_no_other() -> None:
    group = Driver()
    assert [assigned(group.ask(work(member, 0, "t", "later"))) for member in "ab"] == [{TOPIC_ID: 4}] * 2
    written = len(group.log)
    assert assigned(group.ask(work("a", 1))) is None and len(group.log) == written
    assert group.machine.to_list_groups_entry() == m.GroupEntry(
        group="g", group_type="share", state="Stable", protocol_type="share"
    )


def test_a_member_learns_of_new_partitions_and_topics_although_answers_are_lost() -> None:
    group = Driver()
    group.ask(work("a", 0, "t", "later"))
    change_topics(group, t=(TOPIC_ID, 6))
    assert assigned(group.ask(work("a", 1))) == {TOPIC_ID: 6}
    change_topics(group, later=(OTHER_ID, 1))
    group = group.reborn()
    for _ in range(2):
        answer = group.ask(work("a", 1))
        assert (answer.member_epoch, assigned(answer)) == (3, {OTHER_ID: 1})
    assert assigned(group.ask(work("a", 3))) is None


def test_wrong_heartbeats_get_kafkas_codes_and_change_nothing() -> None:
    group = Driver(share_max_size=1)
    assert group.ask(work("a", 1)).code == errors.UnknownMemberIdError.code and not group.machine.exists
    group.ask(work("a", 0, "t"))
    written = len(group.log)
    for request, error in (
        (work("a", 99, "other"), errors.FencedMemberEpochError),
        (work("b", 1), errors.UnknownMemberIdError),
        (work("b", -1), errors.UnknownMemberIdError),
        (work("b", 0, "t"), errors.GroupMaxSizeReachedError),
        (work("a", 0), errors.InvalidRequestError),
        (work("", 0, "t"), errors.InvalidRequestError),
        (work("a", -2), errors.InvalidRequestError),
    ):
        assert (group.ask(request).code, len(group.log)) == (error.code, written), request


def test_a_silent_member_is_removed_and_the_empty_group_stays_until_it_is_deleted() -> None:
    group = Driver()
    group.machine.apply_group_configs({"share.session.timeout.ms": "50000", "share.heartbeat.interval.ms": "7000"})
    assert group.ask(work("a", 0, "t")).heartbeat_interval_ms == 7_000
    group.wait(49)
    assert group.ask(m.DeleteGroup(group="g")).code == errors.NonEmptyGroupError.code
    assert group.ask(m.ChangeShareTopics(group="g", drop=["t"])).code == errors.NonEmptyGroupError.code
    group.wait(2)
    group = group.reborn()
    group.wait(30 * 24 * 3600)
    described = group.machine.describe()
    assert (described.state, [topic.name for topic in described.topics]) == ("Empty", ["t"])
    assert group.ask(m.DeleteGroup(group="g")).code == 0 and not group.reborn().machine.exists


def test_a_reset_creates_the_group_and_a_deleted_topic_leaves_it() -> None:
    group = Driver()
    assert group.ask(m.ChangeShareTopics(group="g", drop=["t"])).code == NOT_FOUND
    assert group.ask(m.ChangeShareTopics(group="g", add=["t"])).code == 0 and group.machine.describe().topics
    change_topics(group, t=(OTHER_ID, 4))
    assert group.reborn().machine.describe().topics == []


def test_a_group_has_one_type() -> None:
    share, consumer = Driver(), Driver()
    share.ask(work("a", 0, "t"))
    share.ask(work("a", -1))
    consumer.ask(beat("a", 0))
    offsets = [m.OffsetToCommit(topic="t", partition=0, offset=1)]
    transaction = m.InTransaction(producer_id=1, producer_epoch=0, enlisted_at=0)
    for group, request in (
        (consumer, work("b", 0, "t")),
        (consumer, m.ChangeShareTopics(group="g", add=["t"])),
        (share, beat("b", 0)),
        (share, m.CommitOffsets(group="g", generation=-1, member_id="", offsets=offsets)),
        (share, m.CommitOffsets(group="g", generation=-1, member_id="", offsets=offsets, transaction=transaction)),
        (share, m.DeleteOffsets(group="g", partitions=[("t", 0)])),
    ):
        written = len(group.log)
        assert (group.ask(request).code, len(group.log)) == (NOT_FOUND, written), request
    assert share.answers[share.join()].code == errors.InconsistentGroupProtocolError.code


@pytest.mark.parametrize("kafka_format", [False, True])
def test_the_stored_records_tell_how_long_a_queue_had_workers(kafka_format: bool) -> None:
    group, store = Driver(), GroupStore()
    store.kafka_format = kafka_format
    for epoch, wait_s in ((0, 5), (-1, 30), (0, 7), (-1, 2)):
        group.ask(work("a", epoch, "t"))
        group.wait(wait_s)
        group = group.reborn()
    newest = {stored.key: stored for record in group.log for stored in store.encode_changes(record)}
    past = describe_past(assemble_group_records(newest.values()), group.now().wall_ms)
    assert (past.pause_s, past.run_s, past.absent_s, past.silent_s) == (30, 7, 2, 0)
