"""When a partition's actor may be started, and what must be asked of the controller before. Pure.

A leader needs an epoch that no start has used. A leader that cannot be started at once is reported to the controller
first, so that another replica is elected if there is one. Followers need nothing, and come after the leaders.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Protocol

from ...messages import LogReport
from ...metadata.image import Key, MetadataImage
from .adoption import ActorTable
from .down_reports import DownReports
from .events import AnyEffect, Ask, DownFailed, GrantFailed, Start
from .grants import Grants
from .local import FOLLOWER, LEADER, Local, RunningActor
from .removal import REFUSED_AGAIN_S, Directories
from .updates import Updates

# A grant that changed nothing is asked for again after this.
GRANT_AGAIN_S = 0.2
HURRIED = "hurried"


class StartsMachine(Protocol):
    """What this module needs of the node's machine."""

    node: int
    image: MetadataImage
    broker_epoch: int | None
    locals: dict[Key, Local]
    actors: ActorTable
    directories: Directories
    updates: Updates

    @property
    def settled(self) -> bool:
        """Whether it is known what should run here and what does."""

    @property
    def draining(self) -> bool:
        """Whether the host is about to be stopped: no leader counts on its followers any more."""

    def due(self, local: Local) -> bool:
        """Whether an actor should run for this partition now."""

    def new_incarnation(self) -> int:
        """An incarnation that no actor of this host has ever had."""

    def emit(self, effect: AnyEffect) -> None:
        """Have the shell carry out this effect."""


