"""Ends the processes of an instance by their mark, also those that have left its process group and their parent.

The guard of a dead Keeper runs this module as a program, with the mark as its argument.
"""

from __future__ import annotations

import os
import signal
import sys
import time

from logeion import host

END_S = 5.0


def end_marked(marks: range) -> None:
    """SIGKILL for each process with one of these marks and for all below it, until none is left that may be killed."""
    deadline = time.monotonic() + END_S
    refused: set[int] = set()
    while (found := host.living(host.marked(marks)) - refused) and time.monotonic() < deadline:
        for pid in host.descendants(found):
            try:
                os.kill(pid, signal.SIGKILL)
            except OSError:
                refused.add(pid)
        time.sleep(0.002)


def end_instance(mark: int) -> None:
    """``end_marked`` for one mark."""
    end_marked(range(mark, mark + 1))


if __name__ == "__main__":
    end_instance(int(sys.argv[1]))
