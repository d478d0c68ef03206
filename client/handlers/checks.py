"""Refuses a handler whose call would not do its work, for groups and queues."""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Callable
from types import AsyncGeneratorType, CoroutineType, GeneratorType

from logeion.wire.errors import ConfigError

from ..errors import ArgumentError, HandlerNotRunError

_UNDONE = (CoroutineType, GeneratorType, AsyncGeneratorType)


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
    if isinstance(result, _UNDONE):
        raise HandlerNotRunError(
            f"the handler has returned {result!r} without running it: a handler must not yield, "
            f"and an async handler needs the {owner} of logeion.aio"
        )
