"""Responses to refused requests about the cluster, for the APIs whose clients look for the error in each result."""

from __future__ import annotations

from logeion.wire import apis
from logeion.wire.errors import KafkaError

from ..core.pace import in_order, paced
from .guards import failed, failed_partitions


def create_acls(request: apis.CreateAclsRequest, error: KafkaError) -> apis.CreateAclsResponse:
    """The error for each ACL."""
    return apis.CreateAclsResponse(results=[failed(apis.AclCreationResult, error)] * len(request.creations))


def delete_acls(request: apis.DeleteAclsRequest, error: KafkaError) -> apis.DeleteAclsResponse:
    """The error for each filter."""
    return apis.DeleteAclsResponse(filter_results=[failed(apis.DeleteAclsFilterResult, error)] * len(request.filters))


async def alter_quotas(request: apis.AlterClientQuotasRequest, error: KafkaError) -> apis.AlterClientQuotasResponse:
    """The error for each entity."""
    entries = [failed(apis.AlteredQuota, error, entity=entry.entity) async for entry in paced(request.entries)]
    return apis.AlterClientQuotasResponse(entries=entries)


async def alter_users(request: apis.AlterUserScramCredentialsRequest, error: KafkaError) -> apis.Struct:
    """The error for each user."""
    users = {deletion.name async for deletion in paced(request.deletions)} | {
        upsertion.name async for upsertion in paced(request.upsertions)
    }
    results = [
        failed(apis.AlterUserScramCredentialsResult, error, user=user) async for user in paced(await in_order(users))
    ]
    return apis.AlterUserScramCredentialsResponse(results=results)


async def alter_log_dirs(
    request: apis.AlterReplicaLogDirsRequest, error: KafkaError
) -> apis.AlterReplicaLogDirsResponse:
    """The error for each partition."""
    response = apis.AlterReplicaLogDirsResponse()
    async for topic in paced([topic async for folder in paced(request.dirs) async for topic in paced(folder.topics)]):
        rows = await failed_partitions(apis.AlterReplicaLogDirPartitionResult, error, topic.partitions)
        response.results.append(apis.AlterReplicaLogDirTopicResult(topic_name=topic.name, partitions=rows))
    return response


async def elect_leaders(request: apis.ElectLeadersRequest, error: KafkaError) -> apis.ElectLeadersResponse:
    """The error for each partition too: version 0 has no other place for it."""
    response = failed(apis.ElectLeadersResponse, error)
    async for topic in paced(request.topic_partitions or ()):
        rows = [
            apis.ElectedPartition(partition_id=index, error_code=error.code) async for index in paced(topic.partitions)
        ]
        response.replica_election_results.append(apis.ReplicaElectionResult(topic=topic.topic, partition_result=rows))
    return response


async def copy_records(request: apis.CopyRecordsRequest, error: KafkaError) -> apis.CopyRecordsResponse:
    """The error for each partition."""
    rows = [
        failed(apis.PartitionCopied, error, topic_id=copy.topic_id, partition=copy.partition)
        async for copy in paced(request.partitions)
    ]
    return apis.CopyRecordsResponse(partitions=rows)
