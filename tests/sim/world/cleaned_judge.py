"""The judge of the replicas in a world in which compaction or retention removes records of one topic."""

from __future__ import annotations

from tests.sim.world.cluster_judge import Judge, Truth
from tests.sim.world.logview import LogView


class CleanedJudge(Judge):
    """Each replica of ``topic`` cleans its log in its own time, so its disk is not compared with the truth.

    The truth still has all that was ever committed. The clients' judge compares with that what they are given.
    """

    topic = ""

    def is_cleaned(self, truth: Truth) -> bool:
        return truth.directory.rpartition("-")[0] == self.topic

    def holds_truth(self, host: int, truth: Truth) -> None:
        if not self.is_cleaned(truth):
            super().holds_truth(host, truth)

    def _compare(self, view: LogView, truth: Truth, end: int, what: str, host: int) -> None:
        if not self.is_cleaned(truth):
            super()._compare(view, truth, end, what, host)

    def logged(self, host: int, truth: Truth, *, leader: str, epoch: int, alive: bool = True) -> None:
        if self.is_cleaned(truth):
            self.replica(host, truth).here.refresh()
            self.world.excuse("replica not compared: its topic is cleaned")
        else:
            super().logged(host, truth, leader=leader, epoch=epoch, alive=alive)

    def started(self, host: int, truth: Truth, log_start: int) -> None:
        if self.is_cleaned(truth) and log_start > truth.trimmed:
            self.world.gateway_judge.count("retention")
            self.trimming(host, truth, log_start, truth.end)
        super().started(host, truth, log_start)
