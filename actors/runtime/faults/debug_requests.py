"""What each process does for people who inspect its actors or inject faults. ``node/chaos/steering.py`` asks."""

from __future__ import annotations

import logging
from collections import Counter
from typing import NoReturn, Protocol

from logeion.admin_api.steering import HOST_VERBS, Fault, Target
from logeion.wire.errors import InvalidRequestError

from ... import messages as m
from ...lanes.lane import Lane
from ...lanes.network_faults import is_exempt_from_faults
from ...lanes.taps import taps
from ..output.recent_log import RecentLog
from ..specs import ActorSpec
from ..system import System
from .host_faults import HostFaults

Asked = m.Inspect | m.ReadLines | m.SetFaults | m.InjectActorFault
DISCONNECTED = "a fault has closed the connection"


def raise_injected_crash() -> NoReturn:
    """Fail as a defect in the actor would."""
    raise RuntimeError("crashed on purpose")


class Debugged(Protocol):
    """What debug requests need of a ``Shell``."""

    spec: ActorSpec
    system: System

    def work_metrics(self) -> dict[str, m.Work]: ...
    def inject_actor_fault(self, message: m.InjectActorFault) -> bool: ...
    def disconnect_clients(self, reason: str) -> None: ...
    def on_error_logged(self, error: m.ErrorLogged) -> None: ...


class DebugRequests:
    """``shell`` is the actor that is the process."""

    def __init__(self, shell: Debugged) -> None:
        self._shell = shell
        self._log = RecentLog(shell.spec.actor, shell.on_error_logged)
        self._host_faults: HostFaults | None = None
        logging.getLogger().addHandler(self._log)

    def handle_request(self, message: Asked) -> m.AnyMessage:
        """Do what Node asks for."""
        loop = self._shell.system.loop
        match message:
            case m.Inspect():
                return m.Inspected(work=self._shell.work_metrics(), owed=self._pending_request_counts())
            case m.ReadLines(trace=True):
                return m.LinesRead(lines=taps.start_or_read_trace(loop, message.actor, message.after_us))
            case m.ReadLines():
                return m.LinesRead(lines=self._log.lines_for_actor(message.actor, message.after_us))
            case m.SetFaults():
                self._set_faults(message.faults)
            case m.InjectActorFault(how="disconnect"):
                self._close_connections(message.actor)
            case m.InjectActorFault():
                if not self._shell.inject_actor_fault(message):
                    return m.Refused(code=InvalidRequestError.code, reason=f"{message.actor} is not here")
        return m.Done()

    def _set_faults(self, faults: list[Fault]) -> None:
        loop, spec = self._shell.system.loop, self._shell.spec
        taps.set_network_faults(loop, [fault for fault in faults if fault.verb not in HOST_VERBS])
        mine = [fault for fault in faults if fault.verb in HOST_VERBS and Target(spec.node) in fault.targets]
        if mine or self._host_faults is not None:
            self._host_faults = self._host_faults or HostFaults(loop, spec.kind)
            self._host_faults.set_faults(mine)

    def _lanes_with_peers(self) -> list[tuple[Lane, m.Hello]]:
        lane_table = self._shell.system.lane_table
        return (
            [(lane, lane.peer) for lane in lane_table.all_open_lanes() if lane.peer is not None] if lane_table else []
        )

    def _pending_request_counts(self) -> dict[str, int]:
        """The senders of requests count them, so the metric is also correct for an actor that hangs."""
        owed: Counter[str] = Counter()
        for lane, peer in self._lanes_with_peers():
            if lane.pending_request_count and peer.node == self._shell.spec.node:
                owed[peer.actor] += lane.pending_request_count
        return dict(owed)

    def _close_connections(self, actor: str) -> None:
        """Close the connections of one actor, or of the process; without ``actor`` those that leave the node."""
        spec = self._shell.spec
        for lane, peer in self._lanes_with_peers():
            meant = actor in (spec.actor, lane.owner.actor) if actor else peer.node != spec.node
            if meant and not is_exempt_from_faults(lane.owner, peer):
                lane.close(DISCONNECTED)
        self._shell.disconnect_clients(DISCONNECTED)
