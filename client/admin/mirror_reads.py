"""Reads what ``mirror_rules`` decides on, from either cluster. Each request is about many topics."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import cast

from logeion.wire import apis, errors
from logeion.wire.mirrors import MirrorDefinition

from ..consumer.consumer import list_offsets
from ..errors import ClientError, error_from_code
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo
from ..permissions import add_missing_permission
from ..positions import TopicPartition, partitions_by_topic
from .admin import CREATE_TOPICS, DESCRIBE_CONFIGS, SOURCES, TOPIC_RESOURCE, Admin, ConfigValue
from .mirror_rules import TopicState, should_mirror_topic
from .retention import is_unchosen

START, END = -2, -1
TOPICS_AT_ONCE = 100
# The answer to a trial creation has all defaults. This topic is never created.
TRIAL_TOPIC = "logeion-mirror-trial-of-defaults"
# Logeion describes these settings only where they are set. The values are their defaults.
UNLISTED = {
    name: default
    for part in ("key", "value")
    for name, default in (
        (f"confluent.{part}.schema.validation", "false"),
        (f"confluent.{part}.subject.name.strategy", "io.confluent.kafka.serializers.subject.TopicNameStrategy"),
        (f"redpanda.{part}.schema.id.validation", "false"),
        (f"redpanda.{part}.subject.name.strategy", "TopicNameStrategy"),
        (f"logeion.{part}.payload.validation", "false"),
    )
}


async def fetch_selected_topics(cluster: Cluster, definition: MirrorDefinition) -> list[TopicInfo]:
    """The cluster's topics that the mirror is about, sorted by name."""
    return [topic for topic in await Admin(cluster).topics() if should_mirror_topic(definition, topic)]


async def fetch_topic_states(
    cluster: Cluster, definition: MirrorDefinition
) -> tuple[dict[str, TopicState], dict[str, errors.KafkaError]]:
    """The selected topics with their settings, and the error of each one that cannot be described."""
    topics = await fetch_selected_topics(cluster, definition)
    failed = {name: error for name, error in cluster.metadata.failed.items() if definition.selects(name)}
    states = {}
    for at in range(0, len(topics), TOPICS_AT_ONCE):
        asked = topics[at : at + TOPICS_AT_ONCE]
        resources = [apis.DescribeConfigsResource(TOPIC_RESOURCE, topic.name, None) for topic in asked]
        answer = await Admin(cluster).call(DESCRIBE_CONFIGS, apis.DescribeConfigsRequest(resources))
        results = {result.resource_name: result for result in cast(apis.DescribeConfigsResponse, answer).results}
        for topic in asked:
            result = results.get(topic.name, apis.DescribeConfigsResult(errors.UnknownServerError.code))
            if result.error_code:
                failed[topic.name] = add_missing_permission(
                    error_from_code(result.error_code, f"DescribeConfigs of {topic.name}", result.error_message),
                    "DESCRIBE_CONFIGS",
                    topic=topic.name,
                )
                continue
            values = {config.name: config.value for config in result.configs if config.value is not None}
            if "logeion.flush" in values:  # only Logeion has this setting
                values = UNLISTED | values
            own = frozenset(config.name for config in result.configs if SOURCES.get(config.config_source) == "topic")
            rows = (ConfigValue(row.name, row.value, SOURCES.get(row.config_source, "")) for row in result.configs)
            unchosen = frozenset(row.name for row in rows if is_unchosen(row))
            states[topic.name] = TopicState(
                topic.name, topic.topic_id, len(topic.partitions), values, own.intersection(values), unchosen
            )
    return states, failed


def all_topic_partitions(topics: Iterable[TopicState]) -> list[TopicPartition]:
    """All partitions of these topics."""
    return [TopicPartition(topic.name, index) for topic in topics for index in range(topic.partitions)]


async def fetch_available_offsets(
    cluster: Cluster, partitions: Iterable[TopicPartition], which: int
) -> dict[TopicPartition, int]:
    """The START or END of those partitions whose leaders answer now."""
    led: dict[int, list[TopicPartition]] = {}
    for where in partitions:
        with contextlib.suppress(errors.KafkaError):
            led.setdefault(cluster.metadata.leader_id(*where), []).append(where)
    found = {}
    for node, asked in led.items():
        with contextlib.suppress(ClientError):
            answer = await list_offsets(cluster, node, partitions_by_topic(asked), which)
            found.update({where: entry.offset for where, entry in answer.items() if not entry.error_code})
    return found


async def fetch_all_offsets(
    cluster: Cluster, partitions: Sequence[TopicPartition], which: int
) -> dict[TopicPartition, int]:
    """The START or END of all these partitions. Waits for their leaders, and raises LeaderNotAvailableError."""

    async def fetch_offsets_once() -> dict[TopicPartition, int]:
        found = await fetch_available_offsets(cluster, partitions, which)
        for topic, index in partitions:
            if (topic, index) not in found:
                raise errors.LeaderNotAvailableError(f"no leader tells the offsets of {topic}[{index}]")
        return found

    return await cluster.retrying(fetch_offsets_once, what="the offsets of the partitions")


def build_creatable_topic(source: TopicState, settings: Mapping[str, str]) -> apis.CreatableTopic:
    """A topic like ``source``, with this cluster's default number of replicas."""
    configs = [apis.CreatableTopicConfig(name, value) for name, value in settings.items()]
    return apis.CreatableTopic(source.name, source.partitions, -1, configs=configs)


async def create_topics(
    cluster: Cluster, topics: list[apis.CreatableTopic], *, validate_only: bool = False
) -> list[apis.CreatableTopicResult]:
    """The result for each topic, with its error code."""
    results = []
    for at in range(0, len(topics), TOPICS_AT_ONCE):
        timeout_ms = int(cluster.request_timeout_s * 1000)
        request = apis.CreateTopicsRequest(topics[at : at + TOPICS_AT_ONCE], timeout_ms, validate_only)
        results += cast(apis.CreateTopicsResponse, await Admin(cluster).call(CREATE_TOPICS, request)).topics
    return results


async def fetch_topic_defaults(cluster: Cluster) -> dict[str, str]:
    """Each topic setting that the cluster knows, with the value that a new topic gets."""

    async def fetch_defaults_once() -> dict[str, str]:
        (result,) = await create_topics(cluster, [apis.CreatableTopic(TRIAL_TOPIC, 1, 1)], validate_only=True)
        if code := result.error_code or result.topic_config_error_code:
            raise error_from_code(code, "this cluster's defaults for new topics", result.error_message)
        return UNLISTED | {config.name: config.value or "" for config in result.configs or ()}

    return await cluster.retrying(fetch_defaults_once, what="the defaults for new topics")
