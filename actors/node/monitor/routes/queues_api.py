"""``/api/queues`` and ``/api/queue``. The QueueStores answer, so looking at a queue starts no actor."""

from __future__ import annotations

import heapq
from collections import defaultdict
from itertools import compress
from operator import attrgetter

import msgspec

from logeion.admin_api.access import Need
from logeion.console.labels import add_labels, list_state_words
from logeion.console.routes import Call, HttpError, Route
from logeion.console.time_slices import Recent, map_in_time_slices, wait_for_time_slice
from logeion.progress.findings import DEAD_SHARE, find_queue_problems
from logeion.progress.verdict import Totals, Verdict, sum_progress

from .... import messages as m
from ....metadata.image import MetadataImage
from ....runtime.cluster.permissions import DESCRIBE, EVERYTHING, GROUP, TOPIC, Permissions
from ..lag.offset_samples import Backlogs
from ..lag.verdicts import DescribeReader, assess_queue_progress, has_readable_letters, redact_verdicts_for_user
from ..service import Monitor
from .queries import LARGEST, Listing, Named
from .user_rights import UserRights


class QueueRow(Totals, gc=False):
    """One share group. ``waiting`` and ``locked`` are null while an actor that knows them does not answer.

    All figures are null if the group reads a topic that the user may not describe. Then it is ``hidden``.
    """

    name: str
    members: int | None
    topics: list[str]
    waiting: int | None
    locked: int | None
    delayed: int | None
    archiving: int | None
    dead: int | None
    deleted: int | None
    hidden: bool = False
    # The jobs that were ever finished in any way, and the share of the recent ones that died.
    finished: int | None = None
    dead_share: float | None = None
    # The sum of the logs' ends.
    arrived: int | None = None


class QueuesApi:
    """The two routes. Standstills, risks and dying jobs come first, and then the most waiting records."""

    def __init__(self, monitor: Monitor, users: UserRights, describe: DescribeReader) -> None:
        self._users, self._describe = users, describe
        self._monitor = monitor
        self._known = Recent(self._fetch_queues)
        self.routes: list[Route] = [
            Route("/api/queues", Need.READ, self._list_queues, for_users=True),
            Route("/api/queue", Need.READ, self._get_queue, for_users=True),
        ]

    async def _fetch_queues(self) -> tuple[Backlogs, dict[str, QueueRow], int]:
        at_ms = self._monitor.peers.system.now_ms()
        backlogs = await self._monitor.offsets.gather_share_group_backlogs()
        return backlogs, await self._build_queue_rows(backlogs, EVERYTHING), at_ms

    async def _build_queue_rows(self, backlogs: Backlogs, rights: Permissions) -> dict[str, QueueRow]:
        image = self._monitor.node_state.image
        entries: dict[str, list[m.QueueEntry]] = defaultdict(list, {group: [] for group in backlogs.members})
        await map_in_time_slices(lambda entry: entries[entry.group].append(entry), backlogs.entries)
        groups = [group for group in entries if rights.allows(DESCRIBE, GROUP, group)]
        known = {queue.group: queue for queue in backlogs.offsets.queues}

        def build_row(name: str) -> QueueRow:
            verdicts = assess_queue_progress(image, backlogs.offsets, known.get(name, m.GroupPositions(name, 0, {})))
            return _queue_row(image, name, backlogs.members.get(name, 0), entries[name], verdicts, rights)

        rows = await map_in_time_slices(build_row, groups)
        rows.sort(
            key=lambda row: (row.hidden, not _is_urgent(row), row.waiting is not None, -(row.waiting or 0), row.name)
        )
        return {row.name: row for row in rows}

    async def _visible_queues(self, rights: Permissions) -> tuple[Backlogs, dict[str, QueueRow], int]:
        backlogs, rows, at_ms = await self._known.get_or_refresh()
        return backlogs, rows if rights.access is None else await self._build_queue_rows(backlogs, rights), at_ms

    async def _list_queues(self, call: Call) -> object:
        query = call.parse_query(Listing)
        backlogs, rows, at_ms = await self._visible_queues(self._users.permissions_for(call))
        await wait_for_time_slice()
        found = list(rows.values())
        if query.match:
            kept = await map_in_time_slices(lambda row: query.matches(row.name, *list_state_words(row, "queue")), found)
            found = list(compress(found, kept))
        largest = heapq.nlargest(LARGEST, (row for row in found if row.waiting), key=attrgetter("waiting"))
        shown = query.page_of(query.sort_rows(found))
        page = {
            "total": len(found),
            "rows": await map_in_time_slices(lambda row: add_labels(row, "queue"), shown),
            "largest": [{"name": row.name, "waiting": row.waiting} for row in largest],
        }
        return {**page, "complete": backlogs.complete, "at_ms": at_ms}

    async def _get_queue(self, call: Call) -> object:
        query = call.parse_query(Named)
        rights = self._users.require_permission(call, DESCRIBE, GROUP, query.name)
        backlogs, rows, at_ms = await self._visible_queues(rights)
        await wait_for_time_slice()
        if query.name not in rows:
            if not backlogs.complete:
                raise HttpError(503, "the queue cannot be read now: a node does not answer")
            raise HttpError(404, f"there is no queue {query.name}")
        image = self._monitor.node_state.image
        entries = _visible_entries(image, [entry for entry in backlogs.entries if entry.group == query.name], rights)
        entries.sort(key=lambda entry: (-entry.waiting, image.topics[entry.topic_id].name, entry.partition))
        known = (queue for queue in backlogs.offsets.queues if queue.group == query.name)
        judged = assess_queue_progress(image, backlogs.offsets, next(known, m.GroupPositions(query.name, 0, {})))
        verdicts = {(row.topic, row.partition): row for row in redact_verdicts_for_user(judged, rights).verdicts}

        # A topic may be deleted while the rows are made.
        names = {entry.topic_id: image.topics[entry.topic_id].name for entry in entries}

        def partition_row(entry: m.QueueEntry) -> dict[str, object]:
            name = names[entry.topic_id]
            row = _queue_row(image, name, 0, [entry], [verdicts[name, entry.partition]], rights)
            return {**add_labels(row, "queue"), "partition": entry.partition, "start": entry.start}

        partitions = await map_in_time_slices(partition_row, entries)
        has_letters = has_readable_letters(image, rights, query.name)
        findings = find_queue_problems(query.name, list(verdicts.values()), described=True, has_letters=has_letters)
        listed = await self._describe(call, query.name, findings)
        may = ["see_letters"] if has_letters and Need.RECORDS in call.caller.needs else []
        queue = {
            **add_labels(rows[query.name], "queue"),
            "may": may,
            **listed,
        }
        return {**queue, **query.paginate(partitions), "complete": backlogs.complete, "at_ms": at_ms}


