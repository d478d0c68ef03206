"""What readers see follows each change of a log, also if no append follows that change.

Seeded steps change a partition of two replicas. After each one, new readers fetch it through the Gateways of the leader
and of the follower. They must get exactly what that replica holds. ``LOGEION_QUIET_SEEDS=200`` tries more seeds.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any
from unittest.mock import Mock, patch

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.records.empty_batches import NO_EMPTY_BATCHES_UNTIL
from logeion.actors.partition.transactions import Transactions
from logeion.log.log import Log
from logeion.wire import apis
from logeion.wire.batch import BatchHeader, iter_headers
from logeion.wire.records import Record, build_batch, decode_batch_records
from tests.sim.cluster_world import ClusterWorld
from tests.sim.test_scenarios_tiering import APART, TieringStage
from tests.sim.tiering_clients import Visitor
from tests.sim.tiering_faults import TieringFaults
from tests.sim.tiering_world import Plan
from tests.sim.transaction_clients import FETCH
from tests.sim.world.replicas import LogProcess, PartitionProcess
from tests.sim.world.world import TOPIC

pytestmark = pytest.mark.second_tier

SEEDS, STEPS = int(os.environ.get("LOGEION_QUIET_SEEDS", "6")), 40
IDEMPOTENT = 7
COMPACTED = {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "500"}

# Key and value by offset.
Records = dict[int, tuple[bytes | None, bytes | None]]


def read_batches(data: bytes) -> Iterator[tuple[BatchHeader, Records]]:
    for at, header in iter_headers(data):
        batch = memoryview(data)[at : at + header.size]
        records = [] if header.is_control else decode_batch_records(batch, header, max_bytes=1 << 20)
        yield header, {record.offset: (record.key, record.value) for record in records}


class QuietStage(TieringStage):
    """Its steps leave the partition at rest. It plays the producers and their coordinator itself."""

    def __init__(self, seed: int, configs: dict[str, str]) -> None:
        self.configs, self.chance = configs, random.Random(seed)
        super().__init__(seed=seed, **APART)
        self.written: Records = {}
        self.aborted: set[int] = set()
        # The offsets of each producer's open transaction.
        self.open: dict[int, list[int]] = {}
        self.sequences: dict[int, int] = {}

    def boot(self) -> None:
        """The partition begins empty."""
        self.faults = TieringFaults(self, until=0.0)
        ClusterWorld.boot(self)

    def _create(self, topic: m.TopicToCreate, *, internal: bool = False) -> None:
        with patch.object(Plan, "configs", self.configs):
            super()._create(topic, internal=internal)

    def replicas(self) -> list[LogProcess]:
        return [self.leader(), *map(self.follower, self.followers())]

    def rest(self) -> None:
        def is_at_rest() -> bool:
            replicas = self.replicas()
            offsets = {
                offset for replica in replicas for offset in (replica.log.high_watermark, replica.log.end_offset)
            }
            upkeeps = [replica.shell.serving.upkeep for replica in replicas]
            busy = any(upkeep.compaction.is_running or upkeep.jobs.has_jobs for upkeep in upkeeps)
            return len(self.isr) == 2 and len(offsets) == 1 and not busy

        self.pause(0.05)
        self.wait(is_at_rest, "the partition does not come to rest")

    # Steps

    def make_batch(self, producer: int, count: int) -> bytes:
        """Tombstones get a delete horizon in a compaction, which lengthens each record of their batch."""
        chance, sequence = self.chance, self.sequences.get(producer, 0)
        self.sequences[producer] = sequence + count
        records = [
            Record(at, self.now_ms, b"%d" % chance.randrange(3 * count**2), chance.choice((None, chance.randbytes(3))))
            for at in range(count)
        ]
        known = {"producer_id": producer, "producer_epoch": 0, "base_sequence": sequence} if producer >= 0 else {}
        return bytes(build_batch(records, transactional=producer > IDEMPOTENT, **known))

    def put(self, producer: int = -1, count: int = 0) -> list[int]:
        batch = self.make_batch(producer, count or self.chance.choice((1, 20)))
        answer = self.append(self.leader(), -1, batch)
        assert isinstance(answer, m.Appended), answer
        [(_, records)] = read_batches(batch)
        self.written |= {answer.base_offset + delta: record for delta, record in records.items()}
        return [answer.base_offset + delta for delta in records]

    def put_idempotent(self) -> None:
        for _ in range(6):
            self.put(IDEMPOTENT, 1)

    def open_transaction(self) -> None:
        producer = max([IDEMPOTENT, *self.sequences]) + 1
        self.open[producer] = self.put(producer)

    def end_transactions(self) -> None:
        while self.open:
            (producer, offsets), commit, leader = self.open.popitem(), self.chance.random() < 0.5, self.leader()
            marker = m.WriteMarker(
                epoch=leader.machine.epoch,
                producer_id=producer,
                producer_epoch=0,
                commit=commit,
                coordinator_epoch=0,
                timeout_ms=700,
            )
            answer = self.ask(leader, marker)
            assert isinstance(answer, m.Appended), answer
            if not commit:
                self.aborted.update(offsets)

    def on_replicas(self, act: Callable[[Any], object]) -> None:
        """Each replica rolls and compacts in its own time."""
        for replica in self.chance.sample(self.replicas(), self.chance.choice((1, 2, 2))):
            replica.run(act, replica.shell.serving)

    def roll(self) -> None:
        self.on_replicas(lambda service: (service.log.roll(), service.syncer.sync_in_background()))

    def compact(self) -> None:
        self.on_replicas(lambda service: service.upkeep.compaction.start_now())

    def roll_and_compact(self) -> None:
        """As ``max.compaction.lag.ms`` does."""
        self.roll()
        self.rest()
        self.compact()

    def trim(self) -> None:
        log, visitor = self.leader().log, Visitor(self, self.key)
        offset = self.chance.randint(log.start_offset, log.last_stable_offset)
        self.do(visitor, visitor.delete_before(offset))
        self.wait(lambda: all(replica.log.start_offset >= offset for replica in self.replicas()), "no trim")

    def truncate(self) -> None:
        """The leader is cut off with a record of its own, and returns as a follower."""
        old, [other] = self.leader(), self.followers()
        self.isolate(old.host)
        assert isinstance(self.append(old, 0, self.make_batch(-1, 1)), m.Appended)
        self.wait(lambda: self.leads(other))
        self.network.heal()
        self.wait(lambda: len(self.isr) == 2)

    def let_time_pass(self) -> None:
        """Tombstones expire, and tiered segments leave the disks."""
        self.pause(1.0)

    # Readers

    def held_records(self, log: Log, committed: bool) -> Records:
        """What the replica's files have, behind what only the store has."""
        held = {offset: record for offset, record in self.written.items() if offset < log.local_start_offset}
        for segment in log.segments.values():
            for _, records in read_batches(segment.read(0, segment.size)):
                held |= records
        assert held.items() <= self.written.items()
        unstable = min((offsets[0] for offsets in self.open.values()), default=log.end_offset)
        return {
            offset: record
            for offset, record in held.items()
            if offset >= log.start_offset and not (committed and (offset in self.aborted or offset >= unstable))
        }

    def check_readers(self) -> None:
        for replica in self.replicas():
            for committed in (False, True):
                version = self.chance.choice((NO_EMPTY_BATCHES_UNTIL, 11)) if replica is self.leader() else 11
                reader = Reader(self, replica, version, committed, self.chance.choice((1, 300, 1 << 20)))
                self.do(reader, reader.read_to_end())
                self.rest()
                held = self.held_records(replica.log, committed)
                assert reader.records == {offset: held[offset] for offset in held if offset >= reader.start}


