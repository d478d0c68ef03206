"""A damaged replica: its actor ends, the Controller hears of it, its log is mended, it starts again. Pure."""

from __future__ import annotations

from ...backoff import backoff_delay_s
from .events import Damaged, Mend, Mended, ToGateways
from .local import LEADER, Local
from .outbox import Outbox
from .removal import Directories
from .starts import Starts
from .state import NodeState

# The number of failed starts in a row which shows that the log has damage that a repair does not find.
HOPELESS_STARTS = 3
# The pause after the first repair that has failed.
REPAIR_AGAIN_S = 0.2


class Quarantine:
    """docs/internals/replication.md, D2 to D5."""

    def __init__(self, state: NodeState, outbox: Outbox, starts: Starts, directories: Directories) -> None:
        self._state, self._outbox, self._starts, self._directories = state, outbox, starts, directories

    def on_damage_or_repair(self, event: Damaged | Mended, now: float) -> bool:
        """The scrubber has found damage, or an attempt at a repair is over. Returns whether the replica is here."""
        local = self._state.locals.get(event.key)
        if local is None:
            return False
        if isinstance(event, Damaged):
            self.mark_damaged(local, event.cause)
        else:
            self._on_repair_result(local, event, now)
        return True

    def mark_damaged(self, local: Local, cause: str) -> None:
        """No actor may use this log any more."""
        if not (local.damage or local.lost or local.removing):
            local.damage, local.repairs = cause, 0
            local.maybe_torn = local.failed_starts < HOPELESS_STARTS
            self._starts.report_replica_down(local)

    def start_repair_if_ready(self, local: Local) -> None:
        """No actor holds the directory. The repair begins once the Controller has decided who leads."""
        if local.retry_at is None and not self._starts.downs.is_pending(local.key):
            local.mending = True
            self._outbox.emit(Mend(key=local.key, cause=local.damage, hopeless=local.failed_starts >= HOPELESS_STARTS))

    def _on_repair_result(self, local: Local, event: Mended, now: float) -> None:
        state = self._state
        local.mending = False
        if event.outcome == "mended":
            local.damage, local.offline = "", False
        elif event.outcome == "replace" and state.is_replica_dispensable(local):
            local.damage, local.lost = "", True
            self._directories.request_directory_removal(local, keep=True)
        elif (partition := state.image.partition(*local.key)) is not None:
            local.cause, local.maybe_torn = event.cause or local.damage, event.maybe_torn
            local.go_offline(now)
            local.repairs += 1
            local.schedule_retry(
                now + max(backoff_delay_s(local.repairs, REPAIR_AGAIN_S, local.rule.offline_s), event.pause_s)
            )
            if local.role == LEADER:
                self._outbox.emit(ToGateways(message=local.stopped_message(partition.leader_epoch)))
            if state.node in (*partition.isr, *partition.elr):
                self._starts.report_replica_down(local)
