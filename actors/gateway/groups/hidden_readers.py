"""Tells the writer of a topic whether groups that it may not describe read that topic. A redrive asks this first."""

from __future__ import annotations

from contextlib import suppress

from logeion.wire.errors import for_code
from logeion.wire.receipts import is_receipt_group
from logeion.wire.schema.groups import HiddenReaders

from ... import messages as m
from ...rules.consumer_protocol import decode_assignment
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import DESCRIBE, GROUP, TOPIC, WRITE, Permissions
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_concurrently
from .routing import Groups

# Idle groups cause only a warning, so no more than these are read.
IDLE_MAX = 1_000
# A client chooses the bytes of an assignment. A longer one is not read.
ASSIGNMENT_MAX = 100_000


async def find_hidden_readers(
    cluster: ClusterView,
    groups: Groups,
    rights: Permissions,
    entries: list[m.GroupEntry],
    topics: list[str],
    deadline: Deadline,
) -> list[HiddenReaders]:
    """One row for each of these topics that the client may write. Raises ``KafkaError``."""
    rows = {topic: HiddenReaders(topic) async for topic in iter_yielding(topics) if rights.allows(WRITE, TOPIC, topic)}
    if not rows:
        return []
    hidden = [
        entry
        async for entry in iter_yielding(entries)
        if not is_receipt_group(entry.group) and not rights.allows(DESCRIBE, GROUP, entry.group)
    ]
    active = [entry async for entry in iter_yielding(hidden) if not entry.idle]
    if len(hidden) - len(active) > IDLE_MAX:
        hidden = active
        async for row in iter_yielding(rows.values()):
            row.idle = True

    async def mark_topics_read_by_group(entry: m.GroupEntry) -> None:
        async for topic in iter_yielding(await _find_group_topics(cluster, groups, entry.group, deadline)):
            if topic in rows:
                rows[topic].idle |= entry.idle
                rows[topic].active |= not entry.idle

    await map_concurrently(hidden, mark_topics_read_by_group)
    return list(rows.values())


async def _find_group_topics(cluster: ClusterView, groups: Groups, name: str, deadline: Deadline) -> set[str]:
    """The topics in which this group has offsets, assigned partitions or a queue."""
    group = await groups.query_coordinator_or_index(name, m.DescribeGroup(group=name), m.GroupDescribed, deadline)
    if group.code:
        return set()
    ids = {topic.topic_id for topic in group.topics}
    names: set[str] = set()
    async for member in iter_yielding(group.members):
        ids.update(topic.topic_id for topic in member.owned)
        if group.protocol_type == "consumer" and len(member.assignment) <= ASSIGNMENT_MAX:
            with suppress(ValueError):
                names.update(topic for topic, _ in decode_assignment(member.assignment).partitions)
    if group.group_type != "share":
        fetched = await groups.query_coordinator_or_index(name, m.FetchOffsets(group=name), m.OffsetsFetched, deadline)
        if fetched.code:
            raise for_code(fetched.code)("the offsets of a group cannot be read now")
        names |= {offset.topic async for offset in iter_yielding(fetched.offsets) if offset.offset >= 0}
    return names | {topic.name for topic in map(cluster.image.topics.get, ids) if topic is not None}
