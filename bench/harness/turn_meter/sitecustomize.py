"""With this folder in PYTHONPATH, each process notes the long turns of its event loop in the file $TURNS_FILE.

A line has the turn's end by the monotonic clock, the pid, the CPU milliseconds, and those of the garbage collector.
"""

import asyncio
import gc
import os
import time
from collections.abc import Callable
from functools import partial

LONG_S = 0.005
run_forever = asyncio.BaseEventLoop.run_forever
collecting_s = collection_began = 0.0


def collecting(phase: str, _: object) -> None:
    global collecting_s, collection_began
    if phase == "start":
        collection_began = time.thread_time()
    else:
        collecting_s += time.thread_time() - collection_began


def measured(turn: Callable[[], None]) -> None:
    began, collected = time.thread_time(), collecting_s
    turn()
    if (took := time.thread_time() - began) > LONG_S:
        with open(os.environ["TURNS_FILE"], "a") as file:
            file.write(f"{time.monotonic()} {os.getpid()} {took * 1000} {(collecting_s - collected) * 1000}\n")


def run_measured(loop: asyncio.BaseEventLoop) -> None:
    if not isinstance(loop._run_once, partial):
        loop._run_once = partial(measured, loop._run_once)
    run_forever(loop)


gc.callbacks.append(collecting)
asyncio.BaseEventLoop.run_forever = run_measured
