"""The topics of a processor: checks the inputs, creates the changelogs, and notices when they change."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping

from logeion.client import clock
from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.client.net.metadata import TopicInfo
from logeion.wire.copies import SOURCE_ID
from logeion.wire.errors import (
    InvalidConfigError,
    InvalidPartitionsError,
    LogeionError,
    PolicyViolationError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)

from ..errors import StreamsError
from ..processor import Processor
from ..state.rows import NEVER
from ..task.changelogs import format_state_reset_hint
from ..task.table_gaps import TOMBSTONES_KEPT_MS
from .copies import log

# Only closed segments are compacted, and a start without a file reads all the rest. Confluent Cloud allows no less.
CHANGELOG_CONFIGS = {"cleanup.policy": "compact", "segment.bytes": str(50 * 1024 * 1024), "segment.ms": "3600000"}
# The tasks delete what they have processed. Retention would delete the rest while the processor is stopped.
EXCHANGE_CONFIGS = CHANGELOG_CONFIGS | {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
# How long a new topic may take to become known, and how often the topics are looked at.
APPEAR_S, WATCH_S = 2.0, 2.0
# How long a running processor without state waits for the last input to grow. Inputs grow one after the other.
UNEQUAL_S = 60.0


async def require_topic(cluster: Cluster, topic: str, *, auto_create: bool = False) -> TopicInfo:
    """A topic that must exist. Raises StreamsError, KafkaError, ClientError."""
    until = clock.now() + APPEAR_S * (5 if auto_create else 1)

    async def fetch_topic_metadata() -> TopicInfo:
        try:
            return await cluster.topic(topic, auto_create=auto_create)
        except UnknownTopicOrPartitionError as error:
            if clock.now() < until:
                raise
            raise StreamsError(f"there is no topic {topic!r}", f"logeion topic create {topic}") from error

    return await cluster.retrying(fetch_topic_metadata, what=f"metadata of {topic!r}")


async def prepare_topics(cluster: Cluster, processor: Processor) -> dict[str, TopicInfo]:
    """All topics that the processor reads. Creates missing changelogs. Raises StreamsError, KafkaError, ClientError."""
    everywhere = [lookup.topic.name for lookup in processor.everywhere]
    await cluster.retrying(
        lambda: cluster.refresh([*processor.sources, *everywhere, *processor.changelogs]), what="metadata"
    )
    inputs = [name for name in processor.sources if not processor.routes or name != processor.exchange]
    topics = {name: await require_topic(cluster, name) for name in (*inputs, *everywhere)}
    first = topics[processor.first_input].partitions
    if any(len(topics[name].partitions) != len(first) for name in inputs):
        raise _unequal_partitions_error(processor, {name: len(topics[name].partitions) for name in inputs})

    def is_missing(name: str) -> bool:
        return isinstance(cluster.metadata.failed.get(name), UnknownTopicOrPartitionError)

    if processor.routes and is_missing(processor.checkpoints) and processor.exchange in cluster.metadata.topics:
        raise StreamsError(
            f"{processor!r} begins anew, but {processor.exchange} is left from its earlier state",
            f"logeion topic delete {processor.exchange}",
        )

    async def ensure_changelog(name: str, configs: dict[str, str] = CHANGELOG_CONFIGS) -> None:
        if is_missing(name):
            replicas = min(len(partition.replicas) for partition in first)
            with contextlib.suppress(TopicAlreadyExistsError):
                await _create_topic(cluster, name, len(first), replicas, configs)
        elif name != processor.exchange and (
            policy := await _fetch_topic_config(cluster, name, "cleanup.policy")
        ) not in (
            "compact",
            None,
        ):
            raise StreamsError(
                f"the changelog {name} has cleanup.policy={policy}, so retention would delete state",
                f"logeion topic config {name} --set cleanup.policy=compact",
            )
        topics[name] = await cluster.retrying(lambda: cluster.topic(name), what=f"metadata of {name!r}")
        if len(topics[name].partitions) < len(first) and not processor.has_state:
            topics[name] = await _grow_topic(cluster, name, len(first))
        if len(topics[name].partitions) != len(first):
            raise _topic_resized_error(processor, processor.first_input, len(topics[name].partitions), len(first))

    # The checkpoints tell first whether the inputs have grown: no changelog is created with the wrong size then.
    await ensure_changelog(processor.checkpoints)
    await asyncio.gather(*map(ensure_changelog, processor.changelogs[:-1]))
    if processor.routes:
        await ensure_changelog(processor.exchange, EXCHANGE_CONFIGS)
    return topics


async def _create_topic(cluster: Cluster, name: str, partitions: int, replicas: int, configs: dict[str, str]) -> None:
    async def create(configs: dict[str, str]) -> None:
        await cluster.retrying(
            lambda: Admin(cluster).create_topic(
                name, partitions=partitions, replication_factor=replicas, configs=configs
            ),
            what=f"the creation of {name!r}",
        )

    try:
        await create(configs)
    except (PolicyViolationError, InvalidConfigError) as error:
        # Small segments only make a restore faster. The other settings keep the state.
        await create({key: value for key, value in configs.items() if not key.startswith("segment.")})
        log.warning("%s has the broker's size and age of segments, so a restore may take longer: %s", name, error)


async def _grow_topic(cluster: Cluster, topic: str, partitions: int) -> TopicInfo:
    try:
        with contextlib.suppress(InvalidPartitionsError):  # another process was faster
            await cluster.retrying(lambda: Admin(cluster).grow_topic(topic, partitions), what=f"growing {topic!r}")
    except TopicAuthorizationFailedError as error:
        raise StreamsError(
            f"{topic} must grow with the inputs, which needs the Alter permission",
            f"grant it, or: logeion topic grow {topic} {partitions}",
        ) from error

    async def fetch_grown_metadata() -> TopicInfo:
        info = await cluster.topic(topic, fresh=True)
        if len(info.partitions) < partitions:
            raise UnknownTopicOrPartitionError(f"topic {topic!r} has not got its new partitions yet")
        return info

    return await cluster.retrying(fetch_grown_metadata, what=f"metadata of {topic!r}")


def _input_partition_counts(cluster: Cluster, processor: Processor) -> dict[str, int]:
    return {name: len(info.partitions) for name in processor.sources if (info := cluster.metadata.topics.get(name))}


def have_inputs_grown(cluster: Cluster, processor: Processor, partitions: int) -> bool:
    """Whether all inputs have grown to one size, by the metadata that ``wait_for_topic_change`` keeps fresh."""
    counts = set(_input_partition_counts(cluster, processor).values())
    return len(counts) == 1 and min(counts) > partitions


async def wait_for_topic_change(
    cluster: Cluster, processor: Processor, topics: Mapping[str, TopicInfo]
) -> LogeionError:
    """Waits until one of these topics has changed so that the run must end, and returns that error."""
    everywhere = [lookup.topic.name for lookup in processor.everywhere]
    equal_at = clock.now()
    while True:
        await clock.sleep(WATCH_S)
        with contextlib.suppress(LogeionError):  # fetches and commits meet the same trouble, and report it
            await cluster.refresh(topics)
        if len(set((counts := _input_partition_counts(cluster, processor)).values())) <= 1:
            equal_at = clock.now()
        elif clock.now() > equal_at + UNEQUAL_S:
            return _unequal_partitions_error(processor, counts)
        for name, before in topics.items():
            now = cluster.metadata.topics.get(name, before)
            if now.topic_id == before.topic_id and len(now.partitions) <= len(before.partitions):
                continue
            if now.topic_id == before.topic_id and name not in everywhere:
                if not processor.has_state:
                    continue
                return _topic_resized_error(processor, name, len(before.partitions), len(now.partitions))
            # No StreamsError: the next start decides whether the processor can go on.
            return LogeionError(f"topic {name!r} has grown or was made again: start {processor!r} again")


async def fetch_delete_retention_ms(cluster: Cluster, topic: str) -> int:
    """The topic's ``delete.retention.ms``, or Kafka's default if this user may not see it. NEVER without compaction."""
    if await _fetch_topic_config(cluster, topic, "cleanup.policy") == "delete":
        return NEVER
    return int(await _fetch_topic_config(cluster, topic, "delete.retention.ms") or TOMBSTONES_KEPT_MS)


async def fetch_mirror_source_id(cluster: Cluster, topic: str) -> str | None:
    """The id of the topic from which a mirror has copied this one. None if this user may not see it."""
    return await _fetch_topic_config(cluster, topic, SOURCE_ID, "")


async def _fetch_topic_config(cluster: Cluster, topic: str, name: str, default: str | None = None) -> str | None:
    try:
        settings = await cluster.retrying(lambda: Admin(cluster).topic_configs(topic), what=f"settings of {topic!r}")
    except TopicAuthorizationFailedError:
        return None
    return next((setting.value or "" for setting in settings if setting.name == name), default)


def _unequal_partitions_error(processor: Processor, counts: Mapping[str, int]) -> StreamsError:
    sizes = ", ".join(f"{name} has {count}" for name, count in counts.items())
    return StreamsError(
        f"the inputs of {processor!r} need equal numbers of partitions, but {sizes}",
        "copy one to a topic of the right size, or look a small topic up with table_of(…, everywhere=True)"
        if processor.has_state
        else "give the smaller ones more with `logeion topic grow`",
    )


def _topic_resized_error(processor: Processor, topic: str, before: int, now: int) -> StreamsError:
    return StreamsError(
        f"{topic} has {now} partitions, but the state of {processor!r} has {before}, so keys have left their state",
        format_state_reset_hint(processor),
    )
