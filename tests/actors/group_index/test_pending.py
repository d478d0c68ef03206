"""Offsets inside transactions: who may commit them (KIP-447), and what a Coordinator does while they are in doubt."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.coordinator.stored import Stored
from logeion.actors.group_index.pending import Pending
from logeion.wire import errors
from tests.actors.coordinator.test_machine import TOPIC_ID, TRANSACTION, Driver, at

UNKNOWN, ILLEGAL = errors.UnknownMemberIdError.code, errors.IllegalGenerationError.code


def commit(group: Driver, member_id: str = "", generation: int = -1, **more: Any) -> int:
    request = {"offsets": at(5), "transaction": TRANSACTION} | more
    return group.ask(m.CommitOffsets(group="g", generation=generation, member_id=member_id, **request)).code


def test_a_classic_group_fences_old_members_but_not_a_producer_that_names_no_member() -> None:
    group = Driver()
    assert commit(group, "a", 1) == ILLEGAL
    (member,) = group.stable("a", instance_id="i")
    assert commit(group, "gone", 1) == UNKNOWN
    assert commit(group, member, 0) == ILLEGAL
    assert commit(group, "gone", 1, instance_id="i") == errors.FencedInstanceIdError.code
    assert not group.machine.offsets
    assert commit(group, member, 1) == commit(group) == 0


def test_a_rebalance_does_not_refuse_the_offsets_of_a_transaction() -> None:
    group = Driver()
    member = group.answers[group.join()].member_id
    assert commit(group, member, 1, transaction=None) == errors.RebalanceInProgressError.code
    assert commit(group, member, 1) == 0


def test_a_consumer_group_fences_with_the_codes_that_producers_know() -> None:
    group = Driver()
    joining = {"rebalance_timeout_ms": 1, "subscribed_topics": ["t"], "owned": [], "client_id": "", "client_host": ""}
    epoch = group.ask(m.ConsumerHeartbeat(group="g", member_id="a", member_epoch=0, **joining)).member_epoch
    assert [commit(group, "a", epoch - 1), commit(group, "b", epoch)] == [ILLEGAL, UNKNOWN]
    assert commit(group, "a", epoch) == commit(group) == 0


def test_a_position_in_doubt_expires_only_after_the_index_has_found_it_stable() -> None:
    group = Driver(offsets_retention_ms=1000)
    offsets = group.machine.offsets
    assert commit(group, transaction=None) == commit(group) == 0
    group.wait(5)
    offsets.resolve_in_doubt(dict(offsets.in_doubt), at(-1, code=errors.UnstableOffsetCommitError.code))
    assert not group.machine.expire_offsets(group.now()).records
    offsets.resolve_in_doubt(dict(offsets.in_doubt), at(5))
    assert offsets.fetch(None, stable=True) == at(5)
    assert group.machine.expire_offsets(group.now()).records


def test_an_answer_of_the_index_does_not_settle_a_later_write() -> None:
    group = Driver()
    offsets = group.machine.offsets
    commit(group)
    asked = dict(offsets.in_doubt)
    commit(group)
    offsets.resolve_in_doubt(asked, at(5))
    assert offsets.is_any_in_doubt([("t", 0)]) and not offsets.is_any_in_doubt([("t", 1)])
    offsets.resolve_in_doubt(dict(offsets.in_doubt), at(-1, topic_id=""))
    assert not group.machine.exists, "both transactions were aborted"


def test_a_position_in_doubt_is_deleted_with_its_group_or_topic() -> None:
    group = Driver()
    commit(group)
    assert [record.value for record in group.machine.on_topics_deleted([TOPIC_ID]).records] == [None]
    commit(group)
    assert group.ask(m.DeleteGroup(group="g")).code == 0
    assert [stored.value for stored in group.log] == [None] and not group.machine.exists


@pytest.mark.parametrize("later_commits", [False, True])
def test_an_earlier_offset_counts_unless_a_later_transaction_commits_its_own(later_commits: bool) -> None:
    pending, earlier, later = Pending(), Stored(b"key", b"5"), Stored(b"key", b"9")
    pending.add_transactional_write(1, "g", earlier)
    pending.add_transactional_write(2, "g", later)
    assert pending.end_transaction(2, later_commits) == [("g", later if later_commits else None)]
    assert pending.end_transaction(1, True) == [("g", None if later_commits else earlier)]
