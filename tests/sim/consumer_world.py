"""Draws the lives of a group's consumers: the real asyncio client, the real coordinator's machine, and a fake clock.

Members join, raise, are cancelled, are slow in records and callbacks, pause, and close at any point. Most seeds
also have bad records under one of the policies, transactions, commits of single batches, batches that time out during a
pause, and commits that must be retried. The judge allows no skipped record, no repetition of a finished one, no commit
that goes back, no record of a paused partition, no late read, and no warning.

In some seeds members lose the network, or the coordinator stands still, for longer than a session. No member may get a
record once the coordinator has removed it. Only a lost network excuses refused commits. It also excuses repeats, as
does a standstill that outlasts the commit of a revocation.

In a third of the seeds the programs send records, which may be slow or refused (outputs.py), and they begin new loops
after errors and breaks. A record is then finished only once its outputs are stored, or their failures are handled. A
send that fails or outlasts a wait excuses the repeats of the uncommitted records that it holds up.

The other producers are simulated: a dead letter is stored after a delay, and a transaction's offsets are one commit.

    python -m tests.sim.consumer_world --seeds 2000 --start 0       (prints each seed that fails, and its cause)
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import logging
import random
import re
import sys
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest import mock

from logeion.actors import messages as m
from logeion.actors.coordinator.machine import GroupMachine
from logeion.actors.coordinator.step import Now, Step
from logeion.actors.gateway.groups import membership
from logeion.actors.settings.sections import GroupsSection
from logeion.client import answers, clock, positions, work
from logeion.client.aio import subscriber
from logeion.client.aio.subscriber import Subscriber, to_topic_objects, transaction_source_for
from logeion.client.consumer import handout, joining
from logeion.client.consumer.member import LAST_COMMIT_S
from logeion.client.errors import ClosedError, DeadlineError
from logeion.client.finished_list import Subject, parse_list
from logeion.client.positions import TopicPartition
from logeion.client.topics import DecodeError, Topic
from logeion.wire import apis
from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    IllegalGenerationError,
    RebalanceInProgressError,
    UnknownMemberIdError,
)
from tests.client.fakes import FakeCluster, FakeLetters
from tests.harness.skipping_clock import SkippingLoop
from tests.sim.outputs import SEND_WARNINGS, Outbox, Output, Refused, flush_and_go_on, has_sends
from tests.sim.world.client_loop import _Future, _Task
from tests.sim.world.engine import Violated

PARTITIONS, RECORDS, TOPIC_ID = 3, 16, "a".ljust(32)
# Slow work takes longer than a session, and far less than max_poll_interval_ms.
SESSION_MS, HEARTBEAT_MS, SLOW_S = 6_000, 2_000, 8.0
CLASSIC = {"session_timeout_ms": SESSION_MS, "heartbeat_interval_ms": HEARTBEAT_MS}
PROTOCOLS = {
    "eager": CLASSIC,
    "cooperative": CLASSIC | {"partition_assignment_strategy": ["cooperative-sticky"]},
    "consumer": {"group_protocol": "consumer"},
}
POLICIES = [None, "raise", "skip", "dead-letter:dead"]  # None: a topic of bytes, and only the plain ways to read
PIECES = [1, 2000, 2000, 3, 2000]  # the small pieces end inside batches
# What else happens in a seed. "mixed": some members have safe=True, and some use ``run``. The outages include that.
TROUBLES = [None, "mixed", None, "cut", None, None, "standstill", "cut", None, "mixed", None]
# The warnings that each of these explains.
WARNINGS = {
    "mixed": "holds up its partition",
    "standstill": "holds up its partition|hands out no records",
    "cut": "holds up its partition|hands out no records|lost its partitions|will be read again|was closed, and",
}
NODE: Any = SimpleNamespace(config=SimpleNamespace(limits=SimpleNamespace(partitions=1000)))
EXCHANGE: Any = SimpleNamespace(
    header=SimpleNamespace(api_version=9, client_id="c"),
    connection=SimpleNamespace(
        peer=("host", 1),
        rights=SimpleNamespace(principal=""),
        missing_topics={},
        cluster=SimpleNamespace(image=SimpleNamespace(topic=lambda name: name)),
        clients=SimpleNamespace(refused=SimpleNamespace(record_refusal=lambda *refusal, **names: None)),
    ),
)


class _Loop(SkippingLoop):
    """Numbers its futures, so that a seed can be replayed."""

    def __init__(self) -> None:
        self.numbers = itertools.count()
        super().__init__()

    def create_future(self) -> Any:
        return _Future(loop=self)

    def create_task(self, coroutine: Any, **options: Any) -> Any:
        return _Task(coroutine, loop=self, **options)


class Coordinator:
    """The group's machine, as the gateway's handlers ask it."""

    def __init__(self) -> None:
        settings = GroupsSection(consumer_session_timeout_ms=SESSION_MS, consumer_heartbeat_interval_ms=HEARTBEAT_MS)
        self.machine = GroupMachine("g", settings)
        self.machine.topics = {"a": (TOPIC_ID, PARTITIONS)}
        self._tokens = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self.down_until = self._lost_s = 0.0

    def stand_still(self, duration_s: float) -> None:
        """As in a restart: no request is answered, and no session ends."""
        self._lost_s += duration_s
        self.down_until = clock.now() + duration_s

    async def call_coordinator(self, _: str, message: Any, *__: object) -> Any:
        if clock.now() < self.down_until:
            await asyncio.sleep(self.down_until - clock.now())
        token = next(self._tokens)
        answer = self._waiting[token] = asyncio.get_running_loop().create_future()
        self._follow(self.machine.handle(token, message, Now(clock.now() - self._lost_s, 0), f"member-{token}"))
        return await answer

    def tick(self) -> None:
        if clock.now() >= self.down_until:
            self._follow(self.machine.on_timer(Now(clock.now() - self._lost_s, 0)))
        clock.call_later(1.0, self.tick)

    def _follow(self, step: Step) -> None:
        for token, reply in step.replies:
            self._waiting.pop(token).set_result(reply)


def commit_message(generation: int, member_id: str, offsets: dict[int, int]) -> m.CommitOffsets:
    """The coordinator needs the partitions: it accepts an old epoch only for those that the member has held since."""
    rows = [
        m.OffsetToCommit(topic="a", topic_id=TOPIC_ID, topic_partitions=PARTITIONS, partition=partition, offset=offset)
        for partition, offset in offsets.items()
    ]
    return m.CommitOffsets(group="g", generation=generation, member_id=member_id, offsets=rows)


class Network(FakeCluster):
    """One member's connections. Each answers in order, and a request that was given up still arrives."""

    def __init__(self, world: World) -> None:
        super().__init__(a=PARTITIONS)
        self.world, self.logs, self.committed = world, world.log.logs, world.log.committed
        self.committed_metadata, self.committed_epochs = world.log.committed_metadata, world.log.committed_epochs
        self.epochs, self.epoch = world.log.epochs, world.log.epoch
        self._lines: dict[str, asyncio.Lock] = {}
        self.left = False  # whether the request to leave the group is sent
        self.cut_until = 0.0
        self._member_id = ""

    def check_session(self) -> None:
        """Call this when the member gets a record."""
        if self._member_id not in self.world.coordinator.machine.membership.members:
            self.world.violated("a member gets a record after the coordinator has removed it")

    async def _wait_out_cut(self) -> None:
        while clock.now() < self.cut_until:
            await asyncio.sleep(self.cut_until - clock.now())

    async def call(self, api_key: int, body: Any, *, purpose: str = "", **options: Any) -> Any:
        self.left |= api_key == 13 or (api_key == 68 and body.member_epoch < 0)
        self._member_id = body.member_id if api_key in (14, 68) else self._member_id
        task = asyncio.create_task(self._serve(api_key, body, purpose))
        await asyncio.wait([task])
        return task.result()

    async def _serve(self, api_key: int, body: Any, purpose: str) -> Any:
        async with self._lines.setdefault(purpose, asyncio.Lock()):
            await asyncio.sleep(self.world.random.uniform(0, self.world.latency_s))
            await self._wait_out_cut()
            answer = await self._answer(api_key, body)
            await self._wait_out_cut()
            await asyncio.sleep(self.world.random.uniform(0, self.world.latency_s))
            return answer

    async def _answer(self, api_key: int, body: Any) -> Any:
        groups: Any = self.world.coordinator
        match api_key:
            case 8:
                offsets = {row.partition_index: row.committed_offset for row in body.topics[0].partitions}
                commit = commit_message(body.generation_id_or_member_epoch, body.member_id, offsets)
                self.codes[8] = [(await groups.call_coordinator("g", commit)).code]
                if self.world.policy and self.world.random.random() < 0.1:
                    self.codes[8] = [CoordinatorLoadInProgressError.code]
                answer = self._commit(body, False)
                self.world.check_commits()
                return answer
            case 11:
                return await membership.join_group(NODE, groups, EXCHANGE, body)
            case 12:
                return await membership.handle_heartbeat(groups, EXCHANGE, body)
            case 13:
                return await membership.leave_group(NODE, groups, EXCHANGE, body)
            case 14:
                return await membership.sync_group(NODE, groups, EXCHANGE, body)
            case 68:
                return await membership.consumer_group_heartbeat(NODE, groups, EXCHANGE, body)
        answer = await super().call(api_key, body)
        if isinstance(answer, apis.FetchResponse) and not answer.responses:
            await asyncio.sleep(3.0)
        return answer


