"""A checker: a child process of the registry that runs one job at a time. It ends when its input does.

Input and output are frames: a length of four bytes, and a pickle of a job or of its result. The kernel ends the process
when a job has used up its CPU time, also inside a library's compiled code.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import resource
import signal
import sys

from logeion import host
from logeion.schemas import SchemaError, SchemaLimitError

CPU_S = 5.0
MEMORY_BYTES = 1024 * 1024 * 1024
# The actors that serve clients get the CPU first.
NICE = 5


def encode_frame(item: object) -> bytes:
    data = pickle.dumps(item)
    return len(data).to_bytes(4) + data


def serve_jobs(title: str) -> None:
    host.set_process_title(title)
    os.nice(NICE)
    # A lower limit may be in force already.
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    jobs, results = sys.stdin.buffer, sys.stdout.buffer
    while size := int.from_bytes(jobs.read(4)):
        job = pickle.loads(jobs.read(size))
        signal.setitimer(signal.ITIMER_PROF, CPU_S)
        try:
            result = job.run()
        except SchemaError as error:
            result = error
        except MemoryError:
            result = SchemaLimitError(f"the work on the schema needs more than {MEMORY_BYTES >> 20} MiB of memory")
        signal.setitimer(signal.ITIMER_PROF, 0)
        results.write(encode_frame(result))
        results.flush()


if __name__ == "__main__":
    # The registry may end in the middle of a frame. Then this process has nothing to report.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    with contextlib.suppress(ConnectionError, EOFError, pickle.UnpicklingError):
        serve_jobs(sys.argv[1])
