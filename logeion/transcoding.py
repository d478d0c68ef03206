"""Turns the bytes of a file into UTF-8, piece by piece. chardet guesses an encoding that nothing names. Pure.

This module decides only when to ask, and about which bytes. See docs/reference/formats.md#encodings.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Callable
from contextlib import suppress

from logeion.wire.error_base import Portable

# How many bytes of the start show UTF-16 or UTF-32 without a byte-order mark.
START_BYTES = 1024
# How many bytes are held back for a guess, from the first line that is not UTF-8.
SAMPLE_BYTES = 4 * 1024 * 1024
# How many bytes of plain lines the guess gets. They show the language of a file with few special words.
PLAIN_BYTES = 128
# Stands for bytes that the encoding lacks. No UTF-8 has it, so the reader can name the line or the cell.
UNDECODABLE = b"\xff"
# What spreadsheets and databases save. With all encodings that it knows, chardet misreads more short texts.
CODE_PAGES = (
    *(f"cp{number}" for number in (850, 866, 874, 932, 949, *range(1250, 1259))),
    *("big5", "euc-jp", "gb18030", "iso8859-2", "iso8859-9", "mac-roman"),
)
# The most common code page. It wins a near tie in confidence, which a single word often gives.
WESTERN = "cp1252"
LEAD_OVER_WESTERN = 0.003
WORDS_SHOWN = 8
# How files begin that have no lines, and what to do with them.
NOT_TEXT = (
    (rb"\x1f\x8b\x08", "compressed by gzip", "pipe it through zcat"),
    (rb"\x28\xb5\x2f\xfd", "compressed by zstd", "pipe it through zstdcat"),
    (rb"BZh[1-9]1AY", "compressed by bzip2", "pipe it through bzcat"),
    (rb"\xfd7zXZ\x00", "compressed by xz", "pipe it through xzcat"),
    (rb"PK\x03\x04", "a zip file or a spreadsheet", "unpack it, or save it as CSV"),
    (rb"\xd0\xcf\x11\xe0", "a workbook", "save it as CSV"),
    (rb"PAR1\x15", "a Parquet file", "convert it to JSON lines or CSV"),
    (rb"Obj\x01", "an Avro file", "convert it to JSON lines or CSV"),
)

_MARK_UNDECODABLE = "logeion.undecodable"
codecs.register_error(_MARK_UNDECODABLE, lambda error: ("\udcff", getattr(error, "end", 0)))
# chardet scores only the first 16 kB, which long runs of ASCII would fill.
_LONG_ASCII = re.compile(rb"(?<=[\0-\x7f]{16})[\0-\x7f]+(?=[\0-\x7f]{16})")
# A special byte with at most one letter, as in £5 or °C. It shows no language, but chardet would take it for a word.
_SIGN = re.compile(rb"(?<![\x40-\xff])(?:[A-Za-z]?[\x80-\xff]|[\x80-\xff][A-Za-z])(?![\x40-\xff])")
# In UTF-16, a line of Greek, Cyrillic, Hebrew, Arabic, Thai or Chinese may have no zero byte before its end.
_MAY_BE_WIDE = re.compile("[\3-\6\x0e\udc80-\udcff]")


class UnreadableError(Portable, ValueError):
    """The input cannot be read as lines of text. ``hint`` says how to correct it."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


def check_encoding(name: str) -> None:
    """Raises ValueError unless this is the name of an encoding of text."""
    try:
        b"0000".decode(name, "replace")
    except LookupError, UnicodeError:
        raise ValueError(f"there is no encoding {name!r}; try one like cp1252 or shift_jis") from None


def identify_binary_file(start: bytes) -> tuple[str, str] | None:
    """What the file is and what to do, if its start shows that it has no lines."""
    return next(((what, advice) for magic, what, advice in NOT_TEXT if re.match(magic, start)), None)


