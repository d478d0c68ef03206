"""``/api/groups`` and ``/api/group``. The group indexes answer, so looking at a group starts no Coordinator."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from logeion.console.access import Need
from logeion.console.routes import Call, HttpError, Route
from logeion.console.time_slices import Recent, mapped, next_turn
from logeion.wire.receipts import is_receipt

from ... import messages as m
from ...lanes.lane import LaneError
from ...metadata.image import Key, MetadataImage
from ...rules.consumer_protocol import read_assignment
from ...rules.offsets_topic import OFFSETS_TOPIC, index_socket, partition_of
from ...runtime.cluster.permissions import DESCRIBE, GROUP, TOPIC, Permissions
from .offset_samples import Offsets, lag
from .queries import Listing, Named
from .service import Monitor
from .user_rights import UserRights

INDEX_S = 2.0
# A client chooses the bytes of an assignment. Node reads no longer one.
ASSIGNMENT_MAX = 100_000
# The rows of so many callers with different rights are kept.
VIEWS_MAX = 8


class GroupRow(msgspec.Struct, frozen=True, gc=False):
    """``committed`` is the sum of the group's offsets. ``lag`` is null while a leader does not answer.

    All figures are null if the group reads a topic that the user may not describe. Then it is ``hidden``.
    """

    name: str
    members: int | None
    topics: list[str]
    committed: int | None
    lag: int | None
    # The largest lag in one partition.
    worst: int | None
    hidden: bool = False


class GroupsQuery(Listing, frozen=True):
    """With ``topic``, only the groups that have committed offsets in that topic."""

    topic: str = ""


class _Gathered:
    """The offsets of one moment, and the rows that callers have asked for."""

    def __init__(self, offsets: Offsets, at_ms: int) -> None:
        self.offsets: Offsets = offsets
        self.at_ms: int = at_ms
        self._views: dict[tuple[Permissions, int], list[GroupRow]] = {}
        self._building = asyncio.Lock()

    async def rows(self, image: MetadataImage, rights: Permissions) -> list[GroupRow]:
        """The rows that these rights show, built once. A change of the image, as of an ACL, counts at once."""
        key = (rights, 0 if rights.access is None else image.version)
        async with self._building:
            if key not in self._views:
                rows = await mapped(partial(_group_row, image, self.offsets.logs, rights=rights), self.offsets.groups)
                self._views[key] = sorted(filter(None, rows), key=_by_lag)
                if len(self._views) > VIEWS_MAX:
                    del self._views[next(iter(self._views))]
            return self._views[key]


class GroupsApi:
    """The two routes. The largest lag comes first."""

    def __init__(self, monitor: Monitor, logs: Recent[tuple[dict[Key, m.LogEnds], int]], users: UserRights) -> None:
        self._users = users
        self._monitor = monitor
        self._logs = logs
        self._gathered = Recent(self._gather)
        self.routes: list[Route] = [
            Route("/api/groups", Need.READ, self._groups, for_users=True),
            Route("/api/group", Need.READ, self._group, for_users=True),
        ]

    async def _gather(self) -> _Gathered:
        at_ms = self._monitor.peers.system.now_ms()
        return _Gathered(await self._monitor.offsets.gather(), at_ms)

    async def _groups(self, call: Call) -> object:
        query = call.query(GroupsQuery)
        gathered = await self._gathered.get()
        rows = await gathered.rows(self._monitor.node_state.image, self._users.of(call))
        await next_turn()
        match, topic = query.match.lower(), query.topic
        if match or topic:
            rows = [row for row in rows if match in row.name.lower() and (not topic or topic in row.topics)]
        return {**query.page(rows), "complete": gathered.offsets.all_groups, "at_ms": gathered.at_ms}

    async def _ask_index(self, group: str) -> tuple[m.GroupDescribed, m.OffsetsFetched]:
        topic, peers = self._monitor.node_state.image.topic(OFFSETS_TOPIC), self._monitor.peers
        if topic is not None and topic.partitions:
            state = topic.partitions[partition_of(group, len(topic.partitions))]
            index = (state.leader, index_socket(state.topic_id, state.partition))
            try:
                described = await peers.ask(*index, m.DescribeGroup(group=group), m.GroupDescribed, INDEX_S)
                if not described.code:
                    return described, await peers.ask(*index, m.FetchOffsets(group=group), m.OffsetsFetched, INDEX_S)
            except LaneError as error:
                raise HttpError(503, f"the group cannot be read now: {error}") from error
        raise HttpError(404, f"there is no group {group}")

    async def _group(self, call: Call) -> object:
        query = call.query(Named)
        rights = self._users.need(call, DESCRIBE, GROUP, query.name)
        group, fetched = await self._ask_index(query.name)
        logs, at_ms = await self._logs.get()
        image = self._monitor.node_state.image
        owners: dict[tuple[str, int], m.DescribedMember] = {}
        members = []
        for member in group.members:
            await next_turn()
            owned = _owned(image, group, member)
            owners.update(dict.fromkeys(owned, member))
            members.append({**_member(member), "partitions": len(owned)})
        members_hidden = not all(rights.allows(DESCRIBE, TOPIC, topic) for topic in {topic for topic, _ in owners})
        read = {offset.topic for offset in fetched.offsets if offset.offset >= 0}
        hidden = members_hidden or any(image.topic(name) and not rights.allows(DESCRIBE, TOPIC, name) for name in read)
        if members_hidden:
            # The Kafka port describes the members only to a user who may describe all their topics.
            owners, members = {}, []
        committed = {
            (offset.topic, offset.partition): offset.offset
            for offset in fetched.offsets
            if offset.offset >= 0 and rights.allows(DESCRIBE, TOPIC, offset.topic)
        }

        def row(key: tuple[str, int]) -> dict[str, Any]:
            topic, offset = image.topic(key[0]), committed.get(key)
            log = logs.get((topic.topic_id, key[1])) if topic else None
            return {
                "topic": key[0],
                "partition": key[1],
                "committed": offset,
                "end": log and log.end,
                "lag": None if log is None or offset is None else lag(log, offset),
                "member": _member(owners[key]) if key in owners else None,
            }

        rows = await mapped(row, sorted(committed.keys() | owners.keys()))
        rows.sort(key=lambda row: -(row["lag"] or 0))
        lags = [row["lag"] for row in rows if row["committed"] is not None]
        return {
            **query.page(rows),
            "name": query.name,
            "state": group.state,
            "type": group.group_type,
            "members": members,
            "member_count": None if members_hidden else len(members),
            "hidden": hidden,
            "may": self._users.on_group(call, query.name),
            "committed": None if hidden else sum(committed.values()),
            "lag": None if hidden or None in lags else sum(lags),
            "at_ms": at_ms,
        }


def _group_row(
    image: MetadataImage, logs: dict[Key, m.LogEnds], group: m.GroupPositions, rights: Permissions
) -> GroupRow | None:
    """The group as far as the rights show it; None if they hide it."""
    if not rights.allows(DESCRIBE, GROUP, group.group):
        return None
    names, committed, lags, known = [], 0, [0], True
    hidden = False
    for topic_id, positions in group.topics.items():
        if topic_id not in image.topics:
            continue
        if not rights.allows(DESCRIBE, TOPIC, image.topics[topic_id].name):
            hidden = True
            continue
        names.append(image.topics[topic_id].name)
        for partition, offset in positions:
            log = logs.get((topic_id, partition))
            committed += offset
            lags.append(lag(log, offset) if log else 0)
            known = known and log is not None
    if hidden:
        return GroupRow(group.group, None, names, None, None, None, hidden=True)
    if is_receipt(group.group):
        lags = [0]
    return GroupRow(group.group, group.members, names, committed, sum(lags) if known else None, max(lags))


def _by_lag(row: GroupRow) -> tuple[bool, bool, int, str]:
    return row.hidden, row.lag is not None, -(row.lag or 0), row.name


def _member(member: m.DescribedMember) -> dict[str, object]:
    return {"id": member.member_id, "client_id": member.client_id, "host": member.client_host.lstrip("/")}


def _owned(image: MetadataImage, group: m.GroupDescribed, member: m.DescribedMember) -> list[tuple[str, int]]:
    if group.protocol_type == "consumer" and 0 < len(member.assignment) <= ASSIGNMENT_MAX:
        with suppress(ValueError):
            return read_assignment(member.assignment).partitions
    known = [topic for topic in member.owned if topic.topic_id in image.topics]
    return [(image.topics[topic.topic_id].name, number) for topic in known for number in topic.partitions]
