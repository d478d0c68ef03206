"""Spares a command's process the garbage collections that would only visit its modules."""

from __future__ import annotations

import gc

# More objects than the imports of a command make.
FIRST_COLLECTION_AT = 100_000

has_user_code: bool = False
"""Whether the process has imported a module of the user's program."""


def put_off_first_collection() -> None:
    """Later collections come as usual."""
    usual = gc.get_threshold()

    def restore_threshold(phase: str, info: dict[str, int]) -> None:
        gc.callbacks.remove(restore_threshold)  # a later call could swallow Ctrl-C
        if gc.get_threshold()[0] == FIRST_COLLECTION_AT:  # else a node has set its own
            gc.set_threshold(*usual)

    gc.callbacks.append(restore_threshold)
    gc.set_threshold(FIRST_COLLECTION_AT)


def skip_last_collections() -> None:
    """Call it just before the exit. Our code closes what it opens, but the user's may count on ``__del__``."""
    if not has_user_code:
        gc.freeze()
