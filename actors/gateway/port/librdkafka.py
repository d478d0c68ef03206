"""Helps librdkafka past a lost node (``gateway.librdkafka_failover``). Other clients are never touched.

- Since 2.10, librdkafka discards a broker that Metadata omits, but goes on waiting for it as a group's coordinator. So
  Metadata lists a lost node a little longer, at the address of a live one: its stand-in.
- A silent host closes no connection, so librdkafka asks for no metadata. The other nodes name the stand-in in their
  next response to Produce or Fetch. A quiet connection that gets no such response is closed, once.
- A connection whose batch with acks=0 has failed is only half closed, so that the batches behind it still arrive.

docs/design/librdkafka.md has the reasons. ``groups.offsets.offset_fetch`` has the cure for a moved coordinator.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Protocol

from logeion.wire import apis
from logeion.wire.quick_fetch import Fetched, FetchedPartition
from logeion.wire.quick_produce import Produce, ProducedBatch

from ...lanes.cluster_port import is_port_refusing
from ...metadata.image import BrokerRegistered, MetadataImage, MetadataRecord, PartitionChanged
from ...runtime.cluster.cluster_view import ClusterView
from ..core.brokers import FETCH_HINTS_SINCE, PRODUCE_HINTS_SINCE, Endpoint, broker_endpoints

log: logging.Logger = logging.getLogger(__name__)

# How long Metadata lists a lost node.
LISTED_S = 15.0
# A node that is lost again sooner after its return has a flapping link.
STEADY_S = 10.0
# The longest wait of a Metadata request for the fencing of a node whose lane has just closed.
FENCING_S = 0.25
# The time in which the cluster port of a killed node refuses a connection.
PROBE_S = 0.25
# How long a connection may take to get a hint. A consumer's fetch waits for up to 0.5 s.
HINT_S = 0.6
# Nodes close their connections in turn: a client that loses all at once discards all brokers.
TURN_S, TURNS = 0.6, 4
# How long a producer that gets acknowledgements must have been quiet before its connection is closed.
QUIET_S = 1.0
# How long a connection may take to get quiet, or to finish a slow request such as JoinGroup. Then it stays open.
BUSY_S, POLL_S = 5.0, 0.01
# How long the client may take to close its end.
LINGER_S = 10.0


class Connection(Protocol):
    """What this module uses of ``connection.Connection``."""

    local: tuple[str, int]
    peer: tuple[str, int]
    client_id: str | None
    is_librdkafka: bool
    discards_brokers: bool
    lists_groups: bool
    has_committed_in_transaction: bool
    listed_brokers_at: float
    hinted_at: float
    is_leaving: bool

    def try_hang_up(self) -> bool: ...
    def close(self, reason: str) -> None: ...


@dataclass
class _Loss:
    broker_epoch: int
    lost_at: float
    back_at: float = math.inf
    leads_again: bool = False


class LostNodes:
    """The rule, without I/O or a clock: which nodes are still listed, and which losses clients must be told of."""

    def __init__(self, image: MetadataImage) -> None:
        self._live = image.brokers.keys() - image.fenced
        self._losses: dict[int, _Loss] = {}

    def on_metadata_applied(self, image: MetadataImage, records: Iterable[MetadataRecord], now: float) -> list[int]:
        """Returns the nodes that were lost just now, without those that stop in order or whose link flaps."""
        before, self._live = self._live, image.brokers.keys() - image.fenced
        self._losses = {node: loss for node, loss in self._losses.items() if node in image.brokers}
        for node in (self._live - before) & self._losses.keys():
            self._losses[node].back_at = now
        if waiting := [node for node, loss in self._losses.items() if node in self._live and not loss.leads_again]:
            # A partition without another replica returns to its node at once, and no client could have gone elsewhere.
            leaders = {record.leader for record in records if type(record) is PartitionChanged and len(record.isr) > 1}
            for node in waiting:
                self._losses[node].leads_again = node in leaders
        found = []
        for node in sorted(before & image.fenced):
            epoch, last = image.brokers[node].broker_epoch, self._losses.get(node)
            is_new = last is None or last.broker_epoch != epoch or (last.leads_again and now >= last.back_at + STEADY_S)
            if is_new and node not in image.shutting_down:
                found.append(node)
            self._losses[node] = _Loss(epoch, now)
        return found

    def lost_since(self, moment: float) -> list[int]:
        """The nodes that were lost after this moment, and are not back."""
        return [node for node, loss in self._losses.items() if loss.lost_at > moment and node not in self._live]


class LibrdkafkaFailover:
    """Applies the rule to the connections of one Gateway."""

    def __init__(self, cluster: ClusterView) -> None:
        self._cluster = cluster
        self._lost: LostNodes | None = None
        self._connections: Collection[Connection] = ()
        # When a lost node was last found to be silent.
        self.silent_at: float = -1.0

    def start(self, connections: Collection[Connection]) -> None:
        """Clients are served from now on, so the metadata log no longer tells of past losses."""
        if self._cluster.config.gateway.librdkafka_failover:
            self._lost, self._connections = LostNodes(self._cluster.image), connections

    def on_metadata_applied(self, records: list[MetadataRecord]) -> None:
        cluster = self._cluster
        for node in self._lost.on_metadata_applied(cluster.image, records, cluster.loop.time()) if self._lost else ():
            if node != cluster.node and any(connection.is_librdkafka for connection in self._connections):
                cluster.spawn(self._tell_clients_if_silent(cluster.image.brokers[node]))

    # A killed node

    async def wait_for_fencing(self) -> None:
        """A client that is told of the killed leader once more would ask again only after a second."""
        cluster, lost, closed_at = self._cluster, self._lost, self._cluster.confirmation.revoked_at
        if lost is not None and (left := closed_at + FENCING_S - cluster.loop.time()) > 0:
            await cluster.wait_until(lambda: bool(lost.lost_since(closed_at - FENCING_S)), left)

    def list_stand_ins(self, connection: Connection, live: list[Endpoint]) -> list[Endpoint]:
        """The lost nodes for a Metadata response about named topics. All Gateways choose the same live address.

        A client that lists groups asks every broker, so it would get those at that address twice. One that was told the
        brokers without a lost node has discarded it already.
        """
        if self._lost is None or not connection.discards_brokers or connection.lists_groups:
            return []
        cluster, listed = self._cluster, {broker.node for broker in live}
        lost = set(self._lost.lost_since(max(cluster.loop.time() - LISTED_S, connection.listed_brokers_at))) - listed
        # A client has never heard of a node that lacks its listener.
        known = broker_endpoints(cluster, connection.local, fenced=True) if lost else []
        return [live[0]._replace(node=broker.node, rack=broker.rack) for broker in known if broker.node in lost]

    def must_find_coordinator_again(self, connection: Connection) -> bool:
        """True for one TxnOffsetCommit of each connection that the client may have made to a stand-in.

        If the stand-in is the new coordinator, nothing else makes the client forget the lost node.
        """
        if self._lost is None or not connection.discards_brokers or connection.has_committed_in_transaction:
            return False
        connection.has_committed_in_transaction = True
        return bool(self._lost.lost_since(-math.inf))

    # A silent host

    def add_hint(self, connection: Connection, version: int, response: object) -> None:
        """Name the stand-ins in a response to Produce or Fetch (KIP-951). The client then leaves the silent host.

        librdkafka reads these addresses only beside a partition's leader, so the present one is named too.
        """
        cluster, image = self._cluster, self._cluster.image
        result: ProducedBatch | FetchedPartition
        if isinstance(response, Produce) and version >= PRODUCE_HINTS_SINCE and response.responses:
            produced = response.responses[0]
            if not produced.partition_responses:
                return
            name, topic_id, result = produced.name, produced.topic_id, produced.partition_responses[0]
            index = result.index
        elif isinstance(response, Fetched) and version >= FETCH_HINTS_SINCE and response.responses:
            fetched = response.responses[0]
            if not fetched.partitions:
                return
            name, topic_id, result = fetched.topic, fetched.topic_id, fetched.partitions[0]
            index = result.partition_index
        else:
            return
        topic = image.topic_by_id(topic_id) or image.topic(name)
        state = topic.partitions.get(index) if topic else None
        if result.error_code or state is None or state.leader < 0:
            return
        connection.hinted_at = cluster.loop.time()
        live = broker_endpoints(cluster, connection.local)
        if stand_ins := self.list_stand_ins(connection, live):
            result.current_leader = apis.LeaderIdAndEpoch(leader_id=state.leader, leader_epoch=state.leader_epoch)
            response.node_endpoints = [apis.NodeEndpoint(*endpoint) for endpoint in (*stand_ins, *live)]

    async def _tell_clients_if_silent(self, lost: BrokerRegistered) -> None:
        cluster, image = self._cluster, self._cluster.image
        turn = sum(node < cluster.node for node in image.brokers.keys() - image.fenced) % TURNS
        if await is_port_refusing(cluster.loop, lost.cluster_host, lost.cluster_port, PROBE_S):
            return
        self.silent_at = began = cluster.loop.time()
        await asyncio.sleep(HINT_S + turn * TURN_S)
        found = [found for found in self._connections if found.is_librdkafka and found.hinted_at < began]
        if cluster.image.brokers.get(lost.node) != lost or lost.node not in cluster.image.fenced:
            return
        log.info("node %d is silent: closing up to %d connections, so that librdkafka notices", lost.node, len(found))
        await self._disconnect(found)

    # The end of a connection

    def hang_up_after_failed_batch(self, connection: Connection, reason: str) -> bool:
        """End a connection whose batch with acks=0 has failed; False if the caller must close it.

        A plain close would also lose the records of other partitions that are on their way.
        """
        if self._lost is None or not connection.is_librdkafka:
            return False
        if not connection.is_leaving:
            log.debug("connection %s of %s is half closed: %s", connection.peer, connection.client_id, reason)
            connection.is_leaving = True
            self._cluster.spawn(self._disconnect([connection]))
        return True

    async def _disconnect(self, connections: list[Connection]) -> None:
        """Answer all that has been started, and then send a FIN. The client sends the other requests again."""
        loop = self._cluster.loop
        began, waiting = loop.time(), connections
        while waiting:
            in_time = loop.time() < began + BUSY_S
            waiting = [
                connection
                for connection in waiting
                # A connection that ignores requests already must get its FIN. Its batches have timeouts.
                if (connection.is_leaving or (in_time and connection.hinted_at < self.silent_at))
                and not connection.try_hang_up()
            ]
            await asyncio.sleep(POLL_S)
        await asyncio.sleep(LINGER_S)
        for connection in connections:
            if connection.is_leaving:
                connection.close("the client has not closed its end")
