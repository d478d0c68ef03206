"""Splits bytes into lines that end in LF or CR LF. Pure."""

from __future__ import annotations

import re

from logeion.transcoding import UnreadableError

# The longest line. The project's own readers accept no more at once.
LINE_BYTES_MAX = 256 * 1024 * 1024
# A longer first line is not tested for indented JSON.
LOOKED_AT = 1024
# A line that opens an object or a list, and leaves it open.
_OPEN_JSON = re.compile(rb'\s*(?:[\[{][\[{\s]*|(?:\[\s*)?\{\s*"[^"]*"\s*:.*[,\[{]\s*)')


class Lines:
    """The lines of one text: call ``feed`` with each piece, then ``flush``.

    ``blank_end`` says whether the last line was empty.
    """

    def __init__(self, line_bytes_max: int = LINE_BYTES_MAX) -> None:
        self.blank_end: bool = False
        self.carriage_returns: bool = False  # the text is one line with carriage returns inside
        self._max = line_bytes_max
        self._pieces: list[bytes] = []  # of the unfinished line
        self._held = 0
        self._any = False

    @property
    def has_partial_line(self) -> bool:
        """Whether there is an unfinished line."""
        return bool(self._pieces)

    def flush(self) -> list[bytes]:
        """The last line, if it has no line end."""
        if not self._pieces:
            return []
        last, self._pieces = b"".join(self._pieces), []
        self.blank_end = False
        self.carriage_returns = not self._any and b"\r" in last.rstrip(b"\r")
        return [last]

    def feed(self, data: bytes) -> list[bytes]:
        """The lines that ``data`` completes, without their line ends. Raises UnreadableError."""
        end = data.rfind(b"\n")
        if end < 0:
            self._buffer_partial_line(data)
            return []
        whole = b"".join((*self._pieces, data[:end]))
        self._pieces, self._held, self._any = [], 0, True
        self._buffer_partial_line(data[end + 1 :])
        if b"\r" in whole or whole.endswith(b"\r"):
            whole = whole.replace(b"\r\n", b"\n")
            whole = whole.removesuffix(b"\r")
        lines = whole.split(b"\n")
        self.blank_end = not lines[-1]
        return lines

    def _buffer_partial_line(self, data: bytes) -> None:
        if not data:
            return
        self._held += len(data)
        if self._held > self._max:
            raise UnreadableError(f"a line is longer than {self._max // 2**20} MiB", "end the lines with LF or CR LF")
        self._pieces.append(data)


def begins_indented_json(first_line: bytes) -> bool:
    """Whether this line begins a JSON value that goes on in the next line."""
    return len(first_line) <= LOOKED_AT and _OPEN_JSON.fullmatch(first_line) is not None


# The escapes for characters that are hard to type, in options such as -K.
ESCAPES = {"t": b"\t", "n": b"\n", "r": b"\r", "0": b"\0", "\\": b"\\"}


def unescape_separator(text: str) -> bytes:
    """The bytes of a text with escapes: ``\\t`` is a tab, ``\\x1f`` a byte, ``\\\\`` a backslash."""
    found = bytearray()
    at = 0
    while at < len(text):
        following = text[at + 1 : at + 2]
        if text[at] == "\\" and following in ESCAPES and following:
            found += ESCAPES[following]
            at += 2
        elif text[at] == "\\" and following == "x" and _is_hex_byte(text[at + 2 : at + 4]):
            found.append(int(text[at + 2 : at + 4], 16))
            at += 4
        else:
            found += text[at].encode("utf-8", "surrogateescape")
            at += 1
    return bytes(found)


def _is_hex_byte(text: str) -> bool:
    return len(text) == 2 and all(letter in "0123456789abcdefABCDEF" for letter in text)
