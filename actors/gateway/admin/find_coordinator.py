"""FindCoordinator (10): the node that coordinates a consumer group or a transactional id.

Every version of librdkafka compresses with lz4 only for a broker that serves FindCoordinator; it takes that as the sign
of a broker that knows lz4 frames.
"""

from __future__ import annotations

import logging

from logeion.wire import errors
from logeion.wire.apis import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse

from ...runtime.cluster.cluster_view import ClusterView
from ...settings.addresses import format_address
from ..core.brokers import broker_endpoints
from ..core.pace import iter_yielding
from ..core.requests import Deadline, truncated_error_message
from ..groups.routing import Groups
from ..port.connection import Exchange
from ..transactions.routing import Transactions

log: logging.Logger = logging.getLogger(__name__)

GROUP, TRANSACTION = 0, 1

# The first version that asks for several keys at once (KIP-699).
SEVERAL_SINCE = 4

# Clients wait 30 s. The cluster's first FindCoordinator takes longer, because it creates the offsets topic.
TIMEOUT_S = 10.0


async def find_coordinator(
    cluster: ClusterView,
    groups: Groups,
    transactions: Transactions,
    exchange: Exchange,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse:
    """Handler of FindCoordinator."""
    connection, deadline = exchange.connection, Deadline(TIMEOUT_S)

    async def find_for_key(key: str) -> Coordinator:
        try:
            if request.key_type == GROUP:
                node = await groups.find_coordinator(key, deadline)
            elif request.key_type == TRANSACTION:
                transactions.check_transactions_enabled()
                node = await transactions.find_coordinator(key, deadline)
            else:
                raise errors.InvalidRequestError(f"{request.key_type} is not a type of coordinator key")
            endpoint = next((end for end in broker_endpoints(cluster, connection.local) if end.node == node), None)
            if endpoint is None:
                raise errors.CoordinatorNotAvailableError(
                    f"node {node} has no listener {connection.listener.effective_name}"
                )
        except errors.KafkaError as error:
            if isinstance(error, errors.TransactionalIdAuthorizationFailedError):
                # Logged here, because Java's client shows only the name of the error.
                log.warning("client %r at %s: %s", connection.client_id, format_address(*connection.peer), error)
            return Coordinator(
                key=key, node_id=-1, port=-1, error_code=error.code, error_message=truncated_error_message(error)
            )
        return Coordinator(key=key, node_id=node, host=endpoint.host, port=endpoint.port, error_message=None)

    several = exchange.header.api_version >= SEVERAL_SINCE
    keys = request.coordinator_keys if several else [request.key]
    found = [await find_for_key(key) async for key in iter_yielding(keys)]
    if several:
        return FindCoordinatorResponse(coordinators=found)
    coordinator = found[0]
    return FindCoordinatorResponse(
        error_code=coordinator.error_code,
        error_message=coordinator.error_message,
        node_id=coordinator.node_id,
        host=coordinator.host,
        port=coordinator.port,
    )