class Reader(Visitor):
    """Reads one replica once. A follower serves only its local records."""

    def __init__(self, stage: QuietStage, replica: LogProcess, version: int, committed: bool, size: int) -> None:
        super().__init__(stage, stage.key)
        self.stage, self.replica, self.version, self.committed, self.size = stage, replica, version, committed, size
        self.follower = None if isinstance(replica, PartitionProcess) else replica.host
        self.records: Records = {}
        self.start = 0

    async def read_to_end(self) -> None:
        log, follower = self.replica.log, self.follower
        position, end = 0, log.last_stable_offset if self.committed else log.high_watermark
        for _ in range(200):
            if position < (start := log.local_start_offset if follower else log.start_offset):
                position, self.start, self.records = start, start, {}
            if position >= end:
                return
            self.follower = follower
            position = max(position, await self.fetch_records(position, end))
        raise AssertionError(f"a reader of {self.replica.name} stays at {position}, before {end}")

    async def fetch_records(self, position: int, end: int) -> int:
        asked = apis.FetchPartition(partition=0, fetch_offset=position, partition_max_bytes=self.size)
        request = apis.FetchRequest(
            max_wait_ms=20,
            min_bytes=1,
            isolation_level=int(self.committed),
            topics=[apis.FetchTopic(topic=TOPIC, partitions=[asked])],
            rack_id=f"rack-{self.follower}" if self.follower else "",
        )
        answer = await self._try(FETCH, self.version, request)
        if answer is None or (result := answer.responses[0].partitions[0]).error_code:
            await self._go_back()
            return position
        listed, dropping = (
            sorted((row.first_offset, row.producer_id) for row in result.aborted_transactions or []),
            set(),
        )
        reached = position
        for header, records in read_batches(bytes(result.records or b"")):
            assert header.count or self.version > NO_EMPTY_BATCHES_UNTIL or header.next_offset >= end
            while listed and listed[0][0] < header.next_offset:
                dropping.add(listed.pop(0)[1])
            if header.producer_id not in dropping:
                self.records |= {offset: record for offset, record in records.items() if offset >= position}
            reached = header.next_offset
        return reached


