"""A small run of the simulation of readers, and bugs that it must find. `make sim-readers` is the whole run."""

import pytest
from msgspec.structs import replace

from logeion.progress import facts, habits, harm, verdict
from tests.sim.reader_world import find_violation, get_life, run_seed
from tests.sim.readers import lives
from tests.sim.readers.lives import LIVES

pytestmark = pytest.mark.plain_build


def judge(seeds):
    return (violation for seed in seeds if (violation := find_violation(seed, run_seed(seed))))


def seeds_of(tell, rounds=10):
    return [seed for seed in range(rounds * len(LIVES)) if LIVES[seed % len(LIVES)].tell is tell]


@pytest.mark.second_tier
def test_a_few_readers_are_warned_of_their_losses_and_raise_no_false_alarm():
    assert not list(judge(range(0, len(LIVES), 9)))


def test_a_replay_that_is_away_for_one_sample_before_a_new_coordinator_knows_its_pace_is_not_at_risk():
    assert get_life(893).tell is lives.a_replay_that_gains
    assert not list(judge([893]))


@pytest.mark.release
def test_each_life_is_judged_rightly():
    assert not list(judge(seed for seed in range(len(LIVES)) if seed % 9))


@pytest.mark.second_tier
def test_it_finds_a_judgement_that_forgets_the_retention_by_size(monkeypatch):
    real = verdict.find_deletions
    monkeypatch.setattr(verdict, "find_deletions", lambda log, *more: real(replace(log, capacity=-1), *more))
    assert "no warning before the loss" in next(judge(seeds_of(lives.a_nightly_job_that_no_longer_runs)))


@pytest.mark.second_tier
def test_it_finds_a_lag_that_counts_transaction_markers(monkeypatch):
    real = facts.Bounds.lag
    monkeypatch.setattr(facts.Bounds, "lag", lambda log, offset: real(replace(log, trailing=0), offset))
    assert "false alarm" in next(judge(seeds_of(lives.a_lag_of_only_transaction_markers)))


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("owner", "name", "bug", "life", "fault"),
    [
        (harm, "AHEAD_MIN_MS", 3_600_000, lives.an_old_burst_that_cannot_be_finished, "the warning has ended"),
        (habits.LongWaits, "add", lambda *_: None, lives.a_sink_with_a_quiet_partition, "false alarm"),
        (facts.Bounds, "scheduled_ms", lambda *_: 0, lives.a_service_that_ends_while_the_disk_has_room, "lasts at"),
        (
            facts.Bounds,
            "scheduled_ms",
            lambda *_: None,
            lives.a_service_that_stays_away_until_the_disk_needs_its_records,
            "the danger lasts",
        ),
        (habits, "RETIRED_S", 10**9, lives.a_forgotten_reader, "should have ended"),
        (
            habits.Presence,
            "is_retired",
            lambda *args: args[-1] > 10**6,
            lives.a_forgotten_reader,
            "ended at",
        ),
    ],
)
def test_it_finds_findings_that_end_too_early_or_last_too_long(monkeypatch, owner, name, bug, life, fault):
    monkeypatch.setattr(owner, name, bug)
    assert any(fault in violation for violation in judge(seeds_of(life)))
