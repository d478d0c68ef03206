"""The log levels of a node's processes: the configured level, and over it the levels that are set while the node runs.

Loggers have Python's names, and a level that is set on one holds for all below it. Levels are Kafka's words.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

ROOT = "root"
LOGGERS = (
    ROOT,
    *(
        f"logeion.actors.{part}"
        for part in ("controller", "coordinator", "gateway", "node", "partition", "replica", "supervisor")
    ),
)
LEVELS = {
    "FATAL": logging.CRITICAL,
    "ERROR": logging.ERROR,
    "WARN": logging.WARNING,
    "INFO": logging.INFO,
    "DEBUG": logging.DEBUG,
    "TRACE": logging.DEBUG // 2,
}


def effective(configured: str, told: Mapping[str, str]) -> dict[str, str]:
    """The level of each logger. ``configured`` is the node's setting ``log.level``, ``told`` was set while it runs."""
    root = told.get(ROOT, {"warning": "WARN"}.get(configured, configured.upper()))
    return {name: told.get(name, root) for name in LOGGERS}


def put(configured: str, told: Mapping[str, str]) -> None:
    """Set these levels on the loggers of this process."""
    for name, level in effective(configured, told).items():
        logging.getLogger(None if name == ROOT else name).setLevel(LEVELS.get(level, logging.INFO))