class Transcoder:
    """Converts one file. A byte-order mark counts first, then ``encoding``. UTF-8 is passed on unchecked.

    ``is_text`` says whether a line that is not UTF-8 is text, and so gets a guess. With None, no guess changes a byte.
    A guess adds to ``notes``.
    """

    def __init__(self, encoding: str | None, is_text: Callable[[bytes], bool] | None, notes: list[str]) -> None:
        self.encoding: str = codecs.lookup(encoding or "utf-8").name  # of the lines so far
        self.is_damaged: bool = False  # whether UNDECODABLE has replaced something
        self._is_named = encoding is not None
        self._is_text = is_text
        self._notes = notes
        self._step: Callable[[bytes, bool], bytes] = self._read_start
        self._held = bytearray()
        self._ascii_start = b""  # up to PLAIN_BYTES before the first line that is not ASCII
        self._decoder: codecs.IncrementalDecoder = codecs.getincrementaldecoder("utf-8")()
        self._letters = set(map(chr, range(128)))  # all that the text has had
        self._words: list[str] = []  # each with a new letter, and in no note yet

    def convert(self, data: bytes) -> bytes:
        """The next bytes in UTF-8; there may be none yet. Empty ``data`` ends the file. Raises UnreadableError."""
        return self._step(data, not data)

    def count_held_lines(self) -> int:
        """How many whole lines wait until their encoding is known."""
        return self._held.count(b"\n")

    @property
    def has_partial_line(self) -> bool:
        """Whether a line without an end is held back."""
        return bool(self._held) and not self._held.endswith(b"\n")

    def _read_start(self, data: bytes, last: bool) -> bytes:
        self._held += data
        start = bytes(self._held[:START_BYTES])
        is_whole = last or len(start) == START_BYTES
        if len(start) < 8 and b"\n" not in start and not last:
            return b""  # a mark or a signature may be incomplete
        if self._is_text is not None and (binary := identify_binary_file(start)):
            raise UnreadableError(f"the file is {binary[0]}", binary[1])
        if (marked := json.detect_encoding(start)) == "utf-8-sig":
            del self._held[: len(codecs.BOM_UTF8)]
            return self._settle("utf-8", last)
        if marked in ("utf-16", "utf-32"):
            return self._settle(marked, last)
        if self._is_named:
            return self._settle(self.encoding, last)
        if not is_whole and _may_be_wide(start):
            return b""
        if b"\0" in start and (wide := _guess_wide_encoding(start)):
            if self._is_text is None:
                raise UnreadableError(
                    f"the text looks like {wide.upper()} without a byte-order mark",
                    f"add --encoding {wide} to publish it as UTF-8; --encoding utf-8 leaves the bytes as they are",
                )
            return self._settle(wide, last)
        if self._is_text is None:
            return self._settle("utf-8", last)
        self._step = self._read_ascii
        return self._step(self._take_held(), last)

    def _read_ascii(self, data: bytes, last: bool) -> bytes:
        """The first line that is not ASCII decides whether the file is UTF-8."""
        lines = self._take_lines(data, last)
        line = b"" if lines.isascii() else next(line for line in lines.splitlines(True) if not line.isascii())
        at = lines.index(line) if line else len(lines)
        self._ascii_start += lines[: min(at, PLAIN_BYTES - len(self._ascii_start))]
        if not line:
            return lines
        self._held[:0] = lines[at:]
        assert self._is_text is not None
        if _is_utf8(line) or not self._is_text(line):
            return lines[:at] + self._settle("utf-8", last)
        self._step = self._read_sample
        return lines[:at] + self._step(b"", last)

    def _read_sample(self, data: bytes, last: bool) -> bytes:
        self._held += data
        if len(self._held) < SAMPLE_BYTES and not last:
            return b""
        lines = bytes(self._held[:SAMPLE_BYTES]).splitlines(keepends=True)
        if len(self._held) >= SAMPLE_BYTES and len(lines) > 1:
            lines.pop()  # its last character may be cut
        plain = (self._ascii_start + b"".join(line for line in lines if line.isascii()))[:PLAIN_BYTES]
        sample = plain + b"\n" + _LONG_ASCII.sub(b" ", b"".join(line for line in lines if not line.isascii()))
        if _is_mostly_utf8(sample) or (encoding := _guess_code_page(sample)) is None:
            return self._settle("utf-8", last)  # the reader names the first bad byte
        self.encoding = encoding
        self._decoder = codecs.getincrementaldecoder(encoding)(_MARK_UNDECODABLE)
        self._collect_words(sample.decode(encoding, "ignore"))
        self._add_note(f"not UTF-8, so it is read as {encoding}")
        self._step = self._read_guessed
        return self._step(self._take_held(), last)

    def _read_guessed(self, data: bytes, last: bool) -> bytes:
        text = "".join(map(self._decode_guessed_line, self._take_lines(data, last).splitlines(keepends=True)))
        text += self._decoder.decode(b"", last)
        self._collect_words(text)
        if last and self._words:
            self._add_note(f"later lines have letters that had no part in the guess of {self.encoding}")
        return self._encode(text)

    def _decode_guessed_line(self, line: bytes) -> str:
        """A line in UTF-8 is undecodable: files were joined. It is no chance if the code page has all its letters."""
        if not line.isascii():
            with suppress(UnicodeError):
                if len((text := line.decode()).encode(self.encoding)) == len(text):
                    return line.decode("ascii", _MARK_UNDECODABLE)
        return self._decoder.decode(line)

    def _read_utf8(self, data: bytes, last: bool) -> bytes:
        return data

    def _read_known(self, data: bytes, last: bool) -> bytes:
        try:
            return self._encode(self._decoder.decode(data, last))
        except UnicodeError as cause:
            hint = "name another --encoding; UTF-16 without a byte-order mark is utf-16-le or utf-16-be"
            raise UnreadableError(f"the text is not {self.encoding}", hint) from cause

    def _settle(self, encoding: str, last: bool) -> bytes:
        """Reads what is held, and the rest of the file, in this encoding."""
        self.encoding = "utf-8" if encoding == "utf-8-sig" else encoding
        self._decoder = codecs.getincrementaldecoder(encoding)(_MARK_UNDECODABLE)
        self._step = self._read_utf8 if self.encoding == "utf-8" else self._read_known
        return self._step(self._take_held(), last)

    def _encode(self, text: str) -> bytes:
        data = text.encode(errors="surrogateescape")
        self.is_damaged = self.is_damaged or UNDECODABLE in data
        return data

    def _take_held(self) -> bytes:
        held, self._held = bytes(self._held), bytearray()
        return held

    def _take_lines(self, data: bytes, last: bool) -> bytes:
        """The lines that ``data`` completes. A very long line comes in parts."""
        end = data.rfind(b"\n") + 1
        end = data.rfind(b"\r", end) + 1 or end
        if last or (not end and len(self._held) > SAMPLE_BYTES):
            end = len(data)
        elif not end:
            self._held += data
            return b""
        lines = b"".join((self._held, memoryview(data)[:end]))
        self._held[:] = data[end:]
        return lines

    def _collect_words(self, text: str) -> None:
        """Keeps words that show all letters of the text, as far as a note has room."""
        while len(self._words) < WORDS_SHOWN and (new := set(text) - self._letters - {"\udcff"}):
            at = min(map(text.find, new))
            word = re.findall(rf"\w*{re.escape(text[at])}\w*", text[max(0, at - 20) : at + 21])[0]
            self._words.append(word)
            self._letters.update(word)
        if len(self._words) == WORDS_SHOWN:
            self._letters.update(text)

    def _add_note(self, what: str) -> None:
        self._notes.append(f"{what}; if {' or '.join(map(repr, self._words))} is wrong, name the --encoding")
        self._words = []


