"""The lag of consumer groups: their committed positions compared with the ends of the partitions."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.names import group_not_found_error
from logeion.cli.kit.terminal import print_err
from logeion.client.admin.groups import GroupInfo, GroupMember, Groups, describe_groups_together, omit_idle_if_many
from logeion.client.admin.places import offsets_for_timestamp
from logeion.client.admin.probe import fetch_record_end_offsets
from logeion.client.consumer.consumer import EARLIEST, LATEST
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.positions import TopicPartition
from logeion.errors import (
    GroupAuthorizationFailedError,
    GroupIdNotFoundError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)
from logeion.progress.facts import Bounds
from logeion.wording import format_count

if TYPE_CHECKING:
    from logeion.client.net.cluster import Cluster

# How many requests about groups are sent at a time.
AT_ONCE = 50


class Row(NamedTuple):
    """One partition in which a group has a position or a member."""

    topic: str
    partition: int
    committed: int | None
    end: int | None
    member: str | None
    host: str | None
    client: str | None
    start: int | None = None
    # The offsets of markers and aborted records just before ``end``. They are asked for only if a group lags.
    trailing: int = 0
    instance: str | None = None

    @property
    def log_bounds(self) -> Bounds | None:
        """The ends of the partition, if they are known."""
        return None if self.end is None else Bounds(self.start or 0, self.end, self.trailing)

    @property
    def lag(self) -> int | None:
        """The records from the committed position to the end; without a position, all records of the partition."""
        return self.log_bounds.lag(self.committed) if self.log_bounds else None


async def describe_group(cluster: Cluster, name: str) -> GroupInfo:
    """The group. Raises a CliError with the nearest name if it does not exist."""
    try:
        return await Groups(cluster).group(name)
    except GroupIdNotFoundError:
        raise await group_not_found_error(cluster, name) from None


async def fetch_group_lag(cluster: Cluster, name: str) -> tuple[GroupInfo, list[Row]]:
    """The group and its partitions, in order. Raises CliError."""
    info = await describe_group(cluster, name)
    return info, (await fetch_lag_rows([info], [await Groups(cluster).group_offsets(name)], cluster))[0]


async def fetch_all_groups_lag(cluster: Cluster) -> list[tuple[GroupInfo, list[Row]]]:
    """Every group that the user may describe with its partitions, by name. Idle groups only if they are few."""
    groups = Groups(cluster)
    denied = []

    async def describe_if_visible(name: str) -> GroupInfo | None:
        try:
            return await groups.group(name)
        except GroupIdNotFoundError:
            return None  # it was deleted after it was listed
        except GroupAuthorizationFailedError:
            # The right to describe the cluster lists all groups.
            denied.append(name)
            return None

    listed = await groups.groups()
    shown = omit_idle_if_many(listed)
    if len(shown) < len(listed):
        print_err(
            f"{len(listed) - len(shown):,} idle groups are left out; "
            f"`{format_cli_command('group ls --all')}` lists them"
        )
    found: dict[str, GroupInfo | None] = {**await describe_groups_together(cluster, shown)}
    left = [group.group for group in shown if group.group not in found]
    found.update(zip(left, await gather_in_batches(describe_if_visible, left), strict=True))
    if denied:
        names = ", ".join(map(repr, sorted(denied)[:5])) + ", …" * (len(denied) > 5)
        print_err(f"warning: this user may not describe {format_count(len(denied), 'group')}: {names}")
    infos = [info for group in shown if (info := found[group.group]) is not None]
    positions = await _fetch_positions(cluster, [info.group for info in infos])
    return list(zip(infos, await fetch_lag_rows(infos, positions, cluster), strict=True))


async def _fetch_positions(cluster: Cluster, names: list[str]) -> list[dict[TopicPartition, int]]:
    """Each group's committed offsets. The first error ends it: ``committed_for_groups`` would wait for each group."""
    together = await GroupOffsets(cluster).fetch_offsets_together(names)
    found = {name: {where: its.offset for where, its in offsets.items()} for name, offsets in together.items()}
    left = [name for name in names if name not in found]
    found.update(zip(left, await gather_in_batches(Groups(cluster).group_offsets, left), strict=True))
    return [found[name] for name in names]


async def fetch_lag_rows(
    infos: Sequence[GroupInfo], positions: Sequence[Mapping[TopicPartition, int]], cluster: Cluster
) -> list[list[Row]]:
    """The partitions of each group, in order. A partition of several groups is requested only once."""
    owners = [{where: member for member in info.members for where in member.partitions} for info in infos]
    known = set[TopicPartition]().union(*positions, *owners)
    starts, ends = await asyncio.gather(
        offsets_for_timestamp(cluster, known, EARLIEST), offsets_for_timestamp(cluster, known, LATEST)
    )
    behind = {
        where
        for committed, owned in zip(positions, owners, strict=True)
        for where in (*committed, *owned)
        if committed.get(where, 0) < ends.get(where, 0)
    }
    last = await fetch_record_end_offsets(cluster, behind)

    def build_lag_row(where: TopicPartition, committed: int | None, owner: GroupMember | None) -> Row:
        return Row(
            where.topic,
            where.partition,
            committed,
            ends.get(where),
            None if owner is None else owner.member_id,
            None if owner is None else owner.host,
            None if owner is None else owner.client_id,
            starts.get(where),
            max(0, ends[where] - last[where]) if where in last else 0,
            None if owner is None else owner.instance_id,
        )

    return [
        [
            build_lag_row(where, committed.get(where), owned.get(where))
            for where in sorted(committed.keys() | owned.keys())
        ]
        for committed, owned in zip(positions, owners, strict=True)
    ]


def omit_deleted_topics(rows: list[Row], cluster: Cluster) -> list[Row]:
    """Without the topics that are gone, or hidden from this user. A partition that has only not answered stays."""
    gone = (UnknownTopicOrPartitionError, TopicAuthorizationFailedError)
    return [row for row in rows if not isinstance(cluster.metadata.failed.get(row.topic), gone)]


async def gather_in_batches[T](ask: Callable[[str], Awaitable[T]], names: Sequence[str]) -> list[T]:
    """The answers in the order of ``names``, with AT_ONCE requests at a time."""
    found: list[T] = []
    for start in range(0, len(names), AT_ONCE):
        found += await asyncio.gather(*map(ask, names[start : start + AT_ONCE]))
    return found
