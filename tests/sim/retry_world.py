"""Draws the lives of a service that uses a group's ``run``, on the stage of consumer_world.py.

Seeds have bad records, outages, calls that fail once, slow failures, handlers that skip or reject, hot keys, backlogs,
one or three partitions, and letters that are refused for a while. Members are deployed anew, and killed.
In a third of the seeds each call ends with a send (outputs.py), and half of the failures are refusals of that send.

The judge knows which records are bad. Each record must end as handled or as a letter, in the order of its key, before
a commit passes it. Each bad record must become a letter, and no good one, within the limits that the manual states.

    python -m tests.sim.retry_world --seeds 2000 --start 0       (prints each seed that fails, and its cause)
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import re
import sys
from dataclasses import dataclass
from typing import Any
from unittest import mock

from logeion.client import clock
from logeion.client.aio.subscriber import Subscriber, to_topic_objects
from logeion.client.errors import DeadlineError, RejectError
from logeion.client.handlers import mailboxes
from logeion.client.positions import TopicPartition
from logeion.wire.records import Record, build_batch
from tests.sim import consumer_world
from tests.sim.consumer_world import PARTITIONS, PROTOCOLS, Network, ProgramError, World
from tests.sim.outputs import Outbox

WINDOWS = [(2000, 100), (2000, 100), (150, 10), (40, 5), (2000, 100)]
TRAFFIC_RECORDS, TRAFFIC_MAX_S, END_S = 400, 60.0, 300.0
SEND_S = 0.01
# What the judge allows: for each member, and in a steady service.
GOOD_LETTERS_MAX, RETRIES_PER_S, RETRIES_AT_FIRST = 12, 11, 100
SET_ASIDE_S, RECOVERY_S = 15.0, 10.0
EXPECTED = "has failed, and|have failed|dead letter|end of an outage|waits for a retry any more|holds up its partition"
KILLED = "lost its partitions|will be read again|was closed, and|hands out no records|could not leave"
Place = tuple[int, int]


@dataclass(eq=False)
class Truth:
    """What the judge knows of a record."""

    place: Place
    key: bytes | None
    previous: Truth | None  # in its mailbox
    kind: str  # good, bad, rejected, skipped, or flaky: its first call fails
    failed_at: float = math.inf  # the end of its first failed call
    is_settled: bool = False


class Line(Network):
    """In some seeds an empty fetch waits for records. In the others, records come in bursts."""

    world: RetryWorld
    member: Member

    async def _fetch(self, request: Any, by_id: bool) -> Any:
        for _ in range(10 if self.world.is_prompt else 0):
            if (answer := await super()._fetch(request, by_id)).responses:
                return answer
            await asyncio.sleep(0.2)
        return await super()._fetch(request, by_id)


class Letters:
    """Stands for a consumer's ``LetterWriter``."""

    def __init__(self, line: Line, _: str) -> None:
        self.line, self.world = line, line.world

    async def prepare(self, _: str) -> None: ...

    async def write(self, _: str, where: TopicPartition, fetched: Any, *__: object, **___: object) -> None:
        await asyncio.sleep(self.world.random.uniform(0, self.world.latency_s))
        if self.line.member.is_killed or self.world.random.random() < self.world.refused_letters:
            raise DeadlineError("no answer")
        self.world.on_letter(self.line.member, self.world.truths[where.partition, fetched.offset])
        await asyncio.sleep(self.world.random.uniform(0, self.world.latency_s))

    async def close(self) -> None: ...


