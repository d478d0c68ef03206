"""The actors that finish a planned move before Node ends them (docs/internals/replication.md, H3). Pure."""

from __future__ import annotations

from collections import OrderedDict

from ...storage.planned_moves import HANDOVER_S, handover_followers
from .events import Tell
from .local import FOLLOWER, LEADER, Local, RunningActor
from .outbox import Outbox
from .state import NodeState
from .updates import Updates


class LeaderHandovers:
    """The old leaders that still serve their followers, and the successors and removed replicas that still fetch."""

    def __init__(self, state: NodeState, outbox: Outbox, updates: Updates) -> None:
        self._state, self._outbox, self._updates = state, outbox, updates
        # The deadlines by actor id. All waits are equally long, so the earliest comes first.
        self._until: OrderedDict[str, float] = OrderedDict()

    @property
    def deadline(self) -> float | None:
        """When the first wait ends; None if no handover is under way."""
        return next(iter(self._until.values()), None)

    def keeps_running(self, actor: RunningActor, local: Local, now: float) -> bool:
        """Whether this actor, whose role or epoch is over, still has a part in a handover. Begins that handover."""
        if local.damage:
            self.end_wait(actor)
        elif not actor.hands_over:
            self._begin_if_planned(actor, local, now)
        return actor.name in self._until

    def _begin_if_planned(self, actor: RunningActor, local: Local, now: float) -> None:
        slice = self._updates.partition_metadata_slice(local.key)
        if slice is None or actor.slice is None or not actor.connected:
            return
        followers = handover_followers(actor.slice, slice)
        if actor.id.kind == LEADER:
            has_part = bool(followers) and actor.state == "running"
        else:
            has_part = local.role != FOLLOWER and self._state.node in followers
        if has_part:
            actor.hands_over = True
            self._until[actor.name] = now + HANDOVER_S
            self._outbox.emit(Tell(actor=actor.name, incarnation=actor.incarnation, message=slice))

    def end_wait(self, actor: RunningActor) -> None:
        """This actor has done its part, or has ended."""
        self._until.pop(actor.name, None)

    def pop_overdue(self, now: float) -> list[RunningActor]:
        """End the waits whose time is over, and return their actors."""
        overdue = []
        while (deadline := self.deadline) is not None and deadline <= now:
            overdue.append(self._state.actors[next(iter(self._until))])
            self.end_wait(overdue[-1])
        return overdue
