"""A client's view of the cluster whose connections lead to the Gateways' sockets for consoles, and need no password."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from functools import cached_property

import msgspec

from logeion.client.errors import ConnectError
from logeion.client.net.addresses import Address
from logeion.client.net.cluster import Cluster
from logeion.client.net.connection import Connection
from logeion.wire.errors import LogeionError

from ... import messages as m
from ...component import Component
from ...lanes.cluster_port import connect_and_authenticate
from ...lanes.lane import LaneError, connect_unix_socket, socket_path
from ...lanes.new_connection import NewConnection
from ..monitor.peers import Peers

CLIENT_ID = "logeion-console"


class UserCluster(Cluster):
    """The cluster for one user. The address of each node is ``node:ID``.

    This node counts as the controller, since it passes such requests on. So a salted password never leaves the host.
    """

    def __init__(self, peers: Peers, client: m.ConsoleClient, within_s: float, client_id: str = CLIENT_ID) -> None:
        super().__init__("node:1", client_id=client_id, request_timeout_s=within_s, deadline_s=within_s)
        self._peers, self._node = peers, peers.node
        self._greeting = msgspec.msgpack.encode(client)
        self.bootstrap: list[Address] = [Address("node", self._node)]

    async def _refresh_metadata(self, names: frozenset[str] | None, auto_create: bool) -> None:
        await super()._refresh_metadata(names, auto_create)
        self.metadata.brokers = {node: Address("node", node) for node in {self._node, *self.metadata.brokers}}
        self.metadata.controller_id = self._node

    async def _connect_after_backoff(self, address: Address, learned_from: str) -> Connection:
        try:
            gateway = NewConnection(asyncio.get_running_loop(), await self._connect_to_gateway(address.port))
            try:
                await gateway.write(len(self._greeting).to_bytes(4) + self._greeting)
                ours = gateway.sock if address.port == self._node else self._start_relay(gateway)
            except BaseException:
                gateway.close()
                raise
            return await Connection.from_socket(
                ours, address, client_id=self.client_id, timeout_s=self.connect_timeout_s
            )
        except (OSError, LaneError, LogeionError) as error:
            is_absent = f"no {m.CONSOLE} here" in str(error)
            cause = "its Gateway is starting" if is_absent else str(error) or "timed out"
            raise ConnectError(f"node {address.port}", learned_from, cause, "see `logeion cluster health`") from error

    async def _connect_to_gateway(self, node: int) -> socket.socket:
        system = self._peers.system
        if node == self._node:
            return connect_unix_socket(socket_path(self._peers.run_dir, m.CONSOLE))
        broker = self._peers.image().brokers.get(node)
        if broker is None or not system.config.cluster.voters:
            raise LaneError("it is not in the cluster")
        host, port, loop = broker.cluster_host, broker.cluster_port, asyncio.get_running_loop()
        return await connect_and_authenticate(
            loop, host, port, m.CONSOLE, secret=system.cluster_secret(), tls=system.cluster_tls()
        )

    @cached_property
    def _relay_tasks(self) -> Component:
        """Holds the tasks that copy bytes. They run on the client's loop, which in Node is not the actor's."""
        return Component(asyncio.get_running_loop())

    def _start_relay(self, gateway: NewConnection) -> socket.socket:
        ours, theirs = socket.socketpair()
        self._relay_tasks.spawn(self._relay_bytes(gateway, theirs))
        return ours

    async def _relay_bytes(self, gateway: NewConnection, sock: socket.socket) -> None:
        """Copy the bytes both ways until one side ends: asyncio cannot take over a socket that has TLS already."""
        client = NewConnection(asyncio.get_running_loop(), sock)
        with contextlib.closing(gateway), contextlib.closing(client), contextlib.suppress(OSError):
            # Not spawned: an error only ends this connection.
            copies = (gateway.pipe_to(client), client.pipe_to(gateway))
            ways = [asyncio.gather(copy, return_exceptions=True) for copy in copies]
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
            for way in ways:
                way.cancel()
            await asyncio.gather(*ways, return_exceptions=True)
