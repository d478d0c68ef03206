"""A host's Controller: the product's own. The judges see what it decides, writes and answers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from logeion.actors import messages as m
from logeion.actors.controller.actor import ControllerShell
from logeion.actors.controller.entries import Commit
from logeion.actors.controller.machine import ControllerMachine, Decision, Request
from logeion.actors.controller.member import Member
from logeion.actors.controller.raft.state import RaftSettings
from logeion.actors.messages.quorum import Told
from tests.sim.world.engine import Violated
from tests.sim.world.shells import ShellProcess, spec_of
from tests.sim.world.system import SimSystem

if TYPE_CHECKING:
    from logeion.actors.controller.events import Acts
    from logeion.actors.metadata.image import MetadataImage
    from logeion.actors.runtime.shell import Shell
    from tests.sim.world.cluster_judge import Judge
    from tests.sim.world.hosts import Host
    from tests.sim.world.world import World


class _Machine(ControllerMachine):
    """What it makes of a leader's proposal is looked at, and what of an admin's wish is noted."""

    judge: Judge

    def handle(self, request: Request, now: float) -> Decision:
        before = None
        if isinstance(request, m.AlterPartition):
            before = self.image.partition(request.topic_id, request.partition)
        decision = super().handle(request, now)
        if isinstance(request, m.AlterPartition) and decision.records and before is not None:
            asked, was = (request.leader_epoch, request.partition_epoch), (before.leader_epoch, before.partition_epoch)
            if asked != was:
                raise Violated(f"I3: a proposal of epochs {asked} is taken, the partition is in {was}: {request}")
            self.judge.proposed(decision.records, request.isr)
        if isinstance(request, m.ElectLeaders) and request.unclean:
            self.judge.asked(decision.records)
        return decision


class _Controller(ControllerShell):
    machine_class = _Machine
    process: ControllerProcess
    committed_when_asked: dict[int, int]
    _unjudged: Acts | None = None

    def new_controller_machine(self, image: MetadataImage) -> ControllerMachine:
        machine = super().new_controller_machine(image)
        assert isinstance(machine, _Machine)
        machine.judge = self.process.world.judge
        return machine

    def raft_settings(self) -> RaftSettings:
        settings, found = self.process.world.settings, super().raft_settings()
        longest = found.election_min_s * settings.patience
        return msgspec.structs.replace(found, election_max_s=longest, append_bytes_max=settings.raft_bytes)

    def publish_commit(self, commit: Commit) -> None:
        judge, host = self.process.world.judge, self.spec.node
        if commit.snapshot:
            judge.restored(host, self.member.image, commit.next_offset)
        else:
            judge.published(host, commit.offset, commit.records, commit.next_offset)
        super().publish_commit(commit)

    async def _become_voter(self, message: Told) -> None:
        self.process.world.note(f"controller {self.spec.node} becomes a voter")
        await super()._become_voter(message)

    def _apply_effects(self, acts: Acts) -> None:
        outer, self._unjudged = self._unjudged, acts
        super()._apply_effects(acts)
        self._judge()
        self._unjudged = outer

    def _store_snapshot_if_due(self) -> None:
        """A process may be killed once the snapshot is stored. Then no later step shows the entries in it."""
        self._judge()
        super()._store_snapshot_if_due()

    def _judge(self) -> None:
        acts, self._unjudged = self._unjudged, None
        if acts is not None and self.process.world.settings.moves_voters:
            self.process.world.quorum.stepped(self.process, acts)

    def _queue_request(self, *arguments: Any, **options: Any) -> None:
        super()._queue_request(*arguments, **options)
        self.committed_when_asked[self._ticket] = self.process.world.judge.committed

    def _send_reply(self, ticket: int, message: m.Message) -> None:
        judge, host = self.process.world.judge, self.spec.node
        committed = getattr(message, "committed", None)
        known = self.committed_when_asked.pop(ticket)
        if isinstance(message, m.QuorumDescribed) and message.committed < known:
            raise Violated(f"Q4: controller {host} answers a read with {message.committed}, but {known} was committed")
        if isinstance(committed, int) and not isinstance(message, m.QuorumDescribed):
            judge.answered(host, committed)
        if isinstance(message, m.PartitionAltered):
            judge.altered(host, message)
        super()._send_reply(ticket, message)


class ControllerProcess(ShellProcess):
    """``world.configured`` is each host's ``cluster.voters``, read when the process starts."""

    def __init__(self, world: World, on: Host) -> None:
        self.configured = world.configured[on.number]
        super().__init__(world, on, spec_of(on, "controller", "controller"), on.number * 100_000)

    def make_shell(self) -> Shell:
        shell = _Controller(self.spec, SimSystem(self))
        shell.process, shell.committed_when_asked = self, {}
        return shell

    def is_configured(self) -> bool:
        """Whether it was started with the list of today."""
        return self.configured == self.world.configured[self.host]

    @property
    def begun(self) -> bool:
        """Whether it has a ``member``."""
        return hasattr(self.shell, "member")

    @property
    def member(self) -> Member:
        """Its part in the quorum."""
        found: Member = self.shell.member
        return found
