"""One attempt of a handler at a job, for ``Queue.run`` of both clients."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shlex
from collections.abc import Iterator
from typing import Any

from .. import clock
from ..errors import HandlerNotRunError, RejectError, RetryLaterError
from ..handlers.context import own_app_context
from ..handlers.django_connections import DjangoScope
from ..handlers.failure_log import FailureLog
from .failed_jobs import FailedJobs
from .jobs import Job

COUNT_CHECK_S = 2.0


def _format_advice(group: str) -> str:
    name = shlex.quote(group)
    return (
        f"queue {group!r} retries a job until its attempts run out, on Logeion by default 60 in five to eight hours. "
        f"`logeion queue config {name}` shows the limit, and `logeion queue letters {name}` the jobs that were given up"
    )


@contextlib.contextmanager
def log_failed_jobs(group: str, loop: asyncio.AbstractEventLoop) -> Iterator[FailureLog]:
    """The log for one call of ``run``. A timer on the queue's ``loop`` logs the count, also if no more jobs fail."""
    failures = FailureLog(logging.ERROR, f"jobs of queue {group!r} have failed")
    is_running = True

    def log_count_if_due() -> None:
        if is_running:
            failures.flush(clock.now())
            clock.call_later(COUNT_CHECK_S, log_count_if_due)

    loop.call_soon_threadsafe(log_count_if_due)
    try:
        yield failures
    finally:
        is_running = False
        failures.flush()


@contextlib.contextmanager
def guard_job_attempt(
    group: str, job: Job[Any, Any], django: DjangoScope, failures: FailureLog, failed: FailedJobs
) -> Iterator[None]:
    """Like ``with job:``, but the handler's exception is logged instead of raised."""
    try:
        with failed.watch_attempt((job.topic, job.partition, job.offset)), django, job, own_app_context():
            yield
    except HandlerNotRunError:
        raise
    except RetryLaterError:
        pass  # the job is postponed, and has not failed
    except Exception as error:
        advice = "" if isinstance(error, RejectError) else _format_advice(group)  # a rejected job has no retry
        failures.add(f"queue {group!r}: {job!r} has failed", error, advice=advice)