class Member:
    """One process of the service."""

    def __init__(self, world: RetryWorld) -> None:
        self.world, self.is_killed = world, False
        self.failed_at: dict[Truth, float] = {}
        self.good_letters = self.retries_in_outage = 0
        self.outbox = Outbox(world.sends, SEND_S) if world.sends else None
        self.line = Line(world)
        self.line.member = self
        self.consumer: Subscriber[Any, Any] = Subscriber(
            self.line,
            to_topic_objects(["a"]),
            group_id="g",
            auto_commit_interval_ms=world.random.choice([300, 5000]),
            on_assigned=self.on_assigned,
            **PROTOCOLS[world.protocol],
        )
        self.task = asyncio.create_task(self.run())

    def on_assigned(self, partitions: list[TopicPartition]) -> None:
        for tp in partitions:
            self.world.allow_repeats(tp.partition, self.world.log.committed.get(tp, 0))

    async def run(self) -> None:
        async with self.outbox or contextlib.nullcontext(), self.consumer:
            await self.consumer.run(self.handle, concurrency=self.world.concurrency)

    def kill(self) -> None:
        self.is_killed, self.line.cut_until = True, clock.now() + 2 * END_S
        self.task.cancel()

    async def handle(self, record: Any) -> None:
        world, truth = self.world, self.world.truths[record.partition, record.offset]
        world.check_start(self, truth)
        world.running[self, truth] = None
        try:
            await self.call(truth)
        except ProgramError:
            await asyncio.sleep(world.fail_s)
            truth.failed_at = min(truth.failed_at, clock.now())
            self.failed_at.setdefault(truth, clock.now())
            if self.outbox is None or world.chance(0.5):
                raise
            self.outbox.send(is_refused=True)
            return
        finally:
            del world.running[self, truth]
        if self.outbox is None or truth.kind == "skipped":
            world.on_handled(truth)
        else:
            self.outbox.send().delivery.add_done_callback(lambda sent: sent.peek() or world.on_handled(truth))

    async def call(self, truth: Truth) -> None:
        world = self.world
        if truth.kind == "skipped":
            return await asyncio.sleep(0.001)
        if truth.kind == "rejected":
            truth.failed_at = clock.now()
            raise RejectError("no such customer")
        call_s = world.call_s * world.random.uniform(0.5, 1.5)
        await asyncio.sleep(before_s := world.random.uniform(0, call_s))
        if world.outage[0] <= clock.now() < world.outage[1]:
            self.retries_in_outage += truth in self.failed_at
            if truth not in self.failed_at:
                world.outage_seen_by.add(self)
            raise ProgramError
        if truth.kind == "bad" or (truth.kind == "flaky" and truth.failed_at == math.inf):
            raise ProgramError
        await asyncio.sleep(call_s - before_s)
        if clock.now() >= world.outage[1]:
            world.recovered_at = min(world.recovered_at, clock.now())
        return None


