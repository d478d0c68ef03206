"""What a node sees of a simulated reader, through the real watch of a group index and the real verdicts."""

from __future__ import annotations

import math
from functools import cache
from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from logeion.actors.coordinator.records import (
    ConsumerValue,
    GroupKey,
    GroupRecord,
    OffsetKey,
    OffsetValue,
    ShareValue,
)
from logeion.actors.coordinator.tenure import describe_past
from logeion.actors.group_index.watch import Facts, GroupWatch
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.node.monitor.lag.verdicts import Offsets, assess_group_progress, assess_queue_progress
from logeion.findings.finding import Finding
from logeion.log.steps import Steps, finish
from logeion.progress.facts import Fetch, Past
from logeion.progress.findings import find_group_problems, find_queue_problems
from logeion.progress.verdict import Verdict
from tests.actors.gateway.gateway_world import ORDERS, World

if TYPE_CHECKING:
    from .reader import Reader

NAME = "g"
_START_MS = 1_800_000_000_000


def to_wall_ms(time: float) -> int:
    return _START_MS + round(time * 1000)


@cache
def _make_image() -> MetadataImage:
    return World().image


class _Timestamps:
    """Stands in for the timestamps that a Node asks the leaders for."""

    def __init__(self, reader: Reader) -> None:
        self._logs = reader.logs

    def get(self, place: tuple[str, int, int]) -> int | None:
        time = self._logs[place[1]].time_of(place[2])
        return None if time is None else to_wall_ms(time)


class Node:
    """One life of the node that coordinates the reader. A new one knows only what the log has stored."""

    def __init__(self, reader: Reader) -> None:
        self._reader, self._image = reader, _make_image()
        self._watch = GroupWatch(self._read_group, self._read_past)
        self._logs: dict[tuple[str, int], m.LogEnds] = {}
        self._entries: list[m.QueueEntry] = []
        if reader.exists:
            self._watch.watch_group(NAME, is_stored=True)

    def before_write(self) -> None:
        """The reader's records are about to change."""
        if NAME not in self._watch.groups:
            self._watch.watch_group(NAME, self._describe_group())
        self._watch.mark_changed(NAME)

    def on_members_changed(self) -> None:
        if self._watch.lacks_recent_assignees(NAME):
            self._watch.record_recent_assignees(self._describe_group())

    def sample(self) -> None:
        """One round of the group index."""
        reader, watch, now = self._reader, self._watch, self._reader.now
        self._logs = {(ORDERS, number): self._describe_log(number) for number in range(len(reader.logs))}
        facts = Facts(now_ms=to_wall_ms(now), logs=self._logs)
        if reader.is_queue:
            facts.queues[NAME] = self._entries = [self._describe_queue(number) for number in range(len(reader.logs))]
        names = list(watch.groups)
        finish(watch.topic_ids_to_sample(names, self._image))
        watch.begin_sample(facts, now)
        if watch.list_topics_needing_fetches(now):
            self._add_fetches(facts)
        finish(watch.sample_progress(names, self._image, now))
        watch.drop_empty_groups(now)

    def judge(self) -> tuple[list[Verdict], list[Finding]]:
        """The verdicts and findings of a scrape just after the last sample."""
        reader = self._reader
        group = self._watch.with_progress_history(self._describe_group(), reader.now)
        timestamps: Any = _Timestamps(reader)
        offsets = Offsets(
            logs=self._logs, entries={NAME: self._entries}, at_ms=to_wall_ms(reader.now), timestamps=timestamps
        )
        if reader.is_queue:
            verdicts = assess_queue_progress(self._image, offsets, group)
            return verdicts, find_queue_problems(NAME, verdicts, described=False)
        verdicts = assess_group_progress(self._image, offsets, group)
        return verdicts, find_group_problems(NAME, verdicts, described=False)

    def _read_group(self, name: str) -> Steps[m.GroupPositions]:
        yield None
        return self._describe_group()

    def _read_past(self, name: str, now_ms: int) -> Steps[Past]:
        yield None
        reader = self._reader
        if reader.is_queue:
            return describe_past([GroupRecord(GroupKey(NAME), ShareValue(1, {}, reader.tenure))], now_ms)
        records = []
        if reader.committed_at is not None:
            offset = OffsetValue(offset=0, commit_time_ms=to_wall_ms(reader.committed_at))
            records.append(GroupRecord(OffsetKey(NAME, "orders", 0), offset))
        if reader.tenure is not None:
            head = ConsumerValue(group_epoch=1, assignment_epoch=1, time_ms=0, tenure=reader.tenure)
            records.append(GroupRecord(GroupKey(NAME), head))
        return describe_past(records, now_ms)

    def _describe_group(self) -> m.GroupPositions:
        reader = self._reader
        offsets = [(number, log.committed) for number, log in enumerate(reader.logs) if log.committed is not None]
        assignees = []
        if reader.member is not None:
            assignees = [m.Assignee(reader.member, {ORDERS: list(range(len(reader.logs)))}, is_worker=reader.is_queue)]
        topics = {ORDERS: offsets} if offsets and not reader.is_queue else {}
        return m.GroupPositions(NAME, len(assignees), topics, reader.is_queue, assignees)

    def _describe_log(self, number: int) -> m.LogEnds:
        reader, log = self._reader, self._reader.logs[number]
        end = log.end + log.markers
        return m.LogEnds(
            ORDERS,
            number,
            log.start,
            end,
            held_back=0 if log.open_at is None else end - log.open_at,
            trailing=min(log.markers, end - log.start),
            retention_ms=-1 if math.isinf(reader.retention_s) else round(reader.retention_s * 1000),
            schedule=reader.disk and reader.disk.schedule_of(number),
            capacity=-1 if math.isinf(reader.capacity) else round(reader.capacity),
        )

    def _describe_queue(self, number: int) -> m.QueueEntry:
        reader, log = self._reader, self._reader.logs[number]
        done, delayed = int(log.position), sum(count for _, count in log.retries)
        locked = min(log.end - done, 1) if reader.member else 0
        return m.QueueEntry(
            group=NAME,
            topic_id=ORDERS,
            partition=number,
            start=done - delayed,
            leader_epoch=0,
            lag=log.end - done + delayed,
            waiting=log.end - done - locked,
            locked=locked,
            delayed=delayed,
            archiving=0,
            dead=log.dead,
            deleted=log.deleted,
            end=log.end,
            oldest=done,
        )

    def _add_fetches(self, facts: Facts) -> None:
        reader = self._reader
        since_s = reader.now - reader.started_at, reader.now - reader.fetched_at
        for number, log in enumerate(reader.logs):
            if reader.first_fetches and not log.is_paused:
                fetch = Fetch(reader.client_id, "10.0.0.7", reader.first_fetches[number], int(log.position), *since_s)
                facts.fetches[ORDERS, number].append(fetch)
        for at, number, gap in reader.gaps[-8:]:
            if reader.now - at < 120:
                facts.gaps[ORDERS, number].append(gap)
