"""Which actors of this host are asked for a sign of life, and which have not given one in time. Pure.

A suspected actor is pinged at once. The actors that the owner names for a routine round are pinged now and then, spread
evenly. Only running actors are pinged: a long recovery is no hang.

A deadline alone proves nothing on a busy machine: the ping may still be unsent, or its answer unread. So an actor hangs
only if Node has also found its process idle at several looks in a row. Node sends and reads between two looks, however
late they are. An actor whose process is at work hangs once that process has had ``AT_WORK_S``; waiting for a CPU or a
disk does not count.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

import msgspec

from ...deadlines import Deadlines
from ...run_time import RunTime
from .events import AnyEffect, Hung, Looked, SendPing

# Each process is pinged about once in this time, by steps of no less than TICK_S.
ROUND_S = 10.0
TICK_S = 0.1
# How long the answer may take: after a suspicion, and in a routine round.
SUSPECT_S = 0.5
ROUTINE_S = 1.0
KILL_AGAIN_S = 5.0
# How often Node looks at a process that owes an answer, and how many looks fit into ``SUSPECT_S``.
LOOK_S, IDLE_LOOKS = 0.15, 3
AT_WORK_S = 5.0


class Waiting(msgspec.Struct):
    """A ping that is not answered yet, or (``killed``) an actor that has not ended yet."""

    actor: str
    incarnation: int
    asked: float
    deadline: float | None
    had: RunTime
    idle_looks: int = 0
    killed: bool = False


class Pings:
    """The pings of one node.

    ``routine`` names the actors of the next round. ``running`` gives an actor's incarnation, None if the actor cannot
    be asked now.
    """

    def __init__(
        self,
        routine: Callable[[], Iterable[str]],
        running: Callable[[str], int | None],
        emit: Callable[[AnyEffect], None],
    ) -> None:
        self._routine = routine
        self._running = running
        self._emit = emit
        self._waiting: dict[str, Waiting] = {}
        self._deadlines: Deadlines[Waiting] = Deadlines(lambda ping: ping.deadline)
        self._round: deque[str] = deque()
        self._next_at: float | None = None
        self._per_tick, self._pause_s = 1, ROUND_S

    @property
    def deadlines(self) -> Iterable[float]:
        """When something is due."""
        return [moment for moment in (self._next_at, self._deadlines.earliest) if moment is not None]

    def start_periodic_pings(self, now: float) -> None:
        """Begin the routine rounds."""
        if self._next_at is None:
            self._next_at = now + ROUND_S

    def ping_suspect(self, actor: str, incarnation: int, now: float) -> None:
        """Ping an actor whose answer another actor misses, unless the suspected actor does not run."""
        if self._running(actor) != incarnation:
            return
        ping = self._waiting.get(actor)
        if ping is None or ping.incarnation != incarnation:
            self._send_ping(actor, incarnation, now, SUSPECT_S)
        elif not ping.killed and ping.deadline is not None and now + SUSPECT_S < ping.deadline:
            self._set_deadline(ping, now + SUSPECT_S)

    def on_pong(self, actor: str, incarnation: int) -> None:
        """The actor has answered its ping."""
        ping = self._waiting.get(actor)
        if ping is not None and ping.incarnation == incarnation and not ping.killed:
            self._drop_pending_ping(ping)

    def on_activity_sample(self, look: Looked, now: float) -> None:
        """Note whether the actor's process is at work."""
        ping = self._waiting.get(look.actor)
        if ping is not None and ping.incarnation == look.incarnation:
            at_work = ping.had.add_sample(now, look.states, look.ticks, most_s=2 * LOOK_S)
            ping.idle_looks = 0 if at_work else ping.idle_looks + 1

    def on_actor_gone(self, actor: str, incarnation: int) -> None:
        """The actor has ended, or its lane has closed."""
        ping = self._waiting.get(actor)
        if ping is not None and ping.incarnation == incarnation:
            self._drop_pending_ping(ping)

    def _set_deadline(self, ping: Waiting, deadline: float) -> None:
        ping.deadline = deadline
        self._deadlines.schedule(ping)

    def _drop_pending_ping(self, ping: Waiting) -> None:
        del self._waiting[ping.actor]
        ping.deadline = None

    def _send_ping(self, actor: str, incarnation: int, now: float, patience_s: float) -> None:
        before = self._waiting.get(actor)
        if before is not None:
            self._drop_pending_ping(before)
        ping = self._waiting[actor] = Waiting(actor, incarnation, now, now + patience_s, RunTime(now))
        self._deadlines.schedule(ping)
        self._emit(SendPing(actor=actor, incarnation=incarnation))

    def on_timer(self, now: float) -> list[Hung]:
        """Ping the next actors. Returns the actors that must be killed."""
        hung = []
        for ping in self._deadlines.pop_due(now):
            if not ping.killed and ping.idle_looks < IDLE_LOOKS and ping.had.seconds < AT_WORK_S:
                self._set_deadline(ping, now + LOOK_S)
                continue
            self._set_deadline(ping, now + (KILL_AGAIN_S if ping.killed else SUSPECT_S))
            reason = f"no sign of life for {now - ping.asked:.1f} s"
            if ping.had.seconds >= AT_WORK_S:
                reason += f", though its process has had {ping.had.seconds:.1f} s to answer"
            hung.append(Hung(actor=ping.actor, incarnation=ping.incarnation, reason=reason, again=ping.killed))
            ping.killed = True
        if self._next_at is not None and self._next_at <= now:
            self._ping_next_actors(now)
        return hung

    def _ping_next_actors(self, now: float) -> None:
        if not self._round:
            self._round.extend(self._routine())
            several = len(self._round)
            self._per_tick = 1 + int(several * TICK_S / ROUND_S)
            self._pause_s = ROUND_S * self._per_tick / max(self._per_tick, several)
        for _ in range(min(self._per_tick, len(self._round))):
            actor = self._round.popleft()
            incarnation = self._running(actor)
            if incarnation is not None and actor not in self._waiting:
                self._send_ping(actor, incarnation, now, ROUTINE_S)
        self._next_at = now + self._pause_s
