"""A partition's processes, leader and follower: the product's own, on a simulated disk. The judges see all they do."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from logeion.actors import messages as m
from logeion.actors.messages.exit_codes import EXIT_MOVED, EXIT_STORAGE
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.partition.machine import Machine
from logeion.actors.replica.actor import ReplicaShell
from logeion.actors.replica.machine import Commit, ReplicaMachine, Reset, Truncate
from logeion.actors.storage.shell import LogShell
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.sim.world.invariants import check_follower, check_leader
from tests.sim.world.retention_judge import RetentionJudge
from tests.sim.world.shells import ShellProcess
from tests.sim.world.system import SimSystem

if TYPE_CHECKING:
    from logeion.actors.runtime.shell import Shell
    from logeion.actors.runtime.specs import ActorSpec
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.hosts import Host
    from tests.sim.world.lanes import SimLane
    from tests.sim.world.world import World


class LogProcess(ShellProcess):
    """What both have: a log that the judge looks at after each step."""

    # A log takes its time to open: what the process before it wrote may come from a disk.
    start_s = (0.001, 0.01)

    def __init__(self, world: World, on: Host, spec: ActorSpec, pid: int) -> None:
        self.key = (spec.topic_id, spec.partition)
        self.log: Log | None = None
        self._looked: tuple[int, ...] = ()
        self._judged = False
        self._shared = on.process_with(pid).shell.shared_log_services
        super().__init__(world, on, spec, pid)
        self.files.before_change = partial(world.power_judge.before_change, self)

    @property
    def machine(self) -> Any:
        """The one that decides, once the log is open."""
        return self.shell.serving.machine

    def opened(self, log: Log) -> None:
        """The log is open, and as it was found."""
        self.log = log
        self.world.power_judge.watch_retention(self, log)
        if isinstance(self.world.judge, RetentionJudge):
            self.world.judge.watch(self, log)
        # Node starts it only when the controller has taken note of a loss.
        self.world.judge.lost_is_known(self.host, self.key)

    def failed(self, error: Exception) -> None:
        if isinstance(error, StorageError):
            # This very step may have moved the watermark, which the next start reads.
            self.look_again()
        super().failed(error)

    def die(self, status: int, *, power: bool = False) -> None:
        if status == EXIT_STORAGE:
            self.world.judge.storage_lost(self.host, self.key, log_failed=True)
        orderly = status in (0, EXIT_MOVED) and self._judged and not power
        if orderly and (truth := self.world.judge.truth_of(self.key, self.reign)) is not None:
            # Only a crash may take back a watermark.
            self.world.judge.defers(self.host, truth, busy=False)
        super().die(status, power=power)

    # The world

    def stepped(self) -> None:
        self.look_again()
        if self.log is not None and self.shell.serving is not None:
            (check_leader if self.spec.kind == "partition" else check_follower)(self.name, self.machine)

    def look_again(self) -> None:
        """Let the judge look, if anything has changed."""
        log = self.log
        if log is None or self.shell.serving is None:
            return
        looked = (
            log.end_offset,
            log.segment_files.generation,
            log.high_watermark,
            log.start_offset,
            log.local_start_offset,
        )
        looked += (self.shell.serving.commits.is_deferring_writes,)
        if looked != self._looked:
            self._looked = looked
            self.look(log)

    def look(self, log: Log) -> None:
        """Let the judge see what has changed."""
        truth = self.world.judge.truth_of(self.key, self.reign)
        if truth is not None:
            judge = self.world.judge
            judge.started(self.host, truth, log.start_offset)
            leading = self.spec.kind == "partition"
            judge.logged(self.host, truth, leader=self.identity if leading else "", epoch=self.hello.epoch or 0)
            if not self._judged:
                self._judged = True
                judge.reopened(self.host, truth)
            self.judge_watermark(truth, log)
            judge.defers(self.host, truth, self.shell.serving.commits.is_deferring_writes)

    @property
    def reign(self) -> int | None:
        """The leader epoch that it lives in."""
        return self.spec.epoch

    def judge_watermark(self, truth: Truth, log: Log) -> None:
        """The watermark may have moved."""
        raise NotImplementedError

    @property
    def identity(self) -> str:
        return f"{self.name}#{self.spec.incarnation}"


class _Observed(LogShell[Any]):
    """What a simulated process adds to its shell: the world hears of the log, and why the process ends."""

    process: LogProcess

    async def stop(self) -> None:
        await super().stop()
        # The process ends within this step, which may have moved the watermark.
        self.process.look_again()

    def open_log(self) -> Log:
        log = super().open_log()
        self.process.opened(log)
        return log

    def exit_with_error(self, error: StorageError) -> NoReturn:
        self.process.look_again()
        self.process.world.note(f"{self.process.name} ends: {error}")
        super().exit_with_error(error)


class _Leader(_Observed, PartitionShell):
    pass


class _Follower(_Observed, ReplicaShell):
    pass


class PartitionProcess(LogProcess):
    """A leader."""

    machine: Machine

    def make_shell(self) -> Shell:
        self.bodies: dict[Any, tuple[bytes, int]] = {}
        shell = _Leader(self.spec, SimSystem(self), self._shared)
        shell.process = self
        return shell

    def opened(self, log: Log) -> None:
        super().opened(log)
        epoch = self.spec.epoch
        assert epoch is not None
        self.world.judge.begins(self.host, self.key, epoch, log.start_offset, log.high_watermark)
        self.world.note(f"{self.name} leads epoch {epoch} from {log.end_offset}, hw {log.high_watermark}")
        honest = log.delete_records_before

        def delete_before(offset: int) -> int:
            # This very step may have appended, and committed, what came before.
            self.look_again()
            truth = self.world.judge.truth_of(self.key, epoch)
            if truth is not None:
                self.world.judge.trimming(self.host, truth, offset, log.high_watermark)
            return honest(offset)

        log.delete_records_before = delete_before  # type: ignore[method-assign]

    def hears(self, lane: SimLane, request: int, message: Any, payload: bytes) -> None:
        if isinstance(message, m.Append):
            self.bodies[lane, request] = (payload, message.acks)

    def says(self, lane: SimLane, request: int, message: Any) -> None:
        body = self.bodies.pop((lane, request), None) if request else None
        if body is not None:
            self._answers(message, *body)
        elif isinstance(message, m.Advanced):
            # Readers learn the new watermark even if a kill comes before the end of this step.
            self.look_again()
        elif isinstance(message, m.LogFetched) and message.diverging_epoch >= 0:
            self.world.diverged(self, lane.port)
        elif isinstance(message, m.AlterPartition):
            self.world.note(f"{self.name} proposes isr {message.isr} on {message.partition_epoch}")

    def _answers(self, message: m.Message, body: bytes, acks: int) -> None:
        epoch = self.machine.epoch
        self.world.gateway_judge.answered(self, epoch, body, message)
        if isinstance(message, m.Appended) and acks:
            truth = self.world.judge.truth_of(self.key, epoch)
            self.look_again()
            if truth is not None:
                self.world.judge.acknowledged(truth, message, body, epoch)
        if self.world.settings.planned_moves:
            self.world.moves_judge.answered(self.world.judge.truths[self.key], body, acks, message)

    def judge_watermark(self, truth: Truth, log: Log) -> None:
        self.world.judge.watermark(
            self.host,
            truth,
            log.high_watermark,
            leading=True,
            partition_epoch=self.machine.progress.isr.partition_epoch,
        )


class ReplicaProcess(LogProcess):
    """A follower."""

    machine: ReplicaMachine

    def make_shell(self) -> Shell:
        self.late_s = self.world.settings.late_s
        shell = _Follower(self.spec, SimSystem(self), self._shared)
        shell.process = self
        return shell

    def began(self) -> None:
        service = self.shell.serving
        honest = service._run_effect

        def do(effect: Any) -> None:
            assert self.log is not None
            if isinstance(effect, Truncate):
                self.world.note(f"{self.name} truncates from {self.log.end_offset} to {effect.offset}")
                self.world.judge.on_truncation(self.host, self.key, self.machine.slice.leader_epoch, effect.offset)
            elif isinstance(effect, Reset):
                self.world.note(f"{self.name} begins anew at {effect.offset}")
                if truth := self.world.judge.truths.get(self.key):
                    truth.blank_starts[self.host] = effect.offset
            honest(effect)
            if isinstance(effect, Commit):
                self.look_again()

        def reset_stale(offset: int) -> None:
            # F11 lowers the watermark. The judge still checks that members of the ISR and ELR keep their records.
            if (replica := self.world.judge.replicas.get((self.host, self.key))) is not None:
                replica.allow_watermark(0, "reset of a stale log")
                replica.saved_watermark = None
            honest_reset(offset)

        honest_reset = service._reset_stale_log
        service._run_effect, service._reset_stale_log = do, reset_stale

    @property
    def reign(self) -> int | None:
        return self.machine.slice.leader_epoch

    def judge_watermark(self, truth: Truth, log: Log) -> None:
        self.world.judge.watermark(self.host, truth, log.high_watermark, leading=False)
