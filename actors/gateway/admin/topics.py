"""CreateTopics (19), DeleteTopics (20) and CreatePartitions (37).

The controller decides. The gateway waits until the change is visible on this node, so that clients read their own
writes; for new partitions it also waits a little until their leaders run, so that the first Produce succeeds at once.

If the controller dies before it answers, the gateway sends the request again. The answer to that may be an error like
"already exists". If the image did not have the change before the request, the first attempt has made it, and the client
gets a success.
"""

from __future__ import annotations

from operator import attrgetter

from logeion.wire import apis, errors

from ... import messages as m
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import count_in_steps, iter_yielding
from ..core.requests import (
    Deadline,
    check_request_item_limit,
    commit_in_chunks,
    truncated_error_message,
    wait_for_eligible_broker,
    wait_for_local_leaders,
)
from ..port.connection import Exchange
from .authors import report_created_topics
from .config_rows import VALUE_MAX, topic_config_rows

_GONE = (errors.UnknownTopicOrPartitionError.code, errors.UnknownTopicIdError.code)


async def _parse_new_topic(topic: apis.CreatableTopic) -> m.TopicToCreate:
    """One topic of the request in the controller's form; raises KafkaError if the topic contradicts itself."""
    assignments: dict[int, list[int]] = {}
    async for entry in iter_yielding(topic.assignments):
        if entry.partition_index in assignments:
            raise errors.InvalidReplicaAssignmentError(f"partition {entry.partition_index} is assigned twice")
        assignments[entry.partition_index] = list(entry.broker_ids)
    if assignments and (topic.num_partitions != -1 or topic.replication_factor != -1):
        raise errors.InvalidRequestError(
            "with a manual assignment the partition count and replication factor must be -1"
        )
    async for config in iter_yielding(topic.configs):
        if config.value is not None and len(config.value) > VALUE_MAX:
            raise errors.InvalidConfigError(f"{config.name}: a value of {len(config.value)} characters is too long")
    return m.TopicToCreate(
        name=topic.name,
        partitions=topic.num_partitions,
        replication_factor=topic.replication_factor,
        assignments=assignments,
        configs={config.name: config.value async for config in iter_yielding(topic.configs)},
    )


class _Configurations:
    """The whole configurations of new topics. Topics that a request configures alike share one."""

    def __init__(self, cluster: ClusterView) -> None:
        self._cluster = cluster
        self._known: dict[frozenset[tuple[str, str | None]], list[apis.CreatableTopicConfigs]] = {}

    def effective_configs_for_topic(self, topic: m.TopicToCreate) -> list[apis.CreatableTopicConfigs]:
        """That of this topic."""
        given = frozenset(topic.configs.items())
        found = self._known.get(given)
        if found is None:
            found = self._known[given] = [
                apis.CreatableTopicConfigs(name=row.name, value=row.layers[0].value, config_source=row.layers[0].source)
                for row in topic_config_rows(self._cluster.image, topic.configs)
            ]
        return found


def _creation_result(
    topic: m.TopicToCreate, result: m.TopicResult, configurations: _Configurations
) -> apis.CreatableTopicResult:
    """The controller's result in Kafka's form; from version 5 on it has the counts and the whole configuration."""
    if result.code:
        return apis.CreatableTopicResult(
            name=topic.name, error_code=result.code, error_message=truncated_error_message(result.reason), configs=None
        )
    return apis.CreatableTopicResult(
        name=topic.name,
        topic_id=result.topic_id or apis.ZERO_UUID,
        error_message=None,
        num_partitions=result.partitions,
        replication_factor=result.replication_factor,
        configs=configurations.effective_configs_for_topic(topic),
    )


async def create_topics(
    cluster: ClusterView, exchange: Exchange, request: apis.CreateTopicsRequest
) -> apis.CreateTopicsResponse:
    """Handler of CreateTopics: one result for each name; a name that is listed twice is refused, as in Kafka."""
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    results: dict[str, apis.CreatableTopicResult] = {}
    wanted: list[m.TopicToCreate] = []
    count = await count_in_steps(map(attrgetter("name"), request.topics))
    async for topic in iter_yielding(request.topics):
        try:
            check_request_item_limit(cluster, len(count), "topics")
            if count[topic.name] > 1:
                raise errors.InvalidRequestError(f"topic {topic.name!r} is listed more than once in this request")
            wanted.append(await _parse_new_topic(topic))
        except errors.KafkaError as error:
            results[topic.name] = _creation_error_result(topic.name, error)
        else:
            results[topic.name] = apis.CreatableTopicResult(name=topic.name)  # keeps the order of the request
    if wanted:
        await wait_for_eligible_broker(cluster, deadline)
        message = m.CreateTopics(topics=wanted, validate_only=request.validate_only)
        absent = {topic.name async for topic in iter_yielding(wanted) if cluster.image.topic(topic.name) is None}
        try:
            reply, again = await commit_in_chunks(cluster, message, ["topics"], m.TopicsChanged, deadline)
        except errors.KafkaError as error:
            results.update(
                {topic.name: _creation_error_result(topic.name, error) async for topic in iter_yielding(wanted)}
            )
        else:
            configurations = _Configurations(cluster)
            async for created, result in iter_yielding(zip(wanted, reply.results, strict=True)):
                if again and result.code == errors.TopicAlreadyExistsError.code and created.name in absent:
                    result = _existing_topic_result(cluster, result)
                results[created.name] = _creation_result(created, result, configurations)
            if not request.validate_only:
                report_created_topics(exchange.connection, (result.name for result in reply.results if not result.code))
                ids = [result.topic_id async for result in iter_yielding(reply.results) if not result.code]
                await wait_for_local_leaders(cluster, ids, deadline)
    return apis.CreateTopicsResponse(topics=list(results.values()))


