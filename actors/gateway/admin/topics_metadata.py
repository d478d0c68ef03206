"""Metadata (3) and DescribeTopicPartitions (75): the topics, and the leaders of their partitions."""

from __future__ import annotations

from collections.abc import Iterable

from logeion.admin_api.refusals import MISSING_TOPIC
from logeion.wire import apis, errors
from logeion.wire.buffers import Buffer
from logeion.wire.codec import encode_response_in_steps

from ...metadata.image import PartitionChanged, Topic
from ...rules.topic_names import validate_topic_name
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import CLUSTER, DESCRIBE, NOT_ASKED, TOPIC, Permissions
from ..core.brokers import advertised_controller_id, broker_endpoints, is_broker_alive
from ..core.pace import iter_yielding, run_generator_time_sliced, sort_in_steps
from ..core.requests import (
    max_items_per_request,
)
from ..groups.routing import Groups
from ..port.connection import Connection, Exchange
from ..transactions.routing import Transactions
from .auto_creation import create_missing_topics
from .metadata_cache import MetadataCache

# The first version in which a request may name topics by id: versions 10 and 11 have the field, but it does not work.
IDS_SINCE = 12

# The first version whose clients know LISTENER_NOT_FOUND.
LISTENER_ERROR_SINCE = 6

# Kafka's limit on the partitions of one DescribeTopicPartitions answer (max.request.partition.size.limit).
MOST_PARTITIONS = 2000


def _missing_topic_error_code(name: str) -> int:
    """The error code for a name without a topic: the name is invalid, or the topic is unknown."""
    try:
        validate_topic_name(name)
    except errors.InvalidTopicError as error:
        return error.code
    return errors.UnknownTopicOrPartitionError.code


def _partition_leader_status(cluster: ClusterView, partition: PartitionChanged) -> tuple[int, int, list[int]]:
    """A partition's error code, leader (-1 if it has none) and offline replicas, as clients see them.

    A leader that is restarting still counts as the leader, because the gateway holds requests for it. One that will not
    start again by itself (its log failed, say) does not.
    """
    leader = partition.leader
    offline = [node for node in partition.replicas if not is_broker_alive(cluster, node)]
    if leader == cluster.node and cluster.is_offline(partition.topic_id, partition.partition):
        offline.append(cluster.node)
    if leader < 0 or leader in offline:
        return errors.LeaderNotAvailableError.code, -1, offline
    return 0, leader, offline


async def _describe_topic(cluster: ClusterView, topic: Topic) -> apis.MetadataResponseTopic:
    partitions = []
    async for index in iter_yielding(sorted(topic.partitions)):
        now = topic.partitions[index]
        code, leader, offline = _partition_leader_status(cluster, now)
        partitions.append(
            apis.MetadataResponsePartition(
                error_code=code,
                partition_index=index,
                leader_id=leader,
                leader_epoch=now.leader_epoch,
                replica_nodes=now.replicas,
                isr_nodes=now.isr,
                offline_replicas=offline,
            )
        )
    return apis.MetadataResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=topic.internal,
        partitions=partitions,
    )


def _missing_topic_entry(asked: apis.MetadataRequestTopic, version: int) -> apis.MetadataResponseTopic:
    """The response's entry for a topic that does not exist, with its error code."""
    by_id = asked.topic_id != apis.ZERO_UUID
    if version >= IDS_SINCE and by_id:
        return apis.MetadataResponseTopic(
            error_code=errors.UnknownTopicIdError.code, name=None, topic_id=asked.topic_id
        )
    code = errors.InvalidRequestError.code if by_id or asked.name is None else _missing_topic_error_code(asked.name)
    return apis.MetadataResponseTopic(error_code=code, name=asked.name or "")


