"""A search by time at a new leader, whose high watermark is below acknowledged records (KIP-207)."""

from __future__ import annotations

import pytest

from logeion.actors.lanes.lane import RefusedError
from logeion.actors.messages import FindOffset
from logeion.wire.errors import OffsetNotAvailableError
from tests.actors.replica.replica_world import World, batch, running


@running
async def test_a_new_leader_does_not_deny_records_that_may_be_acknowledged(world: World) -> None:
    async def find(timestamp: int) -> int:
        return (await world.lane.request(FindOffset(epoch=world.epoch, timestamp=timestamp), timeout_s=20)).offset

    await world.lead(1, isr=[1, 2])
    await world.append(batch(b"a", b"b"), acks=0)
    world.kill_leader()
    await world.lead(1)
    for timestamp in (1_001, -3):
        with pytest.raises(RefusedError) as refused:
            await find(timestamp)
        assert refused.value.code == OffsetNotAvailableError.code
    world.follow(2)
    await world.append(batch(b"c"))
    assert [await find(timestamp) for timestamp in (1_001, -3, 2_000)] == [1, 1, -1]