def _is_urgent(row: QueueRow) -> bool:
    return bool(row.standstill_ms or row.at_risk or (row.dead_share or 0) >= DEAD_SHARE)


def _visible_entries(image: MetadataImage, entries: list[m.QueueEntry], rights: Permissions) -> list[m.QueueEntry]:
    known = (entry for entry in entries if entry.topic_id in image.topics)
    return [entry for entry in known if rights.allows(DESCRIBE, TOPIC, image.topics[entry.topic_id].name)]


def _queue_row(
    image: MetadataImage,
    name: str,
    members: int,
    entries: list[m.QueueEntry],
    verdicts: list[Verdict],
    rights: Permissions,
) -> QueueRow:
    known, entries = sum(entry.topic_id in image.topics for entry in entries), _visible_entries(image, entries, rights)
    topics = sorted({image.topics[entry.topic_id].name for entry in entries})
    if len(entries) < known:
        return QueueRow(name, None, topics, None, None, None, None, None, None, hidden=True)
    waiting, locked = [entry.waiting for entry in entries], [entry.locked for entry in entries]
    deleted = [entry.deleted for entry in entries]
    return QueueRow(
        name=name,
        members=members,
        topics=topics,
        waiting=None if -1 in waiting else sum(waiting),
        locked=None if -1 in locked else sum(locked),
        delayed=sum(entry.delayed for entry in entries),
        archiving=sum(entry.archiving for entry in entries),
        dead=sum(entry.dead for entry in entries),
        deleted=None if -1 in deleted else sum(deleted),
        finished=None if any(entry.end < 0 for entry in entries) else sum(entry.end - entry.lag for entry in entries),
        arrived=None if any(entry.end < 0 for entry in entries) else sum(entry.end for entry in entries),
        dead_share=next((row.history.dead_share for row in verdicts), None),
        **msgspec.structs.asdict(sum_progress(verdicts)),
    )
