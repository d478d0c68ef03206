"""The trace of one actor: a line for each message, without secrets and without the contents of records.

A line shows numbers, and only those texts whose fields are listed here. So a new kind of message reveals nothing.
"""

from __future__ import annotations

import time
from collections import deque

import msgspec

from logeion.admin_api.steering import Line
from logeion.wire.errors import ERRORS

SHOWN_TEXTS = frozenset(("actor", "group", "how", "kind", "member_id", "state", "topic", "transactional_id"))
TEXT_MAX, ITEMS_MAX, DEPTH_MAX = 80, 5, 2
# A busy actor has more messages than a person can read, and each line costs the actor time.
LINES_PER_S = 500


def summarize_message(message: msgspec.Struct, depth: int = 0) -> str:
    """The name of the message, and the fields that may be shown."""
    shown = ((name, _format_field(name, getattr(message, name), depth)) for name in message.__struct_fields__)
    fields = " ".join(f"{name}={text}" for name, text in shown if text)
    return f"{type(message).__name__}({fields})" if depth else f"{type(message).__name__} {fields}".rstrip()


def _format_field(name: str, value: object, depth: int) -> str:
    match value:
        case int() if name == "code" and value and value in ERRORS:
            return ERRORS[value].name
        case int() | float():
            return str(round(value, 3) if isinstance(value, float) else value)
        case str() if name in SHOWN_TEXTS:
            return value[:TEXT_MAX]
        case msgspec.Struct() if depth < DEPTH_MAX:
            return summarize_message(value, depth + 1)
        case list() if 0 < len(value) <= ITEMS_MAX and all(type(item) is int for item in value):
            return f"[{','.join(map(str, value))}]"
        case list() | tuple() | dict() if value:
            return f"<{len(value)}>"
        case _:
            return ""


class Trace:
    """The newest lines. Messages beyond LINES_PER_S are only counted."""

    def __init__(self) -> None:
        self._lines: deque[Line] = deque(maxlen=4 * LINES_PER_S)
        self._second = self._count = self._last_us = 0

    def record_message(self, kind: str, peer: str, request: int, message: msgspec.Struct | str, size: int) -> None:
        """Note a message with ``size`` bytes of payload. ``request`` pairs a request with its answer; 0 for neither."""
        self._roll_rate_window()
        self._count += 1
        if self._count <= LINES_PER_S:
            text = message if isinstance(message, str) else summarize_message(message)
            self._append_line(
                kind, (f"#{request} " if request else "") + text + (f" +{size} bytes" if size else ""), peer
            )

    def lines_after(self, at_us: int) -> list[Line]:
        """The lines that are newer than this time."""
        self._roll_rate_window()
        return [line for line in self._lines if line.at_us > at_us]

    def _roll_rate_window(self) -> None:
        second = int(time.monotonic())
        if second != self._second:
            if self._count > LINES_PER_S:
                self._append_line("note", f"{self._count - LINES_PER_S} more messages of this second are not shown", "")
            self._second, self._count = second, 0

    def _append_line(self, kind: str, text: str, peer: str) -> None:
        # Readers go on after a time, so no two lines have the same time.
        self._last_us = max(self._last_us + 1, time.time_ns() // 1000)
        self._lines.append(Line(self._last_us, kind, text, peer))
