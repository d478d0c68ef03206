"""Responses to refused requests about the cluster, for the APIs whose clients look for the error in each result."""

from __future__ import annotations

from logeion.wire import apis
from logeion.wire.errors import KafkaError

from ..core.pace import iter_yielding, sort_in_steps
from .guards import error_result, partition_error_results


def refuse_create_acls(request: apis.CreateAclsRequest, error: KafkaError) -> apis.CreateAclsResponse:
    """The error for each ACL."""
    return apis.CreateAclsResponse(results=[error_result(apis.AclCreationResult, error)] * len(request.creations))


def refuse_delete_acls(request: apis.DeleteAclsRequest, error: KafkaError) -> apis.DeleteAclsResponse:
    """The error for each filter."""
    return apis.DeleteAclsResponse(
        filter_results=[error_result(apis.DeleteAclsFilterResult, error)] * len(request.filters)
    )


async def refuse_alter_quotas(
    request: apis.AlterClientQuotasRequest, error: KafkaError
) -> apis.AlterClientQuotasResponse:
    """The error for each entity."""
    entries = [
        error_result(apis.AlteredQuota, error, entity=entry.entity) async for entry in iter_yielding(request.entries)
    ]
    return apis.AlterClientQuotasResponse(entries=entries)


async def refuse_alter_users(request: apis.AlterUserScramCredentialsRequest, error: KafkaError) -> apis.Struct:
    """The error for each user."""
    users = {deletion.name async for deletion in iter_yielding(request.deletions)} | {
        upsertion.name async for upsertion in iter_yielding(request.upsertions)
    }
    results = [
        error_result(apis.AlterUserScramCredentialsResult, error, user=user)
        async for user in iter_yielding(await sort_in_steps(users))
    ]
    return apis.AlterUserScramCredentialsResponse(results=results)


async def refuse_alter_log_dirs(
    request: apis.AlterReplicaLogDirsRequest, error: KafkaError
) -> apis.AlterReplicaLogDirsResponse:
    """The error for each partition."""
    response = apis.AlterReplicaLogDirsResponse()
    async for topic in iter_yielding(
        [topic async for folder in iter_yielding(request.dirs) async for topic in iter_yielding(folder.topics)]
    ):
        rows = await partition_error_results(apis.AlterReplicaLogDirPartitionResult, error, topic.partitions)
        response.results.append(apis.AlterReplicaLogDirTopicResult(topic_name=topic.name, partitions=rows))
    return response


async def refuse_elect_leaders(request: apis.ElectLeadersRequest, error: KafkaError) -> apis.ElectLeadersResponse:
    """The error for each partition too: version 0 has no other place for it."""
    response = error_result(apis.ElectLeadersResponse, error)
    async for topic in iter_yielding(request.topic_partitions or ()):
        rows = [
            apis.ElectedPartition(partition_id=index, error_code=error.code)
            async for index in iter_yielding(topic.partitions)
        ]
        response.replica_election_results.append(apis.ReplicaElectionResult(topic=topic.topic, partition_result=rows))
    return response


async def refuse_copy_records(request: apis.CopyRecordsRequest, error: KafkaError) -> apis.CopyRecordsResponse:
    """The error for each partition."""
    rows = [
        error_result(apis.PartitionCopied, error, topic_id=copy.topic_id, partition=copy.partition)
        async for copy in iter_yielding(request.partitions)
    ]
    return apis.CopyRecordsResponse(partitions=rows)
