"""``run`` in the simulator, and planted bugs that show what its judge finds."""

from __future__ import annotations

import msgspec
import pytest

from logeion.client import finished_list
from logeion.client.consumer import commits
from logeion.client.finished_list import FinishedList
from logeion.client.handlers.dispatcher import Dispatcher
from logeion.client.handlers.later import Later
from logeion.client.handlers.mailboxes import Mailboxes
from logeion.client.handlers.retries import Retries
from logeion.client.handlers.sends import HandlerSends
from logeion.client.work import Work
from tests.harness.tools import marked
from tests.sim import retry_world
from tests.sim.handler_world import run_seed
from tests.sim.outputs import has_sends
from tests.sim.world.engine import Violated

ADD, FINISH = Mailboxes.add, Mailboxes.finish
ON_FAILURE, POSTPONE, CHECK = Retries.on_failure, Later.add, finished_list._compute_check


def test_no_seed_skips_a_record_or_overlaps_the_handlers_of_a_key():
    for seed in range(12):
        run_seed(seed)


def test_a_late_commit_of_a_member_that_has_joined_again_is_refused():
    run_seed(479)


def finish_with_all_before(boxes, entry):
    entry.window.progress.mark_finished(entry.offset + 1)
    return FINISH(boxes, entry)


def add_without_mailboxes(boxes, tp, progress, fetched, records):
    ADD(boxes, tp, progress, [msgspec.structs.replace(raw, key=None) for raw in fetched], records)


PLANTED = {
    "a commit passes a running record": (Mailboxes, "finish", finish_with_all_before, "unfinished records"),
    "the records of a key run at once": (Mailboxes, "add", add_without_mailboxes, "overlap"),
    "a failed record counts as finished": (Mailboxes, "fail", FINISH, "unfinished records|before .* has finished"),
    "a revocation waits for no handler": (Dispatcher, "release", lambda *_: True, "on_revoked|is repeated"),
    "a commit has no list": (commits, "format_list", lambda *_: "", "is repeated"),
}


@pytest.mark.second_tier
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(bug, monkeypatch):
    owner, name, planted, symptom = PLANTED[bug]
    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(Violated, match=symptom):
        for seed in range(100):
            run_seed(seed)


def give_up_as_if_finished(sends, entry):
    sends._boxes.finish(entry)


UNFINISHED = "unfinished records|before .* has finished"
PLANTED_WITH_SENDS = {
    "a commit is ahead of a send": (Work, "when_sent", lambda _, callback: callback()),
    "a failed send counts as finished": (Work, "take_error", lambda _: None),
    "a send that outlasts a stop counts as finished": (HandlerSends, "give_up", give_up_as_if_finished),
}


@pytest.mark.second_tier
@pytest.mark.parametrize("bug", PLANTED_WITH_SENDS)
def test_a_planted_bug_of_sends_is_found(bug, monkeypatch):
    monkeypatch.setattr(*PLANTED_WITH_SENDS[bug])
    with pytest.raises(Violated, match=UNFINISHED):
        for seed in filter(has_sends, range(300)):
            run_seed(seed)


@pytest.mark.second_tier
def test_with_safe_a_failed_send_that_counts_as_finished_is_found(monkeypatch):
    monkeypatch.setattr(*PLANTED_WITH_SENDS["a failed send counts as finished"])
    with pytest.raises(Violated, match=UNFINISHED):
        for seed in filter(has_sends, range(100)):
            retry_world.run_seed(seed)


@pytest.mark.second_tier
@pytest.mark.parametrize("seeds", [10, pytest.param(30, marks=pytest.mark.release)])
def test_with_safe_each_bad_record_and_no_good_one_becomes_a_letter(seeds):
    for seed in range(seeds):
        retry_world.run_seed(seed)


def postpone_as_if_finished(later, entry, error):
    entry.window.progress.mark_finished(entry.offset + 1)
    POSTPONE(later, entry, error)


def check_without_offset(subject, body):
    return CHECK(subject._replace(offset=0), body)


def drop_of_any_epoch(listed, records, _):
    return [record for record in records if record.offset >= listed.end or record.offset in listed.unfinished]


def count_each_failure(rule, entry, *times, **options):
    if entry in rule.failing and rule.failing[entry].calls == 2:
        return True
    return ON_FAILURE(rule, entry, *times, **options)


PLANTED_WITH_SAFE = {
    "a commit passes a record that is postponed": (Later, "add", postpone_as_if_finished, "unfinished records"),
    "attempts count in an outage": (Retries, "on_failure", count_each_failure, "good record"),
    "no share of records is an outage": (Retries, "_count_recent_failures", lambda _: 0, "good records|retries in"),
    "no share of keys is an outage": (Retries, "_are_keys_down", lambda _: False, "good records"),
    "no record passes a full window": (Mailboxes, "admit_probe", lambda *_: False, "stay unfinished"),
    "a list is trusted after a reset": (finished_list, "_compute_check", check_without_offset, UNFINISHED),
    "a list is trusted after a truncation": (FinishedList, "drop_finished", drop_of_any_epoch, UNFINISHED),
}
# The seeds that can show the rarer bugs.
SUITS = {
    "a commit passes a record that is postponed": lambda world: world.later_s and world.outage_s == 40,
    "no share of records is an outage": lambda world: world.outage_s == 40 and world.rate > 1 and not world.later_s,
    "no share of keys is an outage": lambda world: world.hit_share < 1 and world.keys == 6 and not world.later_s,
    "no record passes a full window": lambda world: world.backlog > 400 and world.shares["bad"],
    "a list is trusted after a reset": lambda world: "reset" in world.acts and world.hit_share < 1,
    "a list is trusted after a truncation": lambda world: "truncate while away" in world.acts and world.hit_share < 1,
}
# This takes the longest search.
RAREST = {"no share of keys is an outage"}


@pytest.mark.second_tier
@pytest.mark.parametrize("bug", marked(pytest.mark.release, PLANTED_WITH_SAFE, but=PLANTED_WITH_SAFE.keys() - RAREST))
def test_a_planted_bug_of_retries_is_found(bug, monkeypatch):
    owner, name, planted, symptom = PLANTED_WITH_SAFE[bug]
    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(Violated, match=symptom):
        for seed in range(5000):
            if SUITS.get(bug, bool)(retry_world.RetryWorld(seed)):
                retry_world.run_seed(seed)
