"""Groups with committed offsets, made without members."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from pathlib import Path

import logeion.aio
from logeion.actors.coordinator.records import GroupRecord, OffsetKey, OffsetValue
from logeion.actors.coordinator.stored import GroupStore
from logeion.client.blocking.background import get_background_loop
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.records import build_batch

AT_ONCE = 50


def commit(bootstrap: str, positions: Iterable[tuple[str, str, int]]) -> None:
    """For each (group, topic, offset): the group commits the offset in partition 0."""
    left = iter(positions)

    async def run() -> None:
        async def some() -> None:
            for group, topic, offset in left:
                await client.admin.commit_group_offsets(group, {logeion.TopicPartition(topic, 0): offset})

        async with logeion.aio.connect(bootstrap) as client:
            await asyncio.gather(*(some() for _ in range(AT_ONCE)))

    # Playwright has an event loop in the main thread.
    get_background_loop().run_and_wait(run(), 600)


def begin_at_zero(bootstrap: str, group: str, topic: str, partitions: int) -> None:
    """Commits offset 0 for a new group, so that its members never look up a partition's start.

    librdkafka 2.16 goes on fetching a partition that is revoked during that lookup. When the partition is assigned
    again, it may deliver those records before it moves to the committed offset. A judge would blame the broker.
    """
    with logeion.connect(bootstrap) as client:
        client.admin.commit_group_offsets(group, {logeion.TopicPartition(topic, n): 0 for n in range(partitions)})


def fill(directory: Path, groups: int, topic_id: str = "") -> None:
    """Positions of a number of groups, written as their Coordinators would have, into the log of a stopped broker."""
    log = Log.open(directory, LogConfig.from_topic({"cleanup.policy": "compact"}), files=Files(), now_ms=0)
    log.become_leader(1)
    now = time.time_ns() // 1_000_000
    store = GroupStore()
    store.migrate_to_kafka_format()
    for begin in range(0, groups, 500):
        stored = [
            store.encode_changes(
                GroupRecord(
                    OffsetKey(f"g{number}", "t", partition),
                    OffsetValue(offset=number, commit_time_ms=now, topic_id=topic_id),
                )
            )[0]
            for number in range(begin, begin + 500)
            for partition in range(3)
        ]
        batch = memoryview(build_batch([stored_record.to_record(at, now) for at, stored_record in enumerate(stored)]))
        log.append(batch, read_header(batch), epoch=1, now_ms=now)
    log.sync()
    log.advance_high_watermark(log.end_offset)
    log.close(clean=True)
