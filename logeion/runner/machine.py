"""When the instances of one runner start and stop. Pure.

The Agent tells this machine what has happened, and then asks for the next ``step``. Times are monotonic seconds.
"""

from __future__ import annotations

import math
import signal
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

import msgspec

from logeion.actors.restarts import Restarts, Rule
from logeion.client.instance import EXIT_FAILED
from logeion.console.jobs import (
    REPORT_MS,
    InstanceStatus,
    Order,
    Pause,
    Restart,
    RunnerStatus,
    Scale,
    State,
    sanitize_text,
)

from .progress import Meter, Outcomes, Watch

# How long the group waits for a dead member's successor.
GRACE_S = 1.0
# The time until an instance counts as running. If its predecessor reported progress it must do so, too, or last longer.
# An instance without a known pid must last longer, too: its Keeper is slow, or a full disk has refused the note.
SETTLE_S, SILENT_SETTLE_S = 3.0, 60.0
# In a restart, an instance whose predecessor had work gets this long to succeed with a record. If only failures come,
# at least so many, the restart is given up so long after the first.
TRIAL_S, TRIAL_FAILURES = 10.0, 3
LOOP_S = 60.0
# So many exits within that time are followed by a start at once.
FREE_RESTARTS = 3
SAMPLE_S = 0.9 * REPORT_MS / 1000


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """The options of the command. ``hung_s`` None leaves the limit to the program; 0 turns a limit off.

    Without ``max_restarts`` no crash loop is given up.
    """

    instances: int = 1
    most: int = 1
    max_restarts: int | None = None
    hung_s: float | None = None
    memory: int = 0
    stop_s: float = 30.0


@dataclass(frozen=True)
class Start:
    """Start this instance."""

    number: int
    incarnation: int


@dataclass(frozen=True)
class Stop:
    """Ask this instance to end, or kill it."""

    number: int
    incarnation: int
    force: bool = False


@dataclass(frozen=True)
class Clear:
    """End what this instance left in the cluster; answer by ``on_cleanup_done``. It ``returns`` within the grace."""

    number: int
    returns: bool


@dataclass(frozen=True)
class Say:
    """Log this line."""

    text: str
    bad: bool = False


Effect = Start | Stop | Clear | Say


@dataclass
class Instance:
    """One instance, over all its starts. ``incarnation`` is 0 while it has no process."""

    number: int
    exits: Restarts
    watch: Watch
    meter: Meter = field(default_factory=Meter)
    outcomes: Outcomes = field(default_factory=Outcomes)
    state: State = "waiting"
    incarnation: int = 0
    pid: int = 0
    restarts: int = 0
    last_error: str = ""
    # Why the runner has killed the present process.
    killed: str = ""
    # When the state began, and the earliest time of the next start.
    since: float = 0.0
    due: float = -math.inf
    # Whether the cluster has nothing of an earlier process, and whether the Agent is seeing to that.
    clean: bool = False
    clearing: bool = False
    # Whether its groups were left to wait for its next start.
    awaited: bool = False
    spoke_before: bool = False
    silent_s: int = 0
    had_work_before: bool = False
    was_in_outage: bool = False  # when its restart began; then failures are not the new release's fault


@dataclass
class Rollout:
    """A restart of one instance after the other: those that are left, and those that were begun."""

    left: list[int]
    begun: list[int] = field(default_factory=list)


