"""The clients of a tiered topic. They speak Kafka's protocol to gateways."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from logeion.wire import apis
from logeion.wire.codec import decode_response
from logeion.wire.errors import OffsetOutOfRangeError, for_code
from logeion.wire.records import Record
from tests.sim.tiering_judge import EARLIEST, MAX_TIMESTAMP, timestamp_of
from tests.sim.transaction_clients import FETCH, PRODUCE, Caller, Producer
from tests.sim.transaction_judge import Transaction, decision_of, is_transactional
from tests.sim.world.engine import Violated
from tests.sim.world.logview import Batch, parse
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.tiering_world import TieringWorld
    from tests.sim.world.cluster_judge import Key, Truth

LIST_OFFSETS, DELETE_RECORDS = 2, 21
ANSWER_S = 1.0
# How long a follower outside the ISR may keep a reader.
KEPT_S = 1.3


class SlowProducer(Producer):
    """Its transactions stay open while segments roll."""

    world: TieringWorld

    async def _live(self, transactions: int) -> None:
        self.timeout_ms = 800
        await super()._live(transactions)

    def _record(self, transaction: Transaction, truth: Truth) -> Record:
        return Record(0, self.world.now_ms, None, super()._record(transaction, truth).value)

    async def _end(self, transaction: Transaction, commit: bool) -> None:
        await asyncio.sleep(self.chance.uniform(0.0, 0.4))
        await super()._end(transaction, commit)


class Visitor(Caller):
    """Tries each request once. In a ``rack``, it goes where the leader sends it."""

    world: TieringWorld

    def __init__(self, world: TieringWorld, key: Key, rack: int = 0) -> None:
        super().__init__(world, f"visitor {len(world.callers)}")
        self.key, self.rack, self.done = key, rack, True
        self.follower: int | None = None
        self._node = self._epoch = -1
        self._kept_since: float | None = None
        self._first = world.judge.truths[key]

    @property
    def truth(self) -> Truth:
        """What is true in the leader epoch that it knows."""
        return self.world.judge.truth_of(self.key, self._epoch if self._epoch >= 0 else None) or self._first

    @property
    def _is_deleted(self) -> bool:
        return self.key not in self.world.judge.truths

    def whom(self, truth: Truth) -> int | None:
        if self.follower is not None:
            self._node = self.follower
        elif found := self.world.who_leads(self.key, self.host):
            self._node, self._epoch = found[0].number, found[1]
        else:
            return None
        return self._node

    async def _reach(self) -> bool:
        if not (reached := await self.connect(self.truth)):
            await self._go_back()
        return reached

    async def _go_back(self) -> None:
        self.hang_up(self.truth)
        self.follower = self._kept_since = None
        await asyncio.sleep(0.05)

    async def _try(self, key: int, version: int, body: Any) -> Any:
        """The answer, or None."""
        if not await self._reach():
            return None
        timer = self.loop.call_later(ANSWER_S, self.hang_up, self.truth)
        frame = await self.send(self.truth, key, version, body)
        timer.cancel()
        if frame is None or self._is_deleted:
            await self._go_back()
            return None
        return decode_response(key, version, frame[4:])[1]

    async def _refused(self, code: int, what: str) -> None:
        self.world.note(f"{self.name} gets {for_code(code).name} from {self._node} for {what}")
        if not for_code(code).retriable:
            raise Violated(f"S5: {self.name} gets {for_code(code).name} for {what}, which clients do not retry")
        self.world.count("sent back" if self.follower is not None else for_code(code).name)
        await self._go_back()

    # Reading

    async def browse(self) -> None:
        """Fetch and search here and there, as long as there are faults."""
        chance = self.chance
        while self.world.is_faulty and not self._is_deleted:
            await asyncio.sleep(chance.uniform(0.0, 0.2))
            end = self.truth.end
            if self.follower is None and chance.random() < 0.25:
                await self.search(self._a_time())
            else:
                lowest = max(end - 5, 0) if self.rack and chance.random() < 0.8 else 0
                await self.fetch(chance.randint(lowest, end), chance.choice((1, 10_000)), chance.random() < 0.6)

    async def read_all(self) -> None:
        """All records from the log start on, and a few searches."""
        position = 0
        while position < self.truth.end:
            position = await self.fetch(position, 10_000, True)
        await self._go_back()
        for timestamp in (EARLIEST, MAX_TIMESTAMP, self._a_time()):
            while not await self.search(timestamp):
                pass

    def _a_time(self) -> int:
        times = [timestamp_of(batch) + self.chance.randint(0, 1) for batch in self.truth.batches.values()]
        return self.chance.choice(times if times and self.chance.random() < 0.7 else (EARLIEST, MAX_TIMESTAMP))

    async def fetch(self, position: int, size: int = 10_000, committed: bool = False) -> int:
        """Returns the next position."""
        if not await self._reach():
            return position
        world, truth, end, began = self.world, self.truth, self.truth.end, self.now
        asked = apis.FetchPartition(
            partition=self.key[1], current_leader_epoch=self._epoch, fetch_offset=position, partition_max_bytes=size
        )
        topics, rack = [apis.FetchTopic(topic=TOPIC, partitions=[asked])], f"rack-{self.rack}" if self.rack else ""
        body = apis.FetchRequest(
            max_wait_ms=100, min_bytes=1, isolation_level=int(committed), topics=topics, rack_id=rack
        )
        if (answer := await self._try(FETCH, 11, body)) is None:
            return position
        result = answer.responses[0].partitions[0]
        if result.error_code == OffsetOutOfRangeError.code:
            world.tiers.out_of_range(
                self.truth, position, end if truth is self.truth else 0, by_leader=self.follower is None
            )
            return max(position, min(world.tiers.starts.get(self.key, 0), self.truth.end))
        if result.error_code:
            await self._refused(result.error_code, f"offset {position}")
        elif result.preferred_read_replica >= 0:
            self.hang_up(truth)
            self.follower = result.preferred_read_replica
            await asyncio.sleep(0.001)
        else:
            self._check_kept(began)
            return self._take(position, result, committed)
        return position

    def _check_kept(self, began: float) -> None:
        newest = self.world.judge.truths[self.key].newest
        if self.follower is None or newest is None or self.follower in newest.isr:
            self._kept_since = None
        elif self._kept_since is None:
            self._kept_since = self.now
        elif began > self._kept_since + KEPT_S:
            raise Violated(f"S5: follower {self.follower} has left the ISR, and keeps {self.name}")

    def _take(self, position: int, result: Any, committed: bool) -> int:
        world, truth, batches = self.world, self.truth, parse(bytes(result.records or b""))
        if batches:
            is_remote = position < world.first_segment(self._node, truth)
            world.count("read at a follower" if self.follower else "remote read" if is_remote else "local read")
        if result.high_watermark > truth.end:
            raise Violated(f"I6: {self._node} tells of the watermark {result.high_watermark} of {truth.describe()}")
        position = world.judge.consumed(truth, position, batches)
        if committed and world.plan.transactions:
            if result.last_stable_offset > result.log_start_offset:
                self.judge.stable(truth, result.last_stable_offset)
            self._drop_aborted(batches, result.aborted_transactions or [])
        return position

    def _drop_aborted(self, batches: list[Batch], aborted: list[Any]) -> None:
        listed, dropping = sorted((abort.first_offset, abort.producer_id) for abort in aborted), set()
        for batch in filter(is_transactional, batches):
            while listed and listed[0][0] < batch.next:
                dropping.add(listed.pop(0)[1])
            if (decision := decision_of(batch)) is None:
                self.judge.read(self.truth, batch, kept=batch.producer not in dropping)
                self.world.count("aborted batch dropped" if batch.producer in dropping else "committed batch kept")
            elif not decision:
                dropping.discard(batch.producer)

    async def search(self, timestamp: int) -> bool:
        """Returns whether it is answered."""
        if not await self._reach():
            return False
        truth, end = self.truth, self.truth.end
        asked = apis.ListOffsetsPartition(
            partition_index=self.key[1], current_leader_epoch=self._epoch, timestamp=timestamp
        )
        body = apis.ListOffsetsRequest(topics=[apis.ListOffsetsTopic(name=TOPIC, partitions=[asked])], timeout_ms=800)
        if (answer := await self._try(LIST_OFFSETS, 10, body)) is None:
            return False
        result = answer.topics[0].partitions[0]
        if result.error_code:
            await self._refused(result.error_code, f"the time {timestamp}")
            return False
        try:
            self.world.tiers.found(self.truth, timestamp, result.offset, end if truth is self.truth else 0)
        except Violated:
            # A search waits for the node's newest leader. After an unclean election, that one has other records.
            if (later := self.world.judge.truths.get(self.key)) is None or later is truth:
                raise
            self.world.tiers.found(later, timestamp, result.offset, 0)
        if timestamp != EARLIEST and 0 <= result.offset < self.world.first_segment(self._node, truth):
            self.world.count("remote search")
        return True

    # Writing

    async def produce(self, batch: bytes) -> None:
        """Send an idempotent batch until it is acknowledged."""
        data = apis.TopicProduceData(
            name=TOPIC, partition_data=[apis.PartitionProduceData(index=self.key[1], records=batch)]
        )
        body = apis.ProduceRequest(acks=-1, timeout_ms=700, topic_data=[data])
        while not self._is_deleted:
            answer = await self._try(PRODUCE, 9, body)
            if answer is not None:
                if not (code := answer.responses[0].partition_responses[0].error_code):
                    return
                await self._refused(code, "a batch")

    async def delete_before(self, offset: int) -> None:
        ordered = self.world.tiers.ordered
        ordered[self.key] = max(ordered.get(self.key, 0), offset)
        self.world.note(f"{self.name} deletes the records of {self.truth.directory} before {offset}")
        partition = apis.DeleteRecordsPartition(partition_index=self.key[1], offset=offset)
        topics = [apis.DeleteRecordsTopic(name=TOPIC, partitions=[partition])]
        await self._try(DELETE_RECORDS, 2, apis.DeleteRecordsRequest(topics=topics, timeout_ms=500))
