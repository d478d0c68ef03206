"""The part of a program that counts."""

import contextlib
import time
from collections.abc import Iterator


@contextlib.contextmanager
def timed() -> Iterator[None]:
    """Prints the CPU seconds that all threads have taken during the block."""
    began = time.process_time()
    yield
    print(time.process_time() - began, flush=True)
