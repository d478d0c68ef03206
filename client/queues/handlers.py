"""One attempt of a handler at a job, for ``Queue.run`` of both clients. Consumers share the checks."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
from collections.abc import Callable, Iterator
from typing import Any

from logeion.wire.errors import ConfigError

from .. import clock
from ..consumer.failure_log import FailureLog
from ..errors import ArgumentError, HandlerNotRunError
from ..handler_context import own_app_context
from .django_connections import DjangoScope
from .failed_jobs import FailedJobs
from .jobs import Job

COUNT_CHECK_S = 2.0


def check_handler(handler: Callable[..., object], *, may_await: bool, owner: str = "queue") -> None:
    """Raises ConfigError for what can handle no job, before it costs any job an attempt."""
    try:
        with contextlib.suppress(ValueError):  # some built-in functions have no signature
            inspect.signature(handler, follow_wrapped=False).bind(None)
    except TypeError as error:
        item = "job" if owner == "queue" else "record"
        raise ArgumentError(f"run(): handler must be a function that takes one {item}: {error}") from None
    if inspect.iscoroutinefunction(handler) and not may_await:
        raise ConfigError(f"an async handler needs the {owner} of logeion.aio")


def check_handler_result(result: object, owner: str = "queue") -> None:
    """Raises ConfigError if the handler has returned its work undone. That job must not be accepted."""
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise HandlerNotRunError(
            f"the handler has returned {result!r} without running it: a handler must not yield, "
            f"and an async handler needs the {owner} of logeion.aio"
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
    except Exception as error:
        failures.add(f"queue {group!r}: {job!r} has failed", error)
