"""One attempt of a handler at a job, for ``Queue.run`` of both clients. Consumers share the checks."""

from __future__ import annotations

import contextlib
import inspect
import logging
from collections.abc import Callable, Iterator
from typing import Any

from logeion.wire.errors import ConfigError

from ..consumer.failure_log import FailureLog
from ..errors import ArgumentError, HandlerNotRunError
from .django_connections import DjangoScope
from .jobs import Job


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
def log_failed_jobs(group: str) -> Iterator[FailureLog]:
    """The log for one call of ``run``."""
    failures = FailureLog(logging.ERROR, f"jobs of queue {group!r} have failed")
    try:
        yield failures
    finally:
        failures.flush()


@contextlib.contextmanager
def guard_job_attempt(group: str, job: Job[Any, Any], django: DjangoScope, failures: FailureLog) -> Iterator[None]:
    """Like ``with job:``, but the handler's exception is logged instead of raised."""
    try:
        with django, job:
            yield
    except HandlerNotRunError:
        raise
    except Exception as error:
        failures.add(f"queue {group!r}: {job!r} has failed", error)
