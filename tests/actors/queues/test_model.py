"""Random histories, in which the machine and its stored progress must agree with a model that knows each record."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass

import pytest

from logeion.actors.queues.machine import Batch
from logeion.wire.errors import InvalidRecordStateError, InvalidRequestError

from .queue_world import ACCEPT, REJECT, RELEASE, RENEW, World

MEMBERS = "abc"


@dataclass
class Job:
    """One record: ``available``, ``locked``, ``archiving`` or ``finished``."""

    state: str = "available"
    count: int = 0
    until: int = 0
    member: str = ""


class Model:
    def __init__(self, seed: int, seen: Counter[str]) -> None:
        self.chance = chance = random.Random(seed)
        self.seen = seen
        self.world = World(
            lock_ms=1_000,
            delivery_limit=chance.choice((2, 3, 5)),
            locks_max=chance.choice((8, 100)),
            overtake=chance.random() < 0.3,
            retry_delay_ms=chance.choice((0, 0, 200)),
            dead_letter_topic=chance.choice(("", "dlq.x")),
        )
        self.settings = self.world.machine.settings
        self.jobs: list[Job] = []
        self.log_start = self.dead = 0

    def offsets(self, state: str) -> list[int]:
        return [offset for offset, job in enumerate(self.jobs) if job.state == state]

    def is_gone(self, offset: int) -> bool:
        batch = self.world.batch_at(offset)
        return offset < self.log_start or (batch is not None and batch.span is None)

    # Steps

    def append(self) -> None:
        self.world.append(size := self.chance.choice((1, 1, 2, 5, 9, -3)))
        self.jobs += [Job() for _ in range(abs(size))]

    def fetch(self) -> None:
        world, member, most = self.world, self.chance.choice(MEMBERS), self.chance.choice((1, 3, 50))
        world.machine.advance_log_start(self.log_start)
        promised, before = (
            world.machine.has_acquirable_records(world.end),
            (world.machine.end, world.machine.ready.size, world.machine.resumed.size),
        )
        ranges = world.fetch(member, most, exact=(exact := self.chance.random() < 0.5))
        after = world.machine.end, world.machine.ready.size, world.machine.resumed.size
        assert promised == (before != after), "a fetch sleeps or spins"
        assert ranges == sorted(ranges)
        assert not exact or sum(last - first + 1 for first, last, _ in ranges) <= most
        for first, last, count in ranges:
            for offset in range(first, last + 1):
                job = self.jobs[offset]
                assert (job.state, job.count + 1) == ("available", count) and job.until <= world.now
                assert not self.is_gone(offset) and world.batch_at(offset).span in world.spans
                self.jobs[offset] = Job("locked", count, world.now + self.settings.lock_ms, member)

    def acknowledge(self) -> None:
        chance, locked = self.chance, self.offsets("locked")
        if not locked:
            return
        first = chance.choice(locked)
        member = self.jobs[first].member if chance.random() < 0.9 else chance.choice(MEMBERS)
        last = min(first + chance.choice((0, 0, 1, 4)), len(self.jobs) - 1)
        types = [chance.randrange(5) for _ in range(chance.choice((1, last - first + 1)))]
        if not all((job.state, job.member) == ("locked", member) for job in self.jobs[first : last + 1]):
            self.seen["refused"] += 1
            with pytest.raises((InvalidRecordStateError, InvalidRequestError)):
                self.world.ack((first, last, *types), member=member, renews=True)
            return
        self.world.ack((first, last, *types), member=member, renews=True)
        for at, job in enumerate(self.jobs[first : last + 1]):
            kind = types[at % len(types)]
            if kind == RENEW:
                job.until = self.world.now + self.settings.lock_ms
            elif kind in (RELEASE, REJECT):
                self.fail(job, for_good=kind == REJECT)
            else:
                job.state = "finished"

    def postpone(self) -> None:
        if locked := self.offsets("locked"):
            self.seen["postponed"] += 1
            job, ms = self.jobs[offset := self.chance.choice(locked)], self.chance.choice((1, 300, 5_000))
            self.world.postpone(offset, offset, ms, job.member)
            self.jobs[offset] = Job(count=job.count - 1, until=self.world.now + ms)

    def fail(self, job: Job, *, for_good: bool = False) -> None:
        offset = next(at for at, other in enumerate(self.jobs) if other is job)
        if for_good or job.count >= self.settings.delivery_limit:
            self.seen["rejected" if for_good else "exhausted"] += 1
            job.state, self.dead = "archiving" if self.settings.dead_letter_topic else "finished", self.dead + 1
        else:
            job.state, job.until = "available", self.world.now + self.settings.redelivery_delay_ms(job.count, offset)

    def wait(self) -> None:
        self.world.wait(self.chance.choice((1, 150, 600)))
        for job in self.jobs:
            if job.state == "locked" and job.until <= self.world.now:
                self.fail(job)

    def close_session(self) -> None:
        self.world.machine.release_locks("one", member := self.chance.choice(MEMBERS), self.world.now)
        for job in self.jobs:
            if (job.state, job.member) == ("locked", member):
                self.fail(job)

    def write_letters(self) -> None:
        for offset in self.offsets("archiving")[:3]:
            self.world.machine.on_archived(offset, offset)
            self.jobs[offset].state = "finished"

    def compact(self) -> None:
        if batches := self.world.batches:
            at = self.chance.randrange(len(batches))
            batches[at] = Batch(batches[at].first, batches[at].last)

    def retain(self) -> None:
        self.log_start = min(self.log_start + self.chance.randrange(6), len(self.jobs))

    def store(self) -> None:
        self.world.store(whole=self.chance.random() < 0.2)

    def change_leaders(self) -> None:
        self.world.change_leaders()
        for offset in self.offsets("locked"):
            self.seen["forgotten"] += 1
            self.jobs[offset] = Job(count=self.jobs[offset].count - 1)

    # Judging

    def check(self) -> None:
        machine = self.world.machine
        found: dict[int, tuple[str, int]] = {}
        sets = (machine.ready, machine.delayed, machine.postponed, machine.resumed, machine.locked, machine.archiving)
        for state, runs in zip((*["available"] * 4, "locked", "archiving"), sets, strict=True):
            offsets = [(offset, run.count) for run in runs.all for offset in range(run.first, run.last + 1)]
            assert offsets == sorted(offsets) and len(offsets) == runs.size
            for offset, count in offsets:
                assert found.setdefault(offset, (state, count)) == (state, count)
        for offset, job in enumerate(self.jobs):
            state, count = found.get(offset, ("finished", job.count) if offset < machine.end else ("available", 0))
            if state == "finished" and job.state == "available" and self.is_gone(offset):
                job.state = "finished"
            assert (state, count) == (job.state, job.count), offset
        assert machine.dead == self.dead

    def drain(self) -> None:
        """Healthy workers finish all that is left."""
        for _ in range(1_000):
            self.fetch()
            for offset in self.offsets("locked"):
                self.world.ack((offset, offset, ACCEPT), member=self.jobs[offset].member)
                self.jobs[offset].state = "finished"
            self.write_letters()
            self.wait()
            if self.world.machine.start_offset == len(self.jobs):
                break
        self.change_leaders()
        self.check()
        assert self.offsets("finished") == list(range(len(self.jobs)))


@pytest.mark.second_tier
def test_the_machine_and_its_stored_progress_agree_with_a_model_of_each_record() -> None:
    seen: Counter[str] = Counter()
    weights = {
        Model.append: 5,
        Model.fetch: 10,
        Model.acknowledge: 12,
        Model.postpone: 4,
        Model.wait: 4,
        Model.close_session: 2,
        Model.write_letters: 2,
        Model.compact: 0.5,
        Model.retain: 0.5,
        Model.store: 4,
        Model.change_leaders: 1,
    }
    for seed in range(60):
        model = Model(seed, seen)
        for step in model.chance.choices(list(weights), list(weights.values()), k=150):
            step(model)
            model.check()
        model.drain()
    assert min(seen[event] for event in ("refused", "rejected", "exhausted", "forgotten", "postponed")) > 50, seen
