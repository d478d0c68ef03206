"""Replaces the ``print`` of the README's service by a call to a database that is down at times, and refuses bad orders.

The files ``down`` and ``mended`` in the working directory steer it. Each call is a line in the file of its process.
"""

from __future__ import annotations

import os
import re
import time
from pathlib import Path

CALL_S = 0.01
_calls = os.open(f"calls-{os.getpid()}", os.O_WRONLY | os.O_CREAT | os.O_APPEND)


def bill(*words: object, **_: object) -> None:
    ((quality, number),) = re.findall(r"billed (good|bad)-(\d+)", " ".join(map(str, words)))
    time.sleep(CALL_S)
    error: Exception | None = None
    if Path("down").exists():
        error = ConnectionRefusedError("the database is down")
    elif quality == "bad" and not Path("mended").exists():
        error = ValueError(f"order {number} has no price")
    os.write(_calls, f"{time.monotonic()} {number} {int(error is None)}\n".encode())
    if error is not None:
        raise error
