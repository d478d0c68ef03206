"""A damaged replica: its actor ends, the Controller hears of it, its log is mended, it starts again. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .events import Damaged, Mend, Mended, ToGateways
from .local import BACKOFF_MIN_S, FOLLOWER, LEADER, OFFLINE_RETRY_S, Local

if TYPE_CHECKING:
    from .machine import NodeMachine

# After so many failed starts in a row, the log has damage that a repair does not find.
HOPELESS_STARTS = 3


class Quarantine:
    """docs/internals/replication.md, D2 to D5."""

    def __init__(self, machine: NodeMachine) -> None:
        self._machine = machine

    def take(self, event: Damaged | Mended, now: float) -> None:
        """The scrubber has found damage, or an attempt at a repair is over."""
        local = self._machine.locals.get(event.key)
        if local is None:
            return
        if isinstance(event, Damaged):
            self.admit(local, event.cause)
        else:
            self._mended(local, event, now)
        self._machine.reconcile(local.key, now)

    def admit(self, local: Local, cause: str) -> None:
        """No actor may use this log any more."""
        if not (local.damage or local.lost or local.removing):
            local.damage, local.repairs = cause, 0
            local.maybe_torn = local.failed_starts < HOPELESS_STARTS
            self._machine.starts.report_down(local)

    def go_on(self, local: Local) -> None:
        """No actor holds the directory. The repair begins once the Controller has decided who leads."""
        machine = self._machine
        if local.retry_at is None and not machine.starts.undecided(local.key) and not machine.leaving:
            local.mending = True
            machine.emit(Mend(key=local.key, cause=local.damage, hopeless=local.failed_starts >= HOPELESS_STARTS))

    def is_spare(self, local: Local) -> bool:
        """Whether another replica leads, and no election counts on this one."""
        state = self._machine.image.partition(*local.key)
        if state is None or local.role != FOLLOWER or state.leader < 0:
            return False
        return self._machine.node not in (*state.isr, *state.elr)

    def _mended(self, local: Local, event: Mended, now: float) -> None:
        machine = self._machine
        local.mending = False
        if event.outcome == "mended":
            local.damage, local.offline = "", False
        elif event.outcome == "replace" and self.is_spare(local):
            local.damage, local.lost = "", True
            machine.directories.remove(local, keep=True)
        elif (state := machine.image.partition(*local.key)) is not None:
            local.cause, local.maybe_torn = event.cause or local.damage, event.maybe_torn
            local.go_offline(now)
            local.repairs = min(local.repairs + 1, 16)
            local.retry(now + max(min(BACKOFF_MIN_S * 2**local.repairs, OFFLINE_RETRY_S), event.pause_s))
            if local.role == LEADER:
                machine.emit(ToGateways(message=local.stopped(state.leader_epoch)))
            if machine.node in (*state.isr, *state.elr):
                machine.starts.report_down(local)
