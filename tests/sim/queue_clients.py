"""The clients of a queue: producers of jobs, and workers. They speak Kafka's protocol to gateways.

Workers do not join their group, which a fetch does not need. They take too long, lose answers, and die.
"""

from __future__ import annotations

import asyncio
from itertools import groupby
from math import inf
from typing import TYPE_CHECKING, Any

from logeion.wire import apis, errors
from logeion.wire.apis import ACK_ACCEPT, ACK_GAP, ACK_REJECT, ACK_RELEASE, ACK_RENEW
from logeion.wire.codec import decode_response
from logeion.wire.records import Record, build_batch, read_records
from tests.sim.queue_judge import LATER, LATER_MS, Acknowledgement, Lock
from tests.sim.transaction_clients import PRODUCE, Caller, Producer, _produce_code
from tests.sim.world.engine import Violated
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.queue_world import QueueWorld
    from tests.sim.transaction_judge import Transaction
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.network import Port

DELETE_RECORDS, SHARE_FETCH, SHARE_ACKNOWLEDGE = 21, 78, 79
# How long an idle worker's fetch waits, and how much longer the worker waits for the answer.
IDLE_MS, ANSWER_S = 400, 0.5
# The distance in offsets between the records that fail in all attempts.
POISON_EVERY = 9
NO_LOCK = errors.InvalidRecordStateError.code


class SessionLost(Exception):
    """The connection or its session is gone."""


class Feeder(Caller):
    """A producer without an id, which also deletes records."""

    world: QueueWorld

    async def feed(self, truth: Truth, batches: int) -> None:
        for _ in range(batches):
            await self.produce(truth, self.chance.choice((1, 2, 3)))
            await asyncio.sleep(self.chance.choice((0.0, 0.0, 0.2)) * self.chance.random())
            if self.world.plan.cleaning == "deletion" and self.chance.random() < 0.3:
                await self.delete(truth, self.chance.randint(0, truth.end))

    async def produce(self, truth: Truth, records: int) -> None:
        batch = build_batch([self.world.new_record(offset) for offset in range(records)])
        data = apis.PartitionProduceData(index=truth.key[1], records=batch)
        topic = apis.TopicProduceData(name=TOPIC, partition_data=[data])
        await self.ask(
            truth, PRODUCE, 9, [apis.ProduceRequest(acks=-1, timeout_ms=900, topic_data=[topic])], _produce_code
        )

    async def delete(self, truth: Truth, offset: int) -> None:
        partition = apis.DeleteRecordsPartition(partition_index=truth.key[1], offset=offset)
        body = apis.DeleteRecordsRequest([apis.DeleteRecordsTopic(name=TOPIC, partitions=[partition])], timeout_ms=300)
        await self.ask(truth, DELETE_RECORDS, 2, [body], lambda answer: 0)


class TransactionalFeeder(Producer):
    """Its records have keys, which a compacted topic needs."""

    world: QueueWorld

    def _record(self, transaction: Transaction, truth: Truth) -> Record:
        return self.world.new_record(0)


