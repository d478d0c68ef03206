"""With this folder in PYTHONPATH, each process notes the long turns of its event loop in the file $TURNS_FILE.

A line has the turn's end by the monotonic clock, the pid, the CPU milliseconds, and those of the garbage collector.
"""

import asyncio
import gc
import os
import time

LONG_S = 0.005
run_once = asyncio.BaseEventLoop._run_once
collecting_s = 0.0


def collecting(phase: str, _: object) -> None:
    global collecting_s
    collecting_s += time.thread_time() * (1 if phase == "stop" else -1)


def measured(loop: asyncio.BaseEventLoop) -> None:
    began, collected = time.thread_time(), collecting_s
    run_once(loop)
    if (took := time.thread_time() - began) > LONG_S:
        with open(os.environ["TURNS_FILE"], "a") as file:
            file.write(f"{time.monotonic()} {os.getpid()} {took * 1000} {(collecting_s - collected) * 1000}\n")


gc.callbacks.append(collecting)
asyncio.BaseEventLoop._run_once = measured
