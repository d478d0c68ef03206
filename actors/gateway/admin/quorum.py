"""The metadata quorum: DescribeQuorum (55), UpdateFeatures (57), UnregisterBroker (64) and its voters (80, 81).

The quorum's members do not speak Kafka's protocol; every broker passes these requests on to the quorum's leader.
"""

from __future__ import annotations

from logeion.wire import apis, errors

from ... import messages as m
from ...metadata.features import to_logeion_level
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline, call_controller, commit_and_wait_applied, truncated_error_message
from ..port.connection import Exchange

METADATA_TOPIC, METADATA_PARTITION = "__cluster_metadata", 0

# Kafka's name of the listener on which voters reach each other; in Logeion it is the cluster port.
LISTENER = "CONTROLLER"

# DescribeQuorum carries no timeout; its clients wait 30 s or more.
TIMEOUT_S = 10.0

# The most partitions in one DescribeQuorum request: only one exists, so a request for many is a mistake.
ASKED_MAX = 100
# The most features in one UpdateFeatures request. Only a few exist.
FEATURES_MAX = 1_000

# Kafka's numbers for the kinds of a feature's change.
UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE = 1, 2, 3


async def describe_quorum(
    cluster: ClusterView, exchange: Exchange, request: apis.DescribeQuorumRequest
) -> apis.DescribeQuorumResponse:
    """Handler of DescribeQuorum (KIP-595); the only partition is the one of the metadata log."""
    try:
        if sum([len(topic.partitions) or 1 async for topic in iter_yielding(request.topics)]) > ASKED_MAX:
            raise errors.InvalidRequestError(f"only {METADATA_TOPIC}-{METADATA_PARTITION} can be described")
        quorum = await call_controller(cluster, m.DescribeQuorum(), m.QuorumDescribed, Deadline(TIMEOUT_S))
    except errors.KafkaError as error:
        return apis.DescribeQuorumResponse(error_code=error.code, error_message=truncated_error_message(error))
    nodes = [
        apis.QuorumNode(
            node_id=voter.voter,
            listeners=[apis.QuorumListener(name=LISTENER, host=broker.cluster_host, port=broker.cluster_port)],
        )
        for voter in quorum.voters
        if (broker := cluster.image.brokers.get(voter.voter)) is not None
    ]
    return apis.DescribeQuorumResponse(
        error_message=None,
        topics=[_describe_quorum_topic(cluster, quorum, topic) async for topic in iter_yielding(request.topics)],
        nodes=nodes,
    )


def _describe_quorum_topic(
    cluster: ClusterView, quorum: m.QuorumDescribed, topic: apis.QuorumTopic
) -> apis.DescribedQuorumTopic:
    described = apis.DescribedQuorumTopic(topic_name=topic.topic_name, partitions=[])
    for asked in topic.partitions:
        entry = apis.DescribedQuorumPartition(partition_index=asked.partition_index, error_message=None)
        described.partitions.append(entry)
        if (topic.topic_name, asked.partition_index) != (METADATA_TOPIC, METADATA_PARTITION):
            entry.error_code = errors.UnknownTopicOrPartitionError.code
            continue
        entry.leader_id, entry.leader_epoch = quorum.leader, quorum.term
        entry.high_watermark = quorum.committed
        now_ms = cluster.system.now_ms()
        entry.current_voters = [_describe_replica(cluster, voter, quorum, now_ms) for voter in quorum.voters]
        entry.observers = [_describe_replica(cluster, observer, quorum, now_ms) for observer in quorum.observers]
    return described


def _describe_replica(
    cluster: ClusterView, voter: m.VoterState, quorum: m.QuorumDescribed, now_ms: int
) -> apis.QuorumReplica:
    broker = cluster.image.brokers.get(voter.voter)
    # The leader has no contact time of its own; like Kafka, show the time of this request for it.
    heard = now_ms if voter.voter == quorum.leader else now_ms - voter.contact_ms if voter.contact_ms >= 0 else -1
    return apis.QuorumReplica(
        replica_id=voter.voter,
        replica_directory_id=broker.directory_id if broker is not None else apis.ZERO_UUID,
        log_end_offset=voter.end,
        last_fetch_timestamp=heard,
        last_caught_up_timestamp=heard if voter.end >= quorum.committed else -1,
    )


