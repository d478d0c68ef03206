"""A transactional load of our own client, which writes a history for tests/checker.

Writers commit, abort, time out and are fenced, half of them in each version of the protocol. Each writer counts its
transactions in the offset of its own group. Copiers are members of one group that read, transform and write.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import logeion.aio
from logeion import TopicPartition, TransactionFailedError, TransactionFatalError, TransactionPendingError
from logeion.client.consumer.consumer import LATEST
from logeion.client.consumer.group_offsets import GroupOffsets
from tests.checker.history import Op

OUTPUT, INPUT, COPIERS = "output", "input", "copiers"
PARTITIONS, WRITERS, INPUT_RECORDS = 3, 4, 30_000
TIMEOUT_MS = 4000
# The longest pause before a transaction and inside it.
PAUSE_S = 0.15
PLANS = {"commit": 80, "abort": 12, "zombie": 7, "timeout": 1}


class Writer:
    """The producers of one transactional id, one after the other."""

    producer: logeion.aio.Producer
    proc: int

    def __init__(self, load: Load, name: str, version: int) -> None:
        self.load, self.name, self.version = load, name, version

    async def start(self) -> None:
        """Starts a new producer, which fences the last one."""
        self.proc, began = next(self.load.numbers), time.monotonic()
        self.producer = self.load.client.producer(
            transactional_id=self.name, max_transaction_version=self.version, transaction_timeout_ms=TIMEOUT_MS
        )
        await until_answered(self.producer.init_transactions)
        self.load.note(Op("init", "ok", self.proc, began, transactional_id=self.name))
        await self.producer.prepare(self.load.output)

    async def transact(
        self, plan: str, group: str, spans: dict[TopicPartition, tuple[int, int]], *consumers: Any
    ) -> bool:
        """One transaction that has read ``spans``. Returns False if the producer had to be replaced."""
        producer, sent, fatal = self.producer, [], False
        op = Op("txn", "fail", self.proc, time.monotonic(), group=group, transactional_id=self.name)
        op.consumed = {key_of(tp): span for tp, span in spans.items()}
        try:
            with contextlib.suppress(TransactionFailedError):
                await producer.begin_transaction(*consumers)
                sent += self._send(producer)
                if not consumers:
                    await producer.send_offsets_to_transaction({tp: span[1] for tp, span in spans.items()}, group)
                await self._interlude(plan)
                sent += self._send(producer)
                if plan != "abort":
                    await self._commit(producer, op)
            await until_answered(producer.abort_transaction)
        except TransactionFatalError as error:
            fatal = True
            self.load.fatal[f"version {self.version}, {plan}: {type(error.__cause__).__name__}"] += 1
        op.value = [
            ["send", key, [delivery.result().offset if op.type == "ok" else None, v]] for key, v, delivery in sent
        ]
        self.load.note(op)
        self.load.outcomes[f"{plan}: {op.type}"] += 1
        if fatal and producer is self.producer:
            await self.start()
        if producer is not self.producer:
            await producer.close(flush=False, told=True)
        return producer is self.producer

    def _send(self, producer: logeion.aio.Producer) -> list[tuple[str, int, logeion.aio.Delivery]]:
        chosen = [(number, next(self.load.numbers)) for number in self.load.chance.choices(range(PARTITIONS), k=2)]
        return [
            (f"{self.load.output}-{n}", v, producer.send_nowait(self.load.output, b"%d" % v, partition=n))
            for n, v in chosen
        ]

    async def _interlude(self, plan: str) -> None:
        if plan == "zombie":
            await self.start()
        pause_s = self.load.chance.uniform(0, self.load.pause_s) + (TIMEOUT_MS / 1000 if plan == "timeout" else 0)
        await asyncio.sleep(pause_s)  # nothing may happen: readers must not get the open records

    async def _commit(self, producer: logeion.aio.Producer, op: Op) -> None:
        op.t_commit, op.type = time.monotonic(), "info"
        try:
            await until_answered(producer.commit_transaction)
            op.type = "ok"
        except TransactionFailedError:
            op.type = "fail"


class Load:
    """All clients of a run. ``record`` gets each operation of the history."""

    def __init__(
        self,
        client: logeion.aio.Client,
        seed: int,
        record: Callable[[Op], object],
        prefix: str = "",
        pause_s: float = PAUSE_S,
    ) -> None:
        """``prefix`` begins the names of all topics, groups and transactional ids."""
        self.client = client
        self.output, self.input, self.copiers = prefix + OUTPUT, prefix + INPUT, prefix + COPIERS
        self.pause_s = pause_s
        self.chance = random.Random(seed)
        self.numbers = itertools.count(1)
        self.outcomes: Counter[str] = Counter()
        self.fatal: Counter[str] = Counter()
        self.commits: Counter[str] = Counter()  # by group
        self.groups = [*(f"{prefix}writer-{number}" for number in range(WRITERS)), self.copiers]
        self.stopping = False
        self._record = record
        self._offsets = GroupOffsets(client.cluster)

    def note(self, op: Op) -> None:
        """Adds an operation that has ended now."""
        op.t_ret = time.monotonic()
        self._record(op)
        if op.f == "txn" and op.type == "ok":
            self.commits[op.group] += 1

    async def run(self, replicas: int, more_configs: Mapping[str, str] = {}) -> None:
        """Creates the topics, works until ``stopping`` is set, and reads everything once more."""
        # Small segments: transactions span them, and recovery needs the indexes and snapshots.
        configs = {"min.insync.replicas": str(min(2, replicas)), "segment.ms": "10000", **more_configs}
        for name in (self.output, self.input):
            await self.client.admin.create_topic(
                name, partitions=PARTITIONS, replication_factor=replicas, configs=configs
            )
        async with self.client.producer(batch_size=4000) as producer:
            await producer.prepare(self.input)
            for number in range(INPUT_RECORDS):
                producer.send_nowait(self.input, b"", partition=number % PARTITIONS)
        async with asyncio.TaskGroup() as tasks:
            reader = tasks.create_task(self._read(next(self.numbers), {}))
            work = [self._write(Writer(self, self.groups[n], 1 + n % 2)) for n in range(WRITERS)]
            work += [self._copy(Writer(self, f"{self.copiers}-{version}", version)) for version in (1, 2)]
            await asyncio.wait([tasks.create_task(item) for item in work])
            await self._read_to_the_end()
            reader.cancel()

    def _plan(self) -> str:
        return self.chance.choices(list(PLANS), list(PLANS.values()))[0]

    async def _write(self, writer: Writer) -> None:
        tp = TopicPartition(self.input, 0)
        await writer.start()
        while not self.stopping:
            at = (await self._committed(writer.name))[tp]
            await writer.transact(self._plan(), writer.name, {tp: (at, at + 1)})
            await asyncio.sleep(self.chance.uniform(0, self.pause_s))

    async def _copy(self, writer: Writer) -> None:
        await writer.start()
        settings = {"session_timeout_ms": 6000, "heartbeat_interval_ms": 500, "max_partition_fetch_bytes": 1000}
        settings |= {"enable_auto_commit": False, "isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        while not self.stopping:
            async with self.client.consume(self.input, group=self.copiers, **settings) as consumer:
                while not self.stopping and await self._copy_one(writer, consumer):
                    await asyncio.sleep(self.chance.uniform(0, self.pause_s))

    async def _copy_one(self, writer: Writer, consumer: Any) -> bool:
        record = consumer.take()
        if record is None:
            await consumer.fill(1.0)
            return True
        span = {TopicPartition(self.input, record.partition): (record.offset, record.offset + 1)}
        return await writer.transact(self._plan(), self.copiers, span, consumer)

    async def _committed(self, group: str) -> dict[TopicPartition, int]:
        wanted = [TopicPartition(self.input, number) for number in range(PARTITIONS)]
        found = await self._offsets.fetch_offsets_with_metadata(group, wanted, stable=True)
        return {tp: found[tp].offset if tp in found else 0 for tp in wanted}

    async def _read(self, proc: int, ends: dict[int, int]) -> set[tuple[int, int]]:
        """Reads the committed output up to ``ends``, or for ever. Returns the (partition, offset) of each record."""
        found = set()
        async with self.client.consumer(isolation_level="read_committed", max_partition_fetch_bytes=3000) as consumer:
            for number in range(PARTITIONS):
                consumer.place(TopicPartition(self.output, number), 0, ends.get(number))
            while not consumer.finished:
                began = time.monotonic()
                for tp, records in (await consumer.getmany()).items():
                    pairs = [[record.offset, int(record.value or b"")] for record in records]
                    self.note(Op("poll", "ok", proc, began, value=[["poll", {key_of(tp): pairs}]]))
                    found.update((tp.partition, record.offset) for record in records)
        return found

    async def _read_to_the_end(self) -> None:
        """Reads up to the high watermarks, so a hanging transaction keeps this call from ending."""
        proc, began = next(self.numbers), time.monotonic()
        ends = await self.client.consumer().offsets(self.output, range(PARTITIONS), LATEST)
        found = await self._read(proc, ends)
        for number, end in ends.items():
            gaps = [[at, at] for at in range(end) if (number, at) not in found]  # a committed record here is "unseen"
            self.note(Op("final", "ok", proc, began, value={f"{self.output}-{number}": [0, end, gaps]}))
        for group in self.groups:
            offsets = {key_of(tp): offset for tp, offset in (await self._committed(group)).items()}
            self.note(Op("committed", "ok", proc, began, value=offsets, group=group))


def key_of(tp: TopicPartition) -> str:
    return f"{tp.topic}-{tp.partition}"


async def until_answered(call: Callable[[], Awaitable[None]]) -> None:
    while True:
        with contextlib.suppress(TransactionPendingError):
            return await call()
