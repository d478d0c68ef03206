"""Transactions of other people's clients, and what a group answers about the offsets of a transaction."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from logeion.wire.apis import DeleteGroupsRequest
from tests.harness.wire_client import WireClient, ask
from tests.interop.clients import Record
from tests.interop.clients.confluent import Confluent
from tests.interop.clients.transactions import RECORDS, STORIES
from tests.interop.conftest import CLIENTS
from tests.interop.pending_offsets import UNSTABLE, Committer, Position

pytestmark = pytest.mark.second_tier

ILLEGAL_GENERATION, UNKNOWN_MEMBER, OLD_EPOCH, INVALID_STATE, UNKNOWN_ID, ABORTABLE = 22, 25, 47, 48, 49, 120


@pytest.mark.parametrize("name", STORIES)
def test_only_the_committed_copy_and_its_offset_count(
    name: str, bootstrap: str, make_topic: Callable[..., str]
) -> None:
    CLIENTS[name][1]()
    source = make_topic()
    target, group = f"{source}-copy", f"{source}-copier"
    Confluent(bootstrap).produce(source, 0, [Record(value=b"%d" % number) for number in range(RECORDS)])
    with WireClient(bootstrap) as wire:
        wire.create(target, 2)
        outcome = STORIES[name](bootstrap, source, target, group)
        assert wire.latest(target, 0) > 3 * RECORDS // 2, "all three copies are in the log"
        wire.delete(target)
    assert sorted(outcome.read) == ["end", "end", *(f"kept{number}" for number in range(RECORDS))]
    assert re.search("fenced|invalid_?producer_?epoch", outcome.fenced, re.IGNORECASE)
    assert Position(bootstrap, source, group).stable() == RECORDS


@pytest.fixture
def position(bootstrap: str, make_topic: Callable[..., str]) -> Position:
    return Position(bootstrap, make_topic())


@pytest.mark.parametrize("version", [0, 3, 5])
def test_an_offset_is_pending_until_its_marker(position: Position, version: int) -> None:
    producer = Committer(position, version)
    for offset, commit, before, after in ((3, False, -1, -1), (5, True, -1, 5), (7, False, 5, 5)):
        assert producer.commit(offset) == 0
        assert (position.fetch(), position.fetch(stable=False)) == ((UNSTABLE, -1), (0, before))
        producer.end(commit=commit)
        assert position.stable() == after
    for offset in range(10, 30):
        assert producer.commit(offset) == 0, "the marker of the transaction before does not refuse this one"
        producer.end(commit=True)
    assert position.stable() == 29


def test_the_later_commit_counts_whichever_transaction_ends_last(position: Position) -> None:
    earlier, later = Committer(position, 3), Committer(position, 5)
    assert earlier.commit(1) == later.commit(2) == 0
    later.end(commit=True)
    assert position.fetch() == (UNSTABLE, -1)
    earlier.end(commit=True)
    assert position.stable() == 2
    assert earlier.commit(3) == 0
    position.commit(4)
    assert (position.fetch(), position.fetch(stable=False)) == ((UNSTABLE, -1), (0, 4))
    earlier.end(commit=True)
    assert position.stable() == 4


def test_a_pending_offset_is_deleted_with_its_group(position: Position) -> None:
    producer = Committer(position, 3)
    assert producer.commit(1) == 0
    assert ask(position.bootstrap, 42, 2, DeleteGroupsRequest(groups_names=[position.group])).results[0].error_code == 0
    producer.end(commit=True)
    Committer(position, 3, producer.name)  # waits for the marker
    assert position.fetch() == (0, -1)


@pytest.mark.parametrize(("version", "not_added"), [(3, INVALID_STATE), (4, ABORTABLE), (5, 0)])
def test_wrong_commits_get_kafkas_error_codes(position: Position, version: int, not_added: int) -> None:
    producer = Committer(position, version)
    codes = [
        producer.commit(1, add=False, transactional_id="unknown"),
        producer.commit(1, add=False),
        producer.commit(1),
        producer.commit(1, member_id="gone", generation_id=1),
    ]
    Committer(position, version, producer.name)
    codes.append(producer.commit(1, add=False))
    assert codes == [UNKNOWN_ID, not_added, 0, UNKNOWN_MEMBER, OLD_EPOCH]
    assert position.stable() == -1


def test_a_member_of_a_group_that_does_not_exist_is_fenced(position: Position) -> None:
    assert Committer(position, 3).commit(1, member_id="gone", generation_id=1) == ILLEGAL_GENERATION
