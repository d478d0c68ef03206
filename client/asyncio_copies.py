"""Repairs an asyncio that was imported twice, as under ``ddtrace-run`` where gevent is installed.

The tasks and futures of Python 3.11 then raise the errors of the first copy. No ``except`` names those, also not in
asyncio itself, so each timeout ends in a bare CancelledError.
"""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any


def adopt_errors_of_futures() -> None:
    """Makes asyncio's names stand for the classes that its futures raise. With one copy, they do already."""
    loop: Any = SimpleNamespace(get_debug=bool)  # all that a future without callbacks asks of its loop
    pending: asyncio.Future[None] = asyncio.Future(loop=loop)
    cancelled: asyncio.Future[None] = asyncio.Future(loop=loop)
    cancelled.cancel()
    for name, future in (("InvalidStateError", pending), ("CancelledError", cancelled)):
        try:
            future.result()
        except BaseException as error:
            if type(error).__name__ != name:
                raise
            setattr(asyncio, name, type(error))
            setattr(asyncio.exceptions, name, type(error))
