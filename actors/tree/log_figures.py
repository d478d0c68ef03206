"""A worker's answer about all its logs. One message for each log would cost ten times as much."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator

from ..messages import DescribeLogs, LogEnds, LogsDescribed
from ..partition.actor import PartitionShell
from ..runtime.process.usage import usage
from ..runtime.resident import Resident
from ..storage.room import Room
from ..storage.shell import LogShell

# How long one question may search for the ends of records. The other logs have their turn at the next question.
SEARCH_S = 0.01


def described(residents: Collection[Resident], asked: DescribeLogs) -> LogsDescribed:
    """The figures of the open logs. They are only read, so a paused actor has figures too."""
    if asked.clients:
        return LogsDescribed(logs=[], able=list(_able(residents)))
    if not asked.own:
        _search(residents)
    logs, closed = [], []
    for resident in residents:
        shell = resident.shell
        leads = isinstance(shell, PartitionShell)
        if not isinstance(shell, LogShell) or not shell.serves or not (leads or asked.own):
            continue
        spec = shell.spec
        if shell.serving is None:
            closed.append(spec.actor)
            continue
        log = shell.serving.log
        end = log.high_watermark
        # During a disk job only plain attributes of the log may be read.
        held_back = end - log.last_stable_offset if leads and not resident.loop.suspended else 0
        idle_ms = shell.serving.described().transaction_idle_ms if held_back else 0
        trailing = end - shell.serving.records_end.offset if leads else 0
        logs.append(
            LogEnds(spec.topic_id, spec.partition, log.start_offset, end, log.size, held_back, idle_ms, trailing)
        )
    return LogsDescribed(logs=logs, closed=closed, usage=usage() if asked.own else None)


def _leaders(residents: Collection[Resident]) -> Iterator[tuple[Resident, PartitionShell]]:
    for resident in residents:
        if isinstance(shell := resident.shell, PartitionShell) and shell.serves and not resident.ending:
            yield resident, shell


def _able(residents: Collection[Resident]) -> Iterator[tuple[str, int]]:
    """The partitions whose leaders could take records. All logs are on one disk, so the room is measured once."""
    for number, (resident, shell) in enumerate(_leaders(residents)):
        spec = shell.spec
        if not number and Room(resident.system, spec.data_dir).measure().is_short:
            return
        hangs = shell.serving is not None and (shell.serving.syncer.overdue or shell.serving.upkeep.jobs.overdue)
        if not hangs and not resident.loop.work().paused:
            yield spec.topic_id, spec.partition


def _search(residents: Collection[Resident]) -> None:
    shells = (shell for resident, shell in _leaders(residents) if not resident.loop.suspended)
    ends = (shell.serving.records_end for shell in shells if shell.serving)
    due = sorted((end for end in ends if not end.is_exact), key=lambda shell: shell.searched_at)
    began = time.monotonic()
    for searched in due:
        searched.search(began)
        if time.monotonic() > began + SEARCH_S:
            return