def _existing_topic_result(cluster: ClusterView, result: m.TopicResult) -> m.TopicResult:
    """The result for a topic that this request's first attempt created, whose answer was lost with the controller."""
    topic = cluster.image.topic(result.name)
    if topic is None:
        return result
    return m.TopicResult(
        name=topic.name,
        topic_id=topic.topic_id,
        partitions=len(topic.partitions),
        replication_factor=len(topic.partitions[0].replicas),
    )


def _creation_error_result(name: str, error: errors.KafkaError) -> apis.CreatableTopicResult:
    return apis.CreatableTopicResult(
        name=name, error_code=error.code, error_message=truncated_error_message(error), configs=None
    )


async def delete_topics(
    cluster: ClusterView, exchange: Exchange, request: apis.DeleteTopicsRequest
) -> apis.DeleteTopicsResponse:
    """Handler of DeleteTopics: by name, from version 6 also by id; a topic listed twice is refused, as in Kafka."""
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    asked: list[tuple[str | None, str]] = [(name, apis.ZERO_UUID) async for name in iter_yielding(request.topic_names)]
    asked += [(state.name, state.topic_id) async for state in iter_yielding(request.topics)]
    count = await count_in_steps(asked)
    responses = {
        (name, topic_id): apis.DeletableTopicResult(name=name or None, topic_id=topic_id)
        async for name, topic_id in iter_yielding(asked)
    }
    by_name: list[apis.DeletableTopicResult] = []
    by_id: list[apis.DeletableTopicResult] = []
    async for (name, topic_id), response in iter_yielding(responses.items()):
        if count[name, topic_id] > 1:
            _set_error(response, errors.InvalidRequestError("this topic is listed more than once in this request"))
        elif bool(name) == (topic_id != apis.ZERO_UUID):
            _set_error(response, errors.InvalidRequestError("give either the topic's name or its id"))
        else:
            (by_name if name else by_id).append(response)
    going = by_name + by_id
    if going:
        message = m.DeleteTopics(
            names=[topic.name async for topic in iter_yielding(by_name) if topic.name],
            topic_ids=[topic.topic_id async for topic in iter_yielding(by_id)],
        )
        present = [
            cluster.image.topic(topic.name) if topic.name else cluster.image.topic_by_id(topic.topic_id)
            async for topic in iter_yielding(going)
        ]
        try:
            check_request_item_limit(cluster, len(going), "topics")
            reply, again = await commit_in_chunks(cluster, message, ["names", "topic_ids"], m.TopicsChanged, deadline)
        except errors.KafkaError as error:
            async for response in iter_yielding(going):
                _set_error(response, error)
        else:
            async for response, result, topic in iter_yielding(zip(going, reply.results, present, strict=True)):
                if again and topic is not None and result.code in _GONE:
                    result = m.TopicResult(name=topic.name, topic_id=topic.topic_id)
                response.error_code, response.error_message = result.code, truncated_error_message(result.reason)
                response.name = result.name or response.name
                response.topic_id = result.topic_id or response.topic_id
    if exchange.header.api_version < 6:
        async for response in iter_yielding(responses.values()):
            response.name = response.name or ""
    return apis.DeleteTopicsResponse(responses=list(responses.values()))


def _set_error(
    response: apis.DeletableTopicResult | apis.CreatePartitionsTopicResult, error: errors.KafkaError
) -> None:
    response.error_code, response.error_message = error.code, truncated_error_message(error)


async def create_partitions(
    cluster: ClusterView, exchange: Exchange, request: apis.CreatePartitionsRequest
) -> apis.CreatePartitionsResponse:
    """Handler of CreatePartitions: sets new partition counts, with one result for each name."""
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    count = await count_in_steps(map(attrgetter("name"), request.topics))
    results: dict[str, apis.CreatePartitionsTopicResult] = {}
    growing: list[m.GrowTopic] = []
    async for topic in iter_yielding(request.topics):
        if topic.name in results:
            continue
        result = results[topic.name] = apis.CreatePartitionsTopicResult(name=topic.name)
        if count[topic.name] > 1:
            _set_error(result, errors.InvalidRequestError("this topic is listed more than once in this request"))
        else:
            assignments = (
                None
                if topic.assignments is None
                else [list(assignment.broker_ids) async for assignment in iter_yielding(topic.assignments)]
            )
            growing.append(m.GrowTopic(name=topic.name, count=topic.count, assignments=assignments))
    if growing:
        try:
            check_request_item_limit(cluster, len(growing), "topics")
            message = m.CreatePartitions(topics=growing, validate_only=request.validate_only)
            smaller = {
                grow.name async for grow in iter_yielding(growing) if _partition_count(cluster, grow.name) < grow.count
            }
            reply, again = await commit_in_chunks(cluster, message, ["topics"], m.TopicsChanged, deadline)
        except errors.KafkaError as error:
            async for grow in iter_yielding(growing):
                _set_error(results[grow.name], error)
        else:
            async for grow, outcome in iter_yielding(zip(growing, reply.results, strict=True)):
                if again and grow.name in smaller and _partition_count(cluster, grow.name) == grow.count:
                    continue  # grown by the first attempt, whose answer was lost with the controller
                failed = results[grow.name]
                failed.error_code, failed.error_message = outcome.code, truncated_error_message(outcome.reason)
            if not request.validate_only:
                await wait_for_local_leaders(
                    cluster,
                    [result.topic_id async for result in iter_yielding(reply.results) if not result.code],
                    deadline,
                )
    return apis.CreatePartitionsResponse(results=list(results.values()))


def _partition_count(cluster: ClusterView, name: str) -> int:
    topic = cluster.image.topic(name)
    return len(topic.partitions) if topic is not None else 0
