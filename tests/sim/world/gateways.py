"""A host's Gateway: the product's own, on a simulated system; its clients' connections carry whole frames."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from logeion.actors.gateway.actor import GatewayShell
from logeion.actors.gateway.port.connection import Connection
from logeion.actors.gateway.state import GatewayState
from tests.sim.world.lanes import SimSocket
from tests.sim.world.network import Port
from tests.sim.world.nodes import NodeProcess, NoPort
from tests.sim.world.shells import ShellProcess, spec_of

if TYPE_CHECKING:
    from tests.sim.world.hosts import Host
    from tests.sim.world.world import World


class _Gateway(GatewayShell):
    async def bind_listener_sockets(self) -> list[Any]:
        return []

    def start_accepting_clients(self, sockets: list[Any]) -> Any:
        return NoPort(f"host-{self.spec.node}:9092")


class GatewayProcess(ShellProcess):
    """Clients reach it once it ``serves``."""

    shell_class = _Gateway

    def __init__(self, world: World, on: Host, actor: str, incarnation: int) -> None:
        super().__init__(world, on, spec_of(on, "gateway", actor, incarnation), on.number)
        self.connections: dict[Connection, None] = {}

    @property
    def gateway(self) -> GatewayState | None:
        """What it knows, once it has begun."""
        return getattr(self.shell, "gateway", None)

    def began(self) -> None:
        gateway = self.gateway
        assert gateway is not None
        node = self.on.processes.get("node") if self.on is not None else None
        self.world.gateway_judge.count("starts")
        if isinstance(node, NodeProcess) and node.serves and node.machine.state.applied > gateway.cluster.applied:
            # Nothing promises more: a Controller that has just started may know less than this host's Node has heard.
            self.world.gateway_judge.count("starts behind its Node")
        self.world.note(f"{self.name} listens, the metadata log read to {gateway.cluster.applied}")

    def stepped(self) -> None:
        gateway = self.gateway
        if gateway is not None:
            self.world.gateway_judge.stepped(self, gateway)

    # Clients

    def accepted(self, port: Port) -> None:
        """A client has connected, or another Gateway of this host."""
        if isinstance(port.other, GatewayProcess):
            super().accepted(port)
            return
        sock: Any = SimSocket(port)
        assert self.gateway is not None
        connected = Connection(self.gateway.clients, sock, (port.other.name, port.other.host), self._ended)
        self.connections[connected] = None

    def _ended(self, connected: Connection) -> None:
        self.connections.pop(connected, None)
