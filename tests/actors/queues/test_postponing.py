"""Jobs that a worker postpones: they keep their attempts and their delays, and stop no other job."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from logeion.actors.messages import QueueEntry
from logeion.actors.queues import machine
from logeion.actors.queues.records import QueueKey
from logeion.actors.runtime.cluster.group_positions import queue_position
from logeion.progress.facts import Bounds
from logeion.wire.schema.share_records import POSTPONED_MAX_MS

from .queue_world import ACCEPT, RELEASE, TOPIC, World

DEFAULTS = {"delivery_limit": None, "retry_delay_ms": None, "dead_letter_topic": "dlq.g"}
HOUR_MS = 3_600_000


def take(world: World, most: int = 1) -> list[int]:
    return [offset for first, last, _ in world.fetch(most=most, exact=True) for offset in range(first, last + 1)]


def describe(world: World) -> QueueEntry:
    world.store()
    key = QueueKey("g", TOPIC, 0)
    return world.ledger.accounts[key].describe_queue(key, (0, world.end), world.machine.locked.size, world.now)


def test_a_job_in_its_last_attempt_can_be_postponed_for_ever() -> None:
    world = World(1, delivery_limit=2)
    world.fetch()
    world.ack((0, 0, RELEASE))
    for _ in range(100):
        assert world.fetch() == [(0, 0, 2)]
        world.postpone(0, 0, 1_000)
        world.wait(999)
        assert world.fetch() == []
        world.wait(1)
    assert world.machine.dead == 0


@pytest.mark.parametrize(("asked_ms", "waits_ms"), [(HOUR_MS, HOUR_MS), (2**31 - 1, POSTPONED_MAX_MS)])
def test_a_delay_of_up_to_twelve_hours_outlives_its_worker_and_its_leader(asked_ms: int, waits_ms: int) -> None:
    world = World(1, **DEFAULTS)
    world.fetch()
    world.postpone(0, 0, asked_ms)
    world.machine.release_locks("one", None, world.now)
    for _ in range(2):  # from an update, and from a snapshot
        world.change_leaders()
    world.wait(waits_ms - 1)
    assert world.fetch() == []
    world.wait(1)
    assert world.fetch() == [(0, 0, 1)] and POSTPONED_MAX_MS == 12 * HOUR_MS


@pytest.mark.parametrize("most", [1, 20])
def test_thousands_of_postponed_jobs_that_are_always_due_take_turns_with_healthy_ones(most: int) -> None:
    world, done, fetches = World(*[100] * 60, **DEFAULTS), 0, 0
    while done < 4_000:
        fetches += 1
        assert fetches <= 2 * 6_000 / most
        for offset in take(world, most):
            if offset % 3:
                world.ack((offset, offset, ACCEPT))
                done += 1
            else:
                world.postpone(offset, offset, 1)
        world.wait(1)
    assert world.machine.dead == 0


def test_due_jobs_come_in_the_order_of_their_times_so_that_none_starves() -> None:
    world, seen = World(5, **DEFAULTS), []
    for _ in range(25):
        (offset,) = take(world)
        seen.append(offset)
        world.postpone(offset, offset, 1)
        world.wait(1)
    assert sorted(seen[-10:]) == sorted([*range(5)] * 2)


def test_at_the_limit_new_jobs_wait_and_no_job_dies_for_postponed_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "OPEN_RUNS_MAX", 100)
    world = World(*[100] * 10, **DEFAULTS)
    while offsets := take(world):
        (offset,) = offsets
        if offset % 4 in (0, 2):
            world.postpone(offset, offset, HOUR_MS)
        else:
            world.ack((offset, offset, ACCEPT if offset % 4 == 1 else RELEASE))
    assert world.machine.dead == 0 and world.machine.delayed.size > 30
    assert "fixed limit" in world.machine.blocking_limit(world.end) and world.machine.awaits_postponed_records


def test_a_postponed_job_counts_as_delayed_and_not_as_waiting_until_it_is_due() -> None:
    world = World(3, **DEFAULTS)
    world.fetch()
    world.postpone(0, 2, HOUR_MS)
    entry = describe(world)
    assert (entry.lag, entry.delayed, entry.waiting, entry.locked, entry.oldest) == (3, 3, 0, 0, 3)
    world.wait(HOUR_MS)
    assert describe(world).waiting == 3


def test_a_due_job_is_a_backlog_for_the_findings_only_if_no_worker_ends_it_within_a_minute() -> None:
    world = World(4, **DEFAULTS)
    log = SimpleNamespace(start=0, end=4, trailing=0, bounds=Bounds(start=0, end=4))
    take(world, 3)
    world.postpone(0, 2, 1_000)
    world.wait(1_000)
    take(world)
    assert (describe(world).oldest, queue_position(describe(world), log)[1]) == (3, 3)
    world.machine.extend_locks(HOUR_MS)
    world.wait(60_000)
    assert (describe(world).oldest, queue_position(describe(world), log)[1]) == (0, 0)
