"""The refusals of a promotion that real clusters show only in a race."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from logeion.actors.gateway.core.requests import Deadline
from logeion.actors.mirror import promotion
from logeion.client.errors import ClosedError
from logeion.wire.errors import PolicyViolationError
from logeion.wire.mirrors import COPYING, PartitionStatus


@pytest.fixture
def prepare(monkeypatch):
    """Checks a mirror whose source ends at offset 5. ``end`` and ``stable_end`` are the copy's."""

    async def run(end=5, stable_end=5, sync=None, within_s=60, runs=True):
        mirror = AsyncMock(
            synchronizer=Mock(run_sync_round=AsyncMock(side_effect=sync), problems=[], notes=[], reading={})
        )
        service = AsyncMock(get_running_mirror=lambda _: mirror, is_running=lambda _: runs)
        service.describe.return_value.partitions = [PartitionStatus(topic="t", partition=0, state=COPYING, end=5)]

        async def ends_of(cluster, places, _, stable):
            return dict.fromkeys(places, 5 if cluster is mirror.source_client else stable_end if stable else end)

        monkeypatch.setattr(promotion, "fetch_end_offsets", ends_of)
        return await promotion.Orderly(service, "old", Deadline(within_s)).prepare_promotion()

    monkeypatch.setattr(promotion, "QUIET_S", 0.0)
    monkeypatch.setattr(promotion.shares, "unselected_copy_notes", lambda *_: [])
    monkeypatch.setattr(promotion.starts, "build_promotion_notes", AsyncMock(return_value=[]))
    return run


async def hang(**_):
    await asyncio.Event().wait()


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ({"stable_end": 3}, "open only in the copy, in t-0 from offset 3"),
        ({"end": 0}, "a copy has changed during the check"),
        ({"sync": hang, "within_s": 0.01}, "the check took too long"),
        ({"runs": False}, "changed or promoted during the check"),
        ({"runs": False, "sync": ClosedError("the client was closed")}, "changed or promoted during the check"),
    ],
)
async def test_a_promotion_is_refused_with_its_reason(prepare, fault, reason):
    assert (await prepare()).checked == {"t": 1}
    with pytest.raises(PolicyViolationError, match=reason):
        await prepare(**fault)
