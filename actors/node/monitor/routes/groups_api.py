"""``/api/groups``, ``/api/group`` and ``/api/progress``. The group indexes answer, so no Coordinator starts."""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import compress
from operator import attrgetter, itemgetter

import msgspec
from msgspec.structs import asdict, replace

from logeion.admin_api.access import Need
from logeion.console.labels import WORDS, add_labels, list_state_words
from logeion.console.routes import Call, HttpError, Route
from logeion.console.time_slices import Recent, map_in_time_slices, wait_for_time_slice
from logeion.progress.facts import Member
from logeion.progress.findings import find_group_problems
from logeion.progress.verdict import GroupVerdicts, History, Totals, Verdict, sum_progress
from logeion.wire.receipts import REDRIVE_PREFIX, is_receipt_group

from .... import messages as m
from ....lanes.lane import LaneError
from ....metadata.image import Key, MetadataImage
from ....rules.consumer_protocol import decode_assigned_topics
from ....rules.offsets_topic import OFFSETS_TOPIC, group_index_socket_name, partition_for_group
from ....runtime.cluster.permissions import CLUSTER, DESCRIBE, GROUP, TOPIC, Permissions
from ..lag.verdicts import DescribeReader, Offsets, assess_group_progress, redact_verdicts_for_user
from ..service import Monitor
from .queries import LARGEST, Listing, Named, Query
from .user_rights import UserRights

INDEX_S = 2.0
# The number of callers with different rights whose rows are kept.
VIEWS_MAX = 8


class GroupRow(Totals, gc=False):
    """``committed`` is the sum of the group's offsets. ``lag`` is null while a leader does not answer.

    All figures are null if the group reads a topic that the user may not describe. Then it is ``hidden``.
    """

    name: str
    members: int | None
    topics: list[str]
    committed: int | None
    # The largest lag in one partition.
    worst: int | None
    hidden: bool = False


class GroupsQuery(Listing, frozen=True):
    """With ``topic``, only the groups that have committed offsets or members in that topic."""

    topic: str = ""


class ProgressQuery(Query, frozen=True):
    """One group, or all that have all figures."""

    name: str | None = None


class Listed(msgspec.Struct, gc=False):
    """What the list's own order needs of a group. The whole ``row`` is made when a request needs it."""

    order: tuple[bool, bool, bool, int, str]
    name: str
    topics: list[str]
    group: m.GroupPositions
    lag: int | None
    row: GroupRow | None = None


class _Gathered:
    """The offsets of one moment, and the rows that callers have asked for."""

    def __init__(self, offsets: Offsets) -> None:
        self.offsets: Offsets = offsets
        self._views: dict[tuple[Permissions, int], list[Listed]] = {}
        self._building = asyncio.Lock()

    async def visible_rows(self, image: MetadataImage, rights: Permissions) -> list[Listed]:
        """The rows that these rights show, built once. A change of the image, as of an ACL, counts at once."""
        key = (rights, 0 if rights.access is None else image.version)
        async with self._building:
            if key not in self._views:
                rows = await map_in_time_slices(
                    partial(_make_list_entry, image, self.offsets, rights=rights), self.offsets.groups
                )
                self._views[key] = sorted(filter(None, rows), key=attrgetter("order"))
                if len(self._views) > VIEWS_MAX:
                    del self._views[next(iter(self._views))]
            return self._views[key]


