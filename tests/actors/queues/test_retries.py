"""The default retries of a queue: how long they last, and that they stop no healthy job."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest

from logeion.actors.queues import machine
from logeion.actors.rules.queue_settings import QueueSettings

from .queue_world import ACCEPT, RELEASE, World

DEFAULTS = {"delivery_limit": None, "retry_delay_ms": None, "dead_letter_topic": "dlq.g"}
HOUR_MS, LIMIT = 3_600_000, 300


@pytest.fixture
def small_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "OPEN_RUNS_MAX", LIMIT)


def work(world: World, succeeds: Callable[[int], bool], most: int = 1) -> tuple[list[int], list[int]]:
    """Run all jobs that are due, and write the letters. Returns the offsets of the done and of the dead jobs."""
    done, dead = [], []
    while ranges := world.fetch(most=most, exact=True):
        for first, last, _ in ranges:
            types = [ACCEPT if succeeds(offset) else RELEASE for offset in range(first, last + 1)]
            world.ack((first, last, *types))
            done += [first + at for at, kind in enumerate(types) if kind == ACCEPT]
        for run in list(world.machine.archiving.all):
            dead += range(run.first, run.last + 1)
            world.machine.on_archived(run.first, run.last)
    return done, dead


@pytest.mark.parametrize("offset", [0, 1, 2, 55, 10**12])
def test_the_first_retry_comes_at_once_and_the_longer_waits_outlast_four_hours(offset: int) -> None:
    settings = QueueSettings()
    waits = [settings.redelivery_delay_ms(count, offset) for count in range(1, settings.delivery_limit)]
    assert waits[0] == 0 and 1_000 <= waits[1] <= 2_000 and max(waits) <= settings.retry_delay_max_ms
    assert all(later > earlier or later == waits[-1] for earlier, later in pairwise(waits))
    assert 5 * HOUR_MS < sum(waits) < 8 * HOUR_MS


@pytest.mark.parametrize("limit", [3, 10, 1_000])
def test_a_queue_with_its_own_delay_and_limit_waits_first_and_doubles(limit: int) -> None:
    own = QueueSettings.from_configs({"share.retry.delay.ms": "10000", "share.delivery.count.limit": str(limit)})
    shortest = [own.redelivery_delays_ms(count)[0] for count in (1, 2, 3, 2**15)]
    assert shortest == [10_000, 20_000, 40_000, 720_000]


def test_jobs_that_fail_together_come_back_one_by_one() -> None:
    world = World(100, **DEFAULTS)
    work(world, lambda _: False, most=100)
    tenths = Counter((run.due_ms - world.now - 1_000) // 101 for run in world.machine.delayed.all)
    assert set(tenths) == set(range(10)) and max(tenths.values()) < 15


@pytest.mark.second_tier
@pytest.mark.parametrize("most", [1, 50])
def test_no_job_dies_in_an_outage_of_four_hours_that_fills_the_partition(small_limit: None, most: int) -> None:
    world = World(*[10] * 50, **DEFAULTS)
    work(world, lambda offset: offset < 20, most)
    end_ms = world.now + 4 * HOUR_MS
    while world.now < end_ms:
        world.wait(300_000)
        assert work(world, lambda _: False, most) == ([], [])
    assert len(world.machine.delayed.all) >= LIMIT
    world.change_leaders()
    for _ in range(100):
        world.wait(10_000)
        work(world, lambda _: True, most)
    assert (world.machine.start_offset, world.machine.dead) == (500, 0)


@pytest.mark.parametrize("most", [1, 5])
def test_no_job_dies_when_a_new_one_is_the_first_to_succeed_after_an_outage(small_limit: None, most: int) -> None:
    world = World(*[1] * (LIMIT - 10), **DEFAULTS)
    work(world, lambda _: False)
    world.append(5)
    done, dead = work(world, lambda _: True, most)
    assert (len(done), dead) == (5, [])


@pytest.mark.parametrize("most", [1, 20])
@pytest.mark.parametrize("healthy_every", [2, 20])
def test_at_the_limit_the_most_tried_jobs_make_room_for_healthy_ones(
    small_limit: None, most: int, healthy_every: int
) -> None:
    world = World(10, **DEFAULTS)
    for _ in range(3):
        work(world, lambda _: False)
        world.wait(10_000)
    world.append(*[100] * 30)
    done, dead = work(world, lambda offset: offset >= 10 and not offset % healthy_every, most)
    assert done == [offset for offset in range(10, 3_010) if not offset % healthy_every]
    assert set(dead[:10]) == set(range(10)) and len(world.machine.delayed.all) > 0.8 * LIMIT


def test_wide_runs_make_room_at_the_limit_of_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "OPEN_RECORDS_MAX", 1_000)
    monkeypatch.setattr(machine, "SPREAD_RUNS_MAX", 0)
    world = World(*[50] * 100, **DEFAULTS)
    done, _ = work(world, lambda offset: bool(offset // 50 % 2), 50)
    assert len(done) == 2_500


def test_a_queue_without_dead_letters_gives_up_no_job_early(small_limit: None) -> None:
    world = World(*[100] * 10, **DEFAULTS | {"dead_letter_topic": ""})
    work(world, lambda offset: bool(offset % 2))
    assert (world.machine.dead, world.machine.delayed.size) == (0, LIMIT)


def test_slow_retries_that_are_always_due_take_turns_with_new_jobs() -> None:
    world, done = World(50, **DEFAULTS), []
    work(world, lambda _: False)
    world.append(20)
    for _ in range(40):
        world.wait(60_000)
        ((offset, _, _),) = world.fetch(most=1, exact=True)
        world.ack((offset, offset, ACCEPT if offset >= 50 else RELEASE))
        done += [offset] * (offset >= 50)
    assert done == list(range(50, 70))


def test_a_count_beyond_a_lowered_limit_gets_one_more_attempt_and_its_letter() -> None:
    world = World(1, **DEFAULTS)
    for _ in range(30):
        work(world, lambda _: False)
        world.wait(900_000)
    world.machine.settings = QueueSettings(delivery_limit=5, dead_letter_topic="dlq.g")
    assert work(world, lambda _: False) == ([], [0])


def test_a_queue_may_set_attempts_that_outlast_a_day() -> None:
    own = QueueSettings.from_configs({"share.delivery.count.limit": "140"})
    assert sum(own.redelivery_delays_ms(count)[0] for count in range(1, 140)) > 24 * HOUR_MS


@pytest.mark.parametrize("most", [0, 100])
def test_no_default_wait_exceeds_the_longest_one_that_a_queue_has_set(most: int) -> None:
    own = QueueSettings.from_configs({"share.retry.delay.max.ms": str(most)})
    assert max(own.redelivery_delays_ms(count)[1] for count in range(1, 60)) == most