async def unregister_broker(
    cluster: ClusterView, exchange: Exchange, request: apis.UnregisterBrokerRequest
) -> apis.UnregisterBrokerResponse:
    """Handler of UnregisterBroker (KIP-500): removes the registration of a node that will not return."""
    deadline = Deadline(TIMEOUT_S)
    try:
        await commit_and_wait_applied(cluster, m.UnregisterNode(node=request.broker_id), m.Recorded, deadline)
    except errors.KafkaError as error:
        return apis.UnregisterBrokerResponse(error_code=error.code, error_message=truncated_error_message(error))
    return apis.UnregisterBrokerResponse(error_message=None)


async def update_features(
    cluster: ClusterView, exchange: Exchange, request: apis.UpdateFeaturesRequest
) -> apis.UpdateFeaturesResponse:
    """Handler of UpdateFeatures (KIP-584): all of the changes or none."""
    deadline = Deadline.from_request_timeout(request.timeout_ms)
    if len(request.feature_updates) > FEATURES_MAX:
        reason = f"{len(request.feature_updates)} features in one request, {FEATURES_MAX} are allowed"
        return apis.UpdateFeaturesResponse(error_code=errors.InvalidRequestError.code, error_message=reason)
    changes = [
        m.FeatureChange(
            name=update.feature,
            level=to_logeion_level(update.feature, update.max_version_level),
            upgrade=update.upgrade_type
            if exchange.header.api_version
            else SAFE_DOWNGRADE
            if update.allow_downgrade
            else UPGRADE,
        )
        async for update in iter_yielding(request.feature_updates)
    ]
    try:
        if not changes:
            raise errors.InvalidRequestError("no feature is named")
        if len({change.name async for change in iter_yielding(changes)}) < len(changes):
            raise errors.InvalidRequestError("a feature is listed more than once in this request")
        message = m.UpdateFeatures(changes=changes, validate_only=request.validate_only)
        await commit_and_wait_applied(cluster, message, m.Recorded, deadline)
    except errors.KafkaError as error:
        return apis.UpdateFeaturesResponse(error_code=error.code, error_message=truncated_error_message(error))
    return apis.UpdateFeaturesResponse(
        error_message=None,
        results=[
            apis.UpdatableFeatureResult(feature=change.name, error_message=None)
            async for change in iter_yielding(changes)
        ],
    )


async def add_raft_voter(
    cluster: ClusterView, exchange: Exchange, request: apis.AddRaftVoterRequest
) -> apis.AddRaftVoterResponse:
    """Handler of AddRaftVoter (KIP-853): a registered node becomes a voter, at its registered cluster address."""
    try:
        _check_cluster_and_directory_id(cluster, request.cluster_id, request.voter_id, request.voter_directory_id)
        message = m.ChangeVoters(add=request.voter_id)
        await commit_and_wait_applied(cluster, message, m.Recorded, Deadline.from_request_timeout(request.timeout_ms))
    except errors.KafkaError as error:
        return apis.AddRaftVoterResponse(error_code=error.code, error_message=truncated_error_message(error))
    return apis.AddRaftVoterResponse(error_message=None)


async def remove_raft_voter(
    cluster: ClusterView, exchange: Exchange, request: apis.RemoveRaftVoterRequest
) -> apis.RemoveRaftVoterResponse:
    """Handler of RemoveRaftVoter (KIP-853)."""
    try:
        _check_cluster_and_directory_id(cluster, request.cluster_id, request.voter_id, request.voter_directory_id)
        await commit_and_wait_applied(cluster, m.ChangeVoters(remove=request.voter_id), m.Recorded, Deadline(TIMEOUT_S))
    except errors.KafkaError as error:
        return apis.RemoveRaftVoterResponse(error_code=error.code, error_message=truncated_error_message(error))
    return apis.RemoveRaftVoterResponse(error_message=None)


def _check_cluster_and_directory_id(cluster: ClusterView, cluster_id: str | None, voter: int, directory: str) -> None:
    """Raise KafkaError if the request names another cluster, or another directory id than the node has."""
    if cluster_id and cluster_id != cluster.image.cluster_id:
        raise errors.InconsistentClusterIdError(f"this is cluster {cluster.image.cluster_id}, not {cluster_id}")
    broker = cluster.image.brokers.get(voter)
    if broker is not None and directory not in (apis.ZERO_UUID, broker.directory_id):
        raise errors.VoterNotFoundError(f"node {voter} has the directory id {broker.directory_id}, not {directory}")
