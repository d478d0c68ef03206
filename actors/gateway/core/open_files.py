"""How a Gateway divides its limit on open files, so that no use can take the files of another."""

from __future__ import annotations

import resource
from typing import NamedTuple

# The most segments and indexes that are kept open.
LOG_FILES = 256
# Files for the process itself: its listeners, its log, and its lanes to other processes.
OWN_FILES = 64


class FileShares(NamedTuple):
    """The process's ``limit``, and the most client connections, leaders' state files and log files within it."""

    limit: int
    connections: int
    states: int
    logs: int


def open_file_budget() -> FileShares:
    """The shares of the present limit. The 16,384 files that ``doctor`` asks for allow 10,000 connections."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return FileShares(limit, max(limit * 5 // 8 - OWN_FILES, limit // 4), limit // 4, min(LOG_FILES, limit // 16))
