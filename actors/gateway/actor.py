"""Gateway: the process that serves the Kafka port."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import Counter
from pathlib import Path

from logeion.wire.errors import ConfigError

from .. import messages as m
from ..component import handles
from ..lanes.bind import bind
from ..lanes.intake import intake
from ..lanes.lane import Lane
from ..lanes.port_file import PortFile
from ..metadata.security import acls_missing_message
from ..runtime.files import reserve
from ..runtime.process.usage import process_usage
from ..runtime.shell import Shell
from .dialler import Dialler
from .port.console_port import ConsolePort
from .port.kafka_port import Port
from .records.fetch_gaps import list_fetches
from .state import GatewayState

log: logging.Logger = logging.getLogger(__name__)

# How long clients are refused after a ``DiskHangs``. Node repeats that message sooner.
REFUSE_S = 1.0


class GatewayShell(Shell):
    """Binds the Kafka port, follows the metadata log, and dials the partitions that Node names."""

    serves_clients = True
    _console_port: ConsolePort | None = None

    async def start(self) -> None:
        """Bind the port, and serve clients once the metadata log has been read."""
        spec, config = self.spec, self.config
        # Before the first await: Node names the running processes as soon as its lane is open.
        self.gateway: GatewayState = GatewayState(
            node=spec.node, config=config, data_dir=Path(spec.data_dir), loop=self.loop, system=self.system
        )
        cluster = self.gateway.cluster
        cluster.tell_node = self.send_to_node
        cluster.node_lane = lambda: self.node_lane
        self.dialler: Dialler = Dialler(self.gateway, spec.run_dir)
        sockets = await self.bind_listener_sockets()
        self.dialler.start()
        if config.node.gateways > 1:
            await self.gateway.clients.limits.connect_to_other_gateways(self._gateway_number)
        # Until the metadata is known, clients wait in the sockets' backlog.
        while not await cluster.wait_until(lambda: bool(cluster.image.cluster_id), 10.0):
            log.warning("waiting for the controller")
        await self._catch_up_with_metadata()
        # The Controller refuses such a node too, but this port does not wait for the registration.
        if config.acls.enabled is None and cluster.image.security.acl_count:
            raise ConfigError(acls_missing_message("the cluster"))
        self.port: Port = self.start_accepting_clients(sockets)
        log.info("listening on %s", ", ".join(self.port.addresses))
        self.on_node_lane()

    async def _catch_up_with_metadata(self) -> None:
        """Wait for the newest metadata (G8): a restarted Controller knows only its snapshot at first."""
        config = self.config
        secured = config.acls.enabled or any(listener.uses_sasl for listener in config.listeners.all_listeners())
        while (secured or config.cluster.voters) and not await self.gateway.cluster.confirmation.catch_up_metadata():
            if not secured and self._has_current_local_leaders():
                return
            log.warning("waiting for the leader of the metadata quorum, which knows the newest topics, users and ACLs")

    def _has_current_local_leaders(self) -> bool:
        """Whether leaders run on this host, all in the epochs that the image names. They can serve without a quorum."""
        image, leaders = self.gateway.cluster.image, self.gateway.cluster.leaders
        states = ((image.partition(*key), epoch) for key, epoch in leaders.items())
        return bool(leaders) and all(state is not None and state.leader_epoch >= epoch for state, epoch in states)

    @property
    def _gateway_number(self) -> int:
        """Which Gateway of its node this is, from 1 on."""
        return int(self.spec.actor.partition(".")[2] or 1)

    async def bind_listener_sockets(self) -> list[socket.socket]:
        """The sockets of all listeners, the same ports again after a restart."""
        listeners = self.config.listeners
        file = PortFile(self.spec.run_dir / "kafka-port", shared=self.config.node.gateways > 1)
        port = await file.choose_port(listeners.bind, listeners.port, first=self._gateway_number == 1)
        sockets = bind(listeners.bind, port, shared=file.shared)
        reserve.retry_on_full_disk(self.spec.data_dir, lambda: file.save_port(sockets[0].getsockname()[1]))
        for listener in listeners.more:
            # The command has chosen these ports, and has proved them free.
            sockets += bind(listener.bind, listener.port, shared=file.shared, setting="port in listeners.more")
        return sockets

    def start_accepting_clients(self, sockets: list[socket.socket]) -> Port:
        """Take clients from now on."""
        intake.requests = self.gateway.clients.load
        port = Port(self.gateway.clients, sockets)
        if self._gateway_number == 1:
            self._console_port = ConsolePort(self.gateway.cluster, port.serve_console_connection)
        return port

    async def stop(self) -> None:
        """Close the port, all lanes and the state."""
        if self._console_port is not None:
            self._console_port.close()
        self.port.close()
        self.dialler.close()
        self.gateway.close()
        await asyncio.sleep(0)

    def on_node_lane(self) -> None:
        """Tell Node where clients connect, also a Node that has restarted."""
        if hasattr(self, "port"):
            # A new Node judges anew, and does not take back what the old one has said.
            self.gateway.cluster.cut_off_from = []
            self.send_to_node(m.ListenersBound(addresses=self.port.addresses))

    def work_metrics(self) -> dict[str, m.Work]:
        waiting = sum(connection.pending_request_count for connection in self.port.connections) if self.serves else 0
        return {actor: m.Work(work.handler_s, waiting) for actor, work in super().work_metrics().items()}

    def disconnect_clients(self, reason: str) -> None:
        for connection in list(self.port.connections) if self.serves else ():
            connection.close(reason)

    # What Node says

    @handles(m.PartitionRunning, m.PartitionStopped)
    def _on_leader_changed(self, lane: Lane, request: int, message: m.AnyMessage) -> None:
        self.dialler.on_node_message(message)

    @handles(m.CoordinatorRunning, m.CoordinatorStopped, m.IndexRunning, m.IndexStopped)
    def _on_coordinator_changed(self, lane: Lane, request: int, message: m.AnyMessage) -> None:
        self.gateway.groups.on_node_message(message)

    @handles(m.QueueRefused)
    def _on_queue_refused(self, lane: Lane, request: int, message: m.QueueRefused) -> None:
        self.gateway.queues.links.on_queue_refused(message)

    @handles(m.DiskHangs)
    def _on_disk_hang(self, lane: Lane, request: int, message: m.DiskHangs) -> None:
        """This host's Controller may wait for the disk. Clients would then get old metadata here, again and again."""
        if hasattr(self, "port"):
            self.port.refuse_connections_for(REFUSE_S, "the node's disk hangs")

    @handles(m.CutOffJudged)
    def _on_node_isolation(self, lane: Lane, request: int, message: m.CutOffJudged) -> None:
        """Other nodes may lead by now. A client asks them only when it loses its connection."""
        cluster = self.gateway.cluster
        if message.nodes and not cluster.cut_off_from:
            self.disconnect_clients("the node is cut off")
        cluster.cut_off_from = message.nodes

    @handles(m.DescribeLogs)
    def _on_describe_logs(self, lane: Lane, request: int, asked: m.DescribeLogs) -> m.LogsDescribed:
        if asked.gaps:
            partitions, topics, now = self.gateway.partitions, set(asked.topics or ()), self.loop.time()
            cursors = ((key, link.cursors) for key, link in partitions.links.items() if key[0] in topics)
            return m.LogsDescribed(
                logs=[], gaps=partitions.gaps.list_recent(topics, now), fetches=list_fetches(cursors, now)
            )
        if asked.refusals:
            return m.LogsDescribed(logs=[], refusals=self.gateway.clients.refused.list_refusals())
        if asked.producers_of:
            producers = self.gateway.partitions.outcomes.producers
            return m.LogsDescribed(logs=[], producers=producers.list_producers(asked.producers_of, self.loop.time()))
        clients, access = self.gateway.clients, self.gateway.cluster.access
        connections = self.port.connections if self.serves else ()
        listeners = dict.fromkeys((listener.effective_name for listener in self.config.listeners.all_listeners()), 0)
        listeners.update(Counter(connection.listener.effective_name for connection in connections))
        return m.LogsDescribed(
            logs=[],
            traffic={topic_id: counters.snapshot() for topic_id, counters in self.gateway.partitions.traffic.items()},
            connections=listeners,
            usage=process_usage() if asked.own else None,
            failed_logins=clients.failed_logins,
            denials=access.denials if access else 0,
            throttled=clients.limits.throttled,
        )
