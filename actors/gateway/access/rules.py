"""What each API checks under an authorizer: the same rights as in Apache Kafka.

A gateway with an authorizer serves only the APIs of this module. So a new API is refused until it has its rule.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from logeion.wire.apis import APIS

from ..core.rights import ALTER, ALTER_CONFIGS, DESCRIBE, DESCRIBE_CONFIGS, READ, WRITE
from ..dispatch import AsyncHandler, Direct
from . import cluster_refusals as refusals
from . import group_rules as groups
from . import topic_rules as topics
from . import transaction_rules as transactions
from .guards import Call, Rule, cluster, group, in_handler, open_to_all, transactional_id, whole

if TYPE_CHECKING:
    from logeion.wire.codec import RequestHeader

    from ..port.connection import Connection
    from ..state import GatewayState

# These handlers run without a task, and ask ``gateway.access`` themselves. Produce needs WRITE on each topic and on its
# transactional id. Fetch needs READ on each topic of its session, at every attempt.
DIRECT = ("Produce", "Fetch")

RULES: dict[str, Rule] = {
    "ApiVersions": open_to_all,
    "SaslHandshake": open_to_all,
    "SaslAuthenticate": open_to_all,
    "GetTelemetrySubscriptions": open_to_all,
    "PushTelemetry": open_to_all,
    # Topics
    "Metadata": in_handler,
    "DescribeTopicPartitions": in_handler,
    "ListOffsets": topics.list_offsets,
    "OffsetForLeaderEpoch": topics.offset_for_leader_epoch,
    "CreateTopics": topics.create_topics,
    "CreatePartitions": topics.create_partitions,
    "DeleteTopics": topics.delete_topics,
    "DeleteRecords": topics.delete_records,
    "DescribeConfigs": topics.describe_configs,
    "AlterConfigs": topics.alter_configs,
    "IncrementalAlterConfigs": topics.alter_configs,
    # Groups
    "FindCoordinator": groups.find_coordinator,
    "JoinGroup": whole(group(READ)),
    "SyncGroup": whole(group(READ)),
    "Heartbeat": whole(group(READ)),
    "LeaveGroup": whole(group(READ)),
    "ConsumerGroupHeartbeat": groups.consumer_group_heartbeat,
    "ConsumerGroupDescribe": groups.consumer_group_describe,
    "DescribeGroups": groups.describe_groups,
    "ListGroups": groups.list_groups,
    "DeleteGroups": groups.delete_groups,
    "OffsetCommit": groups.offset_commit,
    "OffsetFetch": groups.offset_fetch,
    "OffsetDelete": groups.offset_delete,
    # Producers and transactions
    "InitProducerId": transactions.init_producer_id,
    "AddPartitionsToTxn": transactions.add_partitions_to_txn,
    "AddOffsetsToTxn": whole(transactional_id(WRITE), group(READ)),
    "EndTxn": whole(transactional_id(WRITE)),
    "WriteTxnMarkers": transactions.write_txn_markers,
    "TxnOffsetCommit": transactions.txn_offset_commit,
    "DescribeProducers": transactions.describe_producers,
    "DescribeTransactions": transactions.describe_transactions,
    "ListTransactions": transactions.list_transactions,
    # The cluster
    "DescribeCluster": in_handler,
    "DescribeAcls": whole(cluster(DESCRIBE)),
    "CreateAcls": whole(cluster(ALTER), refusal=refusals.create_acls),
    "DeleteAcls": whole(cluster(ALTER), refusal=refusals.delete_acls),
    "DescribeClientQuotas": whole(cluster(DESCRIBE_CONFIGS)),
    "AlterClientQuotas": whole(cluster(ALTER_CONFIGS), refusal=refusals.alter_quotas),
    "DescribeUserScramCredentials": whole(cluster(DESCRIBE)),
    "AlterUserScramCredentials": whole(cluster(ALTER), refusal=refusals.alter_users),
    "ListConfigResources": whole(cluster(DESCRIBE_CONFIGS)),
    "DescribeLogDirs": whole(cluster(DESCRIBE)),
    "AlterReplicaLogDirs": whole(cluster(ALTER), refusal=refusals.alter_log_dirs),
    "ElectLeaders": whole(cluster(ALTER), refusal=refusals.elect_leaders),
    "ListPartitionReassignments": whole(cluster(DESCRIBE)),
    "AlterPartitionReassignments": whole(cluster(ALTER)),
    "DescribeQuorum": whole(cluster(DESCRIBE)),
    "AddRaftVoter": whole(cluster(ALTER)),
    "RemoveRaftVoter": whole(cluster(ALTER)),
    "UpdateFeatures": whole(cluster(ALTER)),
    "UnregisterBroker": whole(cluster(ALTER)),
}


def guarded(handlers: Mapping[int, AsyncHandler | Direct]) -> dict[int, AsyncHandler | Direct]:
    """The table of handlers for a gateway with an authorizer. Handlers without a rule are left out."""
    found: dict[int, AsyncHandler | Direct] = {}
    for key, handler in handlers.items():
        name = APIS[key].name
        if name in DIRECT:
            found[key] = handler
        elif name in RULES and not isinstance(handler, Direct):
            found[key] = partial(_follow, RULES[name], handler)
    return found


async def _follow(
    rule: Rule,
    handler: AsyncHandler,
    gateway: GatewayState,
    connection: Connection,
    header: RequestHeader,
    request: Any,
) -> Any:
    assert gateway.access is not None
    handle = partial(handler, gateway, connection, header, request)
    return await rule(Call(gateway, header, request, gateway.access.rights(connection), handle))
