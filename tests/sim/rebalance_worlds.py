"""Groups that meet the rebalance timeout, on the stage of consumer_world.py. All times are simulated."""

from __future__ import annotations

import asyncio
import contextlib
import itertools

from logeion.client import clock
from logeion.client.aio.subscriber import Subscriber, to_topic_objects
from logeion.client.positions import TopicPartition
from logeion.wire.records import Record, build_batch
from tests.sim.consumer_world import HEARTBEAT_MS, PARTITIONS, PROTOCOLS, Network, World

LIMIT_S, RECORDS = 30.0, 600


class SlowRelease(World):
    """A handler and ``on_revoked`` each keep the limit, but not together. The kept partition has a backlog."""

    def emit(self, record):
        self.warnings.append(record.getMessage())

    async def serve(self, *, is_slow):
        line = Network(self)

        async def on_revoked(_):
            await asyncio.sleep(20.0 if is_slow else 0.0)

        async def handle(record):
            line.check_session()
            if is_slow:
                self.begun.append(clock.now())
            await asyncio.sleep(25.0 if is_slow and record.offset == 0 else 0.05)
            self.worked.add((record.partition, record.offset))

        options = {"max_poll_interval_ms": int(LIMIT_S * 1000), "on_revoked": on_revoked, **PROTOCOLS[self.protocol]}
        async with Subscriber(line, to_topic_objects(["a"]), group_id="g", **options) as consumer:
            await consumer.run(handle, concurrency=PARTITIONS)

    async def run(self):
        self.policy, self.warnings, self.begun = None, [], []
        self.coordinator.tick()
        for partition in range(PARTITIONS):
            records = [Record(offset, 1, b"key", b"1") for offset in range(RECORDS)]
            self.log.put(TopicPartition("a", partition), build_batch(records, leader_epoch=-1), RECORDS)
        tasks = []
        for is_slow in (True, False, False):
            tasks.append(asyncio.create_task(self.serve(is_slow=is_slow)))
            await asyncio.sleep(5.0)
        await asyncio.sleep(4 * LIMIT_S)
        committed = dict(self.log.committed)
        for task in tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        assert any("lost its partitions" in warning for warning in self.warnings), self.warnings
        assert any(26 < began < 30 for began in self.begun), "the kept partition goes on until the timeout"
        assert list(committed.values()) == [RECORDS] * PARTITIONS


class ShortTimeout(World):
    """The timeout may be over when a heartbeat tells of the rebalance. The other member makes the group wait longer."""

    async def serve(self, limit_ms):
        async def handle(record):
            self.begun.append(clock.now())
            await asyncio.sleep(0.2)
            self.worked.add((record.partition, record.offset))

        options = {
            "max_poll_interval_ms": limit_ms,
            "auto_offset_reset": "earliest",
            "safe": False,
            **PROTOCOLS["eager"],
        }
        async with Subscriber(Network(self), to_topic_objects(["a"]), group_id="g", **options) as consumer:
            await consumer.run(handle, concurrency=6)

    async def run(self):
        self.policy, self.latency_s, self.begun = None, 0.002, []
        self.coordinator.tick()
        for partition in range(PARTITIONS):
            records = [Record(offset, 1, b"%d" % self.random.randrange(8), b"1") for offset in range(150)]
            self.log.put(TopicPartition("a", partition), build_batch(records, leader_epoch=-1), len(records))
        tasks = []
        for limit_ms in (HEARTBEAT_MS, 300_000):
            tasks.append(asyncio.create_task(self.serve(limit_ms)))
            await asyncio.sleep(8.5)
        for task in tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
        assert self.begun[-1] > 12
        assert max(after - before for before, after in itertools.pairwise(self.begun)) < 1
