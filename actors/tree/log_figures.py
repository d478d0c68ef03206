"""A worker's answer about all its logs. One message for each log would cost ten times as much."""

from __future__ import annotations

from collections.abc import Iterable

from ..messages import DescribeLogs, LogEnds, LogsDescribed
from ..partition.actor import PartitionShell
from ..runtime.resident import Resident
from ..runtime.usage import usage
from ..storage.shell import LogShell


def described(residents: Iterable[Resident], asked: DescribeLogs) -> LogsDescribed:
    """The figures of the open logs. They are only read, so a paused actor has figures too."""
    logs, closed = [], []
    for resident in residents:
        shell, spec = resident.shell, resident.spec
        leads = isinstance(shell, PartitionShell)
        if not isinstance(shell, LogShell) or not shell.serves or not (leads or asked.own):
            continue
        if shell.serving is None:
            closed.append(spec.actor)
            continue
        assert spec.topic_id is not None and spec.partition is not None
        log = shell.serving.log
        end = log.high_watermark
        held_back = end - log.last_stable_offset if leads else 0
        idle_ms = shell.serving.described().transaction_idle_ms if held_back else 0
        logs.append(LogEnds(spec.topic_id, spec.partition, log.start_offset, end, log.size, held_back, idle_ms))
    return LogsDescribed(logs=logs, closed=closed, usage=usage() if asked.own else None)
