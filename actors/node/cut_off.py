"""Finds out whether the network has cut this node off: docs/design/cluster.md#a-node-that-is-cut-off."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Set

from ..component import Component
from ..lanes.cluster_port import CONNECT_S
from ..runtime.system import System
from ..settings.config import Config
from .machine.machine import NodeMachine

log: logging.Logger = logging.getLogger(__name__)


def is_cut_off(nodes: Set[int], voters: Set[int], unreachable: Set[int]) -> bool:
    """Whether the unreachable nodes can form a quorum, and are at least half of all nodes."""
    return 2 * len(unreachable & voters) > len(voters) and 2 * len(unreachable) >= len(nodes)


class CutOffWatch(Component):
    """Probes the other hosts while this node's heartbeats get no answer.

    ``tell`` gets the nodes from which this one is cut off, and an empty list when that ends.
    ``fault_cuts`` says whether ``logeion chaos`` cuts the link to a node.
    """

    def __init__(
        self,
        system: System,
        config: Config,
        machine: NodeMachine,
        *,
        tell: Callable[[list[int]], None],
        fault_cuts: Callable[[int], bool],
    ) -> None:
        super().__init__(system.loop)
        self._system, self._machine = system, machine
        self._tell, self._fault_cuts = tell, fault_cuts
        self._configured = config.voter_addresses()
        self._session_s = config.heartbeat_and_session_s()[1]
        self._answered_at = self.loop.time()
        self._cut_off = False
        if self._configured:
            self.spawn(self._watch_heartbeats())

    def on_heartbeat_response(self) -> None:
        """The quorum's leader has answered, so this node is not cut off."""
        self._answered_at = self.loop.time()
        self._resume_serving()

    def _resume_serving(self) -> None:
        if self._cut_off:
            self._cut_off = False
            log.info("this node reaches other nodes again, and serves clients")
            self._tell([])

    def _announce_cut_off(self, unreachable: set[int]) -> None:
        if not self._cut_off:
            self._cut_off = True
            log.warning(
                "this node is cut off: it cannot reach nodes %s, and closes its clients' connections until it can; "
                "check those hosts, and the network to their cluster ports. "
                "If they are lost, `logeion log dump` prints the records, and `logeion recover` makes a new quorum",
                sorted(unreachable),
            )
        # Each time, because a Gateway may have restarted.
        self._tell(sorted(unreachable))

    async def _watch_heartbeats(self) -> None:
        while True:
            answered_at = self._answered_at
            await asyncio.sleep(self._session_s)
            await self._probe_while_unanswered(answered_at)

    async def _probe_while_unanswered(self, answered_at: float) -> None:
        failed_before: set[int] = set()
        # A node that has not begun to serve has no clients.
        while self._answered_at == answered_at and (self._cut_off or self._machine.gateways.addresses):
            next_round = self.loop.time() + CONNECT_S
            voters = set(self._machine.image.voters or self._configured)
            addresses = self._addresses_to_probe(voters)
            probes = {node: self.spawn(self._can_reach(node, address)) for node, address in addresses.items()}
            failed = {node for node, probe in probes.items() if not await probe}
            if self._answered_at != answered_at:
                return
            # One probe can also time out because this process has waited for a CPU.
            unreachable, failed_before = failed & failed_before, failed
            if is_cut_off(addresses.keys(), voters, unreachable):
                self._announce_cut_off(unreachable)
            else:
                self._resume_serving()
            await asyncio.sleep(max(0.0, next_round - self.loop.time()))

    def _addresses_to_probe(self, voters: set[int]) -> dict[int, tuple[str, int]]:
        """The cluster ports of this node, the voters, and the other nodes that were not fenced."""
        image = self._machine.image
        registered = {node: (broker.cluster_host, broker.cluster_port) for node, broker in image.brokers.items()}
        known = {**self._configured, **image.voters, **{node: at for node, at in registered.items() if at[1]}}
        counted = voters | (image.brokers.keys() - image.fenced) | {self._machine.beats.node}
        return {node: address for node, address in known.items() if node in counted}

    async def _can_reach(self, node: int, address: tuple[str, int]) -> bool:
        if node == self._machine.beats.node:
            return True
        return not self._fault_cuts(node) and await self._system.can_reach_host(*address)
