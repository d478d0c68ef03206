"""``/api/queues`` and ``/api/queue``. The QueueStores answer, so looking at a queue starts no actor."""

from __future__ import annotations

from collections import defaultdict

import msgspec

from logeion.console.access import Need
from logeion.console.routes import Call, HttpError, Route
from logeion.console.time_slices import Recent, mapped, next_turn

from ... import messages as m
from ...metadata.image import MetadataImage
from .offset_samples import Backlogs
from .queries import Listing, Named
from .service import Monitor


class QueueRow(msgspec.Struct, frozen=True, gc=False):
    """One share group. ``waiting`` is null while a leader does not answer."""

    name: str
    members: int
    topics: list[str]
    waiting: int | None
    locked: int
    delayed: int
    archiving: int
    dead: int


class QueuesApi:
    """The two routes. The most waiting records come first."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._known = Recent(self._ask)
        self.routes: list[Route] = [
            Route("/api/queues", Need.READ, self._queues),
            Route("/api/queue", Need.READ, self._queue),
        ]

    async def _ask(self) -> tuple[Backlogs, dict[str, QueueRow], int]:
        at_ms = self._monitor.peers.system.now_ms()
        backlogs, image = await self._monitor.offsets.backlogs(), self._monitor.node_state.image
        entries: dict[str, list[m.QueueEntry]] = defaultdict(list, {group: [] for group in backlogs.members})
        await mapped(lambda entry: entries[entry.group].append(entry), backlogs.entries)
        rows = await mapped(lambda group: _row(image, group, backlogs.members.get(group, 0), entries[group]), entries)
        rows.sort(key=lambda row: (row.waiting is not None, -(row.waiting or 0), row.name))
        return backlogs, {row.name: row for row in rows}, at_ms

    async def _queues(self, call: Call) -> object:
        query = call.query(Listing)
        backlogs, rows, at_ms = await self._known.get()
        await next_turn()
        page = query.page([row for name, row in rows.items() if query.match.lower() in name.lower()])
        return {**page, "complete": backlogs.complete, "at_ms": at_ms}

    async def _queue(self, call: Call) -> object:
        query = call.query(Named)
        backlogs, rows, at_ms = await self._known.get()
        await next_turn()
        if query.name not in rows:
            if not backlogs.complete:
                raise HttpError(503, "the queue cannot be read now: a node does not answer")
            raise HttpError(404, f"there is no queue {query.name}")
        image = self._monitor.node_state.image
        entries = [entry for entry in backlogs.entries if entry.group == query.name and entry.topic_id in image.topics]
        entries.sort(key=lambda entry: (-entry.waiting, image.topics[entry.topic_id].name, entry.partition))
        partitions = [
            {
                **msgspec.structs.asdict(_row(image, image.topics[entry.topic_id].name, 0, [entry])),
                "partition": entry.partition,
                "start": entry.start,
            }
            for entry in entries[query.skip : query.skip + query.limit]
        ]
        queue = msgspec.structs.asdict(rows[query.name])
        return {**queue, "total": len(entries), "rows": partitions, "complete": backlogs.complete, "at_ms": at_ms}


def _row(image: MetadataImage, name: str, members: int, entries: list[m.QueueEntry]) -> QueueRow:
    entries = [entry for entry in entries if entry.topic_id in image.topics]
    waiting = [entry.waiting for entry in entries]
    return QueueRow(
        name=name,
        members=members,
        topics=sorted({image.topics[entry.topic_id].name for entry in entries}),
        waiting=None if -1 in waiting else sum(waiting),
        locked=sum(entry.locked for entry in entries),
        delayed=sum(entry.delayed for entry in entries),
        archiving=sum(entry.archiving for entry in entries),
        dead=sum(entry.dead for entry in entries),
    )
