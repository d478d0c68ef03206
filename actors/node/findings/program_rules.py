"""What the reports of a program's runners say is wrong with it. Pure. See docs/design/operations.md#programs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from logeion.console.jobs import Figures, Job, ProgramError, RunnerStatus, decode_report, sum_process_metrics
from logeion.findings.finding import Finding, Level, build_command_args
from logeion.wording import format_age

from .causes import format_last_error

# An instance keeps crashing after so many crashes, until it has stayed up for twice its longest run, or for this time.
CRASHES, STAYED_MS = 3, 30_000
# The seconds from which these waits count.
OUTAGE_S, LATER_S, OUTBOX_S, JOB_S = 20, 30, 30, 45
# Handlers keep failing if this share of their calls has failed in each of the last periods, and so many in all.
FAILING_SHARE, PERIODS, PERIOD_MS, FAILURES = 0.25, 3, 10_000, 5
# How long a record that was set aside counts, and an outage that a crash has interrupted.
RECENT_MS = 60_000


class Problem(NamedTuple):
    """A finding without its error, which not every viewer may read. ``detail`` has a ``{}`` for that sentence."""

    kind: str
    level: Level
    title: str
    detail: str
    runner: RunnerStatus
    shows: Literal["error", "crash"] | None = None

    @property
    def error(self) -> ProgramError | None:
        """The error that the finding names, without its text."""
        return self.runner.crash if self.shows == "crash" else self.runner.error if self.shows else None


def find_program_problems(job: Job, records: Sequence[tuple[int, str, str]], now_ms: int) -> list[Problem]:
    """The worst problem of each kind, on the first host that has it. ``records`` are those of ``job_from_reports``."""
    oldest = {record[1]: record for record in records}
    pasts: dict[str, list[RunnerStatus]] = {
        runner.record_key: [] for runner in job.runners if _has_past(runner, oldest[runner.record_key])
    }
    for record in records:
        if record[1] in pasts and (report := decode_report(*record)):
            pasts[record[1]].append(report)
    problems: dict[str, Problem] = {}
    for runner in job.runners:
        found = [*_find_loss(job, runner, now_ms), *_find_failure(runner)]
        if runner.state == "running":
            past = pasts.get(runner.record_key, [runner])[::-1]
            found += (*_find_crash_loop(past), *_find_waiting_work(runner), *_find_failing_handlers(past))
        for problem in found:
            if problems.setdefault(problem.kind, problem).level != problem.level == "error":
                problems[problem.kind] = problem
    return list(problems.values())


def report_problem(name: str, problem: Problem, cause: str) -> Finding:
    """The finding. ``cause`` describes the problem's error, as far as the viewer may read it."""
    detail = problem.detail.replace("{}", format_last_error(cause), 1)
    command = build_command_args("program ls", name)
    return Finding(problem.kind, problem.level, name, f"Program {name} {problem.title}", detail, command, "program")


def is_waiting_as_asked(runner: RunnerStatus) -> bool:
    """Whether a handler has said "later", and its record has not waited much longer than that."""
    figures = _sum_figures(runner)
    is_in_time = figures.overdue_s is not None and figures.overdue_s < LATER_S
    return runner.state == "running" and is_in_time and not figures.outage_s


def _has_past(runner: RunnerStatus, oldest: tuple[int, str, str]) -> bool:
    """Whether its earlier reports are worth decoding. They are not if no count has grown since the ``oldest``."""
    first = decode_report(*oldest)
    return first is None or _list_counts(first) != _list_counts(runner)


def _list_counts(runner: RunnerStatus) -> list[int]:
    return [sum(instance.restarts for instance in runner.instances), *_sum_figures(runner).counts().values()]


def has_run_to_end(runner: RunnerStatus) -> bool:
    """Whether it has finished as a job does. A service that exits with 0 is still missed."""
    return bool(runner.instances) and all(its.state == "finished" and its.runs_to_end for its in runner.instances)


def measure_silence_s(runner: RunnerStatus) -> int:
    """For how long one of its handlers or loops has not returned."""
    return max((instance.silent_s for instance in runner.instances), default=0) if runner.state == "running" else 0


def describe_silence(runner: RunnerStatus) -> Problem:
    """Long calls may be usual. So this is no finding of its own, only the cause of a group's standstill."""
    title = (
        f"may hang on {runner.host}: its work on one record has taken {format_age(1000 * measure_silence_s(runner))}"
    )
    return Problem("job_hangs", "warning", title, "", runner)


def _sum_figures(runner: RunnerStatus) -> Figures:
    return sum_process_metrics(instance.figures for instance in runner.instances) or Figures()


def _find_loss(job: Job, runner: RunnerStatus, now_ms: int) -> Iterator[Problem]:
    """A paused runner runs nothing, so nobody misses it."""
    if runner.state == "lost" and not all(each.state in ("paused", "finished") for each in runner.instances):
        silent = f"Its runner on {runner.host} has not reported for {format_age(now_ms - runner.at_ms)}"
        detail = f"{silent}: it was killed, or its host is down or cut off."
        if any(other.alive for other in job.runners):
            yield Problem("program_lost", "warning", "has lost a host", f"{detail} Other hosts go on.", runner)
        else:
            forget = f"If it is no longer used, the command 'topic delete _job-*.{job.name}' ends this finding."
            yield Problem("program_lost", "error", "is lost", f"{detail} Start it again. {forget}", runner)


