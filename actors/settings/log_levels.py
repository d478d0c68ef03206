"""The log levels of a node's processes: the configured level, and over it the levels that are set while the node runs.

Loggers have Python's names, and a level that is set on one holds for all below it. Levels are Kafka's words.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from ..kinds import KINDS

ROOT = "root"
LOGGERS = (ROOT, *sorted({kind.logger for kind in KINDS.values()}))
LEVELS = {
    "FATAL": logging.CRITICAL,
    "ERROR": logging.ERROR,
    "WARN": logging.WARNING,
    "INFO": logging.INFO,
    "DEBUG": logging.DEBUG,
    "TRACE": logging.DEBUG // 2,
}


def effective_levels(configured: str, overrides: Mapping[str, str]) -> dict[str, str]:
    """The level of each logger. ``configured`` is the setting ``log.level``; ``overrides`` were set at run time."""
    root = overrides.get(ROOT, {"warning": "WARN"}.get(configured, configured.upper()))
    return {name: overrides.get(name, root) for name in LOGGERS}


def apply_levels(configured: str, overrides: Mapping[str, str]) -> None:
    """Set these levels on the loggers of this process."""
    for name, level in effective_levels(configured, overrides).items():
        logging.getLogger(None if name == ROOT else name).setLevel(LEVELS.get(level, logging.INFO))