class Worker(Caller):
    """Has one session, at the leader of ``home``. It also fetches the other partitions that this node leads."""

    world: QueueWorld

    def __init__(self, world: QueueWorld, group: str, home: Truth) -> None:
        super().__init__(world, f"worker {len(world.callers)}")
        self.group, self.home, self.member = group, home, self.name
        self.version = self.chance.choice((1, 2, 2))
        self.mode = self.chance.choice((apis.BATCH_OPTIMIZED, apis.RECORD_LIMIT)) if self.version > 1 else 0
        self.lock_s = world.plan.settings.lock_ms / 1000
        # Each job in hand, with its outcome and the time at which it is done.
        self.jobs: dict[Lock, tuple[int, float]] = {}
        self._epoch = apis.OPEN_SHARE_SESSION
        self._ports: list[Port] = []
        self._foreign: list[int] = []
        # The locks that a close of the session ends. They include those of jobs that this worker has given up.
        self._acquired: list[Lock] = []
        self._renew_at = inf

    # What a worker does by chance

    async def work(self, after_s: float) -> None:
        """Never returns."""
        await asyncio.sleep(after_s)
        pause_s = 0.02
        while True:
            try:
                await self._turn()
                pause_s = 0.02
            except SessionLost:
                if self.chance.random() < 0.7:
                    self.jobs.clear()
                await asyncio.sleep(pause_s := min(2 * pause_s, 0.3))

    async def _turn(self) -> None:
        now, draw = self.engine.time, self.chance.random()
        if self.jobs and self.world.is_faulty and draw < 0.04:
            await self._die()
        if self._epoch == apis.OPEN_SHARE_SESSION:
            # A first fetch must fix the start of a new group, even if it has no room for records.
            is_busy = self.world.plan.settings.offset_reset == "latest" and draw > 0.5
            await self.fetch({}, records=0 if is_busy else 1, wait_ms=0)
            if is_busy:
                await asyncio.sleep(self.lock_s)
            return
        done = {lock: kind for lock, (kind, done_at) in self.jobs.items() if done_at <= now}
        self.jobs = {lock: plan for lock, plan in self.jobs.items() if lock not in done}
        if self.jobs and now >= self._renew_at:
            self._renew_at = now + self.lock_s / 2
            renewals = done | dict.fromkeys(self.jobs, ACK_RENEW)
            await (self.acknowledge(renewals) if draw < 0.5 else self.fetch(renewals, wait_ms=0))
        elif done and draw < 0.3:
            await self.acknowledge(done, close=draw < 0.07)
        else:
            wait_ms = int(300 * self.lock_s) if self.jobs else IDLE_MS
            await self.fetch(done, records=self.chance.choice((1, 3, 10)), wait_ms=wait_ms)
        await asyncio.sleep(self.chance.choice((0.0, 0.0, 0.05)) * self.chance.random())

    async def _die(self) -> None:
        """Another process takes over. The dead one's connection closes at once, or only after its locks have ended."""
        self.world.count("worker dies")
        self.jobs.clear()
        await asyncio.sleep(self.chance.choice((0.0, 1.5 * self.lock_s)))
        self.member += "'"
        self._acquired.clear()
        self._give_up()

    def _take(self, lock: Lock, record: Record | None) -> None:
        kind = self.chance.choices((ACK_ACCEPT, ACK_RELEASE, LATER, ACK_REJECT), (7, 2, 2, 1))[0]
        if record is None:
            kind = ACK_GAP
        elif kind != LATER and (
            (lock.job.offset + self.world.seed) % POISON_EVERY == 0 or (self.world.plan.outage and self.world.is_faulty)
        ):
            kind = ACK_RELEASE
        # A job is often long again, so that the late answer of its earlier worker meets this lock.
        is_long = self.chance.random() < (0.06 if lock.count == 1 else 0.3)
        takes_s = self.chance.uniform(0.5, 2.0) * self.lock_s if is_long else 0.0
        if not self.jobs and self.version > 1:
            self._renew_at = self.engine.time + self.lock_s / 2
        self.jobs = {other: plan for other, plan in self.jobs.items() if other.job is not lock.job}
        self.jobs[lock] = kind, self.engine.time + takes_s

    # Requests

    async def fetch(self, kinds: dict[Lock, int], *, records: int = 1, wait_ms: int = 100) -> list[Lock]:
        """A ShareFetch with these acknowledgements. Returns the new locks. Raises ``SessionLost``."""
        renews = ACK_RENEW in kinds.values()
        request = apis.ShareFetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=int(not renews),
            max_bytes=0 if renews else self.chance.choice((300, 100_000, 100_000)),
            max_records=0 if renews else records,
            share_acquire_mode=self.mode,
            forgotten_topics_data=[apis.ShareForgottenTopic(self.home.key[0], self._foreign)] if self._foreign else [],
        )
        self._foreign, locks = [], []
        # A late request on an earlier connection may take the session back, and end it.
        is_alone = not any(port.peer.open for port in self._ports if not port.open)
        results = await self._exchange(SHARE_FETCH, request, kinds)
        for result in results:
            if not result.error_code:
                self.world.queues.joined(self.group, self.world.partitions(TOPIC)[result.partition_index])
            locks += self._locks(result)
        self._acquired += locks
        for lock in () if is_alone else locks:
            lock.until = 0.0
        self._foreign = [result.partition_index for result in results if self._failed(result.error_code)]
        if self.home.key[1] in self._foreign:
            self._give_up()
        return locks

    async def acknowledge(self, kinds: dict[Lock, int], *, close: bool = False) -> list[int]:
        """A ShareAcknowledge. Returns the partitions' codes. Raises ``SessionLost``."""
        if close:
            self.world.count("session closed")
            self._epoch = apis.CLOSE_SHARE_SESSION
            while self._acquired:
                self._acquired.pop().until = 0.0
        results = await self._exchange(SHARE_ACKNOWLEDGE, apis.ShareAcknowledgeRequest(), kinds)
        return [result.error_code for result in results]

    async def _exchange(self, key: int, request: Any, kinds: dict[Lock, int]) -> list[Any]:
        opens = self._epoch == apis.OPEN_SHARE_SESSION
        if not (await self.connect(self.home) if opens else self.home.directory in self._connections):
            self._give_up()
        port, judge = self._connections[self.home.directory][0], self.world.queues
        self._ports = [other for other in self._ports if other.peer.open and other is not port] + [port]
        named = range(self.world.settings.partitions) if opens else sorted({lock.job.truth.key[1] for lock in kinds})
        partitions = [apis.SharePartition(number, self._batches(number, kinds)) for number in named]
        request.group_id, request.member_id, request.share_session_epoch = self.group, self.member, self._epoch
        request.topics, request.is_renew_ack = (
            [apis.ShareTopic(self.home.key[0], partitions)],
            ACK_RENEW in kinds.values(),
        )
        sent = [judge.acknowledging(lock, kind, port) for lock, kind in kinds.items()]
        self.world.count(f"API {key} v{self.version}")
        if kinds:
            self.world.note(f"{self.member} sends {[(lock.job.offset, kind) for lock, kind in kinds.items()]}")
        patience_s = IDLE_MS / 1000 + ANSWER_S
        if self.world.is_faulty and self.chance.random() < 0.03:
            self.world.count("answer lost")
            patience_s = self.chance.uniform(0.0, 0.01)
        timer = self.loop.call_later(patience_s, self.hang_up, self.home)
        frame = await self.send(self.home, key, self.version, request)
        timer.cancel()
        if frame is None or self._failed((answer := decode_response(key, self.version, frame[4:])[1]).error_code):
            self._give_up()
        self._epoch += 1
        results = [result for topic in answer.responses for result in topic.partitions]
        for result in results:
            code = result.acknowledge_error_code if key == SHARE_FETCH else result.error_code
            self._answered([each for each in sent if each.lock.job.truth.key[1] == result.partition_index], code)
        return results

    def _batches(self, partition: int, kinds: dict[Lock, int]) -> list[apis.AcknowledgementBatch]:
        """Neighbours share a range, with one type for all or one for each. Postponed ones share it with no others."""
        by_offset = sorted(
            (lock.job.offset, kind) for lock, kind in kinds.items() if lock.job.truth.key[1] == partition
        )
        batches = []
        for _, run in groupby(enumerate(by_offset), lambda item: (item[1][0] - item[0], item[1][1] == LATER)):
            offsets, types = zip(*(pair for _, pair in run), strict=True)
            batch = apis.AcknowledgementBatch(offsets[0], offsets[-1], [*types[: 1 if len({*types}) == 1 else None]])
            if types[0] == LATER:
                batch.acknowledge_types, batch.postponed_ms = [ACK_RELEASE], LATER_MS
            batches.append(batch)
        return batches

    def _answered(self, sent: list[Acknowledgement], code: int) -> None:
        for acknowledgement in sent:
            if code == NO_LOCK:
                self.world.queues.refused(acknowledgement)
            elif not self._failed(code):
                self.world.queues.confirmed(acknowledgement)
            if code:
                # The other locks of a refused request are not renewed either.
                self.jobs.pop(acknowledgement.lock, None)

    def _locks(self, result: Any) -> list[Lock]:
        truth, judge, locks = self.world.partitions(TOPIC)[result.partition_index], self.world.queues, []
        records = {record.offset: record for record in read_records(result.records or b"", max_bytes=1 << 20)}
        for acquired in result.acquired_records:
            self.world.note(f"{self.member} gets {acquired} of {truth.directory}")
            for offset in range(acquired.first_offset, acquired.last_offset + 1):
                job, record = judge.job(self.group, truth, offset), records.get(offset)
                locks.append(judge.delivered(job, record, self.member, acquired.delivery_count, self._ports[-1]))
                self._take(locks[-1], record)
        return locks

    def _failed(self, code: int) -> bool:
        if code:
            error = errors.for_code(code)
            self.world.note(f"{self.member} gets {error.name}")
            if not error.retriable:
                raise Violated(f"{self.member} gets {error.name}, and has done nothing wrong")
        return bool(code)

    def _give_up(self) -> None:
        self.hang_up(self.home)
        self._epoch, self._foreign = apis.OPEN_SHARE_SESSION, []
        raise SessionLost
