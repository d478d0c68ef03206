"""This host's part of a fault or of an operator's act. Every fault ends by itself, at the latest after its time."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
from collections import deque
from typing import cast

from msgspec.structs import replace

from logeion.admin_api.steering import HOST_VERBS, LASTING, Fault, Target
from logeion.console.routes import HttpError

from ... import messages as m
from ...lanes.lane import LaneError
from ...lanes.network_faults import are_nodes_partitioned
from ...runtime import signals
from ...runtime.faults import node_faults
from ...runtime.faults.debug_requests import raise_injected_crash
from ...runtime.shell import Shell
from ..machine.machine import NodeMachine
from ..monitor.tree.inspector import Inspector
from ..repair.service import Repairs
from .flip import inject_bit_flip
from .targets import find_endangered_partition

log: logging.Logger = logging.getLogger(__name__)

SIGNALS = {"kill": signal.SIGKILL, "restart": signal.SIGTERM, "pause": signal.SIGSTOP, "resume": signal.SIGCONT}
ACTIVE_MAX, HISTORY_MAX = 100, 100
ACTOR_FAULT_S = 10.0
# A node that is not fenced this long after its outage began may have been started by hand.
FENCED_WITHIN_S = 3.0
# A fault of Node itself waits this long, so that Node can answer first.
ANSWER_FIRST_S = 0.02
AGAIN_S = 1.0
# A file in the run directory with the pids of the paused processes. The next Node resumes them.
PAUSED = "paused"
ALLOW = "set chaos.enabled = true on all nodes, and start them again; `logeion up` allows faults"


class Injector:
    """Knows the faults of the whole cluster, and carries out those of this host."""

    def __init__(self, shell: Shell, machine: NodeMachine, inspector: Inspector, repairs: Repairs) -> None:
        self._shell, self._machine, self._workers = shell, machine, machine.workers
        self._inspector, self._repairs = inspector, repairs
        self._node = shell.spec.node
        self.active: dict[str, Fault] = {}
        self.history: deque[Fault] = deque(maxlen=HISTORY_MAX)
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._keys: dict[str, bytes] = {}
        self._lasting: list[Fault] = []
        self._paused = shell.spec.run_dir / PAUSED
        if shell.debug_requests is not None:
            with contextlib.suppress(OSError, ValueError):
                signals.send_signal(map(int, self._paused.read_text().split()), signal.SIGCONT)
                self._paused.unlink()

    def check_fault_allowed(self, *, chaos: bool, lasts: bool) -> None:
        """Raises ``HttpError`` if this node does not take such a fault."""
        if chaos and not self._shell.config.chaos.enabled:
            raise HttpError(403, f"node {self._node} does not allow faults", ALLOW)
        if lasts and len(self.active) >= ACTIVE_MAX:
            raise HttpError(400, f"{ACTIVE_MAX} faults are in force", "`logeion chaos heal` ends them")

    def protect_last_replica(self, fault: Fault) -> None:
        """Raises ``HttpError`` if the fault could destroy records that no other replica has."""
        if name := find_endangered_partition(self._machine.image, fault, self.active.values()):
            hint = "the partition needs a replica in sync on another node: see `logeion cluster health`"
            raise HttpError(400, f"{fault.verb} could destroy the last copy of {name}", hint)

    def on_metadata_changed(self) -> None:
        """End the faults that have come to threaten a last copy."""
        for fault in list(self.active.values()):
            if name := find_endangered_partition(self._machine.image, fault, self.active.values()):
                log.warning("%s ends early: it could destroy the last copy of %s", fault.verb, name)
                self._end_fault(fault.id)

    def find_outage(self, node: int) -> Fault | None:
        """The fault for which this whole node is dead or paused."""
        whole = (fault for fault in self.active.values() if fault.verb not in LASTING and Target(node) in fault.targets)
        if node in self._machine.image.fenced:
            return next(whole, None)
        recently = self._shell.loop.time() - FENCED_WITHIN_S
        return next((target for target in whole if self._timers[target.id].when() - target.seconds > recently), None)

    def is_paused_by_operator(self, actor: str) -> bool:
        """Whether an operator has paused this actor or its worker. Such an actor is not taken for hung."""
        worker = self._workers.worker_of(actor)
        names = (actor, worker.actor if worker is not None else actor)
        return any(
            target.actor in names
            for fault in self.active.values()
            if not fault.chaos
            for target in self._local_targets(fault)
        )

    def cuts_link_to(self, node: int) -> bool:
        """Whether a fault cuts the network between this host and that node's."""
        return are_nodes_partitioned(self._lasting, self._node, node)

    def on_process_connected(self, process: str) -> None:
        """A process has connected."""
        if self._lasting:
            self._inspector.send_to_process(process, m.SetFaults(faults=self._lasting))

    def on_actor_exited(self, actor: str) -> None:
        """An actor has ended, and so has its pause."""
        self._end_pause_faults(Target(self._node, actor))

    async def inject(self, fault: Fault, key: bytes) -> None:
        """Do this host's part. Raises ``HttpError``."""
        self.check_fault_allowed(chaos=fault.chaos, lasts=bool(fault.seconds))
        if self._local_targets(fault):
            self.protect_last_replica(fault)
        if fault.verb == "heal":
            await self._end_remote_outages()
            self.end_all_faults()
        for target in fault.targets if fault.verb not in (*LASTING, "disconnect") else ():
            self._end_pause_faults(target)
        if fault.seconds:
            self.active[fault.id], self._keys[fault.id] = fault, key
            self._timers[fault.id] = self._shell.start_timer(fault.seconds, self._end_fault, fault.id)
        if self._local_targets(fault):
            log.warning("on purpose: %s", fault.text)
        try:
            for target in self._local_targets(fault) if fault.verb not in LASTING else ():
                await (
                    self._inject_into_actor(fault, target.actor) if target.actor else self._inject_into_node(fault, key)
                )
        except (LaneError, OSError) as error:
            self._end_fault(fault.id)
            raise HttpError(503, f"cannot {fault.text}: {error}", "try again once the target runs") from error
        self.history.append(fault)
        self._broadcast_faults()
        if fault.verb in HOST_VERBS and self._local_targets(fault):
            # The caller's next request must meet the fault.
            await self._inspector.query_all_processes(m.SetFaults(faults=self._lasting))

    async def inject_actor_fault(self, message: m.InjectActorFault) -> None:
        """Pass the message on to the actor's process. Raises ``LaneError``."""
        worker = self._workers.worker_of(message.actor)
        await self._inspector.query_process(message.actor if worker is None else worker.actor, message, ACTOR_FAULT_S)

    def _local_targets(self, fault: Fault) -> list[Target]:
        return [target for target in fault.targets if target.node == self._node]

    async def _inject_into_node(self, fault: Fault, key: bytes) -> None:
        if fault.verb == "disconnect":
            await self._inspector.query_all_processes(m.InjectActorFault(actor="", how="disconnect"))
            return
        try:
            command = node_faults.connect_to_launcher(self._shell.spec.run_dir)
        except OSError as error:
            raise LaneError("the node is still starting, or is stopping") from error
        outage = node_faults.Outage(paused=fault.verb == "pause", seconds=fault.seconds, key=key)
        self._shell.start_timer(ANSWER_FIRST_S, node_faults.send_outage_request, command, outage)
        # This Node runs again only after the outage, however soon that ends.
        self._end_fault_for_target(fault, Target(self._node))

    async def _inject_into_actor(self, fault: Fault, actor: str) -> None:
        shell, verb, pid = self._shell, fault.verb, self._inspector.pid(actor)
        worker = self._workers.worker_of(actor)
        if worker is None and not pid:
            raise LaneError(f"{actor} does not run now")
        if verb == "kill":
            self._inspector.errors.record_error(actor, "killed on purpose", shell.system.now_ms())
        if verb == "flip":
            await inject_bit_flip(self._repairs, actor)
        elif verb == "crash" and actor == shell.spec.actor:
            shell.start_timer(ANSWER_FIRST_S, raise_injected_crash)
        elif worker is not None or verb not in SIGNALS:
            await self.inject_actor_fault(m.InjectActorFault(actor=actor, how=cast(m.How, verb)))
        elif actor in (shell.spec.actor, f"supervisor/{self._node}"):
            shell.start_timer(ANSWER_FIRST_S, signals.send_signal, [pid], SIGNALS[verb])
        else:
            if verb == "pause":
                self._save_paused_pids(self._inspector.stopped | {pid})
            signals.send_signal([pid], SIGNALS[verb])

    def _save_paused_pids(self, pids: set[int]) -> None:
        self._inspector.stopped = pids
        with contextlib.suppress(OSError):
            self._paused.write_text(" ".join(map(str, pids)))

    # The end of a fault

    def end_all_faults(self) -> None:
        """End all faults."""
        for name in list(self.active):
            self._end_fault(name)

    async def _end_remote_outages(self) -> None:
        """Every Node that knows of an outage ends it, so one lost datagram does no harm."""
        away = [
            (broker.cluster_host, broker.cluster_port, self._keys[fault.id])
            for fault in self.active.values()
            for node, broker in self._machine.image.brokers.items()
            if fault.verb not in LASTING and Target(node) in fault.targets
        ]
        for place in away:
            await asyncio.to_thread(node_faults.end_remote_outage, *place)
            # An outage that was ordered just now may not have begun.
            self._shell.start_timer(
                AGAIN_S, self._shell.loop.run_in_executor, None, node_faults.end_remote_outage, *place
            )

    def _end_pause_faults(self, target: Target) -> None:
        for fault in [fault for fault in self.active.values() if fault.verb == "pause"]:
            self._end_fault_for_target(fault, target)

    def _end_fault_for_target(self, fault: Fault, target: Target) -> None:
        """End the fault for one of its targets."""
        others = [other for other in fault.targets if other.qualified_name != target.qualified_name]
        if not others:
            self._end_fault(fault.id)
        elif fault.id in self.active and len(others) < len(fault.targets):
            self.active[fault.id] = replace(fault, targets=others)
            self._resume_paused_target(target)

    def _end_fault(self, name: str) -> None:
        fault = self.active.pop(name, None)
        if fault is not None:
            self._timers.pop(name).cancel()
            del self._keys[name]
            for target in fault.targets if fault.verb == "pause" else ():
                self._resume_paused_target(target)
            self._broadcast_faults()
            if fault.verb in HOST_VERBS and self._local_targets(fault):
                self._machine.replicas.directories.retry_all_now(self._shell.loop.time())

    def _resume_paused_target(self, target: Target) -> None:
        if target.node != self._node:
            return
        inspector, worker = self._inspector, self._workers.worker_of(target.actor)
        if worker is not None:
            inspector.send_to_process(worker.actor, m.InjectActorFault(actor=target.actor, how="resume"))
            return
        others = {inspector.pid(process) for process in inspector.reachable_processes() if process != target.actor}
        signals.send_signal(inspector.stopped & {inspector.pid(target.actor)}, signal.SIGCONT)
        self._save_paused_pids(inspector.stopped & others)

    def _broadcast_faults(self) -> None:
        faults = [fault for fault in self.active.values() if fault.verb in LASTING]
        if faults != self._lasting:
            self._lasting = faults
            for process in self._inspector.reachable_processes():
                self._inspector.send_to_process(process, m.SetFaults(faults=faults))
