"""Responses to refused requests about the cluster, for the APIs whose clients look for the error in each result."""

from __future__ import annotations

from logeion.wire import apis
from logeion.wire.errors import KafkaError

from .guards import failed


def create_acls(request: apis.CreateAclsRequest, error: KafkaError) -> apis.CreateAclsResponse:
    """The error for each ACL."""
    return apis.CreateAclsResponse(results=[failed(apis.AclCreationResult, error)] * len(request.creations))


def delete_acls(request: apis.DeleteAclsRequest, error: KafkaError) -> apis.DeleteAclsResponse:
    """The error for each filter."""
    return apis.DeleteAclsResponse(filter_results=[failed(apis.DeleteAclsFilterResult, error)] * len(request.filters))


def alter_quotas(request: apis.AlterClientQuotasRequest, error: KafkaError) -> apis.AlterClientQuotasResponse:
    """The error for each entity."""
    entries = [failed(apis.AlteredQuota, error, entity=one.entity) for one in request.entries]
    return apis.AlterClientQuotasResponse(entries=entries)


def alter_users(request: apis.AlterUserScramCredentialsRequest, error: KafkaError) -> apis.Struct:
    """The error for each user."""
    users = {one.name for one in request.deletions} | {one.name for one in request.upsertions}
    results = [failed(apis.AlterUserScramCredentialsResult, error, user=user) for user in sorted(users)]
    return apis.AlterUserScramCredentialsResponse(results=results)


def alter_log_dirs(request: apis.AlterReplicaLogDirsRequest, error: KafkaError) -> apis.AlterReplicaLogDirsResponse:
    """The error for each partition."""
    response = apis.AlterReplicaLogDirsResponse()
    for topic in (topic for folder in request.dirs for topic in folder.topics):
        rows = [failed(apis.AlterReplicaLogDirPartitionResult, error, partition_index=at) for at in topic.partitions]
        response.results.append(apis.AlterReplicaLogDirTopicResult(topic_name=topic.name, partitions=rows))
    return response


def elect_leaders(request: apis.ElectLeadersRequest, error: KafkaError) -> apis.ElectLeadersResponse:
    """The error for each partition too: version 0 has no other place for it."""
    response = failed(apis.ElectLeadersResponse, error)
    for topic in request.topic_partitions or ():
        rows = [apis.ElectedPartition(partition_id=index, error_code=error.code) for index in topic.partitions]
        response.replica_election_results.append(apis.ReplicaElectionResult(topic=topic.topic, partition_result=rows))
    return response
