"""Reports to the controller of replicas that are down: one request at a time, with all waiting reports. Pure."""

from __future__ import annotations

from collections.abc import Callable

from ... import messages as m
from ...metadata.image import Key
from .grants import TOGETHER_MAX, Requests

# What is reported of a replica. The gravest report counts.
DOWN, DAMAGED, LOST = range(3)


class DownReports(Requests):
    """The reports. ``queue_report`` is idempotent; ``is_pending`` says whether a start waits for the controller."""

    def __init__(self) -> None:
        super().__init__()
        # The replicas repeat these reports themselves, if a request fails.
        self._logs: dict[Key, m.LogReport] = {}
        # The earliest time of the next request after a failure.
        self.retry_at: float | None = None

    def queue_report(self, key: Key, *, lost: bool, damaged: bool = False) -> None:
        """Report this replica in the next request."""
        how = LOST if lost else DAMAGED if damaged else DOWN
        if how > self._out.get(key, -1):
            self._wishes[key] = max(self._wishes.get(key, DOWN), how)

    def queue_log_report(self, report: m.LogReport) -> None:
        """Send a follower's report of its log in the next request."""
        self._logs[report.topic_id, report.partition] = report

    def is_pending(self, key: Key) -> bool:
        """Whether the controller has not yet said what becomes of this replica."""
        return key in self._wishes or key in self._out

    def next_request(
        self, node: int, broker_epoch: int, epoch_of: Callable[[Key], int | None]
    ) -> m.ReplicasDown | None:
        """The next request, if one is due."""
        if self._asked or not (self._wishes or self._logs) or self.retry_at is not None:
            return None
        replicas = [
            m.DownReplica(
                topic_id=key[0],
                partition=key[1],
                leader_epoch=epoch,
                lost=self._out[key] == LOST,
                damaged=self._out[key] == DAMAGED,
            )
            for key, epoch in self._dequeue_batch(epoch_of)
        ]
        logs = [self._logs.pop(key) for key in list(self._logs)[:TOGETHER_MAX]]
        self._asked = bool(replicas or logs)
        request = m.ReplicasDown(node=node, broker_epoch=broker_epoch, replicas=replicas, logs=logs)
        return request if self._asked else None

    def on_request_failed(self, retry_at: float) -> list[Key]:
        """The request has failed. Lost and damaged logs are reported again; the other keys are returned."""
        out = self.finish_request()
        for key, how in out.items():
            if how != DOWN:
                self._wishes[key] = max(self._wishes.get(key, DOWN), how)
                self.retry_at = retry_at
        return [key for key, how in out.items() if how == DOWN]

    def on_timer(self, now: float) -> None:
        """Allow the next request once the pause after a failure is over."""
        if self.retry_at is not None and self.retry_at <= now:
            self.retry_at = None
