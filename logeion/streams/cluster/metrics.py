"""What a running processor adds to the client's metrics: once for a fetch or a commit, never for a record."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from logeion.client import telemetry, troubles
from logeion.client.positions import TopicPartition

from ..machine import Machine
from ..task.inputs import Fetched
from .copies import Copy
from .tasks import OwnedTask


class Metrics:
    """Other threads read the gauges, so their values are replaced whole."""

    def __init__(self, group: str) -> None:
        self._group = group
        self._lags: Mapping[TopicPartition, int] = {}
        self._to_restore: Mapping[TopicPartition, int] = {}
        telemetry.LAG.add_source(self._lag_samples)
        telemetry.RESTORE_LEFT.add_source(self._restore_lag_samples)

    def update_gauges(
        self, tasks: Collection[OwnedTask], everywhere: Copy, news: Mapping[TopicPartition, Fetched]
    ) -> None:
        """Sets the gauges. Call it after tasks and files have taken the news."""
        self._lags = {tp: lag for task in tasks for tp, lag in task.lag_by_partition(news).items()}
        self._to_restore = {
            tp: copy.spans[tp].end - place.offset
            for copy in (everywhere, *(task.copy for task in tasks))
            for tp, place in copy.places.items()
        }

    def on_commit(self, machine: Machine) -> None:
        """Call it before ``Machine.on_committed``."""
        for topic, count in machine.uncommitted_record_counts.items():
            telemetry.CONSUMED.add(count, self._group, topic)
        for failure in machine.failures:
            telemetry.FAILED.add(1, self._group, failure.topic, failure.error_type)
            text = failure.text.partition(f" {failure.error_type}: ")[2] or failure.text
            troubles.note_error(self._group, failure.error_type, text, is_final=True)
        troubles.has_succeeded |= sum(machine.uncommitted_record_counts.values()) > len(machine.failures)
        telemetry.LATE.add(machine.late_record_stats[0], self._group)

    def clear_gauges(self) -> None:
        """Withdraws the gauges. A traceback may keep this object alive."""
        self._lags = self._to_restore = {}

    def _lag_samples(self) -> telemetry.Samples:
        return self._to_samples(self._lags)

    def _restore_lag_samples(self) -> telemetry.Samples:
        return self._to_samples(self._to_restore)

    def _to_samples(self, values: Mapping[TopicPartition, int]) -> telemetry.Samples:
        return {(self._group, tp.topic, str(tp.partition)): max(value, 0) for tp, value in values.items()}
