"""What leaders and followers do in the background to keep their next start short."""

from __future__ import annotations

from unittest import mock

from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.actors.storage import compaction
from logeion.log.formats import producer_snapshot
from logeion.wire.records import Record, build_batch
from tests.actors.replica.replica_world import World, batch, running
from tests.harness.async_polling import until


async def overwrite_one_key(world: World, topic: str) -> None:
    world.configs["cleanup.policy"] = "compact"
    world.directory = lambda node: world.root / f"node{node}" / f"{topic}-0"
    with mock.patch.multiple(compaction, CHECK_S=0.02, SOON_S=0.02):
        logs = [(await world.lead(1, isr=[1, 2])).log, world.follow(2).log]
        await world.append(*[build_batch([Record(0, 1_000, b"key", bytes(100_000))])] * 11)
        await until(lambda: all(log.size < 200_000 for log in logs), 60)


@running
async def test_old_commits_are_compacted_long_before_their_segment_is_full(world: World) -> None:
    await overwrite_one_key(world, OFFSETS_TOPIC)


@running
async def test_old_transactions_are_compacted_long_before_their_segment_is_full(world: World) -> None:
    await overwrite_one_key(world, TRANSACTIONS_TOPIC)


@running
async def test_no_replica_encodes_a_snapshot_of_many_producers_in_one_step(world: World) -> None:
    logs = [(await world.lead(1, isr=[1, 2])).log, world.follow(2).log]
    with mock.patch.object(producer_snapshot, "_encode_entries", wraps=producer_snapshot._encode_entries) as encode:
        for first in range(0, 1_200, 600):
            await world.append(*(batch(b"v", producer=number, sequence=0) for number in range(first, first + 600)))
        await until(lambda: all(log.producer_snapshots.offsets for log in logs), 60)
    assert encode.call_count >= 4