async def handle_metadata(
    cluster: ClusterView,
    metadata_cache: MetadataCache,
    groups: Groups,
    transactions: Transactions,
    exchange: Exchange,
    request: apis.MetadataRequest,
) -> list[Buffer]:
    """Handler of Metadata: all topics (null; in version 0 an empty list), none, or those named by name or id."""
    header, rights = exchange.header, exchange.connection.rights
    everything = request.topics is None or (header.api_version == 0 and not request.topics)
    by_id = header.api_version >= IDS_SINCE
    # A name beside an id does not count: one large topic could be asked for under many names.
    asked = {
        (topic.topic_id, None if by_id and topic.topic_id != apis.ZERO_UUID else topic.name): topic
        async for topic in iter_yielding(request.topics or ())
    }
    failed: dict[str, int] = {}
    if request.allow_auto_topic_creation and cluster.config.topics.auto_create:
        failed = await create_missing_topics(cluster, groups, transactions, exchange.connection, asked.values())
    connection, stand_ins = exchange.connection, []
    if connection.is_librdkafka:
        await connection.clients.librdkafka.wait_for_fencing()
        if asked:
            live = broker_endpoints(cluster, connection.local)
            stand_ins = connection.clients.librdkafka.list_stand_ins(connection, live)
        else:
            connection.listed_brokers_at = cluster.loop.time()
    question = (
        tuple(stand_ins),
        header.api_version,
        exchange.connection.local,
        rights.principal,
        rights.host,
        rights.access is None,
        everything,
        tuple(asked),
        request.include_cluster_authorized_operations,
        request.include_topic_authorized_operations,
    )
    shown, cached = cluster.metadata_cache_key, not failed and len(asked) <= max_items_per_request(cluster.config)
    if cached:
        known = metadata_cache.get(shown, question, header.correlation_id)
        if known is not None:
            await _record_cached_refusals(cluster, exchange, asked.values())
            return known
    if everything:
        topics = [
            await _describe_topic(cluster, topic)
            async for topic in iter_yielding(await _describable_topics(cluster, rights))
        ]
    else:
        topics = [
            await _requested_topic_entry(cluster, topic, header.api_version, rights, failed)
            async for topic in iter_yielding(asked.values())
        ]
        async for entry in iter_yielding(topics):
            _record_if_missing(exchange.connection, entry)
    async for entry in iter_yielding(topics if request.include_topic_authorized_operations else ()):
        if entry.name and not entry.error_code:
            entry.topic_authorized_operations = rights.authorized_operations(TOPIC, entry.name)
    brokers = broker_endpoints(cluster, exchange.connection.local)
    if len(brokers) < len(cluster.image.brokers) or shown != cluster.metadata_cache_key:
        await _hide_unreachable_leaders(topics, {broker.node for broker in brokers}, header.api_version)
    response = apis.MetadataResponse(
        brokers=[
            apis.MetadataResponseBroker(node_id=broker.node, host=broker.host, port=broker.port, rack=broker.rack)
            # A lost node may have returned meanwhile.
            for broker in {broker.node: broker for broker in (*stand_ins, *brokers)}.values()
        ],
        cluster_id=cluster.image.cluster_id,
        controller_id=advertised_controller_id(cluster, brokers),
        topics=topics,
        cluster_authorized_operations=(
            rights.authorized_operations(CLUSTER) if request.include_cluster_authorized_operations else NOT_ASKED
        ),
    )
    frame = await run_generator_time_sliced(encode_response_in_steps(header, response))
    if cached and shown == cluster.metadata_cache_key:
        metadata_cache.put(shown, question, frame)
    return frame


async def _record_cached_refusals(
    cluster: ClusterView, exchange: Exchange, topics: Iterable[apis.MetadataRequestTopic]
) -> None:
    """Count the missing and denied topics of an answer from the cache. Making the entry of a denied one counts it."""
    connection, version = exchange.connection, exchange.header.api_version
    async for asked in iter_yielding(topics):
        topic = _find_topic(cluster, asked, version)
        if topic is None or not connection.rights.allows(DESCRIBE, TOPIC, topic.name):
            _record_if_missing(connection, await _requested_topic_entry(cluster, asked, version, connection.rights, {}))


def _record_if_missing(connection: Connection, entry: apis.MetadataResponseTopic) -> None:
    if entry.error_code == errors.UnknownTopicOrPartitionError.code and entry.name:
        connection.clients.refused.record_refusal(connection, MISSING_TOPIC, "", topic=entry.name)


async def _hide_unreachable_leaders(
    topics: list[apis.MetadataResponseTopic], reachable: set[int], version: int
) -> None:
    """A leader that lacks the client's listener is no leader for that client."""
    error = errors.ListenerNotFoundError if version >= LISTENER_ERROR_SINCE else errors.LeaderNotAvailableError
    async for topic in iter_yielding(topics):
        async for partition in iter_yielding(topic.partitions):
            if partition.leader_id >= 0 and partition.leader_id not in reachable:
                partition.leader_id, partition.error_code = -1, error.code


