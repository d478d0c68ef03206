"""This node's heartbeats: when the next is due, which way it goes, and what the answers say. Pure.

One heartbeat is outstanding at a time. This host's Controller forwards the heartbeat to the quorum's leader. If no
answer comes, the next heartbeat goes to another voter's Controller. The way that worked is kept, but this host's own
Controller is tried again now and then.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence

from ... import messages as m
from .events import AnyEffect, Beat, Drained

# After this time without an answer, the next heartbeat goes another way.
PATIENCE_S = 0.3
# A heartbeat that was refused or could not be sent is repeated after this time.
AGAIN_S = 0.05
# How long a detour is kept before this host's own Controller is tried again.
DETOUR_S = 5.0
# The longest interval of a node that waits to stop.
STOPPING_S = 0.1


class Heartbeats:
    """The heartbeats of one node; none is sent before ``start``.

    ``voters`` are the other nodes whose Controllers may be asked, until the metadata log names others. ``safety`` is
    what this node's file says of the safety settings.
    """

    def __init__(
        self,
        node: int,
        interval_s: float,
        voters: Sequence[int],
        emit: Callable[[AnyEffect], None],
        safety: dict[str, str],
    ) -> None:
        self.node = node
        self._safety = safety
        self._reach = m.Reach()
        self.interval_s: float = interval_s
        self._configured = list(voters)
        self.voters: list[int] = []
        self.stopping: bool = False
        self.due: float | None = None
        self._emit = emit
        self._attempt = self._first = 0
        self._waiting = False
        self._began = 0.0
        # 0 is this host's own Controller, the others follow in their order.
        self._route = 0
        self._home_at = 0.0
        # While no detour is allowed: the first attempt that surely went to this host's own Controller.
        self._home_from: int | None = None
        self._drains: dict[int, float] = {}
        self.update_voters(())

    def update_voters(self, voters: Iterable[int]) -> None:
        """Take the voters that the metadata log names. These voters are asked before the configured voters."""
        known = dict.fromkeys((*sorted(voters), *self._configured))
        known.pop(self.node, None)
        if self.voters != list(known):
            self.voters, self._route = list(known), 0

    def start(self, now: float) -> None:
        """The node is registered (again)."""
        self._waiting = False
        self.due = now

    def pause(self) -> None:
        """Stop the heartbeats: the node's registration is no longer valid."""
        self.due = None
        self._waiting = False

    def is_controller_responding(self, now: float) -> bool:
        """Whether the Controller answers the heartbeats of this node, which is not about to stop."""
        return self.due is not None and not self.stopping and not (self._waiting and now > self._began + PATIENCE_S)

    def schedule_now(self, now: float) -> None:
        """There is news for the controller: the next heartbeat goes out now."""
        if self.due is not None and not self._waiting:
            self.due = now

    def report_reach(self, reach: m.Reach, now: float) -> None:
        """The heartbeats carry this report from now on."""
        self._reach = reach
        self.schedule_now(now)

    @property
    def deadlines(self) -> list[float]:
        """When something is due."""
        return [moment for moment in (self.due, *self._drains.values()) if moment is not None]

    def on_timer(self, now: float, broker_epoch: int | None, applied: int) -> None:
        """Send what is due."""
        self.complete_drain_requests(due_by=now)
        if self.due is None or self.due > now or broker_epoch is None:
            return
        if self._waiting:
            self._switch_to_next_voter(now)
        else:
            self._began, self._first = now, self._attempt + 1
            if self._route and self._home_at <= now:
                self._route = 0
        self._waiting = True
        self._attempt += 1
        self.due = now + PATIENCE_S
        message = m.Heartbeat(
            node=self.node,
            broker_epoch=broker_epoch,
            applied=applied,
            stopping=self.stopping,
            safety=self._safety,
            reach=self._reach,
        )
        voter = self.voters[self._route - 1] if self._route else None
        self._emit(Beat(attempt=self._attempt, message=message, voter=voter))

    def pin_to_local_controller(self) -> None:
        """Take no detour until a heartbeat is answered: a replica waits for this host's own Controller.

        That Controller may have a broken disk, or no link to the quorum's leader. Then this node is fenced, and other
        nodes lead its partitions.
        """
        if self._home_from is None:
            self._route, self._home_from = 0, self._attempt + 1

    def _switch_to_next_voter(self, now: float) -> None:
        if self._home_from is not None:
            return
        self._route = (self._route + 1) % (len(self.voters) + 1)
        self._home_at = now + DETOUR_S

    def on_response(self, attempt: int, may_stop: bool, now: float) -> None:
        """An answer to any attempt since the last answer will do."""
        if not self._waiting or attempt < self._first:
            return
        self._waiting = False
        if self._home_from is not None and attempt >= self._home_from:
            self._home_from = None
        self.due = max(now, self._began + self.interval_s)
        if may_stop:
            self.complete_drain_requests()

    def on_request_failed(self, attempt: int, now: float) -> None:
        """A heartbeat was refused, or could not be sent; only the newest attempt counts."""
        if self._waiting and attempt == self._attempt:
            self.due = now + AGAIN_S

    def begin_controlled_shutdown(self, request: int, timeout_s: float, now: float) -> None:
        """Ask for a controlled shutdown from now on; ``request`` is answered in time, whatever comes of it."""
        self.stopping = True
        self.interval_s = min(self.interval_s, STOPPING_S)
        self._drains[request] = now + timeout_s
        self.schedule_now(now)

    def complete_drain_requests(self, *, due_by: float = math.inf) -> None:
        """Answer the drain requests now: all, or those whose time is over by then."""
        for request in [request for request, deadline in self._drains.items() if deadline <= due_by]:
            del self._drains[request]
            self._emit(Drained(request=request))
