"""The actors that really run on this host, by the reports of the Supervisor, the workers and the actors. Pure.

A fresh Node adopts the actors that its predecessor had started, once they say hello. An actor that the predecessor had
only asked for may appear later, or never.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from ... import messages as m
from ...deadlines import Deadlines
from ...run_time import RunTime, needs_cpu_or_disk
from .events import Reported, Stop
from .local import RunningActor
from .outbox import Outbox
from .pings import AT_WORK_S

# How long an actor may take to end before it is killed, and before it is killed again.
STOP_GRACE_S = 0.2
KILLED_S, KILL_AGAIN_S = 1.0, 5.0
# How long a start may stay unconfirmed before Node asks for the Supervisor's list, and how often Node asks before the
# owner is told. HELLO_S: how long an actor that a fresh Node has found may take to say hello.
FORK_S, FORKS_MAX = 1.0, 3
HELLO_S = 3.0
# A timer that is later than this shows that Node itself did not run.
LATE_S = 0.1
# An actor that does not run after this time is reported to the owner (``on_actor_timeout``). Logs may load slowly.
START_S = 5.0
# How often a killed actor gets more time because its worker is still ending other actors.
QUEUED_MAX = 10
# Once this number of actors are stopping, leaders that give way are not closed cleanly: each close takes several syncs.
CROWD = 32
IN_THE_WAY = "Node has asked for another incarnation"


class Owner:
    """The part that decides about the actors of an ``ActorTable``: ``Replicas``, ``Companions`` or ``Workers``."""

    def on_actor_connected(self, actor: RunningActor, now: float) -> None:
        """The actor has connected, and is not on its way out."""

    def on_state_reported(self, actor: RunningActor, change: m.StateChanged, now: float) -> None:
        """The actor reports its state."""

    def on_exited(self, actor: RunningActor, event: m.ActorExited, now: float) -> None:
        """The actor is gone, and not in ``ActorTable.all`` any more."""

    def on_actor_timeout(self, actor: RunningActor, now: float) -> None:
        """The actor has taken too long to start or to end."""


class ActorTable:
    """The actors of one owner, by their ids. ``end`` has an actor ended, by its worker or by the Supervisor."""

    def __init__(
        self, owner: Owner, outbox: Outbox, end: Callable[[Stop, float], None], actors: dict[str, RunningActor]
    ) -> None:
        self._owner, self._outbox, self._end = owner, outbox, end
        self.all: dict[str, RunningActor] = actors
        self.listed: bool = False
        # The states of the threads of the process with a pid, and its CPU time. The shell lets the kernel answer.
        self.activity: Callable[[int], tuple[str, int]] = lambda pid: ("", 0)
        # The ids of the actors that are starting, and of those that are ending.
        self._starting: set[str] = set()
        self._stopping: set[str] = set()
        # When an actor last ended by order, and when the Supervisor was last asked about an overdue actor.
        self._ended_at = self._asked_at = float("-inf")
        self._deadlines: Deadlines[RunningActor] = Deadlines(lambda actor: actor.deadline)
        # The actors' messages that came before the Supervisor's first list.
        self._early: dict[tuple[str, type], m.Hello | Reported] = {}

    @property
    def starting_count(self) -> int:
        """How many actors are starting."""
        return len(self._starting)

    @property
    def has_many_stopping(self) -> bool:
        """Whether many actors are ending."""
        return len(self._stopping) >= CROWD

    def _update_tracking(self, actor: RunningActor) -> None:
        """Note that this actor's state or deadline may have changed."""
        if actor.state in ("asked", "starting"):
            self._starting.add(actor.name)
        else:
            self._starting.discard(actor.name)
        if actor.state == "stopping":
            self._stopping.add(actor.name)
        self._deadlines.schedule(actor)

    def on_start_requested(self, actor: RunningActor, now: float) -> None:
        """Note that the start of this actor was asked for."""
        actor.deadline = now + FORK_S
        actor.since = self._outbox.listing
        self.all[actor.name] = actor
        self._update_tracking(actor)

    def stop(self, actor: RunningActor, now: float, *, force: bool, reason: str = "") -> None:
        """End this actor. An actor that does not end in time is killed, again and again."""
        actor.state = "stopping"
        actor.deadline = now + (STOP_GRACE_S if not force else KILL_AGAIN_S if actor.killed else KILLED_S)
        actor.killed, actor.had = force, None
        self._update_tracking(actor)
        self._end(Stop(actor=actor.name, incarnation=actor.incarnation, force=force, reason=reason), now)

    def on_actor_stopping(self, actor: RunningActor, now: float) -> None:
        """The actor says that it ends by itself."""
        actor.state, actor.deadline, actor.killed = "stopping", now + KILL_AGAIN_S, False
        self._update_tracking(actor)

    @property
    def deadline(self) -> float | None:
        """When something must have happened, at the earliest."""
        return self._deadlines.earliest

    # The Supervisor

    def on_actors_listed(self, entries: Iterable[m.ActorEntry], number: int, now: float) -> None:
        """Compare with the Supervisor's list of this number. A list with number 0 may be of any age."""
        alive = {entry.actor: entry for entry in entries}
        self.listed = True
        for entry in alive.values():
            known = self.all.get(entry.actor)
            if known is None:
                self._adopt_unknown_actor(entry.actor, entry.incarnation, entry.pid, entry.restarts, now)
            elif known.incarnation == entry.incarnation:
                self._on_forked(known, entry.pid, entry.restarts, now)
            else:
                self._end(Stop(actor=entry.actor, incarnation=entry.incarnation, force=True, reason=IN_THE_WAY), now)
        for actor in list(self.all.values()):
            entry_of = alive.get(actor.name)
            if number > actor.since and (entry_of is None or entry_of.incarnation != actor.incarnation):
                self.on_actor_exited(m.ActorExited(actor=actor.name, incarnation=actor.incarnation), now)
        early, self._early = self._early, {}
        for event in early.values():
            if isinstance(event, m.Hello):
                self.on_actor_connected(event, now)
            else:
                self.on_state_reported(event, now)

    def _adopt_unknown_actor(self, name: str, incarnation: int, pid: int, restarts: int, now: float) -> RunningActor:
        actor = self.all[name] = RunningActor(
            name=name,
            incarnation=incarnation,
            state="starting",
            pid=pid,
            restarts=restarts,
            since=self._outbox.listing,
            deadline=now + HELLO_S,
        )
        self._update_tracking(actor)
        return actor

    def _on_forked(self, actor: RunningActor, pid: int, restarts: int, now: float) -> None:
        actor.pid, actor.restarts = pid, restarts
        if actor.state == "asked":
            actor.state, actor.deadline = "starting", now + START_S
            self._update_tracking(actor)

    def on_actor_started(self, event: m.ActorStarted, now: float) -> None:
        """The actor exists."""
        actor = self.all.get(event.actor)
        if actor is None:
            # An earlier Node's start came after the list, or the actor's exit has overtaken this message.
            self._adopt_unknown_actor(event.actor, event.incarnation, event.pid, event.restarts, now)
        elif actor.incarnation == event.incarnation:
            self._on_forked(actor, event.pid, event.restarts, now)
        else:
            self._end(Stop(actor=event.actor, incarnation=event.incarnation, force=True, reason=IN_THE_WAY), now)

    def on_actor_exited(self, event: m.ActorExited, now: float) -> None:
        """The actor is gone."""
        self._drop_early_messages(event.actor, event.incarnation)
        actor = self.all.get(event.actor)
        if actor is not None and actor.incarnation == event.incarnation:
            del self.all[event.actor]
            self._starting.discard(event.actor)
            if event.actor in self._stopping:
                self._stopping.remove(event.actor)
                self._ended_at = now
            actor.deadline = None
            self._owner.on_exited(actor, event, now)

    def _drop_early_messages(self, actor: str, incarnation: int) -> None:
        """Drop the early messages of an actor that may have ended. An actor that lives repeats them."""
        for key in ((actor, m.Hello), (actor, Reported)):
            if key in self._early and self._early[key].incarnation == incarnation:
                del self._early[key]

    # The actors' messages

    def on_actor_connected(self, hello: m.Hello, now: float) -> None:
        """An actor has connected (again)."""
        if not self.listed:
            self._early[hello.actor, m.Hello] = hello
            return
        actor = self.all.get(hello.actor)
        if actor is None:
            # An earlier Node has started this actor, and got the confirmation.
            actor = self._adopt_unknown_actor(hello.actor, hello.incarnation, hello.pid, 0, now)
        greeted = actor.on_connected(hello)
        if greeted and actor.state == "starting":
            actor.deadline = now + START_S
        self._update_tracking(actor)
        if greeted:
            self._owner.on_actor_connected(actor, now)

    def on_actor_disconnected(self, name: str, incarnation: int, now: float) -> None:
        """An actor's lane has closed."""
        self._drop_early_messages(name, incarnation)
        actor = self.all.get(name)
        if actor is not None:
            actor.on_disconnected(incarnation, now)
            self._update_tracking(actor)

    def on_state_reported(self, event: Reported, now: float) -> None:
        """An actor reports its state."""
        if not self.listed:
            self._early[event.actor, Reported] = event
            return
        actor = self.all.get(event.actor)
        if actor is None or actor.incarnation != event.incarnation:
            return
        if event.change.state == "running" and actor.state in ("asked", "starting", "running"):
            actor.state, actor.ran, actor.deadline = "running", True, None
            self._update_tracking(actor)
        self._owner.on_state_reported(actor, event.change, now)

    # Time

    def on_timer(self, now: float) -> None:
        """Deal with the actors whose deadline has passed."""
        for actor in self._deadlines.pop_due(now):
            if actor.deadline is None or actor.deadline > now:
                continue
            if not actor.pid or actor.parted:
                # A request, its answer or the report of an exit is lost. The next list will tell.
                actor.deadline = now + FORK_S
                self._update_tracking(actor)
                self._request_actor_list(now)
                actor.overdue += 1
                if actor.overdue >= FORKS_MAX:
                    self._owner.on_actor_timeout(actor, now)
            elif self._may_be_delayed_by_load(actor, now, late=now - actor.deadline > LATE_S):
                actor.deadline = now + FORK_S
                self._update_tracking(actor)
            elif actor.state == "starting" and actor.topic_id is not None:
                actor.deadline = None
                self._owner.on_actor_timeout(actor, now)
            elif (
                actor.killed
                and actor.overdue < QUEUED_MAX
                and (self.has_many_stopping or now < self._ended_at + KILLED_S)
            ):
                # The actor waits for its turn in the worker. Reporting it as late would cause another election.
                actor.overdue += 1
                actor.deadline = now + KILLED_S
                self._update_tracking(actor)
            else:
                if actor.killed:
                    # The actor does not end, or its exit was not told.
                    self._owner.on_actor_timeout(actor, now)
                    self._request_actor_list(now)
                missed = "end" if actor.state == "stopping" else "start"
                self.stop(actor, now, force=True, reason=f"it did not {missed} in time")

    def _may_be_delayed_by_load(self, actor: RunningActor, now: float, *, late: bool) -> bool:
        """Whether an overdue hello, or a worker's overdue start or end, may be due to a busy CPU or a slow disk.

        An actor that is told to end gets no more time, because its successor waits for the log.
        """
        unheard = actor.state == "starting" and not actor.connected
        if actor.killed or not (unheard or actor.id.kind == "worker"):
            return False
        states, ticks = self.activity(actor.pid)
        if actor.had is None:
            if not late and not needs_cpu_or_disk(states):
                return False
            actor.had = RunTime(now)
        actor.had.add_sample(now, states, ticks, most_s=FORK_S)
        return actor.had.seconds < AT_WORK_S

    def _request_actor_list(self, now: float) -> None:
        """Ask for one list for all actors that are overdue at about this time: each list costs a pass over all."""
        if now >= self._asked_at + FORK_S / 2:
            self._asked_at = now
            self._outbox.request_actor_list()
