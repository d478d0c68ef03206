"""Joins the JSON objects that stand on several lines, as rpk and jq indent them. Pure."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from logeion.cli.records.lines import LINE_BYTES_MAX
from logeion.transcoding import UnreadableError


class Objects:
    """Such an object begins with the line ``{`` and ends with the line ``}``.

    Its last line becomes the whole object, and its other lines become empty. So all lines keep their numbers.
    """

    def __init__(self, bytes_max: int = LINE_BYTES_MAX) -> None:
        self._max = bytes_max
        self._open = bytearray()

    @property
    def has_partial_object(self) -> bool:
        """Whether an object lacks its end."""
        return bool(self._open)

    def join_multiline_objects(self, lines: list[bytes]) -> list[bytes]:
        """As many lines as were given. Raises UnreadableError."""
        if not self._open and b"{" not in lines:
            return lines
        return [self._add_line_to_open_object(line) if self._open or line == b"{" else line for line in lines]

    def flush_incomplete_object(self) -> list[bytes]:
        """The object that lacks its end, if there is one."""
        rest, self._open = bytes(self._open), bytearray()
        return [rest] if rest else []

    def _add_line_to_open_object(self, line: bytes) -> bytes:
        if len(self._open) + len(line) > self._max:
            self._open = bytearray()
            raise UnreadableError(f"an object is longer than {self._max // 2**20} MiB", "end it with the line }")
        self._open += line + b"\n"
        if line.rstrip() != b"}":
            return b""
        [whole] = self.flush_incomplete_object()
        with suppress(ValueError, RecursionError):  # the reader of the line says what is wrong
            return msgspec.json.format(whole, indent=-1)
        return whole
