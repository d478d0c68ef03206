"""Node answers people for the whole cluster: it asks the Nodes of other hosts over their cluster ports."""

from __future__ import annotations

import asyncio
import contextlib

from msgspec.structs import replace

from logeion.admin_api.steering import (
    LASTING,
    ActorDetail,
    Chaos,
    Fault,
    Lines,
    NodeOrder,
    NodeTree,
    Order,
    Target,
    Tree,
)
from logeion.console.routes import HttpError
from logeion.wire.errors import InvalidRequestError

from ... import messages as m
from ...component import Component, handles
from ...kinds import kind_of
from ...lanes.lane import Lane, LaneError, RefusedError
from ...lanes.lookups import verify_peer_node
from ...lanes.pool import LanePool
from ...runtime.faults import node_faults
from ...runtime.shell import Shell
from ..machine.state import NodeState
from ..monitor.tree.inspector import Inspector
from . import targets
from .injector import ANSWER_FIRST_S, Injector

# How long another Node may take: for a question, for a question while it is fenced, and for a fault.
ASK_S, FENCED_S, INJECT_S = 2.0, 0.8, 5.0
# How many actors with a similar id are looked at, for a hint.
SIMILAR = 20


class NodeSteering(Component):
    """The console's ``Steering``."""

    def __init__(self, shell: Shell, state: NodeState, inspector: Inspector, injector: Injector) -> None:
        super().__init__(shell.loop)
        self._shell, self._state, self._node = shell, state, state.node
        self.inspector = inspector
        self.injector = injector
        self._peers = LanePool(shell.loop, self._dial)

    def on_actor_report(self, message: m.Message) -> None:
        """Hear what the Supervisor or a worker reports, before the node's machine does."""
        if isinstance(message, m.ActorExited):
            self.inspector.on_actor_exited(message)
            self.injector.on_actor_exited(message.actor)

    # Looking

    async def actor_tree(self, match: str, limit: int) -> Tree:
        nodes = await self._fetch_actor_trees(self._node_ids(), m.DescribeActors(match=match, limit=limit))
        return Tree(chaos=self._shell.config.chaos.enabled, nodes=nodes, faults=list(self.injector.active.values()))

    def list_faults(self) -> Chaos:
        injector, enabled = self.injector, self._shell.config.chaos.enabled
        return Chaos(enabled=enabled, active=list(injector.active.values()), history=list(injector.history))

    async def describe_actor(self, target: str) -> ActorDetail:
        found = await self._find_actor(target)
        tree = await self._fetch_actor_tree(found.node, m.DescribeActors(match=found.actor, limit=1))
        for row in tree.actors:
            if row.id == found.actor:
                return row
        raise HttpError(404, tree.error or f"{found} has just ended", targets.LISTS)

    async def read_log_or_trace(self, target: str, after_us: int, *, trace: bool) -> Lines:
        found = await self._find_actor(target)
        if kind_of(found.actor) == "supervisor":
            raise HttpError(400, "a supervisor keeps no log and no trace", "read the node's standard error")
        answer = await self._send_request(found.node, m.ReadLines(actor=found.actor, after_us=after_us, trace=trace))
        assert isinstance(answer, m.LinesRead)
        return Lines(found, answer.lines)

    def _node_ids(self) -> list[int]:
        return sorted({self._node, *self._state.image.brokers})

    async def _fetch_actor_trees(self, nodes: list[int], asked: m.DescribeActors) -> list[NodeTree]:
        return await asyncio.gather(*(self._fetch_actor_tree(node, asked) for node in nodes))

    async def _fetch_actor_tree(self, node: int, asked: m.DescribeActors) -> NodeTree:
        if (outage := self.injector.find_outage(node)) is not None:
            return NodeTree(node=node, state="paused" if outage.verb == "pause" else "down", error="on purpose")
        try:
            answer = await self._send_request(node, asked)
        except HttpError as error:
            return NodeTree(node=node, state="down" if self._is_fenced(node) else "unreachable", error=str(error))
        assert isinstance(answer, m.ActorsDescribed)
        return replace(answer.tree, state="fenced") if self._is_fenced(node) else answer.tree

    def _is_fenced(self, node: int) -> bool:
        return node in self._state.image.fenced

    async def _resolve_target(self, name: str) -> Target:
        nodes = self._node_ids()
        node = int(name) if targets.is_node_id(name) else targets.parse_node_id(name)
        if node is not None and node not in nodes:
            raise HttpError(404, f"there is no node {node}", f"the nodes are {', '.join(map(str, nodes))}")
        if targets.is_node_id(name):
            return Target(int(name))
        asked = m.DescribeActors(match=targets.actor_search_text(name), limit=SIMILAR, figures=False)
        trees = await self._fetch_actor_trees(nodes if node is None else [node], asked)
        return targets.resolve_target(name, trees, self._state.quorum_leader)

    async def _find_actor(self, name: str) -> Target:
        found = await self._resolve_target(name)
        if not found.actor:
            raise HttpError(400, f"{name} is a whole node, not an actor", f"its agent is node/{found.node}")
        return found

    # Acting

    async def execute_fault_order(self, order: Order, *, chaos: bool) -> Fault:
        self.injector.check_fault_allowed(chaos=chaos, lasts=False)
        found = list(dict.fromkeys([await self._resolve_target(name) for name in order.targets]))
        system, nodes = self._shell.system, self._node_ids()
        fault = targets.build_fault(
            order, found, len(nodes), chaos=chaos, name=system.new_id(), now_ms=system.unskewed_now_ms()
        )
        self.injector.protect_last_replica(fault)
        if order.dry_run:
            return fault
        affected = {report.node for report in found}
        if away := [node for node in affected if self.injector.find_outage(node) is not None]:
            raise HttpError(503, f"a chaos fault already affects node {away[0]}", "`logeion chaos heal` ends it")
        await self._broadcast_fault(fault, affected)
        return fault

    async def _broadcast_fault(self, fault: Fault, affected: set[int]) -> None:
        """The affected nodes come first, for they may refuse. This node is last if the fault may end this Node."""
        message = m.InjectFault(fault=fault, key=self._shell.system.chance.randbytes(16))
        ends_me = any(
            target.node == self._node and kind_of(target.actor) in ("", "node", "supervisor")
            for target in fault.targets
        )
        last = {self._node} if ends_me and fault.verb not in LASTING else set()

        async def notify_node(node: int) -> None:
            outage = self.injector.find_outage(node)
            if outage is None or (outage.verb, fault.verb) == ("pause", "heal"):
                with contextlib.suppress(HttpError):
                    await self._send_request(node, message)

        await asyncio.gather(*(self._send_request(node, message, INJECT_S) for node in affected - last))
        await asyncio.gather(*(notify_node(node) for node in self._node_ids() if node not in affected))
        if last:
            await self.injector.inject(fault, message.key)

    async def stop_node(self, order: NodeOrder) -> None:
        await self._resolve_target(str(order.node))
        await self._send_request(order.node, m.StopNode(order=order), INJECT_S)

    def _stop_this_node(self, order: NodeOrder) -> None:
        try:
            command = node_faults.connect_to_launcher(self._shell.spec.run_dir)
        except OSError as error:
            raise HttpError(503, f"node {self._node} is still starting, or is stopping", "try again") from error
        if order.dry_run:
            command.close()
        else:
            self.start_timer(ANSWER_FIRST_S, node_faults.send_outage_request, command, node_faults.Stop(order.restart))

    # Between Nodes

    async def _send_request(self, node: int, message: m.AnyMessage, timeout_s: float = 0.0) -> m.AnyMessage:
        if node == self._node:
            return await self._handle_request(message)
        timeout_s = timeout_s or (FENCED_S if self._is_fenced(node) else ASK_S)
        try:
            async with asyncio.timeout(timeout_s):
                return await (await self._peers.wait_for_lane(node)).request(message, timeout_s=timeout_s)
        except RefusedError as error:
            raise HttpError(503, error.reason) from error
        except (OSError, LaneError) as error:
            cause = str(error) or "timed out"
            raise HttpError(503, f"node {node} does not answer: {cause}", "see `logeion cluster health`") from error

    async def _dial(self, node: int) -> Lane:
        broker = self._state.image.brokers.get(node)
        if broker is None or not self._shell.config.cluster.voters:
            raise LaneError("it is not in the cluster")
        try:
            return verify_peer_node(
                node, await self._shell.system.dial_host(broker.cluster_host, broker.cluster_port, m.STEERING)
            )
        except ConnectionRefusedError as error:
            raise LaneError("connection refused") from error

    @handles(m.DescribeActors, m.ReadLines, m.InjectFault, m.StopNode, m.Steer, m.InjectActorFault)
    async def _on_request(self, lane: Lane, request: int, message: m.AnyMessage) -> m.AnyMessage:
        """Another Node asks, or a test on this host."""
        try:
            return await self._handle_request(message)
        except (HttpError, LaneError) as error:
            return m.Refused(code=InvalidRequestError.code, reason=str(error))

    async def _handle_request(self, message: m.AnyMessage) -> m.AnyMessage:
        match message:
            case m.DescribeActors():
                return m.ActorsDescribed(tree=await self.inspector.actor_tree(message))
            case m.ReadLines():
                return m.LinesRead(lines=await self.inspector.read_actor_lines(message))
            case m.InjectFault():
                await self.injector.inject(message.fault, message.key)
            case m.StopNode():
                self._stop_this_node(message.order)
            case m.Steer():
                await self.execute_fault_order(message.order, chaos=True)
            case m.InjectActorFault():
                await self.injector.inject_actor_fault(message)
            case _:
                raise AssertionError(f"{type(message).__name__} is no request for steering")
        return m.Done()
