"""Makes the progress and the settings of a queue (share group) follow the source.

Logeion tells which jobs are finished. Apache Kafka tells only the first unfinished one, and how many are unfinished.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from logeion.client.admin.admin import Admin
from logeion.client.admin.queues import ALTER_OFFSETS, DESCRIBE_OFFSETS
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.errors import error_from_code
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wire import apis, errors
from logeion.wire.apis import ShareProgress

from ..messages import ARCHIVING, AVAILABLE


class QueuePosition(NamedTuple):
    """A queue in one partition. ``lag`` counts the unfinished jobs if ``known`` may lack finished ones."""

    known: ShareProgress
    lag: int = -1


Progresses = dict[TopicPartition, QueuePosition]


async def fetch_progress(cluster: Cluster, calls: GroupOffsets, name: str) -> Progresses:
    """The queue's progress in the partitions in which it has begun. Raises LogeionError."""
    asked = [apis.DescribeShareGroupOffsetsRequestGroup(name)]
    request = apis.DescribeShareGroupOffsetsRequest(asked, include_progress=True)

    async def request_offsets() -> Progresses:
        found = {}
        for group in (
            await calls.call_coordinator_once(name, DESCRIBE_OFFSETS, request, apis.DescribeShareGroupOffsetsResponse)
        ).groups:
            _raise_for_code(group.error_code, group.error_message, name)
            for topic in group.topics:
                for row in topic.partitions:
                    _raise_for_code(row.error_code, row.error_message, name)
                    progress = (
                        QueuePosition(row.progress)
                        if row.progress
                        else QueuePosition(ShareProgress(row.start_offset), row.lag)
                    )
                    if progress.known.end >= 0:
                        found[TopicPartition(topic.topic_name, row.partition_index)] = progress
        return found

    return await cluster.retrying(request_offsets, what=f"the progress of queue {name!r}")


def clamp_progress(progress: ShareProgress, end: int) -> ShareProgress:
    """The progress for a copy with this end. A dead job whose letter is not written yet is a job again."""
    ranges = [
        replace(span, last_offset=min(span.last_offset, end - 1), state=AVAILABLE)
        for span in progress.ranges
        if span.first_offset < end
    ]
    return ShareProgress(min(progress.end, end), progress.dead, ranges)


def covers_finished_jobs(progress: ShareProgress, other: ShareProgress) -> bool:
    """Whether ``progress`` has finished each job that ``other`` has finished."""
    spans, first, behind = iter(_finished_ranges(progress)), 0, 0
    for wanted_first, wanted_behind in _finished_ranges(other):
        while behind <= wanted_first:
            if (span := next(spans, None)) is None:
                return False
            first, behind = span
        if first > wanted_first or behind < wanted_behind:
            return False
    return True


def _finished_ranges(progress: ShareProgress) -> list[tuple[int, int]]:
    firsts = [0, *(span.last_offset + 1 for span in progress.ranges)]
    behinds = [*(span.first_offset for span in progress.ranges), progress.end]
    return [(first, behind) for first, behind in zip(firsts, behinds, strict=True) if first < behind]


def _has_same_finished_jobs(progress: ShareProgress, other: ShareProgress) -> bool:
    return _finished_ranges(progress) == _finished_ranges(other)


