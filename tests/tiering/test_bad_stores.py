"""Tiering with a store that is full, throttled or slow, or that ignores conditional writes."""

from __future__ import annotations

import pytest

from tests.tiering.test_uploads import leader, rig
from tests.tiering.upload_rig import MANIFEST, Host, Rig

__all__ = ["leader", "rig"]


@pytest.mark.parametrize("ignored", ["If-Match", "If-None-Match"])
def test_no_replica_deletes_a_segment_before_its_node_has_seen_a_condition_hold(
    rig: Rig, leader: Host, ignored: str
) -> None:
    leader.write(2)
    rig.run()
    stored, rig.bucket.ignored = rig.bucket.objects[MANIFEST], {ignored}
    second = Host(rig).copy(leader.become(""), 4, 8).become("leader")
    follower = Host(rig).copy(leader, 4, 8).become("follower")
    follower.wanted_end = 8
    rig.run(60)
    assert (second.free_disk(), follower.free_disk(), rig.bucket.objects[MANIFEST]) == (0, 0, stored)
    assert "ignores If-Match" in second.status.error and "ignores If-Match" in follower.partitions.problems()[0]
    rig.bucket.ignored = set()
    rig.run(20)
    assert (second.free_disk(), follower.free_disk(), second.status.error) == (8, 8, "")