class DeadLetters(FakeLetters):
    """Stands for a consumer's ``LetterWriter``."""

    def __init__(self, network: Network, _: str) -> None:
        self.world = network.world

    async def prepare(self, *_: object, **__: object) -> None: ...

    async def write(self, _: str, where: TopicPartition, fetched: Any, *__: object, **___: object) -> None:
        await asyncio.sleep(self.world.random.uniform(0, 0.6))
        self.world.worked.add((where.partition, fetched.offset))


def places_of(records: list[Any]) -> list[tuple[int, int]]:
    return [(record.partition, record.offset) for record in records]


class ProgramError(Exception):
    """The program's work on a record has failed."""


class Program:
    """One member. It commits automatically, in ``on_revoked``, batch by batch, or in transactions."""

    def __init__(self, world: World) -> None:
        self.world, self.random = world, world.random
        self.automatic = self.random.random() < 0.6
        self.commits_in_callbacks = not self.automatic or self.random.random() < 0.5
        ways = [self.iterate, self.in_batches, self.poll]
        read = self.random.choice([*ways, self.impatiently, self.one_batch_ahead] if world.policy else ways)
        self.transactional = bool(world.policy) and read != self.one_batch_ahead and self.random.random() < 0.3
        if self.transactional or read == self.one_batch_ahead:
            self.automatic = self.commits_in_callbacks = False
        safe = {} if world.trouble and self.random.random() < 0.7 else {"safe": False}
        if world.trouble and world.policy != "raise" and self.random.random() < 0.4:  # handler_world.py has that
            read, self.transactional = self.in_handlers, False
        self.revocations = 0
        self.paused = False
        self.outbox = Outbox(world.sends, world.latency_s, self.excuse_repeats) if world.sends else None
        self.outputs: dict[Output, list[tuple[int, int]]] = {}  # with their inputs, while they may cause repeats
        self.finished: set[tuple[int, int]] = set()
        self.network = Network(world)
        self.consumer: Subscriber[Any, Any] = Subscriber(
            self.network,
            to_topic_objects([Topic("a", value=int, on_decode_error=world.policy) if world.policy else "a"]),
            group_id="g",
            auto_offset_reset="earliest",
            enable_auto_commit=self.automatic,
            on_assigned=self.on_assigned,
            on_revoked=self.on_revoked,
            **PROTOCOLS[world.protocol],
            **safe,
        )
        self.task = asyncio.create_task(self.run(read))

    async def on_assigned(self, _: list[TopicPartition]) -> None:
        await self.take_time(self.world.slow_callbacks)

    async def on_revoked(self, _: list[TopicPartition]) -> None:
        await self.take_time(self.world.slow_callbacks)
        if self.commits_in_callbacks:
            with contextlib.suppress(*self.world.refusals):
                await self.consumer.commit()
        self.revocations += 1

    async def take_time(self, chance_of_slow: float) -> None:
        slow = not self.world.calm and self.random.random() < chance_of_slow
        await asyncio.sleep(SLOW_S if slow else self.random.uniform(0, 0.3))
        if clock.now() < self.network.cut_until:
            await asyncio.sleep(2.0)  # so that its fetched records outlast its session

    async def run(self, read: Any) -> None:
        with contextlib.suppress(ProgramError, ClosedError):
            async with contextlib.AsyncExitStack() as stack:
                # Handlers need their producers until the consumer is closed. A loop may close them in either order.
                parts = [self.outbox, self.consumer] if self.outbox else [self.consumer]
                is_reversed = self.outbox and read != self.in_handlers and self.world.chance(0.3)
                for part in reversed(parts) if is_reversed else parts:
                    await stack.enter_async_context(part)
                while not self.consumer.closing.begun:
                    try:
                        await read()
                    except Refused, DeadlineError:
                        if not self.outputs:
                            self.world.violated("a program gets the error of a send that is reported already")
                        self.excuse_repeats(has_asked=True)
                        if self.world.chance(0.3) and not self.world.calm:
                            return
                    except ProgramError:
                        if read not in (self.iterate, self.in_batches) or not self.world.chance(0.7):
                            raise
                    except DecodeError as error:
                        self.world.worked.add((error.where.partition, error.raw.offset))
                        await self.consumer.seek(error.where, error.raw.offset + 1)
                        # After a seek, a send holds up the partition's earlier records too.
                        for output, inputs in self.outputs.items():
                            self.outputs[output] = [(its, at * (its != error.where.partition)) for its, at in inputs]

    async def iterate(self) -> None:
        async for record in self.consumer:
            if self.breaks([record]):
                break
            await self.work([record])

    async def in_handlers(self) -> None:
        """Without automatic commits, each handler commits."""

        async def handle(record: Any) -> None:
            self.check_new([record])
            await self.take_time(0.05)
            # The failures and stalls of a handler's sends are in handler_world.py.
            outputs = self.outbox.draw_sends(0.0, 0.0) if self.outbox else []
            if not self.automatic:
                with contextlib.suppress(*self.world.refusals):
                    await self.consumer.commit()
            self.world.add_work(places_of([record]), outputs)
            self.world.finished.update(places_of([record]))

        await self.consumer.run(handle, concurrency=1)

    async def in_batches(self) -> None:
        async for batch in self.consumer.batches(max_records=3, max_wait=0.5):
            if self.breaks(batch):
                break
            await self.work(batch)

    async def impatiently(self) -> None:
        """Pauses while a batch is gathered, and cancels the call if it takes long."""
        while True:
            call = asyncio.create_task(self.consumer.batch(5, 1.0))
            try:
                for step in (self.consumer.pause, self.consumer.resume):
                    await asyncio.wait([call], timeout=5.0 if self.world.calm else self.random.uniform(0, 1.0))
                    if not self.world.calm and not self.consumer.closing.begun and self.random.random() < 0.5:
                        await step()
            finally:
                call.cancel()
                await asyncio.gather(call, return_exceptions=True)
            await self.consumer.resume()
            if not call.cancelled():
                await self.work(call.result())

    async def one_batch_ahead(self) -> None:
        """Reads the next batch before it works on the last one, and commits each batch by itself."""
        batch, revocations = None, 0
        while True:
            earlier, then, batch = batch, revocations, None
            with contextlib.suppress(*((TimeoutError, DecodeError) if earlier else ())):  # a DecodeError comes again
                async with asyncio.timeout(2.0 if earlier else None):
                    batch, revocations = await self.consumer.batch(3, 0.5), self.revocations
                self.check_new(batch)
            if earlier:
                await self.process()
                self.world.add_work(places_of(earlier), await self.send(places_of(earlier)))
                # A close by another task waits for earlier commits. The coordinator refuses one after the leave.
                too_late = [UnknownMemberIdError] if self.consumer.closing.begun and self.network.left else []
                # A commit that has waited too long for a send takes no record back, so the program keeps its batch.
                stalled = [DeadlineError] if self.outputs else []
                with contextlib.suppress(
                    IllegalGenerationError, RebalanceInProgressError, *too_late, *stalled, *self.world.refusals
                ):
                    await self.commit(earlier.commit)
                    if self.revocations == then and not self.consumer.closing.begun:
                        self.world.check_committed(places_of(earlier), "their batch's commit")

    async def poll(self) -> None:
        """The steps of the blocking ``poll``."""
        self.consumer._unfinished.on_poll()
        while True:
            if (record := self.consumer.take()) is not None:
                if self.paused:
                    self.world.violated("a paused consumer got a record")
                await self.work([record])
                continue
            if self.paused != (wanted := not self.world.calm and self.random.random() < (0.8 if self.paused else 0.1)):
                self.paused = wanted
                await (self.consumer.pause() if wanted else self.consumer.resume())
            began = clock.now()
            await self.consumer.fill(1.0)
            if clock.now() - began > 1.1:
                self.world.violated("a read has outlasted its timeout")

    def check_new(self, records: list[Any]) -> None:
        if records:
            self.network.check_session()
            self.excuse_repeats(has_asked=True)
        self.world.excuse_repeats()
        if self.world.trouble != "cut" and (again := self.world.finished.intersection(places_of(records))):
            self.world.violated(f"finished records are repeated: {sorted(again)}")

    def breaks(self, records: list[Any]) -> bool:
        """Whether the loop is left with these records, which the next loop must then get."""
        if self.world.calm or not self.world.chance(0.05):
            return False
        self.check_new(records)
        return True

    async def send(self, places: list[tuple[int, int]]) -> list[Output]:
        """The sends for these records. The program may look at them, or flush."""
        world = self.world
        if self.outbox is None:
            return []
        if self.consumer.closing.begun:  # its sends would count for the other members, which share its process
            raise ProgramError
        outputs = self.outbox.draw_sends(*((0.0, 0.0) if world.calm else world.send_troubles))
        self.outputs |= dict.fromkeys(outputs, places)
        for output in outputs:
            if world.chance(0.2):
                await self.outbox.look_at(output)
            elif world.chance(0.1):
                await flush_and_go_on(output.producer, list(self.outputs))
        return outputs

    def excuse_repeats(self, *, has_asked: bool = False) -> None:
        """A send holds up its inputs and those behind them. Without automatic commits it holds up all records.

        ``has_asked``: the program has come back from its consumer, which has dealt with the earlier failures.
        """
        committed = self.world.log.committed
        for output, inputs in list(self.outputs.items()):
            if output.explains_repeats:
                self.world.finished -= {
                    (partition, offset)
                    for partition, offset in self.finished
                    if offset >= committed.get(TopicPartition("a", partition), 0)
                    and (not self.automatic or any(its == partition and at <= offset for its, at in inputs))
                }
            if has_asked and output.done_at < clock.now() - 0.001:
                del self.outputs[output]

    async def process(self) -> None:
        await self.take_time(0.05)
        if not self.world.calm and self.random.random() < 0.04:
            raise ProgramError

    async def work(self, records: list[Any]) -> None:
        self.check_new(records)
        places = places_of(records)
        if self.transactional:
            return await self.transact(places)
        await self.process()
        outputs = await self.send(places)
        if not self.consumer.closing.begun:  # a close by another task leaves the current record unfinished
            self.world.finished.update(places)
            self.finished.update(places)
        self.world.add_work(places, outputs)
        if self.world.policy and not self.consumer.closing.begun and self.random.random() < 0.2:
            with contextlib.suppress(IllegalGenerationError, RebalanceInProgressError, *self.world.refusals):
                await self.commit(self.consumer.commit)
                self.world.check_committed(places, "commit()")

    async def commit(self, commit: Callable[[], Awaitable[None]]) -> None:
        """A close by another task does not wait long for a commit whose sends stall."""
        began = clock.now()
        try:
            await commit()
        except UnknownMemberIdError:
            if self.network.left and any(output.done_at > began + LAST_COMMIT_S for output in self.outputs):
                raise ProgramError from None
            raise

    async def transact(self, places: list[tuple[int, int]]) -> None:
        """The consumer's steps in ``producer.transaction(consumer)``. The work counts only if that is committed."""
        source, world = transaction_source_for(self.consumer), self.world
        await self.process()
        outputs = await self.send(places)  # beside the transaction
        if not world.calm and self.random.random() < 0.2:
            return await source.rewind_to_committed()
        try:
            await source.wait_for_other_sends()
            member, offsets = source.group_identity, source.collect_offsets_to_commit()
        except IllegalGenerationError, Refused:
            return await source.rewind_to_committed()
        await asyncio.sleep(self.random.uniform(0, world.latency_s))
        commit = commit_message(member.generation, member.member_id, {tp[1]: at.offset for tp, at in offsets.items()})
        if (await world.coordinator.call_coordinator("g", commit)).code:
            return await source.rewind_to_committed()
        world.add_work(places, outputs)
        world.finished.update(places)
        world.log.committed.update({tp: at.offset for tp, at in offsets.items()})
        world.check_commits()
        world.check_committed(places, "their transaction")
        await asyncio.sleep(self.random.uniform(0, world.latency_s))
        source.on_offsets_committed()