async def _requested_topic_entry(
    cluster: ClusterView, asked: apis.MetadataRequestTopic, version: int, rights: Permissions, failed: dict[str, int]
) -> apis.MetadataResponseTopic:
    topic = _find_topic(cluster, asked, version)
    by_id = asked.topic_id != apis.ZERO_UUID
    name = topic.name if topic is not None else None if by_id else asked.name
    if name is not None and (error := rights.authorization_error(DESCRIBE, TOPIC, name)):
        # The client learns neither the name for an id, nor the id for a name, nor whether a name exists.
        return apis.MetadataResponseTopic(error_code=error.code, name=None if by_id else name, topic_id=asked.topic_id)
    if topic is not None:
        return await _describe_topic(cluster, topic)
    entry = _missing_topic_entry(asked, version)
    if asked.name in failed:
        entry.error_code = failed[asked.name]
    return entry


def _find_topic(cluster: ClusterView, asked: apis.MetadataRequestTopic, version: int) -> Topic | None:
    if asked.topic_id != apis.ZERO_UUID:
        return cluster.image.topic_by_id(asked.topic_id) if version >= IDS_SINCE else None
    return cluster.image.topic(asked.name) if asked.name is not None else None


async def _describable_topics(cluster: ClusterView, rights: Permissions) -> list[Topic]:
    """The topics that the client may describe, sorted by name."""
    topics = [
        topic
        async for topic in iter_yielding(list(cluster.image.topics.values()))
        if rights.allows(DESCRIBE, TOPIC, topic.name)
    ]
    return sorted(topics, key=lambda topic: topic.name)


async def describe_topic_partitions(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeTopicPartitionsRequest
) -> apis.DescribeTopicPartitionsResponse:
    """Handler of DescribeTopicPartitions (KIP-966): topics in the order of their names, in pages.

    An empty list means all topics. A page ends after ``response_partition_limit`` partitions, and ``next_cursor`` says
    where the next page begins. With a cursor in the request, the page begins there.
    """
    rights = exchange.connection.rights
    cursor = request.cursor
    if cursor is not None and cursor.partition_index < 0:
        return apis.DescribeTopicPartitionsResponse(
            topics=[
                apis.DescribeTopicPartitionsResponseTopic(
                    error_code=errors.InvalidRequestError.code, name=cursor.topic_name
                )
            ]
        )
    every = not request.topics
    names = (
        [topic.name async for topic in iter_yielding(await _describable_topics(cluster, rights))]
        if every
        else {topic.name async for topic in iter_yielding(request.topics)}
    )
    room = min(max(request.response_partition_limit, 1), MOST_PARTITIONS)
    response = apis.DescribeTopicPartitionsResponse()
    async for name in iter_yielding(await sort_in_steps(names)):
        first = 0
        if cursor is not None:
            if name < cursor.topic_name:
                continue
            if name == cursor.topic_name:
                first = cursor.partition_index
        if error := rights.authorization_error(DESCRIBE, TOPIC, name):
            response.topics.append(apis.DescribeTopicPartitionsResponseTopic(error_code=error.code, name=name))
            continue
        topic = cluster.image.topic(name)
        if topic is None:
            response.topics.append(
                apis.DescribeTopicPartitionsResponseTopic(error_code=_missing_topic_error_code(name), name=name)
            )
            continue
        if not room:
            response.next_cursor = apis.Cursor(topic_name=name, partition_index=first)
            break
        left = [index async for index in iter_yielding(sorted(topic.partitions)) if index >= first]
        response.topics.append(
            apis.DescribeTopicPartitionsResponseTopic(
                name=name,
                topic_id=topic.topic_id,
                is_internal=topic.internal,
                partitions=[_describe_partition(cluster, topic, index) async for index in iter_yielding(left[:room])],
                topic_authorized_operations=rights.authorized_operations(TOPIC, name),
            )
        )
        if len(left) > room:
            response.next_cursor = apis.Cursor(topic_name=name, partition_index=left[room])
            break
        room -= len(left)
    return response


def _describe_partition(
    cluster: ClusterView, topic: Topic, index: int
) -> apis.DescribeTopicPartitionsResponsePartition:
    now = topic.partitions[index]
    code, leader, offline = _partition_leader_status(cluster, now)
    return apis.DescribeTopicPartitionsResponsePartition(
        error_code=code,
        partition_index=index,
        leader_id=leader,
        leader_epoch=now.leader_epoch,
        replica_nodes=now.replicas,
        isr_nodes=now.isr,
        eligible_leader_replicas=list(now.elr),
        last_known_elr=list(now.last_known),
        offline_replicas=offline,
    )
