"""Which worker has which actor. Pure.

The other parts of the machine have actors started and ended, and need not know where they run.
A worker is started when there are actors for it, up to the limit of the node. When a worker's process has ended, so
have all its actors. An empty worker ends after a while.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import msgspec

from ... import messages as m
from ...kinds import IN_WORKER, KINDS, ActorId, kind_of, kinds_with_placement
from ...messages.exit_codes import EXIT_MOVED
from .adoption import ActorTable, Owner
from .balance import Balance
from .events import Parted, Start, StartWorker, Stop, Tell, ToWorker
from .local import LEADER, QUEUE, RunningActor
from .outbox import Outbox

KIND = "worker"
# After this time without an actor a worker ends.
EMPTY_S = 10.0
# The kinds of actors that run in workers.
WORKER_KINDS = kinds_with_placement(*IN_WORKER)


class Worker(msgspec.Struct, kw_only=True):
    """One worker's process. ``actors`` are the actors in the worker or on their way there, with their incarnations.

    A worker is ``ready`` once it has listed its actors. Until then its starts are kept in ``waiting``.
    """

    actor: str
    incarnation: int
    actors: dict[str, int] = {}
    waiting: dict[str, Start] = {}
    ready: bool = False
    # Whether this Node has started the worker, and so knows all of its actors.
    fresh: bool = False
    # The highest incarnation that the worker was ever asked to start.
    highest: int = 0
    empty_since: float | None = None


class Workers(Owner):
    """``most`` is the limit of the node."""

    def __init__(self, node: int, most: int, outbox: Outbox, may_move: Callable[[float], bool]) -> None:
        self.most = most
        self.all: dict[str, Worker] = {}
        self.processes: ActorTable = ActorTable(self, outbox, lambda stop, now: outbox.emit(stop), {})
        # What has become of the actors in the workers. The machine passes it on at the end of its step, so that no
        # part hears of an exit while it still orders starts and stops.
        self.news: deque[m.ActorsListed | m.ActorStarted | m.ActorExited] = deque()
        self._node, self._outbox = node, outbox
        # The worker of each actor.
        self._places: dict[str, Worker] = {}
        self._may_move = may_move
        self._balance = Balance()
        # The leader that has last ended in order to move, and the worker that it has left.
        self._moving = ("", "")
        # The Supervisor's newest list, until every worker in the list has listed its actors.
        self._list: m.ActorsListed | None = None

    @property
    def deadlines(self) -> list[float]:
        """When the empty workers end."""
        return [worker.empty_since + EMPTY_S for worker in self.all.values() if worker.empty_since is not None]

    def worker_of(self, actor: str) -> Worker | None:
        """The worker that has this actor."""
        return self._places.get(actor)

    # What the other parts want

    def start_actor(self, effect: Start, now: float) -> None:
        """Start this actor, in the worker that has the least to do."""
        if effect.actor == self._moving[0]:
            effect = msgspec.structs.replace(effect, moved=True)
        worker = self._choose_worker(effect, now)
        worker.actors[effect.actor] = effect.incarnation
        worker.empty_since = None
        self._places[effect.actor] = worker
        if worker.ready:
            self._send_start_to_worker(worker, effect)
        else:
            worker.waiting[effect.actor] = effect

    def _choose_worker(self, start: Start, now: float) -> Worker:
        usable = [worker for worker in self.all.values() if not self._is_ending(worker)]
        if start.moved:
            left, self._moving = self._moving[1], ("", "")
            if len(usable) < self.most:
                return self._start_worker(now)
            return min(usable, key=lambda worker: (worker.actor == left, self._balance.cpu_load(worker.actor, now)))
        if KINDS[start.kind].in_leaders_worker and len(usable) >= self.most:
            beside = self._places.get(str(ActorId(LEADER, f"{start.topic}-{start.partition}")))
            if beside is not None and beside in usable:
                return beside
        best = min(
            usable,
            key=lambda worker: self._balance.placement_weight(worker.actor, len(worker.actors), now),
            default=None,
        )
        if best is not None and (not best.actors or len(usable) >= self.most):
            return best
        return self._start_worker(now)

    def _is_ending(self, worker: Worker) -> bool:
        process = self.processes.all.get(worker.actor)
        return process is None or process.state == "stopping"

    def _start_worker(self, now: float) -> Worker:
        number = 1
        while (actor := f"{KIND}/{self._node}.{number}") in self.processes.all:
            number += 1
        worker = Worker(actor=actor, incarnation=self._outbox.new_incarnation(), fresh=True)
        self.all[actor] = worker
        self.processes.on_start_requested(RunningActor(name=actor, incarnation=worker.incarnation, state="asked"), now)
        self._outbox.emit(StartWorker(actor=actor, incarnation=worker.incarnation))
        return worker

    def _send_start_to_worker(self, worker: Worker, effect: Start) -> None:
        self._outbox.emit(ToWorker(worker=worker.actor, incarnation=worker.incarnation, what=effect))
        process = self.processes.all.get(worker.actor)
        started = m.ActorStarted(
            actor=effect.actor,
            incarnation=effect.incarnation,
            pid=process.pid if process is not None else 0,
            restarts=effect.restarts,
        )
        self.news.append(started)

    def stop_actor(self, effect: Stop, now: float) -> None:
        """End this actor, or the process of this name."""
        actor, incarnation = effect.actor, effect.incarnation
        if kind_of(actor) not in WORKER_KINDS:
            process = self.processes.all.get(actor)
            if process is not None and process.incarnation == incarnation:
                self.processes.stop(process, now, force=effect.force, reason=effect.reason)
            else:
                self._outbox.emit(effect)
            return
        worker = self._places.get(actor)
        if worker is None or worker.actors[actor] != incarnation:
            self.news.append(m.ActorExited(actor=actor, incarnation=incarnation))
        elif worker.waiting.pop(actor, None) is not None:
            self._remove_actor(worker, m.ActorExited(actor=actor, incarnation=incarnation))
        elif worker.ready:
            self._outbox.emit(ToWorker(worker=worker.actor, incarnation=worker.incarnation, what=effect))

    # What the Supervisor says

    def on_processes_listed(self, message: m.ActorsListed, now: float) -> None:
        """The Supervisor has listed its processes."""
        before = self._list
        if before is not None and before.number > message.number:
            message = msgspec.structs.replace(message, number=before.number)
        self._list = message
        self.processes.on_actors_listed([actor for actor in message.actors if actor.kind == KIND], message.number, now)
        self._emit_list_if_complete()

    def on_worker_exit_report(self, message: m.ActorExited, now: float) -> None:
        """A worker's process has ended."""
        self.processes.on_actor_exited(message, now)
        self._emit_list_if_complete()
        self._outbox.emit(m.ListActors())

    def _emit_list_if_complete(self) -> None:
        """Give the machine the list of all actors, once each worker has listed its own."""
        found = self._list
        if found is None:
            return
        workers = [self._get_or_add_worker(actor, process.incarnation) for actor, process in self.processes.all.items()]
        if not all(worker.ready or worker.fresh for worker in workers):
            return
        self._list = None
        actors = list(found.actors)
        for worker in workers:
            process = self.processes.all[worker.actor]
            actors += (
                m.ActorEntry(actor=actor, kind=kind_of(actor), incarnation=incarnation, pid=process.pid)
                for actor, incarnation in worker.actors.items()
            )
        highest = max([found.highest, *(worker.highest for worker in workers)])
        self.news.append(msgspec.structs.replace(found, actors=actors, highest=highest))

    def _get_or_add_worker(self, actor: str, incarnation: int) -> Worker:
        """The record of this worker, which is made here for a worker that an earlier Node has started."""
        worker = self.all.get(actor)
        if worker is None or worker.incarnation != incarnation:
            self._drop_worker_and_actors(actor, 0)
            worker = self.all[actor] = Worker(actor=actor, incarnation=incarnation)
        return worker

    def _drop_worker_and_actors(self, actor: str, status: int) -> None:
        """This worker's process is gone, and so are its actors."""
        worker = self.all.pop(actor, None)
        if worker is None:
            return
        for resident, incarnation in list(worker.actors.items()):
            self._remove_actor(worker, m.ActorExited(actor=resident, incarnation=incarnation, status=status))

    def on_exited(self, process: RunningActor, event: m.ActorExited, now: float) -> None:
        """A worker's process is gone, and so are its actors."""
        self._drop_worker_and_actors(process.name, event.status)

    def on_state_reported(self, process: RunningActor, change: m.StateChanged, now: float) -> None:
        """A worker reports its state. A worker that is ending gets no more actors."""
        if change.state == "stopping" and process.state != "stopping":
            self.processes.on_actor_stopping(process, now)
            # The worker may have many logs to close. The process that has asked for the end watches the worker.
            process.deadline = None

    # What the workers say

    def on_worker_connected(self, hello: m.Hello, now: float) -> None:
        """A worker has connected (again)."""
        worker = self.all.get(hello.actor)
        if worker is not None and worker.incarnation == hello.incarnation and worker.ready:
            # The end of the worker's former lane was not seen yet, and the last messages there may be lost.
            worker.ready = worker.fresh = False
        self.processes.on_actor_connected(hello, now)

    def on_worker_disconnected(self, event: Parted, now: float) -> None:
        """The lane of a worker has closed: what was said to it last may be lost."""
        self.processes.on_actor_disconnected(event.actor, event.incarnation, now)
        worker = self.all.get(event.actor)
        if worker is None or worker.incarnation != event.incarnation:
            return
        worker.ready = worker.fresh = False
        if self.processes.listed and event.actor not in self.processes.all:
            # The report of the worker's exit has overtaken the worker's last messages.
            self._drop_worker_and_actors(event.actor, 0)

    def on_worker_message(
        self, name: str, started: int, message: m.ActorsListed | m.ActorExited | m.WorkerBusy, now: float
    ) -> None:
        """A worker, in the incarnation ``started``, reports its actors, the end of an actor, or its load."""
        known = self.all.get(name)
        if known is not None and known.incarnation > started:
            return
        worker = self._get_or_add_worker(name, started)
        if isinstance(message, m.WorkerBusy):
            self._move_leader_if_overloaded(worker, message, now)
            return
        if isinstance(message, m.ActorExited):
            if worker.actors.get(message.actor) == message.incarnation:
                if message.status == EXIT_MOVED:
                    self._moving = (message.actor, worker.actor)
                self._remove_actor(worker, message)
                self._update_empty_since(worker, now)
            return
        running = {actor.actor: actor.incarnation for actor in message.actors}
        worker.highest = max(worker.highest, message.highest)
        lost = [
            m.ActorExited(actor=actor, incarnation=incarnation)
            for actor, incarnation in worker.actors.items()
            if actor not in worker.waiting and running.get(actor) != incarnation
        ]
        for actor, incarnation in running.items():
            if actor not in worker.actors:
                worker.actors[actor] = incarnation
                place = self._places.get(actor)
                # These may be the last words of a worker whose actors run elsewhere by now.
                if place is None or place.actors[actor] < incarnation:
                    self._places[actor] = worker
        for exited in lost:
            self._remove_actor(worker, exited)
        worker.ready = True
        waiting, worker.waiting = worker.waiting, {}
        for effect in waiting.values():
            self._send_start_to_worker(worker, effect)
        self._update_empty_since(worker, now)
        self._emit_list_if_complete()

    def _move_leader_if_overloaded(self, worker: Worker, report: m.WorkerBusy, now: float) -> None:
        """Move one of the worker's leaders, if another worker has much less to do."""
        others = [other.actor for other in self.all.values() if other is not worker and not self._is_ending(other)]
        if len(others) + 1 < self.most:
            others.append("a new worker")
        # A move would end the Queues beside the leader, and so the locks of running jobs.
        shared = {ActorId.parse(actor).directory for actor in self._places if kind_of(actor) == QUEUE}
        movable = {
            actor: load
            for actor, load in report.leaders.items()
            if actor in worker.actors and ActorId.parse(actor).directory not in shared
        }
        report = msgspec.structs.replace(report, leaders=movable)
        # A leader that has moved needs a new epoch from the Controller.
        leader = self._balance.on_load_report(worker.actor, report, others if self._may_move(now) else (), now)
        if leader is not None:
            move = m.MoveLeader(actor=leader, incarnation=worker.actors[leader])
            self._outbox.emit(Tell(actor=worker.actor, incarnation=worker.incarnation, message=move))

    def _remove_actor(self, worker: Worker, exited: m.ActorExited) -> None:
        """This actor is not in the worker any more."""
        del worker.actors[exited.actor]
        if self._places.get(exited.actor) is worker:
            del self._places[exited.actor]
        self.news.append(exited)

    # Time

    def _update_empty_since(self, worker: Worker, now: float) -> None:
        worker.empty_since = None if worker.actors else now

    def on_timer(self, now: float) -> None:
        """End the workers that have been empty for long, and those that hang while they start or end."""
        self.processes.on_timer(now)
        for worker in self.all.values():
            if worker.empty_since is not None and worker.empty_since + EMPTY_S <= now:
                worker.empty_since = None
                process = self.processes.all.get(worker.actor)
                if process is not None and process.state != "stopping":
                    self.processes.stop(process, now, force=False)
