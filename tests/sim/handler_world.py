"""Draws the lives of a group's consumers that use ``run``, on the stage of consumer_world.py.

Members join, stop, close and pause. Records have hot keys, null keys, gaps in their offsets and bad values. In most
seeds handlers also fail, hang or take long, members are cancelled or lose sessions, and retention deletes records.
In a third of the seeds handlers send records (outputs.py). These are part of their work, and may be slow or refused.

The judge allows no commit past an unfinished record, no record before the previous one of its key has finished, and no
overlap of one key's handlers unless one of two members has lost its session. Without faults nothing may be repeated.
These consumers have ``safe=False``; retry_world.py has the default.

    python -m tests.sim.handler_world --seeds 2000 --start 0       (prints each seed that fails, and its cause)
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import sys
from dataclasses import dataclass
from typing import Any
from unittest import mock

from logeion.client import clock
from logeion.client.aio.subscriber import Subscriber, to_topic_objects
from logeion.client.errors import ClosedError, DeadlineError
from logeion.client.handlers import mailboxes
from logeion.client.positions import TopicPartition
from logeion.client.topics import DecodeError, Topic
from logeion.wire.errors import LogeionError
from logeion.wire.records import Record, build_batch
from tests.sim import consumer_world
from tests.sim.consumer_world import PARTITIONS, PROTOCOLS, SLOW_S, Network, ProgramError, World
from tests.sim.outputs import Outbox, Output, Refused, flush_and_go_on

ROUNDS, BATCH = 6, 5
KEYS = [b"hot", b"hot", b"hot", b"b", b"c", None]
WINDOWS = [(4, 1), (8, 2), (20_000, 100), (6, 3), (20_000, 3), (3, 2), (12, 5), (20_000, 1), (5, 5), (9, 1), (2, 1)]
LIMIT_S, OUTAGE_S = 30.0, 10.0
FAULTS = ["slow", "fail", "hang", "cancel", "outage", "retention"]
REMOVED = "lost its partitions|will be read again|was closed, and|hands out no records"
# The warnings that each fault explains.
WARNINGS = {
    "slow": "holds up its partition",
    "fail": "an earlier error",
    "hang": f"holds up its partition|an earlier error|{REMOVED}",
    "cancel": "does not raise this error",
    "outage": f"holds up its partition|{REMOVED}",  # a handler's commit waits
    "retention": "retention or a trim",
    "refusal": "an earlier error",
    "stall": "holds up its partition",
}
Place = tuple[int, int]


@dataclass(eq=False)
class Attempt:
    """A handler that runs."""

    program: Program
    place: Place
    key: bytes | None
    is_cut_off: bool  # its member may have lost the partition


class Line(Network):
    """Holds each request back during an outage."""

    world: HandlerWorld
    down_until = 0.0

    async def _answer(self, api_key: int, body: Any) -> Any:
        await asyncio.sleep(self.down_until - clock.now())
        return await super()._answer(api_key, body)


class Program:
    """One member. After ``stop`` or an error it calls ``run`` again, or closes its consumer."""

    def __init__(self, world: HandlerWorld) -> None:
        self.world, self.random = world, world.random
        self.concurrency = self.random.choice([1, 3, 8, 50])
        self.is_cut_off = self.is_paused = False
        self.outbox = Outbox(world.sends, world.latency_s) if world.sends else None
        self.line = Line(world)
        self.line.starts = world.log.starts
        self.consumer: Subscriber[Any, Any] = Subscriber(
            self.line,
            to_topic_objects([Topic("a", value=int, on_decode_error=world.policy) if world.policy else "a"]),
            group_id="g",
            safe=False,
            auto_offset_reset="earliest",
            auto_commit_interval_ms=self.random.choice([300, 5000]),
            max_poll_interval_ms=int(LIMIT_S * 1000),
            buffer_bytes=self.random.choice([100, 3000, 1 << 25]),
            on_assigned=self.on_assigned,
            on_revoked=self.on_revoked,
            **PROTOCOLS[world.protocol],
        )
        self.task = asyncio.create_task(self.run())

    @property
    def attempts(self) -> list[Attempt]:
        return [attempt for attempt in self.world.attempts if attempt.program is self]

    async def on_assigned(self, _: list[TopicPartition]) -> None:
        await asyncio.sleep(self.random.uniform(0, 0.3))
        if clock.now() > self.line.down_until + OUTAGE_S:
            self.is_cut_off = False

    async def on_revoked(self, partitions: list[TopicPartition]) -> None:
        await asyncio.sleep(self.random.uniform(0, 0.3))
        if running := [at.place for at in self.attempts if ("a", at.place[0]) in partitions]:
            self.world.violated(f"handlers run during on_revoked: {running}")

    def cut_off(self, outage_s: float) -> None:
        self.line.down_until, self.is_cut_off = max(self.line.down_until, clock.now() + outage_s), True
        for attempt in self.attempts:
            attempt.is_cut_off = True

    async def pause(self) -> None:
        if not self.is_paused:
            self.is_paused = True
            await self.consumer.pause()
            await asyncio.sleep(self.random.uniform(0, 3))
            self.is_paused = False
            await self.consumer.resume()

    async def run(self) -> None:
        with contextlib.suppress(ClosedError):
            async with self.outbox or contextlib.nullcontext(), self.consumer:
                while not self.consumer.closing.begun:
                    await self.run_once()
                    if not self.world.calm and self.random.random() < 0.4:
                        return

    async def run_once(self) -> None:
        try:
            await self.consumer.run(self.handle, concurrency=self.concurrency)
        except DecodeError as error:
            await self.pass_bad_record(error)
        except ProgramError:
            pass
        except Refused:
            if "refusal" not in self.world.faults:
                self.world.violated("run raises the error of a send that its handler has looked at")
        except LogeionError as error:
            is_hang = isinstance(error, DeadlineError) and "hang" in self.world.faults
            if not is_hang and not isinstance(error.__cause__, asyncio.CancelledError):
                raise
        finally:
            if self.attempts:
                self.world.violated("run has ended before its handlers")

    async def pass_bad_record(self, error: DecodeError) -> None:
        self.world.worked.add((error.where.partition, error.raw.offset))
        # A rebalance may have moved the partition while the last handlers ended.
        with contextlib.suppress(KeyError):
            if not self.consumer.closing.begun and self.consumer.position(error.where) == error.raw.offset:
                await self.consumer.seek(error.where, error.raw.offset + 1)

    async def send(self) -> list[Output]:
        """Without the fault "refusal", a handler deals with each of its failures."""
        world = self.world
        if self.outbox is None:
            return []
        has_stalls = "stall" in world.faults and not world.calm
        outputs = self.outbox.draw_sends(0.0 if world.calm else 0.05, 0.03 * has_stalls)
        for output in outputs:
            if "refusal" not in world.faults or world.chance(0.3):
                if world.chance(0.2):
                    await flush_and_go_on(output.producer, outputs)
                elif output.is_refused or world.chance(0.2):
                    await self.outbox.look_at(output)
        return outputs

    async def handle(self, record: Any) -> None:
        world = self.world
        attempt = Attempt(self, (record.partition, record.offset), record.key, self.is_cut_off)
        world.check_start(attempt)
        world.attempts.append(attempt)
        try:
            if world.strikes("hang", 0.01):
                await asyncio.sleep(LIMIT_S - OUTAGE_S)
                self.cut_off(0.0)  # a rebalance that began before this handler may soon go on without the member
                await asyncio.sleep(10 * LIMIT_S)
            await asyncio.sleep(SLOW_S if world.strikes("slow", 0.04) else self.random.uniform(0, 0.15))
            outputs = await self.send()
            if world.strikes("fail", 0.04):
                raise self.random.choice([ProgramError, ProgramError, asyncio.CancelledError])
            if world.faults and self.random.random() < 0.05:
                with contextlib.suppress(LogeionError):
                    await self.consumer.commit()
            world.add_work([attempt.place], outputs)
            world.finished.add(attempt.place)
        except asyncio.CancelledError:
            await asyncio.sleep(self.random.uniform(0, 0.5))  # cleans up
            raise
        finally:
            world.attempts.remove(attempt)


class HandlerWorld(World):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.faults = [fault for fault in FAULTS if self.random.random() < 0.5] if seed % 13 > 3 else []
        self.faults += [fault for fault in ("refusal", "stall") if seed % 13 > 3 and self.chance(0.6)]
        self.attempts: list[Attempt] = []
        self.previous: dict[Place, Place | None] = {}  # of each record, the one before it in its mailbox
        self.newest: dict[tuple[int, bytes], Place] = {}
        self.helpers: list[asyncio.Task[None]] = []
        self.log.epochs = {TopicPartition("a", partition): [(0, self.log.epoch)] for partition in range(PARTITIONS)}

    def strikes(self, fault: str, chance: float) -> bool:
        return fault in self.faults and not self.calm and self.random.random() < chance

    def emit(self, record: logging.LogRecord) -> None:
        if not any(re.search(WARNINGS[fault], record.getMessage()) for fault in self.faults):
            super().emit(record)

    def is_settled(self, place: Place) -> bool:
        return place in self.worked or place[1] < self.log.starts.get(TopicPartition("a", place[0]), 0)

    def check_start(self, attempt: Attempt) -> None:
        program, place = attempt.program, attempt.place
        program.line.check_session()
        self.settle_work()
        for other in self.attempts:
            same_key = attempt.key is not None and (other.place[0], other.key) == (place[0], attempt.key)
            is_excused = other.program is not program and (other.is_cut_off or attempt.is_cut_off)
            if (same_key or other.place == place) and not is_excused:
                self.violated(f"two handlers of one key overlap: {other.place} and {place}")
        if (before := self.previous[place]) is not None and not self.is_settled(before):
            self.violated(f"{place} begins before {before} of its key has finished")
        unfinished = program.consumer._dispatcher.unfinished_counts()[TopicPartition("a", place[0])]
        if unfinished >= mailboxes.WINDOW_BITS + mailboxes.STEP_RECORDS:
            self.violated(f"the window of {place} has {unfinished} unfinished records")
        if len(program.attempts) >= program.concurrency:
            self.violated(f"more than {program.concurrency} handlers run")
        if not self.faults and place in self.finished:
            self.violated(f"a finished record is repeated: {place}")

    def check_commits(self) -> None:
        self.settle_work()
        # Retention excuses a record that nobody works on, but not one whose member still has its partition.
        running = {attempt.place for attempt in self.attempts if not attempt.is_cut_off} - self.worked
        for tp, end in self.log.committed.items():
            listed = self.listed_offsets(tp, lambda _: self.log.epoch)
            below = [at for at in self.previous if at[0] == tp.partition and (at[1] < end or at[1] in listed)]
            if passed := [place for place in below if place in running or not self.is_settled(place)]:
                self.violated(f"unfinished records are committed: {passed}")
            if end < self.highest.get(tp, 0):
                self.violated(f"the commit of partition {tp.partition} goes back from {self.highest[tp]} to {end}")
            self.highest[tp] = end

    def write(self, tp: TopicPartition) -> None:
        first = offset = self.log.end(tp)
        records = []
        for _ in range(BATCH):
            place, key = (tp.partition, offset), self.random.choice(KEYS)
            records.append(Record(offset, 1, key, value := self.value(*place)))
            self.previous[place] = None if key is None else self.newest.get((tp.partition, key))
            if key is not None and value not in self.bad:
                self.newest[tp.partition, key] = place
            offset += self.random.choice([1, 1, 1, 1, 1, 1, 4])
        self.log.put(tp, build_batch(records, leader_epoch=self.log.epoch), records[-1].offset + 1 - first)
        if self.strikes("retention", 0.15):
            self.log.starts[tp] = self.random.choice([first, self.log.end(tp)])

    def act(self) -> None:
        alive = [program for program in self.programs if not program.task.done() and not program.consumer.closing.begun]
        acts = ["join", "join", "stop", "close", "pause", *(self.faults * 2)] if alive else ["join"]
        act, program = self.random.choice(acts), self.random.choice(alive) if alive else None
        if act == "join" or program is None:
            self.programs.append(Program(self))
        elif act == "stop":
            program.consumer.stop()
        elif act == "cancel":
            program.task.cancel()
        elif act == "outage":
            program.cut_off(OUTAGE_S)
        elif act in ("close", "pause"):
            self.helpers.append(asyncio.create_task(program.consumer.close() if act == "close" else program.pause()))

    async def run(self) -> None:
        self.coordinator.tick()
        self.act()
        await asyncio.sleep(4.0)
        for _ in range(ROUNDS):
            for partition in range(PARTITIONS):
                self.write(TopicPartition("a", partition))
            for _ in range(2):
                await asyncio.sleep(self.random.uniform(0, self.random.choice([0.5, 3.0])))
                self.act()
        self.calm = True
        self.programs.append(Program(self))
        until = clock.now() + 180
        while (left := [place for place in self.previous if not self.is_settled(place)]) and not self.violations:
            await asyncio.sleep(1.0)
            self.settle_work()
            if clock.now() > until:
                self.violated(f"records stay unfinished: {left}")
        for program in self.programs:
            await program.consumer.close()
        for task in [*self.helpers, *(program.task for program in self.programs)]:
            with contextlib.suppress(asyncio.CancelledError):
                await task
        if not self.faults:
            self.check_committed(self.finished, "the last close")


def run_seed(seed: int) -> None:
    """Raises Violated."""
    window, step = WINDOWS[seed % len(WINDOWS)]
    with mock.patch.multiple(mailboxes, WINDOW_BITS=window, STEP_RECORDS=step):
        consumer_world.run_seed(seed, HandlerWorld)


if __name__ == "__main__":
    sys.exit(consumer_world.main(run_seed, __doc__))
