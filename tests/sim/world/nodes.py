"""A host's Node: the product's own, on simulated lanes and a simulated disk, without its ports."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from logeion.actors.node.actor import NodeShell
from logeion.actors.node.machine.events import AnyEffect, AnyEvent, Hung, Said
from logeion.actors.node.machine.machine import NodeMachine
from tests.sim.world.shells import ShellProcess, spec_of
from tests.sim.world.system import SimSystem

if TYPE_CHECKING:
    from logeion.actors.runtime.shell import Shell
    from tests.sim.world.hosts import Host
    from tests.sim.world.network import Port
    from tests.sim.world.world import World


class NoPort:
    """A port that nobody connects to: no client of the simulator speaks HTTP, and lanes find their hosts without."""

    def __init__(self, address: str) -> None:
        self.addresses = [address]
        self.connections = ()

    def defer_until_first_client(self, loop: object, serve: object) -> None:
        """Never."""

    def refuse_connections_for(self, seconds: float, reason: str) -> None:
        """Simulated clients do not come by this port."""

    def close(self) -> None:
        """Nothing is open."""


class _Node(NodeShell):
    host: Host

    async def open_admin_port(self) -> Any:
        return NoPort(f"host-{self.spec.node}:9644")

    def start_sampling(self) -> None:
        """Only HTTP reads the charts, and simulated processes use no CPU."""

    def open_cluster_port(self) -> Any:
        self.host.serves_hosts = True
        return NoPort(f"host-{self.spec.node}:9093")

    def _run_effect(self, effect: AnyEffect) -> None:
        if isinstance(effect, Hung):
            self.host.judge_kill(effect.actor, effect.incarnation)
        super()._run_effect(effect)

    def _on_lane_opened(self, lane: Any) -> None:
        """A simulated process has one socket. Other Nodes dial it only for repairs."""
        (self.repairs.accept_lane if lane.peer.kind == "node" else super()._on_lane_opened)(lane)


class NodeProcess(ShellProcess):
    """``step`` hands its machine an event from outside."""

    def __init__(self, world: World, on: Host) -> None:
        super().__init__(world, on, spec_of(on, "node", "node"), on.number)

    def make_shell(self) -> Shell:
        assert self.on is not None
        shell = _Node(self.spec, SimSystem(self), self.tell_supervisor)
        shell.host = self.on
        return shell

    @property
    def machine(self) -> NodeMachine:
        found: NodeMachine = self.shell.machine
        return found

    def tell_supervisor(self, message: Any) -> None:
        assert self.on is not None
        self.on.hear(message)

    def began(self) -> None:
        if not self.world.settings.gateways:
            self.later(self.engine.random.uniform(0.001, 0.01), self._gateway)

    def _gateway(self) -> None:
        """A gateway is there and listens; clients here know without one who leads."""
        hello = m.Hello(actor="gateway", kind="gateway", node=self.host, pid=self.host)
        self.step(hello)
        self.step(Said(actor="gateway", incarnation=0, message=m.ListenersBound(addresses=[f"host-{self.host}:9092"])))

    def step(self, event: AnyEvent) -> None:
        """What this event makes Node do."""
        self.shell._post_event(event)

    def drain(self, timeout_s: float) -> None:
        """The command asks for a stop without a gap."""
        on = self.on
        assert on is not None

        def opened(lane: Port) -> None:
            lane.on_message = lambda *_: None
            message = m.Drain(timeout_ms=int(timeout_s * 1000))
            lane.call(message, lambda reply: self.world.drained(on) if reply is not None else None, timeout_s + 5.0)

        self.world.network.dial(on.command, lambda: self, opened, lambda: None, on.number)

    def die(self, status: int, *, power: bool = False) -> None:
        assert self.on is not None
        self.on.serves_hosts = False
        super().die(status, power=power)