class Follower:
    """One queue in one round. ``unready`` says why it would skip or repeat jobs here, and ``notes`` what else differs.

    ``given`` is the progress that the mirror has last set, and is kept up to date. Only that is ever moved back.
    """

    def __init__(
        self,
        name: str,
        source: Cluster,
        target: Cluster,
        calls: GroupOffsets,
        given: dict[TopicPartition, ShareProgress],
        check_current: Callable[[], Awaitable[None]],
    ) -> None:
        self.unready: str = ""
        self.notes: set[str] = set()
        self._name, self._given, self._check_current = name, given, check_current
        self._source, self._target, self._calls = Admin(source), target, calls

    async def sync_progress(self, theirs: Progresses, ends: Mapping[TopicPartition, int], *, has_workers: bool) -> None:
        """Raises LogeionError."""
        here, changes = await fetch_progress(self._target, self._calls, self._name), {}
        for where, (known, lag) in theirs.items():
            if where not in ends:
                continue
            wanted, place = clamp_progress(known, ends[where]), f"{where.topic}-{where.partition}"
            ours, given = here[where].known if where in here else None, self._given.get(where)
            if ours is not None and _has_same_finished_jobs(ours, wanted):
                self._given[where] = wanted
            elif (
                ours is None
                or covers_finished_jobs(wanted, ours)
                or (given is not None and _has_same_finished_jobs(ours, given))
            ):
                changes[where] = wanted
            elif given is not None and covers_finished_jobs(ours, wanted):
                self.notes.add("queues have finished more jobs here than at the source, and are not moved back")
            else:
                self.unready = (
                    f"is past jobs of {place} here that are unfinished at the source: "
                    "`logeion queue delete` here lets it follow again"
                )
            if 0 <= lag < ends[where] - known.end:
                self.unready = (
                    f"would repeat {ends[where] - known.end - lag} finished jobs of {place}, because the source tells "
                    f"only that offset {known.end} is the first unfinished one: let its workers there finish"
                )
            if any(span.state == ARCHIVING for span in known.ranges):
                self.unready = f"would repeat dead jobs of {place}, whose dead letters the source has not written yet"
        await self._sync_settings()
        try:
            if changes and has_workers:
                raise errors.NonEmptyGroupError(self._name)
            await self._alter_offsets(changes)
        except errors.NonEmptyGroupError:
            where = min(changes)
            self.unready = f"lacks the source's progress in {where.topic}-{where.partition}: stop its workers here"

    async def check_no_workers_at_source(self, theirs: Progresses, ends: Mapping[TopicPartition, int]) -> None:
        """A job that a worker at the source takes from now on would run twice. Raises LogeionError."""
        assigned = {where for worker in (await self._source.queue(self._name)).members for where in worker.partitions}
        for where, (known, lag) in theirs.items():
            if where in assigned and lag and not covers_finished_jobs(known, ShareProgress(ends.get(where, 0))):
                self.unready = f"has workers at the source, and unfinished jobs in {where.topic}: stop these workers"

    async def _sync_settings(self) -> None:
        """They say where a queue begins in a new partition, and where its dead jobs go."""
        try:
            theirs = await self._source.queue_configs(self._name)
        except errors.GroupAuthorizationFailedError:
            self.notes.add("the settings of queues do not follow without the DescribeConfigs permission on them")
            return
        admin = Admin(self._target)
        ours = {config.name: config for config in await admin.queue_configs(self._name)}
        changes = {
            config.name: config.value
            for config in theirs
            if config.source == "group" and config.value is not None
            if config.name in ours and (ours[config.name].value, ours[config.name].source) != (config.value, "group")
        }
        if changes:
            await self._check_current()
            await admin.alter_queue(self._name, set_values=changes)

    async def _alter_offsets(self, changes: Mapping[TopicPartition, ShareProgress]) -> None:
        topics: dict[str, list[apis.AlterShareGroupOffsetsRequestPartition]] = {}
        for where, progress in changes.items():
            start = progress.ranges[0].first_offset if progress.ranges else progress.end
            row = apis.AlterShareGroupOffsetsRequestPartition(where.partition, start, progress)
            topics.setdefault(where.topic, []).append(row)
        for topic, rows in topics.items():
            request = apis.AlterShareGroupOffsetsRequest(
                self._name, [apis.AlterShareGroupOffsetsRequestTopic(topic, rows)]
            )
            answer = await self._calls.call_coordinator(
                self._name, ALTER_OFFSETS, request, apis.AlterShareGroupOffsetsResponse
            )
            _raise_for_code(answer.error_code, answer.error_message, self._name)
            for result in (result for answered in answer.responses for result in answered.partitions):
                _raise_for_code(result.error_code, result.error_message, self._name)
            self._given.update((where, progress) for where, progress in changes.items() if where.topic == topic)


def _raise_for_code(code: int, message: str | None, name: str) -> None:
    if code:
        raise error_from_code(code, f"queue {name!r}", message)
