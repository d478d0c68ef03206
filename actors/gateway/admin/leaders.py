"""ElectLeaders (43), AlterPartitionReassignments (45) and ListPartitionReassignments (46).

The controller decides; the gateway waits until the change is visible on this node, so that the client's next request
sees it. If the controller dies before it answers, the gateway sends the request again. If the second answer then says
that there is nothing to do, the first request was carried out, and the client gets a success.
"""

from __future__ import annotations

from logeion.wire import apis, errors

from ... import messages as m
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding, sort_in_steps
from ..core.requests import Deadline, check_request_item_limit, commit_in_chunks, truncated_error_message
from ..port.connection import Exchange

PREFERRED, UNCLEAN = 0, 1


async def elect_leaders(
    cluster: ClusterView, exchange: Exchange, request: apis.ElectLeadersRequest
) -> apis.ElectLeadersResponse:
    """Handler of ElectLeaders (KIP-183, KIP-460). For "all partitions" the results name only those that needed it."""
    asked = {
        (topic.topic, index): None
        async for topic in iter_yielding(request.topic_partitions or ())
        async for index in iter_yielding(topic.partitions)
    }
    everything = request.topic_partitions is None
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    try:
        if request.election_type not in (PREFERRED, UNCLEAN):
            raise errors.InvalidRequestError(f"{request.election_type} is not a type of election")
        check_request_item_limit(cluster, len(asked), "partitions")
        partitions = [m.PartitionToElect(topic=name, partition=index) async for name, index in iter_yielding(asked)]
        message = m.ElectLeaders(
            partitions=None if everything else partitions, unclean=request.election_type == UNCLEAN
        )
        results, again = await _request_partition_changes(cluster, message, deadline)
    except errors.KafkaError as error:
        results = [
            m.PartitionResult(topic=name, partition=index, code=error.code, reason=str(error))
            async for name, index in iter_yielding(asked)
        ]
        return apis.ElectLeadersResponse(
            error_code=error.code, replica_election_results=await _election_results_by_topic(results)
        )
    if again:
        results = [
            _ignore_retry_error(result, errors.ElectionNotNeededError.code) async for result in iter_yielding(results)
        ]
    if everything:
        results = [
            result async for result in iter_yielding(results) if result.code != errors.ElectionNotNeededError.code
        ]
    return apis.ElectLeadersResponse(replica_election_results=await _election_results_by_topic(results))


async def _election_results_by_topic(results: list[m.PartitionResult]) -> list[apis.ReplicaElectionResult]:
    topics: dict[str, apis.ReplicaElectionResult] = {}
    async for result in iter_yielding(results):
        entry = topics.setdefault(result.topic, apis.ReplicaElectionResult(topic=result.topic, partition_result=[]))
        entry.partition_result.append(
            apis.ElectedPartition(
                partition_id=result.partition,
                error_code=result.code,
                error_message=truncated_error_message(result.reason),
            )
        )
    return list(topics.values())


async def alter_partition_reassignments(
    cluster: ClusterView, exchange: Exchange, request: apis.AlterPartitionReassignmentsRequest
) -> apis.AlterPartitionReassignmentsResponse:
    """Handler of AlterPartitionReassignments (KIP-455): new replicas for partitions; null cancels a reassignment."""
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    allow = request.allow_replication_factor_change
    wanted = [
        m.PartitionToReassign(topic=topic.name, partition=partition.partition_index, replicas=partition.replicas)
        async for topic in iter_yielding(request.topics)
        async for partition in iter_yielding(topic.partitions)
    ]
    try:
        check_request_item_limit(cluster, len(wanted), "partitions")
        if len({(partition.topic, partition.partition) async for partition in iter_yielding(wanted)}) < len(wanted):
            raise errors.InvalidRequestError("a partition is listed more than once in this request")
        message = m.ReassignPartitions(partitions=wanted, allow_factor_change=allow)
        results, again = await _request_partition_changes(cluster, message, deadline)
    except errors.KafkaError as error:
        return apis.AlterPartitionReassignmentsResponse(
            allow_replication_factor_change=allow, error_code=error.code, error_message=truncated_error_message(error)
        )
    responses: dict[str, apis.ReassignableTopicResponse] = {}
    async for asked, result in iter_yielding(zip(wanted, results, strict=True)):
        if again and asked.replicas is None:
            result = _ignore_retry_error(result, errors.NoReassignmentInProgressError.code)
        entry = responses.setdefault(asked.topic, apis.ReassignableTopicResponse(name=asked.topic, partitions=[]))
        entry.partitions.append(
            apis.ReassignablePartitionResponse(
                partition_index=asked.partition,
                error_code=result.code,
                error_message=truncated_error_message(result.reason),
            )
        )
    return apis.AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=allow, error_message=None, responses=list(responses.values())
    )


async def list_partition_reassignments(
    cluster: ClusterView, exchange: Exchange, request: apis.ListPartitionReassignmentsRequest
) -> apis.ListPartitionReassignmentsResponse:
    """Handler of ListPartitionReassignments: only partitions with a reassignment under way."""
    image = cluster.image
    if request.topics is None:
        asked = {topic.name: list(topic.partitions) async for topic in iter_yielding(list(image.topics.values()))}
    else:
        asked = {topic.name: topic.partition_indexes async for topic in iter_yielding(request.topics)}
    topics = []
    async for name in iter_yielding(await sort_in_steps(asked)):
        found = image.topic(name)
        if found is None:
            continue
        partitions = [
            apis.OngoingPartitionReassignment(
                partition_index=index,
                replicas=state.replicas,
                adding_replicas=state.adding,
                removing_replicas=state.removing,
            )
            async for index in iter_yielding(sorted(set(asked[name]) & found.partitions.keys()))
            if (state := found.partitions[index]).adding or state.removing
        ]
        if partitions:
            topics.append(apis.OngoingTopicReassignment(name=name, partitions=partitions))
    return apis.ListPartitionReassignmentsResponse(error_message=None, topics=topics)


async def _request_partition_changes(
    cluster: ClusterView, message: m.Message, deadline: Deadline
) -> tuple[list[m.PartitionResult], bool]:
    reply, again = await commit_in_chunks(cluster, message, ["partitions"], m.PartitionsDecided, deadline)
    return reply.results, again


def _ignore_retry_error(result: m.PartitionResult, code: int) -> m.PartitionResult:
    """The result as a success, if its code only says that the first of two equal requests was carried out."""
    if result.code != code:
        return result
    return m.PartitionResult(topic=result.topic, partition=result.partition)
