"""Decodes the bytes of a file, and splits them into lines. Pure."""

from __future__ import annotations

import codecs
import io

from logeion.transcoding import Transcoder, UnreadableError

from .options import CsvError

# The most characters of a line, and of a row.
ROW_MAX = 16 * 1024 * 1024
NAME_ENCODING = 'name the encoding, such as --encoding cp1250, or save the file as "CSV UTF-8"'


def has_undecoded_bytes(text: str) -> bool:
    """Bytes that could not be decoded stay in the text as surrogates, so that the error can name their cell."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return True
    return False


class Text:
    """The lines of one file, with their line ends."""

    def __init__(self, encoding: str | None, notes: list[str]) -> None:
        self._transcoder = Transcoder(encoding, lambda line: True, notes)
        self._decoder = codecs.getincrementaldecoder("utf-8")("surrogateescape")
        self._unfinished = ""
        self._count = 0

    @property
    def encoding(self) -> str:
        """The encoding of the lines so far."""
        return self._transcoder.encoding

    def decode_lines(self, data: bytes) -> list[str]:
        """The lines that ``data`` completes. Empty ``data`` ends the file. Raises CsvError."""
        last = not data
        try:
            text = self._unfinished + self._decoder.decode(self._transcoder.convert(data), last)
        except UnreadableError as cause:
            raise CsvError(str(cause), cause.hint) from cause
        lines = io.StringIO(text, newline="").readlines() if "\n" in text or "\r" in text or not text else [text]
        self._unfinished = lines.pop() if lines and not last and not text.endswith("\n") else ""
        self._count += len(lines)
        if len(self._unfinished) > ROW_MAX:
            raise CsvError(f"line {self._count + 1} has more than {ROW_MAX:,} characters", "check that the file is CSV")
        return lines
