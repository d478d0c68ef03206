"""The judge of worlds whose disks fill, and whose records have all ages."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.log.log import Log
from tests.sim.world.cluster_judge import Judge, Key
from tests.sim.world.engine import Violated

if TYPE_CHECKING:
    from tests.sim.world.replicas import LogProcess
    from tests.sim.world.world import World

DAY_MS = 86_400_000
# Where a batch's body has its newest timestamp.
_NEWEST = slice(19, 27)


class RetentionJudge(Judge):
    """Retention may move a log's start only over records that are old enough. The judge of all worlds does the rest.

    Without a chosen retention, each deletion also needs a disk that was over half full since the log's last one.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.deletions = 0
        self._deleted_at: dict[tuple[int, Key], float] = {}

    def watch(self, process: LogProcess, log: Log) -> None:
        """Judge each deletion of this log's retention before it happens."""
        honest = log.retention._expire_records_before

        def expire_records_before(offset: int) -> None:
            if offset > log.start_offset:
                self._expiring(process, log.start_offset, offset)
            honest(offset)

        log.retention._expire_records_before = expire_records_before  # type: ignore[method-assign]

    def _expiring(self, process: LogProcess, start: int, end: int) -> None:
        world, host, truth = self.world, process.on, self.truths.get(process.key)
        if truth is None:
            return
        self.deletions += 1
        what = f"retention: {process.name} deletes offsets {start} to {end - 1}"
        days = world.settings.retention_days
        for batch in truth.batches.values():
            age_ms = host.now_ms() - int.from_bytes(batch.body[_NEWEST])
            if start < batch.next <= end and age_ms <= (days or 7) * DAY_MS:
                raise Violated(f"{what}, but {batch.base} is younger than its retention: {age_ms / DAY_MS:.1f} days")
        if not days and host.disk.crowded_at < self._deleted_at.get((host.number, truth.key), 0.0):
            raise Violated(f"{what}, but nobody has chosen a retention, and the disk has room")
        self._deleted_at[host.number, truth.key] = world.engine.time
        self.trimming(host.number, truth, end, truth.end)
