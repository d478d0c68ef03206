"""Imports that a fork must be able to wait for. See ARCHITECTURE.md#late-imports."""

from __future__ import annotations

import contextlib


def import_for_lookups() -> None:
    """Imports what asyncio would import to look up a name, where a fork would not wait for it.

    Call it only to connect. Executors that are imported before gevent's patches deadlock up to gevent 26.7.
    """
    with contextlib.suppress(RuntimeError):  # the interpreter is exiting
        import concurrent.futures.thread  # noqa: F401
    import encodings.idna  # noqa: F401