class GroupsApi:
    """The routes. Standstills and risks come first, and then the largest lag."""

    def __init__(
        self,
        monitor: Monitor,
        logs: Recent[tuple[dict[Key, m.LogEnds], int]],
        users: UserRights,
        describe: DescribeReader,
    ) -> None:
        self._users, self._describe = users, describe
        self._monitor = monitor
        self._logs = logs
        self._gathered = Recent(self._gather_offsets)
        self.routes: list[Route] = [
            Route("/api/groups", Need.READ, self._list_groups, for_users=True),
            Route("/api/group", Need.READ, self._get_group, for_users=True),
            Route("/api/progress", Need.READ, self._list_group_progress, for_users=True),
        ]

    async def _gather_offsets(self) -> _Gathered:
        return _Gathered(await self._monitor.offsets.gather_cluster_offsets())

    async def _list_groups(self, call: Call) -> object:
        query = call.parse_query(GroupsQuery)
        gathered = await self._gathered.get_or_refresh()
        image, rights = self._monitor.node_state.image, self._users.permissions_for(call)
        rows = await gathered.visible_rows(image, rights)
        await wait_for_time_slice()
        offsets = gathered.offsets

        def whole_row(entry: Listed) -> GroupRow:
            entry.row = entry.row or _group_row(image, offsets, entry.group, rights)
            return entry.row

        # A redrive's group only marks the letters that were sent back.
        if not query.match.startswith(REDRIVE_PREFIX.rstrip("-")):
            rows = [row for row in rows if not row.name.startswith(REDRIVE_PREFIX)]
        if query.topic:
            rows = [row for row in rows if query.topic in row.topics]
        if query.matches_state(*WORDS):
            found = await map_in_time_slices(
                lambda row: query.matches(row.name, *list_state_words(whole_row(row))), rows
            )
            rows = list(compress(rows, found))
        elif query.match:
            rows = [row for row in rows if query.matches(row.name)]
        largest = heapq.nlargest(LARGEST, (row for row in rows if row.lag), key=attrgetter("lag"))
        if query.sort.removeprefix("-") in ("", "rank", "name", "lag"):
            shown: Sequence[GroupRow] = await map_in_time_slices(whole_row, query.page_of(query.sort_rows(rows)))
        else:
            shown = query.page_of(query.sort_rows(await map_in_time_slices(whole_row, rows)))
        left_out = offsets.left_out if rights.allows(DESCRIBE, CLUSTER) else None
        page = {
            "total": len(rows),
            "rows": await map_in_time_slices(add_labels, shown),
            "largest": [{"name": row.name, "lag": row.lag} for row in largest],
        }
        return {**page, "complete": offsets.all_groups, "left_out": left_out, "at_ms": offsets.at_ms}

    async def _fetch_group_with_offsets(self, name: str) -> tuple[m.GroupDescribed, Offsets]:
        """The group's description, and offsets that hold only this group. Raises ``HttpError``."""
        topic, ask = self._monitor.node_state.image.topic(OFFSETS_TOPIC), self._monitor.peers.request
        if topic is None or not topic.partitions:
            raise HttpError(404, f"there is no group {name}")
        state = topic.partitions[partition_for_group(name, len(topic.partitions))]
        index = (state.leader, group_index_socket_name(state.topic_id, state.partition))
        try:
            described = await ask(*index, m.DescribeGroup(group=name), m.GroupDescribed, INDEX_S)
            if described.code:
                raise HttpError(404, f"there is no group {name}")
            fetched = await ask(*index, m.FetchOffsets(group=name), m.OffsetsFetched, INDEX_S)
            listed = await ask(*index, m.ListPositions(only=name), m.PositionsListed, INDEX_S)
        except LaneError as error:
            raise HttpError(503, f"the group cannot be read now: {error}") from error
        group = next((group for group in listed.groups if group.group == name), m.GroupPositions(name, 0, {}))
        group = self._monitor.offsets.memory.restore_losses(group, state, self._monitor.peers.system.now_ms())
        topics: dict[str, list[tuple[int, int]]] = {}
        for offset in fetched.offsets:
            topics.setdefault(offset.topic_id, []).append((offset.partition, offset.offset))
        assignees = []
        for member in described.members:
            await wait_for_time_slice()
            assignees.append(_make_assignee(described, member))
        if not any(assignee.topics for assignee in assignees):
            assignees = group.assignees
        group = replace(group, members=len(described.members), topics=topics, assignees=assignees)
        logs, at_ms = await self._logs.get_or_refresh()
        return described, await self._monitor.offsets.details.add_timestamps_and_transactions(
            Offsets(logs=logs, groups=[group], at_ms=at_ms)
        )

    async def _get_group(self, call: Call) -> object:
        query = call.parse_query(Named)
        rights = self._users.require_permission(call, DESCRIBE, GROUP, query.name)
        described, offsets = await self._fetch_group_with_offsets(query.name)
        group, image = offsets.groups[0], self._monitor.node_state.image
        verdicts, hidden, members_hidden = redact_verdicts_for_user(
            assess_group_progress(image, offsets, group), rights
        )
        judged = find_group_problems(query.name, verdicts, described=True)
        listed = await self._describe(call, query.name, judged)
        ends = [row.end for row in verdicts]
        owned = Counter(row.member.id for row in verdicts if row.member)
        members = [] if members_hidden else list(map(_make_member, described.members))
        verdicts.sort(key=lambda row: (not row.standstill_ms, -(row.lag or 0)))
        return {
            **query.paginate(await map_in_time_slices(_partition_row, verdicts)),
            **add_labels(Totals() if hidden else sum_progress(verdicts)),
            "name": query.name,
            "state": described.state,
            "type": described.group_type,
            "members": [{**asdict(member), "partitions": owned[member.id]} for member in members],
            "member_count": None if members_hidden else len(members),
            "hidden": hidden,
            "may": self._users.allowed_group_actions(call, query.name),
            "committed": None if hidden else sum(row.committed or 0 for row in verdicts),
            "arrived": None if hidden or None in ends else sum(filter(None, ends)),
            **listed,
            "at_ms": offsets.at_ms,
        }

    async def _list_group_progress(self, call: Call) -> object:
        name, rights = call.parse_query(ProgressQuery).name, self._users.permissions_for(call)
        if name is None:
            offsets = (await self._gathered.get_or_refresh()).offsets
        else:
            self._users.require_permission(call, DESCRIBE, GROUP, name)
            _, offsets = await self._fetch_group_with_offsets(name)

        def visible_group_progress(group: m.GroupPositions) -> GroupVerdicts | None:
            if not rights.allows(DESCRIBE, GROUP, group.group):
                return None
            visible = redact_verdicts_for_user(
                assess_group_progress(self._monitor.node_state.image, offsets, group), rights
            )
            return GroupVerdicts(group.group, visible.verdicts, group.absent_ms)

        return {
            "rows": list(filter(None, await map_in_time_slices(visible_group_progress, offsets.groups_to_detail())))
        }


