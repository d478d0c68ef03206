"""Creates the missing topics that a request for metadata names."""

from __future__ import annotations

from collections.abc import Iterable

from logeion.wire import apis, errors

from ... import messages as m
from ...rules.offsets_topic import OFFSETS_TOPIC
from ...rules.queue_letters import auto_creation_configs
from ...rules.topic_names import INTERNAL_TOPICS, validate_topic_name
from ...rules.transactions_topic import TRANSACTIONS_TOPIC
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import DESCRIBE, TOPIC
from ..core.pace import iter_yielding
from ..core.requests import (
    Deadline,
    check_request_item_limit,
    commit_in_chunks,
    wait_for_eligible_broker,
    wait_for_local_leaders,
)
from ..groups.routing import Groups
from ..port.connection import Connection
from ..transactions.routing import Transactions
from .authors import report_created_topics

# Requests for metadata carry no timeout; their clients wait 30 s or more.
CREATION_S = 10.0

# The internal topics that a request for their metadata creates, as in Kafka.
COORDINATOR_TOPICS = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)


async def create_missing_topics(
    cluster: ClusterView,
    groups: Groups,
    transactions: Transactions,
    connection: Connection,
    asked: Iterable[apis.MetadataRequestTopic],
) -> dict[str, int]:
    """Create the missing topics among those asked for by name. Returns the error codes of the refused or failed."""
    rights = connection.rights
    absent = [
        topic.name
        async for topic in iter_yielding(asked)
        if topic.name is not None
        and topic.topic_id == apis.ZERO_UUID
        and cluster.image.topic(topic.name) is None
        and _can_auto_create(topic.name)
    ]
    failed: dict[str, int] = {}
    async for name in iter_yielding(absent):
        if error := rights.authorization_error(DESCRIBE, TOPIC, name) or rights.create_authorization_error(name):
            failed[name] = error.code
    allowed = [name async for name in iter_yielding(absent) if name not in failed]
    for name in COORDINATOR_TOPICS:
        if name in allowed:
            allowed.remove(name)
            failed |= await _auto_create_internal_topic(groups, transactions, name)
    if allowed:
        failed |= await _auto_create_topics(connection, allowed)
    return failed


def _can_auto_create(name: str) -> bool:
    if name in INTERNAL_TOPICS:
        return name in COORDINATOR_TOPICS
    try:
        validate_topic_name(name)
    except errors.InvalidTopicError:
        return False
    return True


async def _auto_create_topics(connection: Connection, names: list[str]) -> dict[str, int]:
    """Create these topics with the default settings; returns the error codes of those that could not be created.

    A topic that another client has created meanwhile counts as created; its leaders are waited for too.
    """
    cluster, deadline = connection.cluster, Deadline(CREATION_S)
    failed: dict[str, int] = {}
    try:
        check_request_item_limit(cluster, len(names), "topics")
        await wait_for_eligible_broker(cluster, deadline)
        wanted = [
            m.TopicToCreate(name=name, configs=auto_creation_configs(cluster.image, name))
            async for name in iter_yielding(names)
        ]
        message = m.CreateTopics(topics=wanted)
        reply, _ = await commit_in_chunks(cluster, message, ["topics"], m.TopicsChanged, deadline)
    except errors.KafkaError as error:
        # For a temporary error use the code after which every client asks for metadata again.
        return dict.fromkeys(names, errors.LeaderNotAvailableError.code if error.retriable else error.code)
    report_created_topics(connection, (result.name for result in reply.results if not result.code), automatic=True)
    async for result in iter_yielding(reply.results):
        if result.code and result.code != errors.TopicAlreadyExistsError.code:
            failed[result.name] = result.code
    topics = [cluster.image.topic(name) async for name in iter_yielding(names)]
    await wait_for_local_leaders(cluster, [topic.topic_id async for topic in iter_yielding(topics) if topic], deadline)
    return failed


async def _auto_create_internal_topic(groups: Groups, transactions: Transactions, name: str) -> dict[str, int]:
    """``_auto_create_topics`` for a topic that FindCoordinator creates. A lag monitor may ask for it before that."""
    try:
        if name == TRANSACTIONS_TOPIC:
            transactions.check_transactions_enabled()
        await (groups if name == OFFSETS_TOPIC else transactions).get_or_create_topic(Deadline(CREATION_S))
    except errors.KafkaError as error:
        return {name: (errors.LeaderNotAvailableError if error.retriable else errors.UnknownTopicOrPartitionError).code}
    return {}