def _find_failure(runner: RunnerStatus) -> Iterator[Problem]:
    if failed := runner.failed_instances:
        cure = "run the command 'program restart'" if runner.alive else "start its runner again"
        detail = f"Instance {failed[0].number} on {runner.host}: {_quote(failed[0].last_error)}.{{}}"
        yield Problem("program_failed", "error", "has failed", f"{detail} Mend it, and {cure}.", runner, "crash")


def _find_crash_loop(past: Sequence[RunnerStatus]) -> Iterator[Problem]:
    """``past`` has a runner's reports, the oldest first. ``restarts`` does not count an operator's."""
    runner, counts = past[-1], [(each.at_ms, {its.number: its.restarts for its in each.instances}) for each in past]
    for instance in runner.instances:
        if not instance.restarts or instance.state in ("failed", "finished") or instance.number >= runner.wanted:
            continue
        grown = [
            (at_ms, count)
            for (_, old), (at_ms, new) in pairwise(counts)
            if (count := new.get(instance.number, 0) - old.get(instance.number, 0)) > 0
        ]
        crashes, times = sum(count for _, count in grown), [at_ms for at_ms, _ in grown]
        longest_ms = max((new - old for old, new in pairwise(times[-CRASHES:])), default=0)
        if crashes >= CRASHES and runner.at_ms - times[-1] < max(STAYED_MS, 2 * longest_ms):
            how_often = f"has crashed {crashes:,} times in {format_age(max(1000, runner.at_ms - times[0]))}"
            detail = f"Instance {instance.number} on {runner.host} {how_often}: {_quote(instance.last_error)}.{{}}"
            yield Problem("program_crashes", "error", "keeps crashing", detail, runner, "crash")
            return


def _find_failing_handlers(past: Sequence[RunnerStatus]) -> Iterator[Problem]:
    runner = past[-1]
    recent = [(each.at_ms, _sum_figures(each)) for each in past if each.at_ms > runner.at_ms - RECENT_MS]
    if _sum_figures(runner).outbox_s < OUTBOX_S:
        yield from _find_outage(past, [figures for _, figures in recent])
    periods = [_count_calls(recent, runner.at_ms - number * PERIOD_MS) for number in range(PERIODS)]
    failed = sum(its for its, _ in periods)
    if failed >= FAILURES and all(0 < its >= FAILING_SHARE * calls for its, calls in periods):
        counted = f"{failed:,.0f} calls have failed in {format_age(PERIODS * PERIOD_MS)}"
        detail = f"On {runner.host}, {counted}.{{}}"
        yield Problem("handlers_fail", "error", "keeps failing", detail, runner, "error")
    elif count := max(_sum_growth(recent, lambda its: its.given_up), _sum_growth(recent, lambda its: its.dead_letters)):
        detail = f"On {runner.host}, {count:,} were skipped or became dead letters within a minute.{{}}"
        yield Problem("records_given_up", "warning", "gives records up", detail, runner, "error")


def _find_outage(past: Sequence[RunnerStatus], recent: Sequence[Figures]) -> Iterator[Problem]:
    """A relay or ``run_consumer`` ends after a minute of outage, and its successor counts from zero."""
    runner = past[-1]
    restarts = {sum(its.restarts for its in each.instances) for each in past if each.at_ms > runner.at_ms - STAYED_MS}
    outage_s = max(figures.outage_s for figures in recent) if recent[-1].outage_s or len(restarts) > 1 else 0
    if outage_s >= OUTAGE_S:
        detail = f"On {runner.host}, it has retried for {format_age(1000 * outage_s)}.{{}} "
        detail += "If that is an outage, the program goes on afterwards, and needs no restart."
        yield Problem("handlers_fail", "error", "keeps failing", detail, runner, "error")


def _count_calls(recent: Sequence[tuple[int, Figures]], end_ms: int) -> tuple[float, float]:
    """The failures and the records of the period with this end."""
    failed = records = 0.0
    for (old_ms, old), (at_ms, new) in pairwise(recent):
        if end_ms - PERIOD_MS < at_ms <= end_ms:
            failed += max(0, new.failed - old.failed)
            records += (new.in_per_s or new.out_per_s) * (at_ms - old_ms) / 1000
    return failed, records


def _sum_growth(recent: Sequence[tuple[int, Figures]], count: Callable[[Figures], int]) -> int:
    return sum(max(0, count(new) - count(old)) for (_, old), (_, new) in pairwise(recent))


def _find_waiting_work(runner: RunnerStatus) -> Iterator[Problem]:
    figures = _sum_figures(runner)
    if (overdue_s := figures.overdue_s or 0) >= LATER_S:
        detail = f"On {runner.host}, a postponed record has waited {format_age(1000 * overdue_s)} beyond its delay.{{}}"
        yield Problem("handlers_fail", "warning", "keeps postponing records", detail, runner, "error")
    if figures.outbox_s >= OUTBOX_S:
        detail = f"The oldest has waited for {format_age(1000 * figures.outbox_s)} at the relay on {runner.host}.{{}}"
        yield Problem("outbox_waits", "error", "has events that wait in its outbox", detail, runner, "error")
    if figures.job_s >= JOB_S:
        detail = f"On {runner.host}, a job has run for {format_age(1000 * figures.job_s)}, far longer than any before. "
        detail += "Give the handler's calls a timeout, or lower job_timeout_ms."
        yield Problem("job_hangs", "warning", "has a job that may hang", detail, runner)


def _quote(text: str) -> str:
    """A runner's words must not take the error's place."""
    return text.replace("{}", "{ }")
