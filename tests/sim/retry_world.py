"""Draws the lives of a service that uses a group's ``run``, on the stage of consumer_world.py.

Seeds have bad records, outages, calls that fail once, slow failures, handlers that skip or reject, hot keys, backlogs,
one or three partitions, and letters that are refused for a while. Members are deployed anew, and killed.
An outage hits all keys, or a fifth to a half of them. Keys are few, many or unique. Some handlers say "later".
While no member runs, an operator may reset the group, with a tool that keeps the metadata or not. A new leader may lack
the end of a log, also while members run.
In a third of the seeds each call ends with a send (outputs.py), and half of the failures are refusals of that send.

The judge knows which records are bad. Each record must end as handled or as a letter, in the order of its key, before
a commit passes or lists it. Only a kill, a reset or a truncation may repeat a finished one. The keys that an outage
spares must not wait. Each bad record must become a letter, and no good one, within the limits that the manual states.

    python -m tests.sim.retry_world --seeds 2000 --start 0       (prints each seed that fails, and its cause)
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import re
import sys
from collections import Counter
from dataclasses import dataclass
from typing import Any
from unittest import mock

from logeion.client import clock
from logeion.client.aio.subscriber import Subscriber, to_topic_objects
from logeion.client.errors import DeadlineError, RejectError, RetryLaterError
from logeion.client.handlers import mailboxes
from logeion.client.positions import TopicPartition
from logeion.wire.errors import FencedLeaderEpochError
from logeion.wire.records import Record, build_batch
from tests.client.fakes import FakeLetters
from tests.sim import consumer_world
from tests.sim.consumer_world import PARTITIONS, PROTOCOLS, Network, ProgramError, World
from tests.sim.outputs import Outbox

WINDOWS = [(20_000, 100), (20_000, 100), (1000, 10), (200, 5), (20_000, 100)]
UNIQUE = 10**9
TRAFFIC_RECORDS, TRAFFIC_MAX_S, END_S = 400, 60.0, 300.0
SEND_S = 0.01
# What the judge allows: for each member, and in a steady service.
GOOD_LETTERS_MAX, RETRIES_PER_S, RETRIES_AT_FIRST = 12, 11, 100
SET_ASIDE_S, RECOVERY_S, SPARED_S, STOP_S = 15.0, 10.0, 5.0, 8.0
EXPECTED = (
    "has failed, and|have failed|dead letter|end of an outage|waits for a retry any more|holds up its partition"
    "|has postponed"
)
TRUNCATED = "reading continues at"
KILLED = "lost its partitions|will be read again|was closed, and|hands out no records|could not leave"
Place = tuple[int, int]


@dataclass(eq=False)
class Truth:
    """What the judge knows of a record."""

    place: Place
    key: bytes | None
    previous: Truth | None  # in its mailbox
    kind: str  # good, bad, rejected, skipped, or flaky: its first call fails
    is_hit: bool  # by the outage
    epoch: int
    written_at: float
    failed_at: float = math.inf  # the end of its first failed call
    is_settled: bool = False


class Line(Network):
    """In some seeds an empty fetch waits for records. In the others, records come in bursts."""

    world: RetryWorld
    member: Member

    async def refresh(self, *arguments: Any, **options: Any) -> None:
        self.epoch = self.world.log.epoch
        await super().refresh(*arguments, **options)

    async def _answer(self, api_key: int, body: Any) -> Any:
        self.epoch = self.world.log.epoch
        return await super()._answer(api_key, body)

    def _epoch_ends(self, request: Any) -> Any:
        if any(row.current_leader_epoch != self.epoch for row in request.topics[0].partitions):
            raise FencedLeaderEpochError("another leader")
        return super()._epoch_ends(request)

    async def _fetch(self, request: Any, by_id: bool) -> Any:
        for _ in range(10 if self.world.is_prompt else 0):
            self.epoch = self.world.log.epoch
            if (answer := await super()._fetch(request, by_id)).responses:
                return answer
            await asyncio.sleep(0.2)
        self.epoch = self.world.log.epoch
        return await super()._fetch(request, by_id)


class Letters(FakeLetters):
    """Stands for a consumer's ``LetterWriter``."""

    def __init__(self, line: Line, _: str) -> None:
        self.line, self.world = line, line.world

    async def prepare(self, _: str) -> None: ...

    async def write(self, _: str, where: TopicPartition, fetched: Any, *__: object, **___: object) -> None:
        await asyncio.sleep(self.world.random.uniform(0, self.world.latency_s))
        if self.line.member.is_killed or self.world.random.random() < self.world.refused_letters:
            raise DeadlineError("no answer")
        self.world.on_letter(self.line.member, self.world.by_value[fetched.value])
        await asyncio.sleep(self.world.random.uniform(0, self.world.latency_s))


