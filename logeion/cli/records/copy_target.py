"""The two topics of ``topic copy``. A missing target is created like the source."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from logeion.cli.kit.common import USAGE, CliError, format_count
from logeion.cli.kit.names import require_topic
from logeion.cli.kit.terminal import print_err
from logeion.cli.records.selected import assign_wanted_ranges
from logeion.cli.records.selection_options import Wanted
from logeion.client.admin.admin import Admin
from logeion.client.admin.retention import is_unchosen
from logeion.client.consumer.consumer import Consumer
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import TopicInfo
from logeion.errors import InvalidConfigError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError
from logeion.log.config import VALIDATION_CONFIGS
from logeion.wire.copies import MARK, SOURCE_ID

# These settings describe the source's own replicas, or its mirror.
_NOT_COPIED = {MARK, SOURCE_ID, "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"}
# Another cluster's defaults for these could delete or refuse records that the source keeps.
_KEEP_RECORDS = {"cleanup.policy", "retention.ms", "retention.bytes", "max.message.bytes"}
# The source's records were young when they were written, and are old now.
_AGE_LIMITS = {"message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"}


class Side(NamedTuple):
    """The source or the target. ``settings`` is empty if the user may not read them."""

    cluster: Cluster
    cluster_id: str | None
    topic: TopicInfo
    settings: Mapping[str, str]


async def resolve_ranges(cluster: Cluster, topic: str, wanted: Wanted) -> dict[int, tuple[int, int]]:
    """The first offset and the end, by partition. Raises CliError and KafkaError."""
    isolation = "read_committed" if wanted.selection.committed else "read_uncommitted"
    # Nothing is read, so the consumer fetches as little as it can.
    async with Consumer(cluster, isolation_level=isolation, fetch_max_bytes=1, buffer_bytes=1) as consumer:
        await assign_wanted_ranges(consumer, [topic], wanted, to_end=True)
        await consumer.wait_for_transactions({at.tp: at.stop_at or 0 for at in consumer.positions if at.fetchable})
        return {at.tp.partition: (at.next_record, at.stop_at or 0) for at in consumer.positions}


async def open_source_and_target(
    cluster: Cluster, name: str, other: Cluster, target: str, wanted: Wanted, replicas: int | None, own: dict[str, str]
) -> tuple[Side, Side]:
    """``replicas`` and the settings ``own`` are for a new target. Raises CliError and KafkaError."""
    info = await require_topic(cluster, name)
    here, there = [(await Admin(each).cluster()).cluster_id for each in (cluster, other)]
    if (here, name) == (there, target) and info.topic_id == await _fetch_topic_id(other, target):
        raise CliError(f"the source and the target are the same topic, {name}", "name another target", USAGE)
    if await _fetch_topic_id(other, target) is None:
        await resolve_ranges(cluster, name, wanted)  # a wrong range leaves no topic behind
        settings = await _choose_settings(cluster, name, is_same_cluster=here == there)
        for key in sorted(settings.keys() - own.keys()):
            # The subjects of a validated topic are named after it, so the target's have no schemas yet.
            if key in _AGE_LIMITS or (key in VALIDATION_CONFIGS and settings[key].strip().lower() == "true"):
                print_err(f"note: {key}={settings.pop(key)} is left out, because {target} could refuse the records")
        replicas = replicas or (len(info.partitions[0].replicas) if here == there else -1)
        await _create_topic(Admin(other), target, len(info.partitions), replicas, settings, own)
    elif own or replicas:
        print_err(f"note: {target} exists, so -c and -r have no effect")
    found = await other.retrying(lambda: other.topic(target, fresh=True), what=f"metadata of {target!r}")
    try:
        settings = {row.name: row.value or "" for row in await Admin(other).topic_configs(target)}
    except TopicAuthorizationFailedError, UnknownTopicOrPartitionError:
        settings = {}
    return Side(cluster, here, info, {}), Side(other, there, found, settings)


async def _fetch_topic_id(cluster: Cluster, name: str) -> str | None:
    await cluster.retrying(lambda: cluster.refresh((name,)), what=f"topic {name!r}")
    try:
        return cluster.metadata.topic(name).topic_id
    except UnknownTopicOrPartitionError:
        return None


async def _choose_settings(cluster: Cluster, name: str, *, is_same_cluster: bool) -> dict[str, str]:
    settings = {
        row.name: row.value
        for row in await Admin(cluster).topic_configs(name)
        if row.value is not None
        and row.name not in _NOT_COPIED
        and (row.source == "topic" or (row.name in _KEEP_RECORDS and not (is_same_cluster or is_unchosen(row))))
    }
    if not is_same_cluster and "min.insync.replicas" in settings:
        del settings["min.insync.replicas"]
        print_err("note: min.insync.replicas is left out, because the replicas are those of the other cluster")
    return settings


async def _create_topic(
    admin: Admin, name: str, partitions: int, replicas: int, copied: dict[str, str], own: dict[str, str]
) -> None:
    """Leaves out the ``copied`` settings that this cluster refuses."""

    async def create(settings: dict[str, str], *, validate_only: bool) -> None:
        await admin.create_topic(
            name, partitions=partitions, replication_factor=replicas, configs=settings, validate_only=validate_only
        )

    try:
        await create(copied | own, validate_only=False)
    except InvalidConfigError:
        await create(own, validate_only=True)
        taken = dict(own)
        for key in sorted(copied.keys() - own.keys()):
            try:
                await create(taken | {key: copied[key]}, validate_only=True)
                taken[key] = copied[key]
            except InvalidConfigError as error:
                print_err(f"warning: {key}={copied[key]} is left out: {error}")
        await create(taken, validate_only=False)
    print_err(f"created topic {name} with {format_count(partitions, 'partition')}")