class World(logging.Handler):
    def __init__(self, seed: int) -> None:
        super().__init__(logging.WARNING)
        self.random = random.Random(seed)
        self.protocol = list(PROTOCOLS)[seed % len(PROTOCOLS)]
        self.policy = POLICIES[seed % len(POLICIES)]
        self.bad: dict[bytes, tuple[int, int]] = {}  # by value
        self.highest: dict[TopicPartition, int] = {}
        self.latency_s = self.random.choice([0.002, 0.05, 0.15])
        self.slow_callbacks = self.random.choice([0.0, 0.0, 0.3])
        self.log, self.coordinator = FakeCluster(a=PARTITIONS), Coordinator()
        self.finished: set[tuple[int, int]] = set()
        self.worked: set[tuple[int, int]] = set()
        self.violations: list[str] = []
        self.calm = False
        self.trouble = TROUBLES[seed % len(TROUBLES)] if type(self) is World else None
        self.refusals = (IllegalGenerationError, UnknownMemberIdError) if self.trouble == "cut" else ()
        self.programs: list[Any] = []
        self.sends = random.Random(f"sends {seed}") if has_sends(seed) else None
        # The chances that a send is refused, and that it stalls.
        self.send_troubles = (self.sends.choice([0, 0.1]), self.sends.choice([0, 0.1])) if self.sends else (0, 0)
        self._doubtful: list[tuple[list[tuple[int, int]], list[Output]]] = []

    def chance(self, chance: float) -> bool:
        """Never true in a seed without sends."""
        return self.sends is not None and self.sends.random() < chance

    def add_work(self, places: list[tuple[int, int]], outputs: list[Output]) -> None:
        """These records count as ``worked`` once their outputs are safe."""
        self._doubtful.append((places, outputs))
        self.settle_work()

    def settle_work(self) -> None:
        doubtful, self._doubtful = self._doubtful, []
        for places, outputs in doubtful:
            if all(output.is_safe for output in outputs):
                self.worked.update(places)
            else:
                self._doubtful.append((places, outputs))

    def excuse_repeats(self) -> None:
        for program in self.programs:
            program.excuse_repeats()

    def violated(self, what: str) -> None:
        self.violations.append(f"{self.protocol}, at {clock.now():.2f} s: {what}")

    def emit(self, record: logging.LogRecord) -> None:
        # Only seeds with a trouble have members with safe=True, whose ``run`` logs its dead letters.
        if self.trouble and re.search(
            "is now a dead letter|have become dead letters|group letters", record.getMessage()
        ):
            return
        if "has waited 10 s for the other members" in record.getMessage():
            return
        if self.sends and re.search(SEND_WARNINGS, record.getMessage()):
            return
        if clock.now() < self.coordinator.down_until and "will be read again" in record.getMessage():
            ends = {tp.partition: end for tp, end in self.log.committed.items()}
            self.finished = {place for place in self.finished if place[1] < ends.get(place[0], 0)}
            return
        if self.trouble not in WARNINGS or not re.search(WARNINGS[self.trouble], record.getMessage()):
            self.violated(f"a warning: {record.getMessage()}")

    def check_commits(self) -> None:
        self.settle_work()
        for tp, end in self.log.committed.items():
            if skipped := [offset for offset in range(end) if (tp.partition, offset) not in self.worked]:
                self.violated(f"unfinished records are committed: {skipped} of partition {tp.partition}")
            if end < self.highest.get(tp, 0):
                self.violated(f"the commit of partition {tp.partition} goes back from {self.highest[tp]} to {end}")
            self.highest[tp] = end

    def listed_offsets(self, tp: TopicPartition, epoch_of: Callable[[int], int]) -> set[int]:
        """Those that the group's commit calls finished beyond its offset, if the log has records of these epochs."""
        start = self.log.committed[tp]
        listed = parse_list(self.log.committed_metadata.get(tp, ""), Subject(None, "g", TOPIC_ID, tp.partition, start))
        if listed is None:
            return set()
        offsets = set(range(start, min(listed.end, self.log.end(tp)))).difference(listed.unfinished)
        return {offset for offset in offsets if listed.epoch_at(offset) == epoch_of(offset)}

    def check_committed(self, places: Iterable[tuple[int, int]], after: str) -> None:
        ends = {tp.partition: end for tp, end in self.log.committed.items()}
        if self.trouble != "cut" and (left := sorted(place for place in places if place[1] >= ends.get(place[0], 0))):
            self.violated(f"finished records are not committed after {after}: {left}")

    def value(self, partition: int, offset: int) -> bytes:
        if not self.policy or self.random.random() > 0.2:
            return b"1"
        self.bad[value := b"bad %d" % len(self.bad)] = partition, offset
        if self.policy == "skip":
            self.worked.add((partition, offset))
        return value

    async def make_outage(self, alive: list[Program]) -> None:
        self.calm = self.trouble == "standstill"  # a program that ends in it could not commit
        await asyncio.gather(*[program.consumer.close() for program in alive if program.consumer.closing.begun])
        duration_s = self.random.uniform(0.8, 2.5) * SESSION_MS / 1000
        if self.trouble == "cut":
            self.random.choice(alive).network.cut_until = clock.now() + duration_s
        else:
            self.coordinator.stand_still(duration_s)
        await asyncio.sleep(duration_s + 1.0)
        self.calm = False

    async def run(self) -> None:
        self.coordinator.tick()
        programs, closers = self.programs, []
        programs.append(Program(self))
        for offset in range(0, RECORDS, 2):
            for partition in range(PARTITIONS):
                self.log.write("a", partition, [self.value(partition, offset), self.value(partition, offset + 1)])
            await asyncio.sleep(self.random.uniform(0, self.random.choice([0.5, 6.0])))
            alive = [program for program in programs if not program.task.done()]
            if alive and self.trouble in ("cut", "standstill") and self.random.random() < 0.3:
                await self.make_outage(alive)
                continue
            act = self.random.choice(["join", "join", "cancel", "close"]) if alive else "join"
            if act == "join":
                programs.append(Program(self))
            elif act == "close":
                closers.append(asyncio.create_task(self.random.choice(alive).consumer.close()))
            elif not (program := self.random.choice(alive)).consumer.closing.begun:
                program.task.cancel()
        self.calm = True
        programs.append(Program(self))
        until = clock.now() + 120
        while len(self.worked) < PARTITIONS * RECORDS and not self.violations:
            await asyncio.sleep(1.0)
            self.settle_work()
            if clock.now() > until:
                self.violated(f"only {len(self.worked)} records are finished")
        for program in programs:
            await program.consumer.close()
        for task in [*closers, *(program.task for program in programs)]:
            with contextlib.suppress(asyncio.CancelledError):
                await task
        self.excuse_repeats()
        self.check_committed(self.finished, "the last close")


