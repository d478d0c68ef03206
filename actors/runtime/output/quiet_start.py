"""Hides the routine log lines of a cluster's start, in this process and in all that are forked from it later."""

from __future__ import annotations

import logging
import mmap

# One byte that the forks share: 1 while lines are hidden.
_flag: mmap.mmap | None = None


def hide_routine_logs() -> None:
    global _flag
    _flag = mmap.mmap(-1, 1)
    _flag[0] = 1


def show_routine_logs() -> None:
    if _flag is not None:
        _flag[0] = 0


def should_show_record(record: logging.LogRecord) -> bool:
    return record.levelno >= logging.WARNING or _flag is None or not _flag[0]
