"""The times of a worker's syncs."""

from logeion.actors.storage.sync_times import BOUNDS_S, RECENT_S, SyncTimes
from logeion.log.disk.journal import ENTRY_BYTES
from tests.actors.storage.test_journal import joined, produce
from tests.log.sync_world import SyncWorld


def test_the_usual_time_ignores_one_stall_the_background_and_old_syncs():
    times = SyncTimes()
    times.record_duration(20.0, 0, awaited=True)
    assert times.typical_wait_s(0) == 0
    for seconds, awaited in [(0.001, True), (1.0, False)] * 2:
        times.record_duration(seconds, 0, awaited=awaited)
    assert (times.typical_wait_s(1), times.typical_wait_s(RECENT_S + 1)) == (0.001, 0)
    assert (times.counts[BOUNDS_S.index(0.001)], times.counts[BOUNDS_S.index(1.0)], times.counts[-1]) == (2, 2, 1)


def test_each_way_to_sync_counts_once():
    world = SyncWorld()
    served = joined(world, 2)
    for in_loop, size in [(True, 1), (False, 1), (False, ENTRY_BYTES)]:
        before, world.system.waits_for_disk = sum(world.syncs.times.counts), in_loop
        produce(world, served, bytes(size))
        assert sum(world.syncs.times.counts) == before + 1