class Starts:
    """The starts that wait, and the requests that go before them."""

    def __init__(self, machine: StartsMachine, starts_max: int) -> None:
        self.machine = machine
        self.starts_max = starts_max
        self._grants = Grants()
        self._downs = DownReports()
        # The partitions for which clients wait.
        self._hurried: set[Key] = set()
        # The leaders of these partitions come first, then other leaders, then followers.
        self._queues: dict[str, OrderedDict[Key, None]] = {rank: OrderedDict() for rank in (HURRIED, LEADER, FOLLOWER)}

    @property
    def deadline(self) -> float | None:
        """When something is due."""
        return self._downs.retry_at

    def forget(self, key: Key) -> None:
        """Nothing of this partition is left here."""
        for queue in self._queues.values():
            queue.pop(key, None)
        self._hurried.discard(key)
        self._grants.forget(key)
        self._downs.forget(key)

    def want(self, key: Key) -> None:
        """Queue this partition's start, or a request for its epoch, unless something else must come first."""
        local, state = self.machine.locals[key], self.machine.image.partition(*key)
        if state is None or local.role is None or local.retry_at is not None or not self._may_start(local):
            return
        if local.role == LEADER and local.unused_epoch != state.leader_epoch:
            self._grants.wish(key)
        else:
            self._queues[HURRIED if local.role == LEADER and key in self._hurried else local.role][key] = None

    def hurry(self, key: Key) -> None:
        """A client waits for this partition: its next leader here starts before the others."""
        # The gateway may have read more of the metadata log than a Node that has just started.
        if key in self.machine.locals or not self.machine.settled:
            self._hurried.add(key)
        if key in self._queues[LEADER]:
            del self._queues[LEADER][key]
            self._queues[HURRIED][key] = None

    def _may_start(self, local: Local) -> bool:
        machine = self.machine
        if not machine.settled or not machine.due(local) or local.removing or self._downs.waits(local.key):
            return False
        if local.damage or (local.role == FOLLOWER and (local.lost or machine.draining)):
            return False
        return not machine.actors.at(local.directory) and machine.directories.owned_by(local)

    # The controller

    def report_down(self, local: Local) -> None:
        """Report this replica as down if its log is lost or another can lead. A start here awaits the decision."""
        image = self.machine.image
        state = image.partition(*local.key)
        if state is None or len(state.replicas) < 2:
            return
        if local.damage and local.maybe_torn and state.compares:
            return  # this may be the only good copy, so it stays in the ELR while it is mended
        others = any(node != self.machine.node and image.eligible(node) for node in (*state.isr, *state.elr))
        if local.lost or local.damage or (local.role == LEADER and others):
            self._downs.wish(local.key, lost=local.lost, damaged=bool(local.damage))

    def report_log(self, report: LogReport) -> None:
        """Pass a follower's report on to the controller."""
        self._downs.logs[report.topic_id, report.partition] = report

    def undecided(self, key: Key) -> bool:
        """Whether the controller has not yet answered a report of this replica."""
        return self._downs.waits(key)

    def recorded(self, committed: int) -> None:
        """What the controller made of the replicas that are down is in the log below ``committed``."""
        self._downs.answered(committed)

    def granted(self, committed: int) -> None:
        """The epochs, if any, are in the log below ``committed``."""
        self._grants.answered(committed)

    def settle(self, applied: int, now: float) -> list[Key]:
        """The metadata log is applied so far. Returns the partitions about which the controller has decided."""
        for key in self._grants.settled(applied):
            self._grant_again(key, now, GRANT_AGAIN_S)
        return self._downs.settled(applied)

    def refused(self, event: GrantFailed | DownFailed, now: float) -> list[Key]:
        """Handle a failed request, which may have been committed anyway. Returns the partitions to look at again."""
        if isinstance(event, DownFailed):
            return self._downs.failed(now + REFUSED_AGAIN_S)
        for key in self._grants.failed():
            self._grant_again(key, now, REFUSED_AGAIN_S if event.code else GRANT_AGAIN_S)
        return []

    def _grant_again(self, key: Key, now: float, pause_s: float) -> None:
        """The partition's request is over. Without a new epoch, the next request follows after a pause."""
        local, state = self.machine.locals.get(key), self.machine.image.partition(*key)
        if local is None or local.role != LEADER or state is None or self.machine.actors.at(local.directory):
            return
        if local.unused_epoch == state.leader_epoch:
            self.want(key)
        else:
            local.retry(max(local.retry_at or 0.0, now + pause_s))

    def elapsed(self, now: float) -> None:
        """Allow refused requests again after their pause."""
        self._downs.elapsed(now)

    # Starting

    def ask(self) -> None:
        """Send the waiting reports and requests for epochs to the controller."""
        machine = self.machine
        if machine.broker_epoch is not None:
            down = self._downs.request(machine.node, machine.broker_epoch, self._epoch)
            if down is not None:
                machine.emit(Ask(message=down))
            request = self._grants.request(machine.node, machine.broker_epoch, self._seen_epoch)
            if request is not None:
                machine.emit(Ask(message=request))

    @property
    def waiting(self) -> bool:
        """Whether anything is to be started."""
        return any(self._queues.values())

    def pump(self, now: float) -> int:
        """Start waiting actors, up to the limit of concurrent starts. Returns how many more may start."""
        machine = self.machine
        room = self.starts_max - machine.actors.starting
        for queue in self._queues.values():
            # Without a registration there is no slice to start with.
            while queue and room > 0 and machine.broker_epoch is not None:
                key, _ = queue.popitem(last=False)
                room -= self._start(key, now)
        return room

    def _epoch(self, key: Key) -> int | None:
        local, state = self.machine.locals.get(key), self.machine.image.partition(*key)
        return None if local is None or local.role is None or state is None else state.leader_epoch

    def _seen_epoch(self, key: Key) -> int | None:
        local = self.machine.locals.get(key)
        if local is None or local.role != LEADER or not self._may_start(local):
            return None
        return self._epoch(key)

    def _start(self, key: Key, now: float) -> bool:
        machine = self.machine
        local, state = machine.locals.get(key), machine.image.partition(*key)
        if local is None or state is None or not self._may_start(local):
            return False
        if local.role == LEADER and local.unused_epoch != state.leader_epoch:
            return False
        local.unused_epoch = -1
        self._hurried.discard(key)
        process = RunningActor(
            actor=local.actor,
            incarnation=machine.new_incarnation(),
            state="asked",
            topic_id=local.topic_id,
            partition=local.partition,
            epoch=state.leader_epoch if local.role == LEADER else None,
            restarts=local.restarts,
            configs=machine.image.topic_configs(local.topic),
            slice=machine.updates.slice_of(key),
        )
        machine.actors.asked(process, now)
        machine.emit(
            Start(
                actor=process.actor,
                kind=process.kind,
                incarnation=process.incarnation,
                topic=local.topic,
                topic_id=local.topic_id,
                partition=local.partition,
                epoch=process.epoch,
                configs=process.configs or {},
                slice=process.slice,
                restarts=process.restarts,
            )
        )
        return True
