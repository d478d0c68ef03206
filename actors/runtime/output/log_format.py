"""Sets up the logging of a process, and formats its lines as text or JSON."""

from __future__ import annotations

import logging
import sys
from typing import TYPE_CHECKING, Any

from ..loop.actor_loop import current_actor
from . import quiet_start
from .stdio import Outlet, format_dropped_notice

if TYPE_CHECKING:
    from ...settings.sections import LogSection

# Saved at import, before Thespian replaces them in the processes that it forks.
_root, _manager = logging.root, logging.Logger.manager


def set_up_logging(section: LogSection, actor: str) -> None:
    """Write log lines straight to standard error, without Thespian's logger, its queue and its 0.2 ms a line."""
    # Thespian has put its forwarder in the root's place; the loggers of our modules hang below the original one.
    logging.root = logging.Logger.root = _root
    logging.Logger.manager = _manager
    _root.setLevel(section.level.upper())
    for old in list(_root.handlers):
        _root.removeHandler(old)
    handler = _Handler(sys.stderr)
    form = make_formatter(section.format, actor)
    handler.setFormatter(form)
    handler.addFilter(quiet_start.should_show_record)
    _root.addHandler(handler)
    outlet = getattr(sys.stderr, "buffer", None)
    if isinstance(outlet, Outlet):
        outlet.note = lambda count: form.format(
            logging.LogRecord(
                "logeion.actors.runtime.thespian_traps",
                logging.WARNING,
                __file__,
                0,
                format_dropped_notice(count),
                None,
                None,
            )
        )


class _Handler(logging.StreamHandler):  # type: ignore[type-arg]
    """A handler that drops a line that cannot be written, without a further line or an error."""

    def handleError(self, record: logging.LogRecord) -> None:
        pass


def make_formatter(kind: str, actor: str) -> logging.Formatter:
    """One line an event: text for people, JSON for machines."""
    if kind == "json":
        return _JsonFormatter(actor)
    return _TextFormatter(actor)


def escape_unprintable(text: str) -> str:
    """Escape the characters of a peer's text that would end a line, control a terminal or truncate a C string."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


def _current_actor_name(process: str) -> str:
    """The actor whose code runs now, if this process has several."""
    running = current_actor()
    return process if running is None else running.actor


class _TextFormatter(logging.Formatter):
    def __init__(self, actor: str) -> None:
        super().__init__("%(asctime)s %(levelname)-7s ")
        self._actor = actor

    def formatMessage(self, record: logging.LogRecord) -> str:
        return super().formatMessage(record) + escape_unprintable(
            f"{_current_actor_name(self._actor)} {record.message}"
        )


class _JsonFormatter(logging.Formatter):
    def __init__(self, actor: str) -> None:
        super().__init__()
        self._actor = actor

    def format(self, record: logging.LogRecord) -> str:
        import msgspec

        line: dict[str, Any] = {
            "ts": round(record.created, 6),
            "level": record.levelname.lower(),
            "actor": _current_actor_name(self._actor),
            "logger": record.name,
            "event": record.getMessage(),
            **getattr(record, "structure", {}),
        }
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return msgspec.json.encode(line).decode()
