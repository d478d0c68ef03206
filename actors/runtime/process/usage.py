"""What this process has used, for the metrics."""

from __future__ import annotations

import os
import resource

from ...messages import Usage

# The unit in which Linux counts a process's reads and writes of the disk.
BLOCK = 512


def process_usage() -> Usage:
    """The metrics of this process since its start."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    try:
        # Since Linux 6.2 the size of this directory is the number of its entries.
        files = os.stat("/dev/fd").st_size or len(os.listdir("/dev/fd"))
    except OSError:
        # The listing needs a descriptor too.
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return Usage(os.getpid(), used.ru_utime + used.ru_stime, used.ru_inblock * BLOCK, used.ru_oublock * BLOCK, files)