def _make_list_entry(
    image: MetadataImage, offsets: Offsets, group: m.GroupPositions, rights: Permissions
) -> Listed | None:
    """The group's place in the list; None if the rights hide it. Most groups are unused, and need no verdict here."""
    name = group.group
    if not rights.allows(DESCRIBE, GROUP, name):
        return None
    if group.members or any(map(_needs_verdict, group.histories)) or is_receipt_group(name):
        return _list_with_row(group, _group_row(image, offsets, group, rights))
    topics, lag, hidden, known = [], 0, False, True
    for topic_id, positions in group.topics.items():
        if (topic := image.topics.get(topic_id)) is None:
            continue
        has_grown = len(topic.partitions) > group.first_partitions.get(topic_id, len(topic.partitions))
        if has_grown or min(map(itemgetter(1), positions), default=-1) < 0:
            return _list_with_row(group, _group_row(image, offsets, group, rights))
        if not rights.allows(DESCRIBE, TOPIC, topic.name):
            hidden = True
            continue
        topics.append(topic.name)
        for partition, offset in positions:
            if log := offsets.logs.get((topic_id, partition)):
                lag += log.bounds.lag(offset)
            else:
                known = False
    known = known and not hidden
    return Listed((hidden, True, known, -lag if known else 0, name), name, topics, group, lag if known else None)


def _list_with_row(group: m.GroupPositions, row: GroupRow) -> Listed:
    is_urgent = row.standstill_ms or row.at_risk or row.skipped
    order = (row.hidden, not is_urgent, row.lag is not None, -(row.lag or 0), row.name)
    return Listed(order, row.name, row.topics, group, row.lag, row)


def _needs_verdict(entry: tuple[str, int, History]) -> bool:
    """Whether this partition may stand still, be at risk or have skipped, or has a lag that no commit tells."""
    history = entry[2]
    is_urgent = history.is_regular or history.standstill_ms > 0 or history.silent_ms > 0
    return is_urgent or history.skipped > 0 or history.attempts > 0 or history.began is not None


def _group_row(image: MetadataImage, offsets: Offsets, group: m.GroupPositions, rights: Permissions) -> GroupRow:
    """The group as far as the rights show it."""
    verdicts, hidden, _ = redact_verdicts_for_user(assess_group_progress(image, offsets, group), rights)
    names = sorted({row.topic for row in verdicts})
    if hidden:
        return GroupRow(group.group, None, names, None, None, hidden=True)
    committed = sum(row.committed or 0 for row in verdicts)
    if is_receipt_group(group.group):
        verdicts = []
    worst = max((row.lag or 0 for row in verdicts), default=0)
    return GroupRow(group.group, group.members, names, committed, worst=worst, **asdict(sum_progress(verdicts)))


def _partition_row(verdict: Verdict) -> dict[str, object]:
    row = add_labels(verdict)
    del row["history"], row["overdue_ms"]
    return row


def _make_member(member: m.DescribedMember) -> Member:
    return Member(member.member_id, member.client_id, member.client_host.lstrip("/"), member.instance_id)


def _make_assignee(group: m.GroupDescribed, member: m.DescribedMember) -> m.Assignee:
    if group.protocol_type == "consumer" and member.assignment:
        return m.Assignee(_make_member(member), decode_assigned_topics(member.assignment), by_name=True)
    return m.Assignee(_make_member(member), {topic.topic_id: topic.partitions for topic in member.owned})