def _guess_wide_encoding(start: bytes) -> str | None:
    """UTF-16 or UTF-32 with its byte order; None for anything else."""
    import chardet

    if len(start) < 16 and len(start) % 2 == 0 and b"\n" in start:
        start *= 8  # chardet wants more to look at
    found = chardet.detect(start, compat_names=False)["encoding"] or ""
    if not found.startswith(("utf-16", "utf-32")):
        return None
    text = start.decode(found, "ignore")
    return found if "\n" in text or "\r" in text or text.isprintable() else None  # else it is a binary record


def _guess_code_page(sample: bytes) -> str | None:
    """None if this is no text."""
    import chardet

    if (words := _SIGN.sub(b"", sample)).isascii():
        return WESTERN
    ranking = chardet.detect_all(
        words,
        ignore_threshold=True,
        compat_names=False,
        prefer_superset=True,
        include_encodings=CODE_PAGES,
        no_match_encoding=None,
    )
    least = ranking[0]["confidence"] - LEAD_OVER_WESTERN
    is_close = any(found["encoding"] == WESTERN and found["confidence"] > least for found in ranking)
    return WESTERN if is_close else ranking[0]["encoding"]


def _may_be_wide(start: bytes) -> bool:
    """Whether the start must grow to rule out UTF-16. An ordinary line does not wait, because a pipe may be slow."""
    first, end, rest = start.partition(b"\n")
    if not end or b"\0" in start:
        return True
    return b"\n" not in rest and _MAY_BE_WIDE.search(first.decode(errors="surrogateescape")) is not None


def _is_utf8(line: bytes) -> bool:
    """A character may be cut at the end, as in a file that was not written in full."""
    try:
        codecs.getincrementaldecoder("utf-8")().decode(line)
    except UnicodeDecodeError:
        return False
    return True


def _is_mostly_utf8(data: bytes) -> bool:
    """Whether this is damaged UTF-8, which chardet would take for a code page."""
    text = data.decode(errors="ignore")
    valid, invalid = len(text.encode()) - len(text.encode("ascii", "ignore")), len(data) - len(text.encode())
    return valid > 0 and invalid <= max(valid, 4)  # one damaged byte spoils a character of up to four