class RunnerMachine:
    """``earlier`` is the last report of an Agent of the same run. ``living`` has the incarnations that still run."""

    def __init__(
        self, limits: Limits, earlier: RunnerStatus, living: Mapping[int, int], now: float, incarnation: int
    ) -> None:
        self.instances: dict[int, Instance] = {}
        self.stopping: bool = False
        self._limits, self._earlier, self._incarnation = limits, earlier, incarnation
        self._paused, self._wanted = earlier.state == "paused", earlier.wanted
        # Nothing starts before the orders are known: the program may be paused.
        self._informed = bool(living)
        self._restart, self._restart_error = earlier.restart, earlier.restart_error
        if earlier.restarting:
            self._restart_error = "the restart was cut short: the runner's agent has ended"
        self._rollout: Rollout | None = None
        self._effects: list[Effect] = []
        self._sampled = now
        self._error, self._crash = earlier.error, earlier.crash
        for known in earlier.instances:
            instance = self._get_or_add_instance(known.number)
            instance.restarts, instance.last_error = known.restarts, known.last_error
            instance.meter = Meter(known.figures)
            if known.state in ("failed", "finished"):
                instance.state = known.state
            elif known.pid and known.number not in living:
                instance.restarts = known.restarts + 1
                instance.last_error = "the process ended with the runner's actors"
        for number, its_incarnation in living.items():
            instance = self._get_or_add_instance(number)
            instance.state, instance.incarnation, instance.since = "starting", its_incarnation, now

    def _get_or_add_instance(self, number: int) -> Instance:
        if number not in self.instances:
            self.instances[number] = Instance(number, self._new_restart_tracker(), Watch(self._limits.hung_s))
        return self.instances[number]

    def _new_restart_tracker(self) -> Restarts:
        most = self._limits.max_restarts
        free = FREE_RESTARTS if most is None else most * 3 // 10
        return Restarts(Rule(by="the Agent", exits_max=most, period_s=LOOP_S, free=free))

    # What happens

    def on_operator_commands(self, orders: Iterable[Order] | None) -> None:
        """These are the newest orders of each kind. None: the runner may not read them, and goes on as it is."""
        self._informed = True
        if orders is None:
            return
        paused, wanted = False, self._limits.instances
        for order in orders:
            match order:
                case Pause():
                    paused = order.paused
                case Scale() if self._limits.instances in order.instead_of:
                    wanted = max(1, min(order.instances, self._limits.most))
                case Restart() if order.run == self._earlier.run and order.number > self._restart:
                    self._restart, self._restart_error = order.number, ""
                    # Those that do not work come first.
                    self._rollout = Rollout(sorted(self.instances, key=lambda n: self.instances[n].state == "running"))
                    self._effects.append(Say("an operator restarts the instances"))
        if paused != self._paused:
            self._effects.append(Say(f"an operator has {'paused' if paused else 'resumed'} the program"))
        if wanted != self._wanted:
            self._effects.append(Say(f"an operator has scaled the program instances={wanted}"))
        self._paused, self._wanted = paused, wanted

    def on_instance_exited(self, number: int, incarnation: int, status: int | None, now: float) -> None:
        """An instance has ended, with an exit code or minus a signal. None: its Keeper could not tell."""
        instance = self.instances.get(number)
        if instance is None or instance.incarnation != incarnation:
            return
        asked, killed = instance.state == "stopping", instance.killed
        instance.spoke_before = instance.spoke_before or instance.watch.spoke
        instance.had_work_before = instance.outcomes.has_had_work
        instance.state, instance.incarnation, instance.pid, instance.killed = "waiting", 0, 0, ""
        instance.clean, instance.silent_s = False, 0
        instance.meter.on_instance_exited()
        if asked:
            return
        if status == 0:
            instance.state = "finished"
            self._effects.append(Say(f"instance {number} has finished"))
            return
        cause, self._crash = killed or _format_exit_cause(status), instance.outcomes.crash
        pause = None if status == EXIT_FAILED else instance.exits.on_actor_exit(now)
        if pause is None:
            instance.state = "failed"
            why = "another start cannot help" if status == EXIT_FAILED else instance.exits.format_give_up_reason("it")
            cause = f"{cause}, and is given up: {why}"
        else:
            instance.restarts, instance.due = instance.restarts + 1, now + pause
        instance.last_error = sanitize_text(f"the process {cause}")
        self._effects.append(
            Say(f"instance {number} {cause}" + (f"; next start in {pause:g} s" if pause else ""), True)
        )
        if self._rollout is not None and number in self._rollout.begun:
            self._give_up_restart(f"instance {number} {cause}")

    def _give_up_restart(self, why: str) -> None:
        self._rollout, self._restart_error = None, sanitize_text(f"the restart was given up: {why}")

    def on_cleanup_done(self, number: int, *, reached: bool) -> None:
        """``Clear`` is done. An instance waits until the cluster can be reached, so an outage makes no crash loop."""
        instance = self.instances[number]
        instance.clearing = False
        instance.clean = reached or not self._should_run(instance)

    def on_instance_launched(self, number: int, pid: int, now: float) -> None:
        """An instance's program has this process now. The time until it counts as running begins here."""
        instance = self.instances[number]
        instance.pid = pid
        if instance.state == "starting":
            instance.since = now

    def on_progress_data(self, number: int, data: bytes, now: float) -> None:
        """These bytes have come on an instance's progress pipe."""
        if (instance := self.instances.get(number)) is not None and instance.incarnation:
            lines = instance.watch.on_progress_data(data, now)
            instance.meter.on_progress_lines(lines, now)
            instance.outcomes.on_progress_lines(lines, now)

    def on_memory_measured(self, number: int, memory: int) -> None:
        """An instance's processes hold ``memory`` bytes."""
        if 0 < self._limits.memory < memory:
            self._kill_instance(self.instances[number], f"took {memory // 10**6} MB, more than --max-memory")

    def stop(self) -> None:
        """End all instances, for good."""
        self.stopping = True

    # What to do

    def step(self, now: float) -> list[Effect]:
        """What is to be done now."""
        for number in range(self._wanted):
            self._get_or_add_instance(number)
        self._advance_rolling_restart(now)
        # Each change of the status is a report, so all figures change together, just before a report is due.
        if now - self._sampled >= SAMPLE_S:
            self._sampled = now
            for instance in self.instances.values():
                instance.meter.refresh_totals(now)
            self._choose_last_error()
        for instance in list(self.instances.values()):
            if instance.incarnation:
                self._check_live_instance(instance, now)
            elif self._informed:
                self._effects += self._clean_up_or_start(instance, now)
        effects, self._effects = self._effects, []
        return effects

    def _choose_last_error(self) -> None:
        """That of the instance with the longest outage, or else the newest."""

        def rank(instance: Instance) -> tuple[int, float]:
            return instance.meter.shown.outage_s if instance.meter.shown else 0, instance.outcomes.failed_at

        if failed := [instance for instance in self.instances.values() if instance.outcomes.error]:
            self._error = max(failed, key=rank).outcomes.error

    def _should_run(self, instance: Instance) -> bool:
        over = instance.state in ("failed", "finished")
        return instance.number < self._wanted and not (over or self._paused or self.stopping)

    def _check_live_instance(self, instance: Instance, now: float) -> None:
        age, instance.silent_s = now - instance.since, instance.watch.measure_silence_s(now)
        silent = not instance.pid or (instance.spoke_before and not instance.watch.spoke)
        if instance.state == "stopping":
            if age >= self._limits.stop_s:
                self._kill_instance(instance, f"has not ended within {self._limits.stop_s:g} s")
        elif not self._should_run(instance):
            self._request_stop(instance, now)
        elif hung := instance.watch.hang_reason(now):
            self._kill_instance(instance, hung)
        elif age >= (SILENT_SETTLE_S if silent else SETTLE_S):
            instance.state = "running"

    def _clean_up_or_start(self, instance: Instance, now: float) -> Iterator[Effect]:
        needed = self._should_run(instance)
        if instance.state in ("waiting", "paused"):
            instance.state = "paused" if self._paused else "waiting"
        if instance.clearing:
            return
        if not instance.clean or (instance.awaited and not needed):
            instance.clean, instance.clearing = False, True
            instance.awaited = needed and instance.due - now < GRACE_S
            yield Clear(instance.number, instance.awaited)
        elif instance.number >= self._wanted:
            del self.instances[instance.number]
        elif needed and now >= instance.due:
            self._incarnation += 1
            instance.state, instance.incarnation, instance.since = "starting", self._incarnation, now
            instance.watch, instance.outcomes = Watch(self._limits.hung_s), Outcomes()
            yield Start(instance.number, instance.incarnation)

    def _request_stop(self, instance: Instance, now: float) -> None:
        if instance.state != "stopping":
            instance.state, instance.since = "stopping", now
            self._effects.append(Stop(instance.number, instance.incarnation))

    def _kill_instance(self, instance: Instance, cause: str) -> None:
        if instance.incarnation and not instance.killed:
            instance.killed = cause
            self._effects.append(Say(f"instance {instance.number} {cause}, and is killed", True))
            self._effects.append(Stop(instance.number, instance.incarnation, force=True))

    def _advance_rolling_restart(self, now: float) -> None:
        while (rollout := self._rollout) is not None:
            last = self.instances.get(rollout.begun[-1]) if rollout.begun else None
            if last is not None and self._should_run(last) and not self._has_passed_trial(last, now):
                return
            if not rollout.left:
                self._rollout = None
            elif (instance := self.instances.get(rollout.left.pop(0))) is not None:
                rollout.begun.append(instance.number)
                instance.was_in_outage = instance.outcomes.has_stopped_working(now)
                instance.exits, instance.due = self._new_restart_tracker(), -math.inf
                if instance.incarnation:
                    self._request_stop(instance, now)
                else:
                    instance.state = "waiting"

    def _has_passed_trial(self, instance: Instance, now: float) -> bool:
        """Whether the restart may go on after this instance. Gives the restart up if all its handlers fail."""
        outcomes = instance.outcomes
        if instance.state != "running" or outcomes.has_succeeded or instance.was_in_outage:
            return instance.state == "running"
        if outcomes.error is None or outcomes.first_error_at is None:
            return not instance.had_work_before or now - instance.since >= TRIAL_S
        if now - outcomes.first_error_at < TRIAL_S:
            return False
        if outcomes.failures < TRIAL_FAILURES and not outcomes.has_outage:
            return True
        last = f", the last with {outcomes.error.name}" if outcomes.error.name else ""
        self._give_up_restart(f"all calls of the handlers of instance {instance.number} have failed{last}")
        self._effects.append(Say(self._restart_error, True))
        return False

    # How things are

    @property
    def is_finished(self) -> bool:
        """Whether the runner has nothing more to do: it was told to stop, or all instances have finished or failed."""
        instances = self.instances.values()
        if not self._informed:
            return self.stopping
        if any(instance.incarnation or not instance.clean for instance in instances):
            return False
        return self.stopping or (
            bool(instances) and all(instance.state in ("failed", "finished") for instance in instances)
        )

    def build_status(self) -> RunnerStatus:
        """The runner's report. That of a stopped runner has only the instances that have finished or failed."""
        over = self.is_finished
        return msgspec.structs.replace(
            self._earlier,
            state="stopped" if over else "paused" if self._paused else "running",
            wanted=self._wanted,
            instances=[
                InstanceStatus(
                    number=n,
                    state=instance.state,
                    pid=instance.pid,
                    restarts=instance.restarts,
                    last_error=instance.last_error,
                    figures=instance.meter.shown,
                    silent_s=instance.silent_s,
                    runs_to_end=instance.outcomes.runs_to_end,
                )
                for n, instance in sorted(self.instances.items())
                if not over or instance.state in ("failed", "finished")
            ],
            restart=self._restart,
            restarting=self._rollout is not None,
            restart_error=self._restart_error,
            error=self._error,
            crash=self._crash,
        )


def _format_exit_cause(status: int | None) -> str:
    if status is None:
        return "has lost its keeper"
    if status > 0:
        return f"exited with {status}"
    if status == -signal.SIGKILL:
        return "was killed by SIGKILL (kill -9, or the host ran out of memory)"
    return f"was killed by {next((known.name for known in signal.Signals if known == -status), f'signal {-status}')}"
