"""The lives of consumers in the simulator, and planted bugs that show what its judge finds."""

from __future__ import annotations

import contextlib
import math

import pytest

from logeion.client.aio.subscriber import Subscriber
from logeion.client.consumer.controls import Controls
from logeion.client.consumer.life import Life
from logeion.client.consumer.member import Member
from logeion.client.consumer.unfinished import Unfinished
from logeion.client.producer.transaction_offsets import TransactionSource
from logeion.client.progress import ReadProgress
from logeion.wire.errors import UnknownMemberIdError
from tests.sim.consumer_world import POLICIES, Violated, run_seed
from tests.sim.outputs import has_sends


def test_no_seed_skips_or_repeats_a_record():
    for seed in range(12):
        run_seed(seed)


def test_a_partition_that_came_and_went_during_a_callback_reaches_its_next_owner():
    run_seed(1064)


@pytest.mark.parametrize("seed", [642, 794, 1006])
def test_a_commit_after_close_has_left_the_group_is_refused_and_skips_no_record(seed, monkeypatch):
    commit, refused = Member.commit_finished_records, []

    async def watched(member, *arguments, **options):
        try:
            await commit(member, *arguments, **options)
        except UnknownMemberIdError:
            refused.append(member)
            raise

    monkeypatch.setattr(Member, "commit_finished_records", watched)
    run_seed(seed)
    assert len(refused) == 1


async def commit_only_if_stable(member):
    if member._membership.has_joined:
        await member.commit_finished_records()


def return_to_the_last_skip(progress):
    return progress._skipped[1] if progress.committed > progress._skipped[1] > 0 else progress.finished


BESIDE_BAD_RECORDS = {
    "a skipped record sets the commit back": (
        ReadProgress,
        "committable_offset",
        property(return_to_the_last_skip),
        "goes back",
    ),
    "a batch commits later batches": (Subscriber, "commit_to", lambda self, _: self.commit(), "unfinished records"),
}
PLANTED = BESIDE_BAD_RECORDS | {
    "a commit in on_revoked includes the current record": (Subscriber, "commits_current", True, "unfinished records"),
    "no heartbeats during callbacks": (
        Member,
        "_background_heartbeats",
        lambda _: contextlib.nullcontext(),
        "lost|repeated",
    ),
    "no commit in a rebalance": (Member, "_commit_on_close", commit_only_if_stable, "are (repeated|not committed)"),
    "a session never runs out": (
        Life,
        "set_session_end",
        lambda life, _, set_end=Life.set_session_end: set_end(life, math.inf),
        "after the coordinator has removed it",
    ),
    "a rebalance ends a pause": (Controls, "is_paused", lambda *_: False, "a paused consumer"),
}


@pytest.mark.second_tier
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(bug, monkeypatch):
    owner, name, planted, symptom = PLANTED[bug]
    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(Violated, match=symptom):
        for seed in range(300) if bug in BESIDE_BAD_RECORDS else range(0, 1200, len(POLICIES)):
            if not has_sends(seed):  # there these bugs have other symptoms too
                run_seed(seed)


async def commit_all(_, finished, *__, **___):
    return finished


async def do_nothing(_):
    pass


PLANTED_WITH_SENDS = {
    "a commit is ahead of a send": (Unfinished, "limit_commit", commit_all, "unfinished records"),
    "a transaction is ahead of a send": (TransactionSource, "wait_for_other_sends", do_nothing, "unfinished records"),
    "a failed send counts as finished": (Unfinished, "is_to_blame", lambda *_: False, "unfinished records"),
    "a new loop finishes the last record": (Unfinished, "restart", do_nothing, "unfinished records"),
    "a seek finishes earlier records": (ReadProgress, "inherit_uncommitted_records", lambda *_: None, "unfinished"),
    "a last commit waits for no send": (Member, "wait_for_sends", do_nothing, "are (repeated|not committed)"),
}


@pytest.mark.second_tier
@pytest.mark.parametrize("bug", PLANTED_WITH_SENDS)
def test_a_planted_bug_of_sends_is_found(bug, monkeypatch):
    owner, name, planted, symptom = PLANTED_WITH_SENDS[bug]
    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(Violated, match=symptom):
        for seed in filter(has_sends, range(600)):
            run_seed(seed)


def test_a_send_that_fails_while_another_task_closes_the_consumer_keeps_its_record_uncommitted():
    run_seed(6702)
