"""The table of Kafka's APIs: one row for each, with its handler, its rule and its refusal.

A row gives its handler the parts of the gateway's state that the handler needs. The rule checks the same rights as
Apache Kafka. A gateway without an authorizer runs no rule. A gateway with one serves only the APIs that have a rule.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, NamedTuple

from logeion.wire.apis import APIS
from logeion.wire.quick_fetch import try_decode_fetch_request
from logeion.wire.quick_produce import try_decode_produce_request

from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.cluster.permissions import ALTER, ALTER_CONFIGS, DESCRIBE, DESCRIBE_CONFIGS, READ, WRITE
from .access import cluster_refusals as refusals
from .access import group_rules, queue_rules, topic_rules, transaction_rules
from .access.acls import create_acls, delete_acls, describe_acls
from .access.guards import (
    Call,
    Rule,
    authorized_by_handler,
    cluster_acl_check,
    group_acl_check,
    handle_without_authorization,
    transactional_id_acl_check,
    whole_request_rule,
)
from .access.quotas_admin import alter_client_quotas, describe_client_quotas
from .access.users import alter_user_scram_credentials, describe_user_scram_credentials
from .admin.cluster import alter_replica_log_dirs, describe_cluster, describe_log_dirs
from .admin.configs import alter_configs, describe_configs, incremental_alter_configs, list_config_resources
from .admin.find_coordinator import find_coordinator
from .admin.leaders import alter_partition_reassignments, elect_leaders, list_partition_reassignments
from .admin.metadata_cache import MetadataCache
from .admin.mirrors import handle_mirrors_request
from .admin.quorum import add_raft_voter, describe_quorum, remove_raft_voter, unregister_broker, update_features
from .admin.tiers import describe_tiers
from .admin.topics import create_partitions, create_topics, delete_topics
from .admin.topics_metadata import describe_topic_partitions, handle_metadata
from .groups.admin import consumer_group_describe, delete_groups, describe_groups, list_groups
from .groups.membership import consumer_group_heartbeat, handle_heartbeat, join_group, leave_group, sync_group
from .groups.offsets import offset_commit, offset_delete, offset_fetch
from .groups.routing import Groups
from .port.connection import AsyncHandler, Clients, Direct, Exchange
from .port.reauthentication import sasl_authenticate, sasl_handshake
from .port.telemetry import get_telemetry_subscriptions, push_telemetry
from .port.versions import handle_api_versions
from .queues.fetch import handle_large_share_request, handle_share_request
from .queues.members import share_group_describe, share_group_heartbeat
from .queues.offsets import (
    alter_share_group_offsets,
    delete_group_progress,
    delete_share_group_offsets,
    describe_share_group_offsets,
)
from .queues.routing import Queues
from .records.active_producers import describe_producers
from .records.admin import delete_records, offset_for_leader_epoch, write_txn_markers
from .records.copies import copy_records
from .records.fetch import handle_fetch, handle_large_fetch
from .records.list_offsets import list_offsets
from .records.partitions import Partitions
from .records.produce import handle_large_produce, handle_produce
from .records.transactional_offsets import txn_offset_commit
from .transactions.admin import describe_transactions, list_transactions
from .transactions.producer_ids import ProducerIds, init_producer_id
from .transactions.routing import Transactions
from .transactions.steps import add_offsets_to_txn, add_partitions_to_txn, end_txn


class ApiRow(NamedTuple):
    """How one API is served. A rule that refuses with more than an error code names its refusal."""

    handler: AsyncHandler | Direct
    rule: Rule | None = None


def build_api_table(
    cluster: ClusterView,
    clients: Clients,
    partitions: Partitions,
    groups: Groups,
    transactions: Transactions,
    queues: Queues,
) -> dict[str, ApiRow]:
    """The rows of one gateway, by the API's name."""
    metadata_cache, producer_ids = MetadataCache(), ProducerIds(cluster)
    share = Direct(
        partial(handle_share_request, queues, partitions), partial(handle_large_share_request, queues, partitions)
    )
    return {
        # The connection
        "ApiVersions": ApiRow(partial(handle_api_versions, clients), handle_without_authorization),
        "SaslHandshake": ApiRow(partial(sasl_handshake, clients), handle_without_authorization),
        "SaslAuthenticate": ApiRow(partial(sasl_authenticate, clients), handle_without_authorization),
        "GetTelemetrySubscriptions": ApiRow(get_telemetry_subscriptions, handle_without_authorization),
        "PushTelemetry": ApiRow(push_telemetry, handle_without_authorization),
        # Records. Produce needs WRITE on each topic and on its transactional id. Fetch needs READ on each topic of its
        # session, at every attempt.
        "Produce": ApiRow(
            Direct(
                partial(handle_produce, partitions),
                partial(handle_large_produce, partitions),
                try_decode_produce_request,
            ),
            authorized_by_handler,
        ),
        "Fetch": ApiRow(
            Direct(
                partial(handle_fetch, partitions), partial(handle_large_fetch, partitions), try_decode_fetch_request
            ),
            authorized_by_handler,
        ),
        "ListOffsets": ApiRow(partial(list_offsets, cluster, partitions), topic_rules.list_offsets),
        "OffsetForLeaderEpoch": ApiRow(
            partial(offset_for_leader_epoch, cluster, partitions), topic_rules.offset_for_leader_epoch
        ),
        "DeleteRecords": ApiRow(partial(delete_records, cluster, partitions), topic_rules.delete_records),
        "CopyRecords": ApiRow(
            partial(copy_records, cluster, partitions),
            whole_request_rule(cluster_acl_check(ALTER), refusal=refusals.refuse_copy_records),
        ),
        # Topics and settings
        "Metadata": ApiRow(
            partial(handle_metadata, cluster, metadata_cache, groups, transactions), authorized_by_handler
        ),
        "DescribeTopicPartitions": ApiRow(partial(describe_topic_partitions, cluster), authorized_by_handler),
        "CreateTopics": ApiRow(partial(create_topics, cluster), topic_rules.create_topics),
        "CreatePartitions": ApiRow(partial(create_partitions, cluster), topic_rules.create_partitions),
        "DeleteTopics": ApiRow(partial(delete_topics, cluster), topic_rules.authorize_delete_topics),
        "DescribeConfigs": ApiRow(partial(describe_configs, cluster), topic_rules.describe_configs),
        "AlterConfigs": ApiRow(partial(alter_configs, cluster), topic_rules.alter_configs),
        "IncrementalAlterConfigs": ApiRow(partial(incremental_alter_configs, cluster), topic_rules.alter_configs),
        "ListConfigResources": ApiRow(
            partial(list_config_resources, cluster), whole_request_rule(cluster_acl_check(DESCRIBE_CONFIGS))
        ),
        # Groups
        "FindCoordinator": ApiRow(
            partial(find_coordinator, cluster, groups, transactions), group_rules.authorize_find_coordinator
        ),
        "JoinGroup": ApiRow(partial(join_group, cluster, groups), whole_request_rule(group_acl_check(READ))),
        "SyncGroup": ApiRow(partial(sync_group, cluster, groups), whole_request_rule(group_acl_check(READ))),
        "Heartbeat": ApiRow(partial(handle_heartbeat, groups), whole_request_rule(group_acl_check(READ))),
        "LeaveGroup": ApiRow(partial(leave_group, cluster, groups), whole_request_rule(group_acl_check(READ))),
        "ConsumerGroupHeartbeat": ApiRow(
            partial(consumer_group_heartbeat, cluster, groups), group_rules.consumer_group_heartbeat
        ),
        "ConsumerGroupDescribe": ApiRow(partial(consumer_group_describe, groups), group_rules.consumer_group_describe),
        "DescribeGroups": ApiRow(partial(describe_groups, groups), group_rules.describe_groups),
        "ListGroups": ApiRow(partial(list_groups, cluster, groups), group_rules.list_authorized_groups),
        "DeleteGroups": ApiRow(
            partial(delete_groups, groups, partial(delete_group_progress, queues)), group_rules.delete_groups
        ),
        "OffsetCommit": ApiRow(partial(offset_commit, cluster, groups), group_rules.offset_commit),
        "OffsetFetch": ApiRow(partial(offset_fetch, cluster, groups), group_rules.authorize_offset_fetch),
        "OffsetDelete": ApiRow(partial(offset_delete, cluster, groups), group_rules.offset_delete),
        # Share groups. Fetching and acknowledging need READ on the group and on each topic.
        "ShareGroupHeartbeat": ApiRow(partial(share_group_heartbeat, cluster, groups, queues), queue_rules.heartbeat),
        "ShareGroupDescribe": ApiRow(partial(share_group_describe, groups, queues), queue_rules.describe),
        "ShareFetch": ApiRow(share, authorized_by_handler),
        "ShareAcknowledge": ApiRow(share, authorized_by_handler),
        "DescribeShareGroupOffsets": ApiRow(
            partial(describe_share_group_offsets, cluster, groups, queues), queue_rules.describe_offsets
        ),
        "AlterShareGroupOffsets": ApiRow(
            partial(alter_share_group_offsets, cluster, groups, queues), queue_rules.alter_offsets
        ),
        "DeleteShareGroupOffsets": ApiRow(
            partial(delete_share_group_offsets, cluster, groups, queues), queue_rules.delete_offsets
        ),
        # Producers and transactions
        "InitProducerId": ApiRow(
            partial(init_producer_id, transactions, producer_ids), transaction_rules.init_producer_id
        ),
        "AddPartitionsToTxn": ApiRow(
            partial(add_partitions_to_txn, cluster, transactions), transaction_rules.authorize_add_partitions
        ),
        "AddOffsetsToTxn": ApiRow(
            partial(add_offsets_to_txn, cluster, groups, transactions),
            whole_request_rule(transactional_id_acl_check(WRITE), group_acl_check(READ)),
        ),
        "EndTxn": ApiRow(
            partial(end_txn, transactions, producer_ids), whole_request_rule(transactional_id_acl_check(WRITE))
        ),
        "WriteTxnMarkers": ApiRow(
            partial(write_txn_markers, cluster, partitions, transactions), transaction_rules.write_txn_markers
        ),
        "TxnOffsetCommit": ApiRow(
            partial(txn_offset_commit, cluster, partitions, groups, transactions), transaction_rules.txn_offset_commit
        ),
        "DescribeProducers": ApiRow(
            partial(describe_producers, cluster, partitions), transaction_rules.describe_producers
        ),
        "DescribeTransactions": ApiRow(
            partial(describe_transactions, transactions), transaction_rules.describe_transactions
        ),
        "ListTransactions": ApiRow(
            partial(list_transactions, cluster, transactions), transaction_rules.list_authorized_transactions
        ),
        # ACLs, quotas and users
        "DescribeAcls": ApiRow(partial(describe_acls, cluster), whole_request_rule(cluster_acl_check(DESCRIBE))),
        "CreateAcls": ApiRow(
            partial(create_acls, cluster),
            whole_request_rule(cluster_acl_check(ALTER), refusal=refusals.refuse_create_acls),
        ),
        "DeleteAcls": ApiRow(
            partial(delete_acls, cluster),
            whole_request_rule(cluster_acl_check(ALTER), refusal=refusals.refuse_delete_acls),
        ),
        "DescribeClientQuotas": ApiRow(
            partial(describe_client_quotas, cluster), whole_request_rule(cluster_acl_check(DESCRIBE_CONFIGS))
        ),
        "AlterClientQuotas": ApiRow(
            partial(alter_client_quotas, cluster),
            whole_request_rule(cluster_acl_check(ALTER_CONFIGS), refusal=refusals.refuse_alter_quotas),
        ),
        "DescribeUserScramCredentials": ApiRow(
            partial(describe_user_scram_credentials, cluster), whole_request_rule(cluster_acl_check(DESCRIBE))
        ),
        "AlterUserScramCredentials": ApiRow(
            partial(alter_user_scram_credentials, cluster),
            whole_request_rule(cluster_acl_check(ALTER), refusal=refusals.refuse_alter_users),
        ),
        # The cluster
        "DescribeCluster": ApiRow(partial(describe_cluster, cluster), authorized_by_handler),
        "DescribeLogDirs": ApiRow(
            partial(describe_log_dirs, cluster, partitions), whole_request_rule(cluster_acl_check(DESCRIBE))
        ),
        "AlterReplicaLogDirs": ApiRow(
            partial(alter_replica_log_dirs, cluster),
            whole_request_rule(cluster_acl_check(ALTER), refusal=refusals.refuse_alter_log_dirs),
        ),
        "ElectLeaders": ApiRow(
            partial(elect_leaders, cluster),
            whole_request_rule(cluster_acl_check(ALTER), refusal=refusals.refuse_elect_leaders),
        ),
        "ListPartitionReassignments": ApiRow(
            partial(list_partition_reassignments, cluster), whole_request_rule(cluster_acl_check(DESCRIBE))
        ),
        "AlterPartitionReassignments": ApiRow(
            partial(alter_partition_reassignments, cluster), whole_request_rule(cluster_acl_check(ALTER))
        ),
        "DescribeQuorum": ApiRow(partial(describe_quorum, cluster), whole_request_rule(cluster_acl_check(DESCRIBE))),
        "AddRaftVoter": ApiRow(partial(add_raft_voter, cluster), whole_request_rule(cluster_acl_check(ALTER))),
        "RemoveRaftVoter": ApiRow(partial(remove_raft_voter, cluster), whole_request_rule(cluster_acl_check(ALTER))),
        "UpdateFeatures": ApiRow(partial(update_features, cluster), whole_request_rule(cluster_acl_check(ALTER))),
        "DescribeTiers": ApiRow(partial(describe_tiers, cluster), whole_request_rule(cluster_acl_check(DESCRIBE))),
        "Mirrors": ApiRow(partial(handle_mirrors_request, cluster), authorized_by_handler),
        "UnregisterBroker": ApiRow(partial(unregister_broker, cluster), whole_request_rule(cluster_acl_check(ALTER))),
    }


def handlers_by_api_key(cluster: ClusterView, rows: Mapping[str, ApiRow]) -> dict[int, AsyncHandler | Direct]:
    """The handlers by API key. With an authorizer each stands behind its rule, and those without a rule are left out.

    No rule can stand before a ``Direct`` handler. So such a handler is served only if it checks the rights itself.
    """
    keys = {api.name: api.key for api in APIS.values()}
    handlers: dict[int, AsyncHandler | Direct] = {}
    for name, (handler, rule) in rows.items():
        if cluster.access is None or rule is authorized_by_handler:
            handlers[keys[name]] = handler
        elif rule is not None and not isinstance(handler, Direct):
            handlers[keys[name]] = partial(_authorize_and_handle, rule, handler, cluster)
    return handlers


async def _authorize_and_handle(
    rule: Rule, handler: AsyncHandler, cluster: ClusterView, exchange: Exchange, request: Any
) -> Any:
    handle = partial(handler, exchange, request)
    return await rule(Call(cluster, exchange.header, request, exchange.connection.rights, handle))
