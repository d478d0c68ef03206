"""A worker's answer about all its logs. One message for each log would cost ten times as much."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator

from msgspec.structs import replace

from logeion.log.log import Log
from logeion.log.reading.lookup import timestamp_at_offset
from logeion.log.reading.records_end import MayRead
from logeion.wire.errors import StorageError

from ..messages import DescribeLogs, LogEnds, LogsDescribed
from ..partition.actor import PartitionShell
from ..rules.topic_names import INTERNAL_TOPICS
from ..runtime.process.usage import process_usage
from ..runtime.resident import Resident
from ..storage.room import Room
from ..storage.shell import LogShell
from .log_findings import find_log_problems

# How long one question may search for the ends of records. The other logs have their turn at the next question.
SEARCH_S = 0.01


def describe_logs(
    residents: Collection[Resident], asked: DescribeLogs, may_read: MayRead = lambda *_: True
) -> LogsDescribed:
    """The figures of the open logs. They are only read, so a paused actor has figures too."""
    if asked.warnings:
        return LogsDescribed(logs=[], findings=find_log_problems(residents), disk_full=_check_disk_space(residents)[0])
    if asked.clients:
        disk_full, exhausted = _check_disk_space(residents)
        return LogsDescribed(
            logs=[], able=[] if exhausted else list(_writable_partitions(residents, disk_full)), disk_full=disk_full
        )
    if asked.times_of:
        return LogsDescribed(logs=[], timestamps=list(_find_timestamps(residents, asked.times_of)))
    if asked.topics is not None:
        topics = set(asked.topics)
        residents = [resident for resident, shell in _serving_leaders(residents) if shell.spec.topic_id in topics]
    if not asked.own:
        _run_background_searches(residents, may_read)
    logs, closed = [], []
    for resident in residents:
        shell = resident.shell
        leads = isinstance(shell, PartitionShell)
        if not isinstance(shell, LogShell) or not shell.serves or not (leads or asked.own):
            continue
        spec = shell.spec
        if shell.serving is None:
            if not asked.background:
                closed.append(spec.actor)
            continue
        log = shell.serving.log
        end = log.high_watermark
        # During a disk job only plain attributes of the log may be read.
        held_back = end - log.last_stable_offset if leads and not resident.loop.suspended else 0
        idle_ms = shell.serving.describe_log().transaction_idle_ms if held_back else 0
        trailing = end - shell.serving.last_record_finder.offset if leads else 0
        ends = LogEnds(spec.topic_id, spec.partition, log.start_offset, end, log.size, held_back, idle_ms, trailing)
        if leads:
            ends = _add_retention(ends, log, may_walk=not resident.loop.suspended)
        if held_back:
            markers = end - held_back - shell.serving.last_record_finder.read_committed_search.offset
            ends = replace(ends, open_producer=log.producer_states.oldest_open_txn_producer_id, stable_trailing=markers)
        logs.append(ends)
    return LogsDescribed(logs=logs, closed=closed, usage=process_usage() if asked.own else None)


def _add_retention(ends: LogEnds, log: Log, *, may_walk: bool) -> LogEnds:
    """The capacity follows from the average size of the local records. Node fills in the schedule."""
    config, capacity = log.config, -1
    if config.delete and config.retention_bytes >= 0 and ends.size and may_walk:
        capacity = min(config.retention_bytes * (log.end_offset - log.segments.peekitem(0)[0]) // ends.size, 2**62)
    retention_ms = config.retention_ms if config.delete and not (config.retention_is_minimum and log.tier_id) else -1
    schedule = () if config.retention_is_minimum and retention_ms >= 0 else None
    return replace(ends, retention_ms=retention_ms, capacity=capacity, compacted=config.compact, schedule=schedule)


def _serving_leaders(residents: Collection[Resident]) -> Iterator[tuple[Resident, PartitionShell]]:
    for resident in residents:
        if isinstance(shell := resident.shell, PartitionShell) and shell.serves and not resident.ending:
            yield resident, shell


def _check_disk_space(residents: Collection[Resident]) -> tuple[bool, bool]:
    """Whether producers are refused, and whether internal topics are. All logs share a disk, so it is measured once."""
    for resident, shell in _serving_leaders(residents):
        room = Room(resident.system, shell.spec.data_dir).measure_free_space()
        return room.is_low_on_space, room.is_exhausted
    return False, False


def _find_timestamps(
    residents: Collection[Resident], places: list[tuple[str, int, int]]
) -> Iterator[tuple[tuple[str, int, int], int]]:
    """The timestamps at these offsets, as far as ``SEARCH_S`` allows."""
    shells = (shell for resident, shell in _serving_leaders(residents) if not resident.loop.suspended)
    leaders = {(shell.spec.topic_id, shell.spec.partition): shell.serving for shell in shells if shell.serving}
    deadline = time.monotonic() + SEARCH_S
    for place in places:
        if (leader := leaders.get(place[:2])) is None:
            continue
        if place[2] < leader.log.local_start_offset and leader.log.tier_id:
            # No answer until Tiering has reported, because Node keeps each answer.
            if (remote := leader.upkeep.remote_tier) is not None:
                yield place, remote.estimate_timestamp(place[2])
        else:
            try:
                yield place, timestamp_at_offset(leader.log, place[2])
            except StorageError:
                yield place, -1  # readers and the scrubber report damage
            if time.monotonic() > deadline:
                return


def _writable_partitions(residents: Collection[Resident], only_internal: bool) -> Iterator[tuple[str, int]]:
    """The partitions whose leaders could take records, if the disk has room."""
    for resident, shell in _serving_leaders(residents):
        spec = shell.spec
        hangs = shell.serving is not None and (
            shell.serving.syncer.is_sync_overdue or shell.serving.upkeep.jobs.is_job_overdue
        )
        if (
            not hangs
            and not resident.loop.work_metrics().paused
            and (not only_internal or spec.topic in INTERNAL_TOPICS)
        ):
            yield spec.topic_id, spec.partition


def _run_background_searches(residents: Collection[Resident], may_read: MayRead) -> None:
    shells = (shell for resident, shell in _serving_leaders(residents) if not resident.loop.suspended)
    leaders = [shell.serving for shell in shells if shell.serving]
    ends = [leader.last_record_finder for leader in leaders]
    ends += (
        leader.last_record_finder.read_committed_search
        for leader in leaders
        if leader.log.producer_states.first_open_txn_offset() is not None
    )
    due = sorted((end for end in ends if not end.is_exact), key=lambda shell: shell.searched_at)
    began = time.monotonic()
    for searched in due:
        searched.search_backwards(began, may_read)
        if time.monotonic() > began + SEARCH_S:
            return
