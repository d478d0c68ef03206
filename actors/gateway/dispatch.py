"""The table of handlers, by API key.

``HANDLERS`` has every API that this gateway serves. Most handlers are coroutines that return the response's body (the
class that ``APIS`` names); a connection runs one at a time, in the order of the requests. Produce and Fetch are
``Direct``: they are called in the frame's callback and answer later through the ``Exchange``, and several of them may
be under way on one connection.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from .access.acls import create_acls, delete_acls, describe_acls
from .access.quotas_admin import alter_client_quotas, describe_client_quotas
from .access.users import alter_user_scram_credentials, describe_user_scram_credentials
from .admin.cluster import alter_replica_log_dirs, describe_cluster, describe_log_dirs
from .admin.configs import alter_configs, describe_configs, incremental_alter_configs, list_config_resources
from .admin.find_coordinator import find_coordinator
from .admin.leaders import alter_partition_reassignments, elect_leaders, list_partition_reassignments
from .admin.quorum import add_raft_voter, describe_quorum, remove_raft_voter, unregister_broker, update_features
from .admin.topics import create_partitions, create_topics, delete_topics
from .admin.topics_metadata import describe_topic_partitions, metadata
from .groups.admin import consumer_group_describe, delete_groups, describe_groups, list_groups
from .groups.membership import consumer_group_heartbeat, heartbeat, join_group, leave_group, sync_group
from .groups.offsets import offset_commit, offset_delete, offset_fetch
from .port.reauthentication import sasl_authenticate, sasl_handshake
from .port.telemetry import get_telemetry_subscriptions, push_telemetry
from .port.versions import api_versions
from .records.active_producers import describe_producers
from .records.admin import delete_records, offset_for_leader_epoch
from .records.fetch import fetch, fetch_in_steps
from .records.list_offsets import list_offsets
from .records.produce import produce, produce_in_steps
from .records.transactional_offsets import txn_offset_commit
from .transactions.admin import describe_transactions, list_transactions, write_txn_markers
from .transactions.producer_ids import init_producer_id
from .transactions.steps import add_offsets_to_txn, add_partitions_to_txn, end_txn

if TYPE_CHECKING:
    from logeion.wire.codec import RequestHeader

    from .port.connection import Connection, Exchange
    from .state import GatewayState

# async def handle(gateway, connection, header, request) -> response body; None closes the connection. A KafkaError
# that a handler raises closes the connection too, so handlers catch it where the response has a field for the code.
AsyncHandler = Callable[["GatewayState", "Connection", "RequestHeader", Any], Awaitable[Any]]


class Direct(NamedTuple):
    """A handler without a task: ``call(gateway, exchange, request)`` ends in ``answer(body)`` or ``drop()``."""

    call: Callable[[GatewayState, Exchange, Any], None]
    # The same for a large request. The connection starts its next request when this has returned.
    in_steps: Callable[[GatewayState, Exchange, Any], Awaitable[None]]


HANDLERS: dict[int, AsyncHandler | Direct] = {
    0: Direct(produce, produce_in_steps),
    1: Direct(fetch, fetch_in_steps),
    2: list_offsets,
    3: metadata,
    8: offset_commit,
    9: offset_fetch,
    10: find_coordinator,
    11: join_group,
    12: heartbeat,
    13: leave_group,
    14: sync_group,
    15: describe_groups,
    16: list_groups,
    17: sasl_handshake,
    18: api_versions,
    19: create_topics,
    20: delete_topics,
    21: delete_records,
    22: init_producer_id,
    23: offset_for_leader_epoch,
    24: add_partitions_to_txn,
    25: add_offsets_to_txn,
    26: end_txn,
    27: write_txn_markers,
    28: txn_offset_commit,
    29: describe_acls,
    30: create_acls,
    31: delete_acls,
    32: describe_configs,
    33: alter_configs,
    34: alter_replica_log_dirs,
    35: describe_log_dirs,
    36: sasl_authenticate,
    37: create_partitions,
    42: delete_groups,
    43: elect_leaders,
    44: incremental_alter_configs,
    45: alter_partition_reassignments,
    46: list_partition_reassignments,
    47: offset_delete,
    48: describe_client_quotas,
    49: alter_client_quotas,
    50: describe_user_scram_credentials,
    51: alter_user_scram_credentials,
    55: describe_quorum,
    57: update_features,
    60: describe_cluster,
    61: describe_producers,
    64: unregister_broker,
    65: describe_transactions,
    66: list_transactions,
    68: consumer_group_heartbeat,
    69: consumer_group_describe,
    71: get_telemetry_subscriptions,
    72: push_telemetry,
    74: list_config_resources,
    75: describe_topic_partitions,
    80: add_raft_voter,
    81: remove_raft_voter,
}
