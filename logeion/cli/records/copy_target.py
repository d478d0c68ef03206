"""The two topics of ``topic copy``. A missing target is created like the source."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from logeion.cli.kit.common import USAGE, CliError
from logeion.cli.kit.names import require_topic
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.copy_settings import (
    Due,
    choose_lenient_settings,
    choose_settings,
    create_lenient_topic,
    fetch_settings,
    is_left_lenient,
)
from logeion.cli.records.selected import assign_wanted_ranges
from logeion.cli.records.selection_options import Wanted
from logeion.client.admin.admin import Admin
from logeion.client.consumer.consumer import Consumer
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import TopicInfo
from logeion.errors import UnknownTopicOrPartitionError


class Side(NamedTuple):
    """The source or the target. ``settings`` is empty if the user may not read them."""

    cluster: Cluster
    cluster_id: str | None
    topic: TopicInfo
    settings: Mapping[str, str]


class NewTarget(NamedTuple):
    """A target that this run has created, or that an earlier one has left lenient. ``own`` is the user's share."""

    due: Due
    own: Mapping[str, str]


def make_offsets_reader(cluster: Cluster, *, committed: bool) -> Consumer:
    """A consumer that reads nothing, and so fetches as little as it can."""
    isolation = "read_committed" if committed else "read_uncommitted"
    return Consumer(cluster, isolation_level=isolation, fetch_max_bytes=1, buffer_bytes=1)


async def resolve_ranges(cluster: Cluster, topic: str, wanted: Wanted) -> dict[int, tuple[int, int]]:
    """The first offset and the end, by partition. Raises CliError and KafkaError."""
    async with make_offsets_reader(cluster, committed=wanted.selection.committed) as consumer:
        await assign_wanted_ranges(consumer, [topic], wanted, to_end=True)
        await consumer.wait_for_transactions({at.tp: at.stop_at or 0 for at in consumer.positions if at.fetchable})
        return {at.tp.partition: (at.next_record, at.stop_at or 0) for at in consumer.positions}


async def open_source_and_target(
    cluster: Cluster, name: str, other: Cluster, target: str, wanted: Wanted, replicas: int | None, own: dict[str, str]
) -> tuple[Side, Side, NewTarget | None]:
    """``replicas`` and the settings ``own`` are for a new target. Raises CliError and KafkaError."""
    info = await require_topic(cluster, name)
    here, there = [(await Admin(each).cluster()).cluster_id for each in (cluster, other)]
    if (here, name) == (there, target) and info.topic_id == await _fetch_topic_id(other, target):
        raise CliError(f"the source and the target are the same topic, {name}", "name another target", USAGE)
    due = None
    if await _fetch_topic_id(other, target) is None:
        await resolve_ranges(cluster, name, wanted)  # a wrong range leaves no topic behind
        copied = await choose_settings(cluster, name, own, is_near=here == there)
        replicas = replicas or (len(info.partitions[0].replicas) if here == there else -1)
        due = await create_lenient_topic(other, target, len(info.partitions), replicas, copied, own)
    found = await other.retrying(lambda: other.topic(target, fresh=True), what=f"metadata of {target!r}")
    settings = await _fetch_values(other, target)
    if due is None and is_left_lenient(settings, own):
        # The run that has created it may have ended before its first receipt.
        final = await choose_settings(cluster, name, own, is_near=here == there) | own
        due = {key: final.get(key) for key in choose_lenient_settings(own) if key in settings}
    elif due is None and (own or replicas):
        print_err(f"note: {target} exists, so -c and -r have no effect")
    source = Side(cluster, here, info, await _fetch_values(cluster, name))
    return source, Side(other, there, found, settings), None if due is None else NewTarget(due, own)


async def _fetch_values(cluster: Cluster, name: str) -> dict[str, str]:
    return {row.name: row.value or "" for row in await fetch_settings(cluster, name)}


async def _fetch_topic_id(cluster: Cluster, name: str) -> str | None:
    await cluster.retrying(lambda: cluster.refresh((name,)), what=f"topic {name!r}")
    try:
        return cluster.metadata.topic(name).topic_id
    except UnknownTopicOrPartitionError:
        return None
