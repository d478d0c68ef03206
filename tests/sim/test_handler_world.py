"""``run`` in the simulator, and planted bugs that show what its judge finds."""

from __future__ import annotations

import msgspec
import pytest

from logeion.client.consumer import dispatcher
from logeion.client.consumer.dispatcher import Dispatcher
from logeion.client.consumer.mailboxes import Mailboxes
from tests.sim.handler_world import run_seed
from tests.sim.world.engine import Violated

ADD, FINISH = Mailboxes.add, Mailboxes.finish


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
    "a drain fills no holes": (dispatcher, "DRAIN_S", 0.0, "is repeated"),
}


@pytest.mark.second_tier
@pytest.mark.parametrize("bug", PLANTED)
def test_a_planted_bug_is_found(bug, monkeypatch):
    owner, name, planted, symptom = PLANTED[bug]
    monkeypatch.setattr(owner, name, planted)
    with pytest.raises(Violated, match=symptom):
        for seed in range(100):
            run_seed(seed)
