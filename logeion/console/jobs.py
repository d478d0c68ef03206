"""The messages between the runners of a program and its operators, in three topics. New releases only add fields. Pure.

Each program has its own topics, so that ACLs say who may report for it, who may see it, and who may control it.
The texts of its errors may hold records' data. So they are only in the third topic, in reports without instances.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable
from typing import Annotated, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import replace

STATUS_PREFIX, ORDERS_PREFIX, ERRORS_PREFIX = "_job-status.", "_job-orders.", "_job-errors."
# Names have no dots, so that an instance's id can be told from all others inside a longer id.
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,99}")
INSTANCES_MAX, ERROR_MAX = 128, 200
# A runner reports at least this often. It counts as lost after the second time, and is not shown after the third.
# But a program that was lost or has failed keeps its last report.
REPORT_MS, LOST_MS, SHOWN_MS = 5_000, 20_000, 300_000
# How many of the newest reports a reader looks at, and how many bytes of each.
REPORTS_MAX, REPORT_BYTES = 500, 65_536
COUNT_MAX = 2**53

Count = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
Amount = Annotated[float, Meta(ge=0, le=COUNT_MAX)]
Name = Annotated[str, Meta(pattern=rf"\A{NAME.pattern}\Z")]
Words = Annotated[str, Meta(max_length=ERROR_MAX, pattern=r"\A[ -~]*\Z")]
State = Literal["waiting", "starting", "running", "stopping", "paused", "finished", "failed"]
JobState = Literal["running", "degraded", "paused", "stopped", "unknown"]
WAITS_FOR_OUTAGE = "waits for an outage to end: its log has the handler's error"


class Figures(msgspec.Struct, frozen=True, kw_only=True):
    """What Logeion's clients in a program have measured, in records. None is unknown.

    ``failed``, ``late``, ``retries``, ``dead_letters`` and ``given_up`` count from the runner's start. The last are
    records that got no retry: they are skipped, or letters. ``restoring`` is what is left to read of changelogs.
    ``handler_ms`` is the mean time for a record. ``outage_s`` is the longest wait for the end of an outage that still
    goes on. ``outbox_s`` is the wait of an outbox's oldest event, and ``job_s`` the time of an unusually long job.
    ``overdue_s`` is how much longer than its ``after`` a ``RetryLaterError`` has held a record; None if none is held.
    """

    in_per_s: Amount = 0.0
    out_per_s: Amount = 0.0
    lag: Count | None = None
    failed: Count = 0
    late: Count = 0
    restoring: Count = 0
    handler_ms: Amount | None = None
    retries: Count = 0
    dead_letters: Count = 0
    outage_s: Count = 0
    given_up: Count = 0
    outbox_s: Count = 0
    job_s: Count = 0
    overdue_s: Count | None = None

    def counts(self) -> dict[str, int]:
        """The figures that add up over time."""
        return {name: getattr(self, name) for name in ("failed", "late", "retries", "dead_letters", "given_up")}


def sum_process_metrics(parts: Iterable[Figures | None]) -> Figures | None:
    """The figures of several processes together; None if none has any."""
    if not (known := [part for part in parts if part is not None]):
        return None
    lags = [part.lag for part in known if part.lag is not None]
    timed = [(part.in_per_s, part.handler_ms) for part in known if part.handler_ms is not None]
    handled = sum(rate for rate, _ in timed)
    return Figures(
        in_per_s=round(min(sum(part.in_per_s for part in known), COUNT_MAX), 1),
        out_per_s=round(min(sum(part.out_per_s for part in known), COUNT_MAX), 1),
        lag=min(sum(lags), COUNT_MAX) if lags else None,
        failed=min(sum(part.failed for part in known), COUNT_MAX),
        late=min(sum(part.late for part in known), COUNT_MAX),
        restoring=min(sum(part.restoring for part in known), COUNT_MAX),
        handler_ms=round(min(sum(rate * ms for rate, ms in timed) / handled, COUNT_MAX), 3) if handled else None,
        retries=min(sum(part.retries for part in known), COUNT_MAX),
        dead_letters=min(sum(part.dead_letters for part in known), COUNT_MAX),
        outage_s=max(part.outage_s for part in known),
        given_up=min(sum(part.given_up for part in known), COUNT_MAX),
        outbox_s=max(part.outbox_s for part in known),
        job_s=max(part.job_s for part in known),
        overdue_s=max((part.overdue_s for part in known if part.overdue_s is not None), default=None),
    )


class ProgramError(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An exception of a program: the ``name`` of its class, and its ``text``. Each field may be empty."""

    group: Annotated[str, Meta(max_length=ERROR_MAX)] = ""
    name: Words = ""
    text: Words = ""


class InstanceStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One instance. ``pid`` is that of the user's program, and 0 while none runs."""

    number: Count
    state: State
    pid: Count = 0
    restarts: Count = 0
    last_error: Words = ""
    figures: Figures | None = None
    silent_s: Count = 0  # for how long a handler, or the body of a loop, has not returned
    runs_to_end: bool = False  # it reads with ``until="end"``

    @property
    def waits_for_outage(self) -> bool:
        """Whether a group's ``run``, a relay or ``run_consumer`` waits for the end of an outage."""
        return bool(self.figures and self.figures.outage_s)


class RunnerStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The report of one ``logeion run``. ``run`` is drawn anew each time that the command starts.

    ``given`` is the command's ``-n``. ``restart`` is the number of the last restart that the runner was told,
    ``restarting`` whether that still goes on, and ``restart_error`` why it was given up. The reader sets ``at_ms``.
    ``error`` is the last one of a handler, and ``crash`` the exception of the last instance that has crashed.
    """

    host: Name
    run: Words
    state: Literal["running", "paused", "stopped", "lost"] = "running"
    given: Count = 1
    wanted: Count = 1
    most: Count = 1
    instances: Annotated[list[InstanceStatus], Meta(max_length=INSTANCES_MAX)] = []
    restart: Count = 0
    restarting: bool = False
    restart_error: Words = ""
    problem: Words = ""
    at_ms: int = 0
    error: ProgramError | None = None
    crash: ProgramError | None = None

    @property
    def record_key(self) -> str:
        """The key of the report's record."""
        return f"{self.host}/{self.run}"

    @property
    def alive(self) -> bool:
        """Whether the runner takes orders."""
        return self.state in ("running", "paused")

    @property
    def failed_instances(self) -> list[InstanceStatus]:
        """Those that are given up. None counts once an operator has paused, stopped or scaled it away."""
        wanted = [instance for instance in self.instances if instance.number < self.wanted]
        has_ended_by_itself = self.state == "stopped" and len(wanted) == self.wanted
        counts = self.state == "running" or has_ended_by_itself
        return [instance for instance in wanted if counts and instance.state == "failed"]

    def without_error_texts(self) -> RunnerStatus:
        """The report for the status topic."""
        error, crash = (known and replace(known, text="") for known in (self.error, self.crash))
        return replace(self, error=error, crash=crash)


def fit_report(status: RunnerStatus) -> RunnerStatus:
    """The report, with shorter errors or else fewer figures if readers would cut it off. That takes many instances."""
    if len(msgspec.json.encode(status)) <= REPORT_BYTES:
        return status
    first, *others = status.instances
    others = [replace(other, last_error=other.last_error[:10]) for other in others]
    if len(msgspec.json.encode(replace(status, instances=[first, *others]))) > REPORT_BYTES:
        others = [replace(other, figures=None) for other in others]
    return replace(status, instances=[first, *others])


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """A program on all its hosts. The figures count the instances of the runners that are alive."""

    name: str
    state: JobState
    running: int
    wanted: int
    restarts: int
    problem: str
    runners: list[RunnerStatus]
    figures: Figures | None = None


class Jobs(msgspec.Struct, frozen=True):
    """The answer of ``/api/jobs``."""

    total: int
    rows: list[Job]


class Pause(msgspec.Struct, frozen=True, tag="pause"):
    """Run no instances, or run them again. The newest of these orders holds, also for runners that start later."""

    paused: bool


class Scale(msgspec.Struct, frozen=True, tag="scale"):
    """The number of instances on each host. The newest holds, for runners whose ``-n`` is among ``instead_of``."""

    instances: Count
    instead_of: list[int]


class Restart(msgspec.Struct, frozen=True, tag="restart"):
    """Restart the instances one at a time. Only this run of the command obeys, and only once."""

    host: str
    run: str
    number: Count