class RetryWorld(World):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        draw = self.random.choice
        self.policy = None
        self.partitions, self.concurrency = draw([1, PARTITIONS]), draw([1, 8, 32, 32])
        self.rate, self.backlog, self.is_prompt = draw([1, 5, 40]), draw([0, 0, 400]), draw([True, True, False])
        self.keys, self.hot = draw([6, 50, 1000]), draw([0.0, 0.0, 0.4])
        if self.hot and self.concurrency > 1:
            self.backlog *= 2  # so the hot key has more work than a drain can finish
        self.call_s, self.fail_s = draw([0.01, 0.01, 0.05, 0.2]), draw([0.0, 0.0, 2.0])
        self.shares = {"bad": draw([0, 0.01, 0.01]), "flaky": draw([0, 0.03]), "rejected": draw([0, 0, 0.02])}
        self.skips, self.skips_by_key = draw([0, 0, 0.3, 0.5]), draw([False, True])
        self.refused_letters, self.outage_s = draw([0, 0, 0, 0.3]), draw([0, 0, 1, 8, 40])
        self.acts = draw([[], ["deploy"], ["deploy", "join", "deploy"], ["kill", "deploy"]])
        self.outage, self.recovered_at = (math.inf, math.inf), math.inf
        self.outage_seen_by: set[Member] = set()  # by a record's first call
        self.truths: dict[Place, Truth] = {}
        self.newest: dict[tuple[int, bytes | None], Truth] = {}
        self.running: dict[tuple[Member, Truth], None] = {}
        self.handled: set[Truth] = set()
        self.members: list[Member] = []
        self.serving: list[Member] = []

    def emit(self, record: logging.LogRecord) -> None:
        if not re.search(f"{EXPECTED}|{KILLED}" if "kill" in self.acts else EXPECTED, record.getMessage()):
            super().emit(record)

    # The judge

    def check_start(self, member: Member, truth: Truth) -> None:
        member.line.check_session()
        if truth.previous is not None and not truth.previous.is_settled:
            self.violated(f"{truth.place} begins before {truth.previous.place} of its key has finished")
        for _, other in self.running:
            if other is truth or (truth.key is not None and (other.place[0], other.key) == (truth.place[0], truth.key)):
                self.violated(f"two handlers of one key overlap: {other.place} and {truth.place}")
        if sum(its is member for its, _ in self.running) >= self.concurrency:
            self.violated(f"more than {self.concurrency} handlers run")
        if truth in self.handled and "kill" not in self.acts:
            self.violated(f"a finished record is repeated: {truth.place}")

    def allow_repeats(self, partition: int, start: int) -> None:
        """The stated limit: a member begins at a record that has failed, or was held up by one of its key.

        Each finished record behind it may run once more. A later member may do that, if this one stops early.
        """
        truth = self.truths.get((partition, start))
        while truth is not None and truth.failed_at == math.inf:
            truth = truth.previous
        if truth is not None:
            self.handled = {its for its in self.handled if its.place[0] != partition or its.place[1] < start}

    def check_commits(self) -> None:
        for tp, end in self.log.committed.items():
            new = [self.truths[tp.partition, offset] for offset in range(self.highest.get(tp, 0), end)]
            if passed := [truth.place for truth in new if not truth.is_settled]:
                self.violated(f"unfinished records are committed: {passed}")
            if end < self.highest.get(tp, 0):
                self.violated(f"the commit of partition {tp.partition} goes back from {self.highest[tp]} to {end}")
            self.highest[tp] = end

    def on_handled(self, truth: Truth) -> None:
        truth.is_settled = True
        self.handled.add(truth)

    def on_letter(self, member: Member, truth: Truth) -> None:
        truth.is_settled = True
        if truth.kind in ("bad", "rejected"):
            is_steady = not (self.outage_s or self.acts or self.refused_letters or self.fail_s or self.backlog)
            waited_s = clock.now() - member.failed_at.get(truth, clock.now())
            if is_steady and self.rate > 1 and self.is_prompt and not self.hot and waited_s > SET_ASIDE_S:
                self.violated(f"the bad record {truth.place} is set aside only after {waited_s:.0f} s")
        elif self.skips and self.outage_s:
            member.good_letters += 1
            if member.good_letters > GOOD_LETTERS_MAX:
                self.violated(f"a handler that skips makes letters of {member.good_letters} good records")
        # Nothing can tell a bad record from one that has failed just before an outage, and meets that alone.
        elif truth.kind != "flaky" or member in self.outage_seen_by:
            self.violated(f"the good record {truth.place} is a letter")

    def check_outage(self) -> None:
        for member in self.members:
            if not self.skips and member.retries_in_outage > RETRIES_AT_FIRST + RETRIES_PER_S * self.outage_s:
                self.violated(f"{member.retries_in_outage} retries in an outage of {self.outage_s} s")
        if self.outage_seen_by and not self.acts and (late_s := self.recovered_at - self.outage[1]) > RECOVERY_S:
            failed = [truth for truth in self.truths.values() if truth.kind == "good" and truth.failed_at < math.inf]
            if any(truth in self.handled or not truth.is_settled for truth in failed):  # ``on_letter`` judges the rest
                self.violated(f"the service is at work only {late_s:.0f} s after the outage")

    # The stage

    def write(self, count: int) -> None:
        batches: dict[int, list[Record]] = {}
        for _ in range(count):
            number = 0 if self.random.random() < self.hot else self.random.randrange(self.keys + self.keys // 20)
            number = len(self.truths) + 2 * self.keys if self.calm else number
            key, partition = None if self.keys <= number < 2 * self.keys else b"%d" % number, number % self.partitions
            batch = batches.setdefault(partition, [])
            place = partition, self.log.end(TopicPartition("a", partition)) + len(batch)
            previous = None if key is None else self.newest.get((partition, key))
            self.truths[place] = self.newest[partition, key] = Truth(place, key, previous, self.draw_kind(number))
            batch.append(Record(place[1], 1, key, b"1"))
        for partition, batch in batches.items():
            self.log.put(TopicPartition("a", partition), build_batch(batch, leader_epoch=-1), len(batch))

    def draw_kind(self, number: int) -> str:
        if self.calm:
            return "good"
        # The hot key is never skipped as a whole, because that would be more than half of the records.
        if (1 - number % 10 / 10 if self.skips_by_key else self.random.random()) <= self.skips:
            return "skipped"
        return next((kind for kind, share in self.shares.items() if self.random.random() < share), "good")

    async def act(self, duration_s: float) -> None:
        for act in self.acts:
            await asyncio.sleep(self.random.uniform(0, duration_s / len(self.acts)))
            if act == "kill":
                self.serving.pop(self.random.randrange(len(self.serving))).kill()
            for old in list(self.serving) if act == "deploy" else [None]:
                self.join()
                if old is not None:
                    await asyncio.sleep(self.random.uniform(0, 4))
                    await self.stop(old)

    def join(self) -> None:
        self.members.append(Member(self))
        self.serving.append(self.members[-1])

    async def stop(self, member: Member) -> None:
        self.serving.remove(member)
        began = clock.now()
        member.consumer.stop()
        await member.task
        if clock.now() - began > 20:
            self.violated(f"a stop has taken {clock.now() - began:.0f} s")

    async def run(self) -> None:
        self.coordinator.tick()
        self.write(self.backlog)
        for _ in range(self.random.choice([1, 1, 2])):
            self.join()
        began, duration_s = clock.now(), min(TRAFFIC_RECORDS / self.rate, TRAFFIC_MAX_S)
        if self.outage_s:
            start = began + self.random.uniform(0, duration_s + 3)
            self.outage = start, start + self.outage_s
        acts = asyncio.create_task(self.act(duration_s))
        while clock.now() < began + duration_s:
            await asyncio.sleep(self.random.expovariate(self.rate))
            self.write(1)
        await acts
        await asyncio.sleep(max(self.outage[1] - clock.now(), 0) + RECOVERY_S if self.outage_s else RECOVERY_S)
        await self.finish()

    async def finish(self) -> None:
        """Other keys have records until the earlier records are settled, and then until their own are."""
        self.calm, until, earlier = True, clock.now() + END_S, list(self.truths.values())
        for truths in (earlier, self.truths.values()):
            while (left := [truth.place for truth in truths if not truth.is_settled]) and not self.violations:
                self.write(3 if truths is earlier else 0)
                await asyncio.sleep(1.0)
                if clock.now() > until:
                    self.violated(f"records stay unfinished: {left[:10]}")
        self.check_outage()
        for member in list(self.serving):
            await self.stop(member)
        for member in self.members:
            member.line.cut_until = 0.0
            with contextlib.suppress(asyncio.CancelledError):
                await member.task


def run_seed(seed: int) -> None:
    """Raises Violated."""
    window, step = WINDOWS[seed % len(WINDOWS)]
    with (
        mock.patch.multiple(mailboxes, WINDOW_RECORDS=window, STEP_RECORDS=step),
        mock.patch.object(consumer_world, "DeadLetters", Letters),
    ):
        consumer_world.run_seed(seed, RetryWorld)


if __name__ == "__main__":
    sys.exit(consumer_world.main(run_seed, __doc__))