class Member:
    """One process of the service."""

    def __init__(self, world: RetryWorld) -> None:
        self.world, self.is_killed = world, False
        self.failed_at: dict[Truth, float] = {}
        self.failures: Counter[Truth] = Counter()
        self.good_letters = self.retries_in_outage = 0
        self.outbox = Outbox(world.sends, SEND_S) if world.sends else None
        self.line = Line(world)
        self.line.member = self
        self.consumer: Subscriber[Any, Any] = Subscriber(
            self.line,
            to_topic_objects(["a"]),
            group_id="g",
            auto_commit_interval_ms=world.random.choice([300, 5000]),
            **PROTOCOLS[world.protocol],
        )
        self.task = asyncio.create_task(self.run())

    async def run(self) -> None:
        async with self.outbox or contextlib.nullcontext(), self.consumer:
            await self.consumer.run(self.handle, concurrency=self.world.concurrency)

    def kill(self) -> None:
        self.is_killed, self.line.cut_until = True, clock.now() + 4 * END_S
        self.task.cancel()

    async def handle(self, record: Any) -> None:
        world, truth = self.world, self.world.by_value[record.value]
        world.check_start(self, truth)
        world.running[self, truth] = None
        try:
            await self.call(truth)
        except ProgramError:
            await asyncio.sleep(world.fail_s)
            truth.failed_at = min(truth.failed_at, clock.now())
            self.failed_at.setdefault(truth, clock.now())
            self.failures[truth] += 1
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
        if truth.is_hit and world.outage[0] <= clock.now() < world.outage[1]:
            if world.later_s and world.random.random() < world.later_share:
                raise RetryLaterError(after=world.later_s)
            self.retries_in_outage += self.failures[truth] > 1
            if truth not in self.failed_at:
                world.outage_seen_by.add(self)
            raise ProgramError
        if truth.kind == "bad" or (truth.kind == "flaky" and truth.failed_at == math.inf):
            raise ProgramError
        await asyncio.sleep(call_s - before_s)
        if truth.is_hit and clock.now() >= world.outage[1]:
            world.recovered_at = min(world.recovered_at, clock.now())
        return None