def run_seed(seed: int, kind: type[World] = World) -> None:
    """Raises Violated."""
    world, logger = kind(seed), logging.getLogger("logeion.client")
    ids = SimpleNamespace(uuid4=lambda: f"{world.random.getrandbits(64):x}")
    with (
        asyncio.Runner(loop_factory=_Loop) as runner,
        mock.patch.object(clock, "now", runner.get_loop().time),
        mock.patch.object(answers, "PIECE_RECORDS", PIECES[seed % len(PIECES)]),
        mock.patch.object(positions, "DEFERRED_RECORDS_MIN", 1 if seed % 7 < 4 else 16),
        mock.patch.object(handout, "RUN", 1 + seed % 3),
        mock.patch.object(joining, "uuid", ids),
        mock.patch.object(subscriber, "LetterWriter", DeadLetters),
        mock.patch.dict(work.loops, clear=True),
        mock.patch.object(logger, "handlers", [world]),
        contextlib.ExitStack() as stack,
    ):
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable(logging.INFO)  # the judge reads the warnings, which a fixture of pytest silences
        try:
            runner.run(world.run())
        except Exception as error:
            world.violated(f"a program has got {error!r}")
        violations = list(world.violations)
    if violations:
        raise Violated(f"seed {seed}, {violations[0]}")


def find_violation(run: Callable[[int], None], seed: int) -> str:
    try:
        run(seed)
    except Violated as violation:
        return str(violation)
    return ""


def main(run: Callable[[int], None] = run_seed, description: str | None = __doc__) -> int:
    options = argparse.ArgumentParser(description=description)
    options.add_argument("--seeds", type=int, default=2000)
    options.add_argument("--start", type=int, default=0)
    options.add_argument("--jobs", type=int, default=1)
    chosen, failed = options.parse_args(), 0
    with ProcessPoolExecutor(chosen.jobs) as pool:
        for violation in pool.map(partial(find_violation, run), range(chosen.start, chosen.start + chosen.seeds)):
            if violation:
                failed += 1
                print(violation, flush=True)
    print(f"{failed} of {chosen.seeds} seeds failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
