"""For tests that send SIGINT to pytest's own process."""

from __future__ import annotations

import contextlib
import gc
from collections.abc import Iterator

import pytest


@contextlib.contextmanager
def raises_keyboard_interrupt() -> Iterator[None]:
    """Expects a KeyboardInterrupt from a signal. The garbage collector is off meanwhile.

    Python ignores an exception in a finalizer or in a callback of the collector, and Hypothesis installs such a
    callback. A signal that is handled there would be lost, and the test would hang.
    """
    gc.disable()
    try:
        with pytest.raises(KeyboardInterrupt):
            yield
    finally:
        gc.enable()
