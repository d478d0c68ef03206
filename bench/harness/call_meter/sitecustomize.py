"""With this folder in PYTHONPATH, each forked process counts the calls of Python functions in all its threads.

The counters are 64-bit numbers in the mapped file $CALLS_FOLDER/PID.counts, which others can read at any time. A line
of PID.names has the place of a counter, its file and its function. A generator counts each time that it goes on.
"""

import itertools
import mmap
import os
import sys
import threading
from types import CodeType, FrameType

FUNCTIONS_MAX = 1 << 15
# Never freed: the id of freed code would be used again, and a mapping would close a descriptor that is no longer its.
kept: list[CodeType | memoryview] = []


def begin() -> None:
    path = f"{os.environ['CALLS_FOLDER']}/{os.getpid()}"
    with open(f"{path}.counts", "w+b") as file:
        file.truncate(8 * FUNCTIONS_MAX)
        kept.append(counts := memoryview(mmap.mmap(file.fileno(), 0)).cast("Q"))
    places: dict[int, int] = {}
    free = itertools.count()

    def called(frame: FrameType, event: str, argument: object) -> None:
        code = frame.f_code
        if (place := places.get(id(code))) is None:
            place = places[id(code)] = next(free)
            kept.append(code)
            with open(f"{path}.names", "ab") as names:
                names.write(f"{place}\t{code.co_filename}\t{code.co_qualname}\n".encode())
        counts[place] += 1

    threading.settrace(called)
    sys.settrace(called)


os.register_at_fork(after_in_child=begin)