class RetryWorld(World):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        draw = self.random.choice
        self.policy = None
        self.partitions, self.concurrency = draw([1, PARTITIONS]), draw([1, 8, 32, 32])
        self.rate, self.backlog, self.is_prompt = draw([1, 5, 40]), draw([0, 0, 400]), draw([True, True, False])
        self.keys, self.hot = draw([6, 50, 1000, UNIQUE]), draw([0.0, 0.0, 0.4])
        if self.hot and self.concurrency > 1:
            self.backlog *= 2  # so other keys get far ahead of the hot one
        self.call_s, self.fail_s = draw([0.01, 0.01, 0.05, 0.2]), draw([0.0, 0.0, 2.0])
        self.shares = {"bad": draw([0, 0.01, 0.01]), "flaky": draw([0, 0.03]), "rejected": draw([0, 0, 0.02])}
        self.skips, self.skips_by_key = draw([0, 0, 0.3, 0.5]), draw([False, True])
        self.refused_letters, self.outage_s = draw([0, 0, 0, 0.3]), draw([0, 0, 1, 8, 40])
        self.acts = draw([[], ["deploy"], ["deploy", "join", "deploy"], ["kill", "deploy"]])
        self.acts += draw([[], [], ["reset"], ["truncate", "deploy"], ["deploy", "reset", "truncate while away"]])
        self.hit_share, self.later_s = draw([1, 1, 1 / 5, 1 / 3, 1 / 2]), draw([0, 0, 0, 1.0, 5.0])
        self.later_share = draw([1, 1, 0.7])  # of the failures in an outage
        if self.hit_share < 1:
            self.outage_s, self.skips = draw([8, 40, 40]), 0
        self.by_value: dict[bytes, Truth] = {}  # also the truncated records
        self.is_orderly = not any(act == "kill" or "truncate" in act for act in self.acts)
        self.outage, self.recovered_at = (math.inf, math.inf), math.inf
        self.outage_seen_by: set[Member] = set()  # by a record's first call
        self.truths: dict[Place, Truth] = {}
        self.newest: dict[tuple[int, bytes | None], Truth | None] = {}
        self.running: dict[tuple[Member, Truth], None] = {}
        self.handled: set[Truth] = set()
        self.reset_to: dict[TopicPartition, int] = {}
        self.letters: set[Truth] = set()
        self.members: list[Member] = []
        self.serving: list[Member] = []

    def emit(self, record: logging.LogRecord) -> None:
        expected = [EXPECTED, *[KILLED] * ("kill" in self.acts), *[TRUNCATED] * (self.log.epoch > 1)]
        if not re.search("|".join(expected), record.getMessage()):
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
        if truth in self.handled and self.is_orderly:
            self.violated(f"a finished record is repeated: {truth.place}")

    def check_commits(self) -> None:
        for tp, end in self.log.committed.items():
            if self.is_behind_truncation(tp, end):
                continue
            listed = self.listed_offsets(tp, lambda offset, tp=tp: self.truths[tp.partition, offset].epoch)
            new = [self.truths[tp.partition, offset] for offset in (*range(self.highest.get(tp, 0), end), *listed)]
            if passed := [truth.place for truth in new if not truth.is_settled]:
                self.violated(f"unfinished records are committed: {passed}")
            if end < self.highest.get(tp, 0) and self.log.epoch == 1:
                self.violated(f"the commit of partition {tp.partition} goes back from {self.highest[tp]} to {end}")
            self.highest[tp] = end

    def is_behind_truncation(self, tp: TopicPartition, end: int) -> bool:
        """Whether the commit follows a record that the log has lost. Its epoch then sends the next owner back."""
        last, epoch = self.truths.get((tp.partition, end - 1)), self.log.committed_epochs.get(tp, -1)
        return end > 0 and (last is None or 0 <= epoch != last.epoch)

    def on_handled(self, truth: Truth) -> None:
        truth.is_settled = True
        self.handled.add(truth)
        if self.is_spared(truth) and (waited_s := clock.now() - truth.written_at) > SPARED_S:
            self.violated(f"{truth.place} has waited {waited_s:.0f} s, although the outage spares its key")

    def is_spared(self, truth: Truth) -> bool:
        """Whether nothing but the outage of other keys could hold this record up."""
        is_steady = self.is_prompt and not (self.acts or self.backlog or self.fail_s or self.shares["bad"])
        has_room = mailboxes.WINDOW_BITS >= 1000 and self.call_s * self.rate < 0.5 and not self.refused_letters
        return is_steady and has_room and not truth.is_hit and truth.written_at > 5

    def on_letter(self, member: Member, truth: Truth) -> None:
        truth.is_settled = True
        self.letters.add(truth)
        if not self.refused_letters:  # else a stop may leave before the answer
            self.handled.add(truth)
        if truth.kind in ("bad", "rejected"):
            is_steady = not (self.outage_s or self.acts or self.refused_letters or self.fail_s or self.backlog)
            waited_s = clock.now() - member.failed_at.get(truth, clock.now())
            if is_steady and self.rate > 1 and self.is_prompt and not self.hot and waited_s > SET_ASIDE_S:
                self.violated(f"the bad record {truth.place} is set aside only after {waited_s:.0f} s")
        elif self.later_s and self.later_share == 1:
            self.violated(f"the good record {truth.place} is a letter, although its handler has said later")
        elif self.outage_s and (self.skips or self.hit_share < 1):
            member.good_letters += 1
            if member.good_letters > GOOD_LETTERS_MAX:
                self.violated(f"an outage of some records makes letters of {member.good_letters} good records")
        # Nothing can tell a bad record from one that has failed just before an outage, and meets that alone.
        elif truth.kind != "flaky" or member in self.outage_seen_by:
            self.violated(f"the good record {truth.place} is a letter")

    def check_outage(self) -> None:
        is_paced = self.hit_share == 1 and not self.skips and not self.later_s
        for member in self.members:
            if is_paced and member.retries_in_outage > RETRIES_AT_FIRST + RETRIES_PER_S * self.outage_s:
                self.violated(f"{member.retries_in_outage} retries in an outage of {self.outage_s} s")
        if self.outage_seen_by and not self.acts and (late_s := self.recovered_at - self.outage[1]) > RECOVERY_S:
            failed = [truth for truth in self.truths.values() if truth.kind == "good" and truth.failed_at < math.inf]
            if any(truth not in self.letters for truth in failed):  # ``on_letter`` judges the rest
                self.violated(f"the service is at work only {late_s:.0f} s after the outage")

    # The stage

    def write(self, count: int) -> None:
        batches: dict[int, list[Record]] = {}
        for _ in range(count):
            number = 0 if self.random.random() < self.hot else self.random.randrange(self.keys + self.keys // 20)
            number = len(self.by_value) + 2 * self.keys if self.calm else number
            key, partition = None if self.keys <= number < 2 * self.keys else b"%d" % number, number % self.partitions
            batch = batches.setdefault(partition, [])
            place = partition, self.log.end(TopicPartition("a", partition)) + len(batch)
            previous = None if key is None else self.newest.get((partition, key))
            # Each partition has its share of the keys that the outage hits. The hot key is one of them.
            is_hit = number // self.partitions % round(1 / self.hit_share) == 0
            truth = Truth(place, key, previous, self.draw_kind(number), is_hit, self.log.epoch, clock.now())
            value = b"%d" % len(self.by_value)
            self.truths[place] = self.newest[partition, key] = self.by_value[value] = truth
            batch.append(Record(place[1], 1, key, value))
        for partition, batch in batches.items():
            tp = TopicPartition("a", partition)
            if not (epochs := self.log.epochs.setdefault(tp, [])) or epochs[-1][1] != self.log.epoch:
                epochs.append((batch[0].offset, self.log.epoch))
            self.log.put(tp, build_batch(batch, leader_epoch=self.log.epoch), len(batch))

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
            if act in ("reset", "truncate while away"):
                for member in list(self.serving):
                    await self.stop(member)
            if act == "reset":
                self.reset_group()
            elif "truncate" in act:
                self.truncate_log()
            elif act == "kill":
                self.serving.pop(self.random.randrange(len(self.serving))).kill()
            for old in list(self.serving) if act == "deploy" else [None]:
                self.join()
                if old is not None:
                    await asyncio.sleep(self.random.uniform(0, 4))
                    await self.stop(old)

    def reset_group(self) -> None:
        """Every record from the new offset on must run again. A tool that keeps the metadata changes the offset."""
        for tp, before in self.log.committed.items():
            if self.log.epoch > 1 or any(member.is_killed for member in self.members):
                continue  # the judge could not tell a late commit from one that skips
            keeps_metadata = before > 0 and self.random.random() < 0.7
            offset = self.random.randint(max(before - 30, 0), before - keeps_metadata)
            self.log.committed[tp] = self.highest[tp] = self.reset_to[tp] = offset
            self.log.committed_epochs[tp] = -1
            if not keeps_metadata:
                self.log.committed_metadata[tp] = ""
            for at in range(offset, self.log.end(tp)):
                self.truths[tp.partition, at].is_settled = False
                self.handled.discard(self.truths[tp.partition, at])

    def truncate_log(self) -> None:
        """A new leader lacks the last batches of a partition, and soon has other records at their offsets."""
        tp = TopicPartition("a", self.random.randrange(self.partitions))
        # No client can notice a truncation below an offset that has no epoch, as after a reset.
        lowest = self.reset_to.get(tp, 0)
        if not (ends := [end for end, _ in self.log.logs.get(tp, [])[-30:] if end >= lowest]):
            return
        before, end = self.log.end(tp), self.random.choice(ends)
        self.log.elect(tp, end)
        self.highest[tp] = min(self.highest.get(tp, 0), end)
        for offset in reversed(range(end, before)):
            lost = self.truths.pop((tp.partition, offset))
            self.newest[tp.partition, lost.key] = lost.previous
        self.write(self.random.choice([0, 40]))

    def join(self) -> None:
        self.members.append(Member(self))
        self.serving.append(self.members[-1])

    async def stop(self, member: Member) -> None:
        self.serving.remove(member)
        began = clock.now()
        member.consumer.stop()
        await member.task
        if clock.now() - began > STOP_S + self.fail_s:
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
        work_s = len(self.truths) * self.call_s / self.concurrency
        self.calm, until, earlier = True, clock.now() + END_S + 2 * work_s, list(self.truths.values())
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
    probes = mailboxes.WINDOW_BITS * mailboxes.PROBE_SHARE  # a small window has as much room for them as a real one
    with (
        mock.patch.multiple(mailboxes, WINDOW_BITS=window, STEP_RECORDS=step, PROBE_SHARE=probes / window),
        mock.patch.object(consumer_world, "DeadLetters", Letters),
    ):
        consumer_world.run_seed(seed, RetryWorld)


if __name__ == "__main__":
    sys.exit(consumer_world.main(run_seed, __doc__))
