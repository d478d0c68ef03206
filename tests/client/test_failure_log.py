"""Which errors of handlers get a traceback, and when the others are counted."""

from __future__ import annotations

import logging
import subprocess
import sys

import pytest

from logeion.client.handlers.failure_log import GROUP_WIDTH, KINDS_MAX, NEW_ENTRIES_MAX, PERIOD_S, FailureLog
from logeion.client.queues.failed_jobs import FailedJobs
from logeion.client.queues.job_sends import QueueSends
from logeion.client.queues.locks import Lock, QueuePartition
from tests.client.test_run_rules import on_a_fake_clock, pass_time


def make_bug(number: int) -> Exception:
    """An error of a new class object, whose name depends on the number."""
    return type(f"Bug{number}", (Exception,), {})()


def count_tracebacks(caplog: pytest.LogCaptureFixture) -> int:
    return sum(bool(record.exc_info) for record in caplog.records)


@pytest.fixture
def failures() -> FailureLog:
    return FailureLog(logging.ERROR, "calls have failed")


def test_each_of_fifty_bugs_in_a_minute_gets_one_traceback(failures, caplog) -> None:
    for number in [*[0] * 30, *range(50), *range(50)]:
        failures.add("a call", make_bug(number))
    failures.flush()
    assert count_tracebacks(caplog) == 50 and caplog.messages[-1].startswith("71 more calls")


@pytest.mark.parametrize("link", ["__cause__", "__context__"])
def test_bugs_that_differ_only_in_their_cause_each_get_a_traceback(failures, caplog, link: str) -> None:
    for number in (0, 1, 0, 1):
        error, cause = OSError("the provider has failed"), make_bug(number)
        setattr(error, link, cause)
        cause.__context__ = error  # a cycle
        failures.add("a call", error)
    assert count_tracebacks(caplog) == 2


def test_each_bug_in_a_group_is_shown_once_whatever_its_company(failures, caplog) -> None:
    for numbers in ([0], [1], [0, 1], [1, 0, 0], *[[*[0] * GROUP_WIDTH, 2]] * 2):
        failures.add("a call", ExceptionGroup("tasks", [make_bug(number) for number in numbers]))
    assert count_tracebacks(caplog) == 3 and all(f"Bug{number}" in caplog.text for number in range(3))


def test_a_flood_of_kinds_is_counted_takes_bounded_memory_and_hides_no_later_bug(failures, caplog) -> None:
    per_period = NEW_ENTRIES_MAX + 1
    for period in range(25):
        caplog.clear()
        for number in range(per_period):
            failures.add("a call", make_bug(period * per_period + number))
        failures.flush()
        assert count_tracebacks(caplog) == NEW_ENTRIES_MAX and caplog.messages[-1].startswith("1 more")
    assert len(failures._traced) == KINDS_MAX
    failures.add("a call", make_bug(25 * per_period - 1))  # it was only counted
    assert caplog.records[-1].exc_info


@on_a_fake_clock
async def test_jobs_that_fail_by_their_sends_are_counted_without_a_further_failure(caplog) -> None:
    sends = QueueSends("mail", FailedJobs(is_kept=False))
    for offset in range(13):
        sends.on_job_failed(Lock(0, QueuePartition("id", 0, "jobs"), offset, offset), OSError("refused"))
    await pass_time(PERIOD_S + 1)
    assert caplog.messages[-1].startswith("3 more jobs of queue 'mail' have failed by their sends")


def test_the_count_comes_when_the_program_ends_without_a_flush() -> None:
    program = """
from logeion.client.handlers.failure_log import FailureLog
failures = FailureLog(40, "calls have failed")
for _ in range(13):
    failures.add("a call", OSError())
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert "3 more calls have failed" in ended.stderr
