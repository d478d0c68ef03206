"""The newest log lines of a process, by actor, for ``logeion actor log``."""

from __future__ import annotations

import logging
import re
import threading
from collections.abc import Callable

import msgspec

from logeion.admin_api.steering import Line

from ...messages import ErrorLogged
from ..loop.actor_loop import current_actor
from .recent import Recent

LINES_MAX, TEXT_MAX, SUMMARY_MAX = 1_000, 4_000, 300
# The text of an exception may quote bytes of a record or of a key. The quote may be truncated.
_BYTES = re.compile(r"""(?<![\w'"./-])b(?:'(?:[^'\\\n]|\\.)*'?|"(?:[^"\\\n]|\\.)*"?)""")
_PACKS = msgspec.msgpack.Decoder(list[tuple[int, tuple[str, Line]]])


def redact_bytes(text: str) -> str:
    """The text with each literal of bytes replaced."""
    return _BYTES.sub("<bytes>", text)


class RecentLog(logging.Handler):
    """Made in the thread of the event loop. ``on_error`` gets the errors that are logged in that thread."""

    def __init__(self, process: str, on_error: Callable[[ErrorLogged], None]) -> None:
        super().__init__()
        self._process = process
        self._on_error = on_error
        self._thread = threading.get_ident()
        self._lines: Recent[tuple[str, Line]] = Recent(LINES_MAX, _PACKS)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            text = redact_bytes(self.format(record))
        except TypeError, ValueError:
            return  # a faulty log call must not end its actor
        if len(text) > TEXT_MAX:
            text = f"{text[: TEXT_MAX // 2]} … {text[-TEXT_MAX // 2 :]}"
        text = text.encode(errors="backslashreplace").decode()
        running = current_actor()
        actor = self._process if running is None else running.actor
        line = Line(int(record.created * 1e6), record.levelname.lower(), text)
        self._lines.add(line.at_us, (actor, line))
        if record.levelno >= logging.ERROR and record.thread == self._thread:
            summary = text.rpartition("\n")[2].removeprefix(f"actor ends actor={actor} error=")
            self._on_error(ErrorLogged(actor=actor, summary=summary[:SUMMARY_MAX], line=line))

    def lines_for_actor(self, actor: str, after_us: int) -> list[Line]:
        """The newer lines that this actor has logged, and the lines of the process that name the actor."""
        named = re.compile(rf"(?:^|[ =]){re.escape(actor)}(?:$|[\s:,])")
        assert self.lock is not None
        with self.lock:
            lines = self._lines.items_since(after_us + 1)
        return [
            line
            for speaker, line in lines
            if speaker == actor or (speaker == self._process and named.search(line.text))
        ]
