"""Tells the fixtures of one test run which fixed ports the others have, also in other workers of xdist."""

from __future__ import annotations

import contextlib
import fcntl
import os
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path

_RUN = os.environ.get("PYTEST_XDIST_TESTRUNUID") or uuid.uuid4().hex


@contextlib.contextmanager
def claim_port(port: int) -> Iterator[None]:
    """A block in which the caller has this port. Raises BlockingIOError if another fixture of the run has it."""
    path, owner = Path(tempfile.gettempdir(), f"logeion-{_RUN}-port-{port}"), os.getpid()
    while True:
        with path.open("ab") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not os.fstat(file.fileno()).st_nlink:
                continue  # its last holder has deleted this file meanwhile
            try:
                yield
            finally:
                if os.getpid() == owner:  # a forked child leaves the claim to its parent
                    path.unlink(missing_ok=True)
            return
