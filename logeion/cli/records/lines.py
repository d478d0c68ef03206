"""Splits text into lines that end in LF or CR LF, with or without a byte-order mark. Pure.

Records are bytes, so text without a mark is not changed. UTF-16 and UTF-32 are converted to UTF-8: their line ends are
different bytes, and consumers could not know the encoding of a single record.
"""

from __future__ import annotations

import codecs
import re

from logeion.wire.error_base import Portable

# The little-endian mark of UTF-32 begins with that of UTF-16, so UTF-32 comes first.
MARKS = (
    (codecs.BOM_UTF32_LE, "UTF-32", "utf-32-le"),
    (codecs.BOM_UTF32_BE, "UTF-32", "utf-32-be"),
    (codecs.BOM_UTF16_LE, "UTF-16", "utf-16-le"),
    (codecs.BOM_UTF16_BE, "UTF-16", "utf-16-be"),
    (codecs.BOM_UTF8, "UTF-8", None),
)
# The longest line. The project's own readers accept no more at once.
LINE_BYTES_MAX = 256 * 1024 * 1024
# How many bytes are examined to recognise UTF-16 without a mark.
LOOKED_AT = 1024
# How files begin that have no lines, and what to do with them.
NOT_TEXT = (
    (rb"\x1f\x8b\x08", "compressed by gzip", "pipe it through zcat"),
    (rb"\x28\xb5\x2f\xfd", "compressed by zstd", "pipe it through zstdcat"),
    (rb"BZh[1-9]1AY", "compressed by bzip2", "pipe it through bzcat"),
    (rb"\xfd7zXZ\x00", "compressed by xz", "pipe it through xzcat"),
    (rb"PK\x03\x04", "a zip file or a spreadsheet", "unpack it, or save it as CSV"),
    (rb"PAR1\x15", "a Parquet file", "convert it to JSON lines or CSV"),
    (rb"Obj\x01", "an Avro file", "convert it to JSON lines or CSV"),
)
# A line that opens an object or a list, and leaves it open.
_OPEN_JSON = re.compile(rb'\s*(?:[\[{][\[{\s]*|(?:\[\s*)?\{\s*"[^"]*"\s*:.*[,\[{]\s*)')


class UnreadableError(Portable, ValueError):
    """The text has another encoding than its mark says, or a line is too long. ``hint`` says how to correct it."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


class Lines:
    """The lines of one text: call ``feed`` with each piece, then ``flush``. Both raise UnreadableError.

    ``encoding`` is the encoding that was converted to UTF-8 (None: no conversion). ``blank_end`` says whether the last
    line was empty.
    """

    def __init__(self, line_bytes_max: int = LINE_BYTES_MAX) -> None:
        self.encoding: str | None = None
        self.blank_end: bool = False
        self.carriage_returns: bool = False  # the text is one line with carriage returns inside
        self._max = line_bytes_max
        self._head: bytes | None = b""  # the first bytes; None once the encoding is known
        self._decoder: codecs.IncrementalDecoder | None = None
        self._pieces: list[bytes] = []  # of the unfinished line
        self._held = 0
        self._any = False

    @property
    def has_partial_line(self) -> bool:
        """Whether there is an unfinished line."""
        return bool(self._pieces or self._head)

    def feed(self, data: bytes) -> list[bytes]:
        """The lines that ``data`` completes, without their line ends."""
        if self._head is not None:
            data = self._head + data
            if any(len(data) < len(mark) and mark.startswith(data) for mark, _, _ in MARKS):
                self._head = data
                return []
            data = self._detect_encoding(data)
        return self._split_lines(self._transcode_to_utf8(data) if self._decoder is not None else data)

    def flush(self) -> list[bytes]:
        """The last line, if it has no line end."""
        head, self._head = self._head, None
        lines = self._split_lines(self._detect_encoding(head)) if head else []
        if self._decoder is not None:
            lines += self._split_lines(self._transcode_to_utf8(b"", final=True))
        if self._pieces:
            last = b"".join(self._pieces)
            self.blank_end = False
            self.carriage_returns = not self._any and b"\r" in last.rstrip(b"\r")
            lines.append(last)
            self._pieces = []
        return lines

    def _detect_encoding(self, data: bytes) -> bytes:
        """Recognises the encoding. Returns the data without the mark."""
        self._head = None
        for mark, name, codec in MARKS:
            if data.startswith(mark):
                if codec is not None:
                    self.encoding = name
                    self._decoder = codecs.getincrementaldecoder(codec)()
                return data[len(mark) :]
        if (kind := _guess_utf16_without_bom(data[:LOOKED_AT])) is not None:
            raise UnreadableError(
                f"the text is {kind} without a byte-order mark", f"convert it to UTF-8 first: iconv -f {kind} -t UTF-8"
            )
        return data

    def _transcode_to_utf8(self, data: bytes, final: bool = False) -> bytes:
        assert self._decoder is not None
        try:
            return self._decoder.decode(data, final).encode()
        except UnicodeDecodeError as cause:
            raise UnreadableError(
                f"the text begins with the byte-order mark of {self.encoding}, but is not valid: {cause.reason}",
                "save the text as UTF-8",
            ) from None

    def _split_lines(self, data: bytes) -> list[bytes]:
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


def _guess_utf16_without_bom(head: bytes) -> str | None:
    """UTF-16LE or UTF-16BE if nearly every other byte is zero, as in Latin text."""
    first, second = head[::2], head[1::2]
    if len(second) < 4:
        return None
    for kind, letters, zeros in (("UTF-16LE", first, second), ("UTF-16BE", second, first)):
        if zeros.count(0) > 0.8 * len(zeros) and not letters.count(0):
            return kind
    return None


def describe_if_not_text(first_line: bytes) -> str | None:
    """What the file is and what to do, if its first line shows that it has no lines."""
    for magic, what, advice in NOT_TEXT:
        if re.match(magic, first_line):
            return f"is {what}, so its lines are no records: {advice}"
    return None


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