@contextmanager
def quiet_stage(seed: int, configs: dict[str, str]) -> Iterator[QuietStage]:
    with ExitStack() as stack:
        stack.enter_context(QuietStage.patched())
        stage = stack.enter_context(closing(QuietStage(seed, configs)))
        # No coordinator knows of these transactions.
        stack.enter_context(patch.object(Transactions, "would_open_transaction", lambda *_: False))
        stack.enter_context(patch.object(stage.transactions, "marking", lambda *_: None))
        if configs is COMPACTED:
            # The judge of this world knows no compaction.
            stack.enter_context(patch.object(LogProcess, "look_again", lambda _: None))
            stack.enter_context(patch.object(PartitionProcess, "_answers", lambda *_: None))
            stack.enter_context(patch.object(stage.judge, "trimming", lambda *_: None))
            stage.power_judge.rate = 0.0
        yield stage
        assert stage.crashes == []


@pytest.mark.sparse("release")
@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.parametrize("kind", ["compacted", "tiered"])
def test_a_new_reader_gets_what_the_log_holds_after_each_step(kind: str, seed: int) -> None:
    with quiet_stage(seed, COMPACTED if kind == "compacted" else Plan(local_bytes=-1).configs) as stage:
        weights = {
            stage.put: 4,
            stage.put_idempotent: 1,
            stage.open_transaction: 1,
            stage.end_transactions: 2,
            stage.roll: 2,
            stage.compact: 2 if kind == "compacted" else 0,
            stage.roll_and_compact: 5 if kind == "compacted" else 0,
            stage.trim: 1,
            stage.truncate: 1,
            stage.let_time_pass: 1 if kind == "compacted" else 3,
        }
        for step in stage.chance.choices(list(weights), list(weights.values()), k=STEPS):
            stage.note(step.__name__)
            step()
            stage.rest()
            stage.check_readers()


def test_the_empty_batches_of_a_log_that_was_compacted_are_skipped_in_the_store_too() -> None:
    with quiet_stage(0, COMPACTED) as stage, patch.object(stage.bucket, "_watcher", Mock()):
        for producer in range(1, IDEMPOTENT):
            for _ in range(5):
                stage.put(producer, 1)
        stage.put()
        leader = stage.leader()
        service, log = leader.shell.serving, leader.log
        leader.run(log.roll)
        for _ in range(2):
            leader.run(service.upkeep.compaction.start_now)
            stage.rest()
        first = log.segments[0]
        assert "00" in "".join(str(header.count) for header, _ in read_batches(first.read(0, first.size)))
        held = stage.held_records(log, committed=False)
        for key, value in {"cleanup.policy": "delete", **Plan(local_bytes=-1).configs}.items():
            stage.faults.configure(key, value)
            stage.pause(0.1)
        stage.wait(lambda: log.local_start_offset == log.end_offset)
        for size in (1, 1 << 20):
            reader = Reader(stage, leader, NO_EMPTY_BATCHES_UNTIL, False, size)
            stage.do(reader, reader.read_to_end())
            assert reader.records == held
