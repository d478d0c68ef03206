"""A trim for the command and the console: whether it can work, the bytes that it frees, and who loses records."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple, cast

from logeion.wire import apis
from logeion.wire.errors import GroupIdNotFoundError, InvalidTopicError, LogeionError, PolicyViolationError
from logeion.wire.receipts import is_receipt_group

from .. import clock
from ..consumer.consumer import EARLIEST, LIST_OFFSETS
from ..consumer.group_offsets import GROUPS_TOGETHER, GroupOffsets
from ..consumer.scan import for_each_concurrently
from ..net.cluster import Cluster
from ..positions import TopicPartition, partitions_by_topic
from .admin import Admin
from .groups import GroupListing
from .places import Placed
from .probe import fetch_record_end_offsets
from .queues import SHARE, Queues

# How long the console, and a trim that asks nobody, look for the groups that lose records.
PREDICT_S = 4.0

Cuts = Mapping[TopicPartition, Placed]


class TrimEffects(NamedTuple):
    """``freed_bytes`` count one replica; None if a leader does not tell them.

    ``unread`` has the offsets that each group or queue loses, the most first and idle groups last.
    Without ``all_groups`` some are missing.
    """

    freed_bytes: int | None
    unread: dict[str, int]
    all_groups: bool

    def to_json_fields(self) -> dict[str, object]:
        """The fields of the command's and the route's JSON."""
        groups = [{"group": group, "unread": unread} for group, unread in self.unread.items()]
        return {"freed_bytes": self.freed_bytes, "groups": groups, "all_groups": self.all_groups}


async def check_trimmable(cluster: Cluster, topic: str) -> None:
    """Raises the refusal that a trim would get. A user who may not read the settings learns of it only at the trim."""
    if (await cluster.topic(topic)).internal:
        raise InvalidTopicError(f"topic {topic!r} is internal, so it cannot be trimmed")
    policy = "delete"
    with suppress(LogeionError):
        settings = await Admin(cluster).topic_configs(topic)
        policy = next((row.value for row in settings if row.name == "cleanup.policy" and row.value), policy)
    if "compact" in policy and "delete" not in policy:
        raise _make_compacted_error(topic)


async def delete_oldest_records(cluster: Cluster, where: TopicPartition, before: int) -> None:
    """``Admin.delete_records``, whose refusal has the words of ``check_trimmable``."""
    try:
        await Admin(cluster).delete_records(*where, before)
    except PolicyViolationError as error:
        raise _make_compacted_error(where.topic) from error


def _make_compacted_error(topic: str) -> PolicyViolationError:
    return PolicyViolationError(f"topic {topic!r} is only compacted, and a trim needs delete in its cleanup.policy")


async def predict_trim_effects(cluster: Cluster, plan: Cuts, within_s: float) -> TrimEffects:
    """Raises no error of the cluster: a trim cures a full disk, on which the coordinators may not answer."""
    cuts = {where: placed for where, placed in plan.items() if placed.offset > placed.start}
    if not cuts:
        return TrimEffects(0, {}, True)
    freed, unread, all_groups = None, dict[GroupListing, int](), False
    with suppress(LogeionError, TimeoutError):
        async with clock.timeout(within_s):
            await cluster.refresh(list(partitions_by_topic(cuts)))
            sizes = await fetch_freed_bytes(cluster, cuts)
            freed = sum(sizes) if len(sizes) == len(cuts) else None
            all_groups = await _count_unread_records(cluster, cuts, unread)
    groups = sorted(unread, key=lambda listed: (listed.idle, -unread[listed], listed.group))
    return TrimEffects(freed, {listed.group: unread[listed] for listed in groups}, all_groups)


async def fetch_freed_bytes(cluster: Cluster, cuts: Cuts) -> list[int]:
    """The bytes that each cut frees, as far as the leaders tell them."""
    leaders = {where: cluster.metadata.leader_id(*where) for where in cuts}
    sizes: list[int] = []

    def build_partition_request(where: TopicPartition) -> apis.ListOffsetsPartition:
        return apis.ListOffsetsPartition(where.partition, timestamp=EARLIEST, trim_offset=cuts[where].offset)

    async def ask_leader(node: int) -> None:
        topics = [
            apis.ListOffsetsTopic(name, [build_partition_request(TopicPartition(name, index)) for index in indexes])
            for name, indexes in partitions_by_topic(where for where in cuts if leaders[where] == node).items()
        ]
        with suppress(LogeionError):
            answer = await cluster.call(LIST_OFFSETS, apis.ListOffsetsRequest(-1, 0, topics), node=node)
            for topic in cast(apis.ListOffsetsResponse, answer).topics:
                sizes.extend(row.freed_bytes for row in topic.partitions if row.freed_bytes >= 0)

    await asyncio.gather(*map(ask_leader, set(leaders.values())))
    return sizes


async def _count_unread_records(cluster: Cluster, cuts: Cuts, unread: dict[GroupListing, int]) -> bool:
    """Fills ``unread``, which so outlasts a timeout. Returns whether all groups have answered."""
    admin, all_groups = Queues(cluster), True
    ends = await fetch_record_end_offsets(cluster, cuts)
    groups = [listed for listed in await admin.groups() if not is_receipt_group(listed.group)]
    topics = {where.topic for where in cuts}

    async def fetch_group_positions(listed: GroupListing) -> dict[TopicPartition, int]:
        if listed.kind.lower() == SHARE:
            backlog = (await admin.queue_backlog(listed.group)).items()
            return {where: jobs.start_offset or 0 for where, jobs in backlog if jobs.lag != 0}
        if isinstance(offsets := committed[listed.group], LogeionError):
            raise offsets
        # Before its first commit in a partition of its topics, a group has finished nothing there.
        read = {where.topic for where in offsets}
        if listed.state != "Empty" and not topics <= read:
            read |= {where.topic for member in (await admin.group(listed.group)).members for where in member.partitions}
        if topics.isdisjoint(read):
            return {}
        return {where: offsets[where].offset if where in offsets else 0 for where in cuts if where.topic in read}

    async def count_group_unread(listed: GroupListing) -> None:
        nonlocal all_groups
        try:
            positions = await fetch_group_positions(listed)
        except LogeionError as error:
            all_groups &= isinstance(error, GroupIdNotFoundError)
            return
        if lost := sum(
            max(min(cut.offset, ends.get(where, cut.end)) - max(offset, cut.start), 0)
            for where, offset in positions.items()
            if (cut := cuts.get(where))
        ):
            unread[listed] = lost

    # The groups in use come first, in case the time is too short for all.
    groups.sort(key=lambda listed: listed.idle)
    for at in range(0, len(groups), GROUPS_TOGETHER):
        some = groups[at : at + GROUPS_TOGETHER]
        names = [listed.group for listed in some if listed.kind.lower() != SHARE]
        committed = await GroupOffsets(cluster).committed_for_groups(names)
        await for_each_concurrently(some, count_group_unread)
    return all_groups
