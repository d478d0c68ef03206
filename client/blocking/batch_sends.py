"""The sends of handlers whose records are committed together, as in ``run_consumer`` and in processors."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator

from ..work import Work, works
from .waiting import wait_interruptibly


@contextlib.contextmanager
def with_its_sends() -> Iterator[None]:
    """A block that ends once its sends have succeeded. It raises the error of one that it has not looked at."""
    work = Work()
    token = works.set((work,))
    try:
        yield
        work.is_open = False
        if work.pending:
            sent = threading.Event()
            work.when_sent(sent.set)
            work.hurry()
            wait_interruptibly(sent.wait, None)
        if (error := work.take_error()) is not None:
            raise error
    finally:
        work.dismiss()
        works.reset(token)
