"""Replaces the ``print`` of the README's service by a call to a provider that is down at times, and refuses bad orders.

The files ``down-N``, ``later-N`` and ``mended`` in the working directory steer it; N is a provider. With ``later-N``
the handler knows that the provider is down. Each call is a line in the file of its process.
"""

from __future__ import annotations

import os
import re
import time
from pathlib import Path

import logeion

CALL_S, LATER_S = 0.01, 2.0
_calls = os.open(f"calls-{os.getpid()}", os.O_WRONLY | os.O_CREAT | os.O_APPEND)


def bill(*words: object, **_: object) -> None:
    ((quality, provider, number),) = re.findall(r"billed (good|bad)-(\d+)-(\d+)", " ".join(map(str, words)))
    time.sleep(CALL_S)
    error: Exception | None = None
    if Path(f"down-{provider}").exists():
        error = ConnectionRefusedError(f"provider {provider} is down")
    elif Path(f"later-{provider}").exists():
        error = logeion.RetryLaterError(f"provider {provider} is down", after=LATER_S)
    elif quality == "bad" and not Path("mended").exists():
        error = ValueError(f"order {number} has no price")
    os.write(_calls, f"{time.monotonic()} {number} {int(error is None)}\n".encode())
    if error is not None:
        raise error
