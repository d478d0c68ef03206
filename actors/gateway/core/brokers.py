"""The brokers' addresses for clients, as seen from the connection that asks."""

from __future__ import annotations

from typing import NamedTuple

from logeion.wire import apis
from logeion.wire.quick_fetch import Fetched, FetchedPartition
from logeion.wire.quick_produce import Produce, ProducedBatch

from ...metadata.image import PartitionChanged
from ...runtime.cluster.cluster_view import ClusterView

# The first versions whose responses have room for addresses.
PRODUCE_HINTS_SINCE, FETCH_HINTS_SINCE = 10, 16
# What has room for a partition's leader, and for the addresses of leaders.
Result = ProducedBatch | FetchedPartition | apis.ShareFetchPartitionData | apis.ShareAcknowledgePartitionData
Response = Produce | Fetched | apis.ShareFetchResponse | apis.ShareAcknowledgeResponse


class Endpoint(NamedTuple):
    """One broker's address for clients."""

    node: int
    host: str
    port: int
    rack: str | None


def own_endpoint(cluster: ClusterView, local: tuple[str, int]) -> Endpoint:
    """This node's address for clients: the configured one, otherwise ``local``, to which the client connected."""
    host, port = cluster.advertised_address(local)
    # On a socket that is bound to ::, the address of an IPv4 connection begins with ::ffff:, which clients do not need.
    return Endpoint(cluster.node, host.removeprefix("::ffff:"), port, cluster.config.node.rack)


def broker_endpoints(cluster: ClusterView, local: tuple[str, int], *, fenced: bool = False) -> list[Endpoint]:
    """The brokers that clients may use, by number: all that have the listener at ``local``; fenced ones if ``fenced``.

    This node is listed even before its registration is committed: it answers, so clients can reach it.
    """
    image, listener = cluster.image, cluster.config.listeners.listener_at_port(local[1]).effective_name
    found = {
        broker.node: Endpoint(broker.node, *address, broker.rack)
        for broker in image.brokers.values()
        if (fenced or broker.node not in image.fenced) and (address := broker.listener_address(listener)) is not None
    }
    found[cluster.node] = own_endpoint(cluster, local)
    return [found[node] for node in sorted(found)]


def advertised_controller_id(cluster: ClusterView, brokers: list[Endpoint]) -> int:
    """The node for administrative requests; this node if the quorum's leader lacks the client's listener."""
    return cluster.controller_id if any(broker.node == cluster.controller_id for broker in brokers) else cluster.node


def is_broker_alive(cluster: ClusterView, node: int) -> bool:
    """Whether clients may be sent to this node."""
    return node == cluster.node or (node in cluster.image.brokers and node not in cluster.image.fenced)


def add_leader_hint(
    cluster: ClusterView,
    local: tuple[str, int],
    partition: PartitionChanged | None,
    result: Result,
    response: Response,
) -> None:
    """Add the present leader and its address to a NOT_LEADER_OR_FOLLOWER result (KIP-951); the client need not ask."""
    if partition is None or partition.leader < 0 or partition.leader == cluster.node:
        return
    result.current_leader = apis.LeaderIdAndEpoch(leader_id=partition.leader, leader_epoch=partition.leader_epoch)
    if any(endpoint.node_id == partition.leader for endpoint in response.node_endpoints):
        return
    response.node_endpoints = response.node_endpoints + [
        apis.NodeEndpoint(node_id=endpoint.node, host=endpoint.host, port=endpoint.port, rack=endpoint.rack)
        for endpoint in broker_endpoints(cluster, local)
        if endpoint.node == partition.leader
    ]