Order = Pause | Scale | Restart


def order_record_key(order: Order) -> bytes:
    """The key of the order's record. The newest record of each key counts."""
    return (f"restart/{order.host}" if isinstance(order, Restart) else type(order).__name__.lower()).encode()


def decode_runner_command(value: bytes | None) -> Order | None:
    """The order in a record; None for anything else."""
    with contextlib.suppress(msgspec.DecodeError, UnicodeError, RecursionError):
        order: Order = msgspec.json.decode(value or b"", type=Order)
        return order
    return None


def sanitize_text(text: str) -> str:
    """Any text as it may stand in a report."""
    return re.sub(r"[^ -~]", "?", " ".join(text.split()))[:ERROR_MAX]


def job_name_from_topic(topic: str) -> str | None:
    """The program whose reports this topic has."""
    name = topic.removeprefix(STATUS_PREFIX)
    return name if name != topic and NAME.fullmatch(name) else None


def job_from_reports(name: str, reports: Iterable[tuple[int, str, str]], now_ms: int) -> Job:
    """The program by its status topic's records: time, key and value, the newest first. Other records are skipped."""
    runners: dict[str, RunnerStatus] = {}
    newest: dict[str, str] = {}
    replaced: dict[str, set[str]] = {}
    is_last = True
    for at_ms, key, value in reports:
        host = key.partition("/")[0]
        if host not in newest:
            is_recent = at_ms > now_ms - SHOWN_MS
            if (is_recent or is_last) and (status := decode_report(at_ms, key, value)) is not None:
                is_last, lost = False, status.alive and at_ms < now_ms - LOST_MS
                if is_recent or status.state == "running" or status.failed_instances:
                    runners[host] = replace(status, state="lost") if lost else status
                    newest[host], replaced[host] = key, set()
        elif key != newest[host]:
            if at_ms > now_ms - LOST_MS:
                replaced[host].add(key)
        elif replaced[host]:
            # Another run has reported between two reports of this one.
            runners[host] = replace(runners[host], problem="two runners have this name: give each its own --host")
    return _job_from_runners(name, [runners[host] for host in sorted(runners)])


def job_with_unknown_state(name: str, why: str) -> Job:
    """A program whose reports cannot be read now."""
    return Job(name=name, state="unknown", running=0, wanted=0, restarts=0, problem=why, runners=[])


def decode_report(at_ms: int, key: str, value: str) -> RunnerStatus | None:
    """The report in a record; None for anything else."""
    with contextlib.suppress(msgspec.DecodeError, UnicodeError, RecursionError):
        if (status := msgspec.json.decode(value, type=RunnerStatus)).record_key == key:
            return replace(status, at_ms=at_ms)
    return None


def _job_from_runners(name: str, runners: list[RunnerStatus]) -> Job:
    alive = [runner for runner in runners if runner.alive]
    instances = [instance for runner in alive for instance in runner.instances]
    running = sum(instance.state == "running" for instance in instances)
    wanted = sum(runner.wanted for runner in alive) - sum(instance.state == "finished" for instance in instances)
    problems = [f"{runner.host}: {text}" for runner in runners for text in _runner_problems(runner)]
    # These come last: an outage hits all hosts, and must not hide what is wrong with one of them.
    problems += [
        f"{runner.host}: instance {instance.number} {WAITS_FOR_OUTAGE}"
        for runner in alive
        for instance in runner.instances
        if instance.waits_for_outage
    ]
    state: JobState = "running" if running >= wanted else "degraded"
    if all(runner.state == "paused" for runner in alive):
        state = "paused" if alive else "stopped"
    return Job(
        name=name,
        state=state,
        running=running,
        wanted=wanted,
        restarts=sum(instance.restarts for instance in instances),
        problem=next(iter(problems), ""),
        runners=runners,
        figures=sum_process_metrics(instance.figures for instance in instances),
    )


def _runner_problems(runner: RunnerStatus) -> list[str]:
    if runner.state == "lost":
        return ["the runner has stopped reporting"]
    down = [instance for instance in runner.instances if instance.state in ("failed", "waiting")]
    errors = [f"instance {instance.number}: {instance.last_error}" for instance in down if instance.last_error]
    return [text for text in (runner.problem, *errors, runner.restart_error) if text]
