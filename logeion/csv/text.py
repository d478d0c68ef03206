"""Decodes the bytes of a file, and splits them into lines. Pure."""

from __future__ import annotations

import codecs
import io
import re

from .options import CsvError

# The little-endian mark of UTF-32 begins with that of UTF-16, so UTF-32 comes first.
MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
    (codecs.BOM_UTF8, "utf-8"),
)
NOT_TEXT = {b"PK\3\4": "a workbook or a zip file", b"\xd0\xcf\x11\xe0": "a workbook", b"\x1f\x8b": "compressed by gzip"}
# The most characters of a line, and of a row.
ROW_MAX = 16 * 1024 * 1024
# Bytes that could not be decoded stay in the text as these characters, so that the error can name their cell.
UNDECODED = re.compile("[\ud800-\udfff]")
NAME_ENCODING = 'name the encoding, such as --encoding cp1250, or save the file as "CSV UTF-8"'
# What other encodings look like in Windows-1252: many special characters in a row, a symbol in a word or at its
# start, a capital in a word, or a character that Western text hardly has.
_NOT_WESTERN = re.compile(
    r"[^\0-\x7f\xa0]{4}|[À-ÿ]{3}|[^\W\d_][„‚†‡‰‹›¡¢£¥§©«¬®±¶»¿÷][^\W\d_]|[£¥¹³¼¾][a-zà-ÿ]{2}|[a-z][À-ÖØ-ÞŠŽŸŒ]|[ƒˆ˜¤¦¨¯¸]"
    r"|(?<![^\W\d_])(?!çà)[À-ÿ]{2}(?![^\W\d_])"
)
# The letters of Windows-1252 whose bytes mean other letters in Central European or Turkish text.
_DIFFERING = frozenset(
    bytes([byte]).decode("cp1252", "replace")
    for byte in range(128, 256)
    if len({bytes([byte]).decode(encoding, "replace") for encoding in ("cp1252", "cp1250", "cp1254")}) > 1
)
_EXAMPLES_MAX = 5


class Text:
    """The lines of one file, with their line ends."""

    def __init__(self, encoding: str | None, notes: list[str]) -> None:
        self._encoding = encoding
        self._notes = notes
        self._head = b""
        self._decoder: codecs.IncrementalDecoder | None = None
        self._unfinished = ""
        self._count = 0
        self._western: bool | None = None  # unknown until a line is not ASCII
        self._examples: dict[str, str] = {}  # for each special character of Windows-1252, the first word with it
        self._noted: bool | None = None  # whether the note has shown a word on which the encodings differ

    @property
    def encoding(self) -> str:
        """The encoding of the lines so far."""
        return self._encoding or ("cp1252" if self._western else "utf-8")

    def decode_lines(self, data: bytes) -> list[str]:
        """The lines that ``data`` completes. Empty ``data`` ends the file. Raises CsvError."""
        last = not data
        if self._decoder is None:
            self._head += data
            if len(self._head) < 4 and not last:
                return []
            data = self._choose_decoder(self._head)
        assert self._decoder is not None
        try:
            text = self._unfinished + self._decoder.decode(data, last)
        except UnicodeError as cause:
            raise CsvError(f"the text after line {self._count} is not {self._encoding}", NAME_ENCODING) from cause
        lines = io.StringIO(text, newline="").readlines() if "\n" in text or "\r" in text or not text else [text]
        self._unfinished = lines.pop() if lines and not last and not text.endswith("\n") else ""
        self._count += len(lines)
        if len(self._unfinished) > ROW_MAX:
            raise CsvError(f"line {self._count + 1} has more than {ROW_MAX:,} characters", "check that the file is CSV")
        if self._encoding is None and not text.isascii():
            lines = [line if line.isascii() else self._decode_utf8_or_cp1252(line) for line in lines]
            if self._western and not self._noted:
                self._report_guessed_encoding()
        return lines

    def _report_guessed_encoding(self) -> None:
        """Names the guess. A second note follows if only later lines have a word that can disprove it."""
        telling = [word for letter, word in self._examples.items() if letter in _DIFFERING]
        if telling or self._noted is None:
            words = " or ".join(map(repr, list(dict.fromkeys(telling or self._examples.values()))[:_EXAMPLES_MAX]))
            self._notes.append(f"not UTF-8, so it is read as Windows-1252; if {words} is wrong, name the --encoding")
            self._noted = bool(telling)

    def _choose_decoder(self, data: bytes) -> bytes:
        """Chooses the decoder. Returns the data without the byte-order mark."""
        for start, kind in NOT_TEXT.items():
            if data.startswith(start):
                raise CsvError(f"the file is {kind}", "save or unpack it as CSV")
        for mark, encoding in MARKS:
            if data.startswith(mark):
                self._encoding, data = encoding, data[len(mark) :]
                break
        zeros = [byte == 0 for byte in data[:4]]
        if self._encoding is None and zeros in ([False, True] * 2, [True, False] * 2):
            self._encoding = "utf-16-be" if zeros[0] else "utf-16-le"
        self._decoder = codecs.getincrementaldecoder(self._encoding or "utf-8")("surrogateescape")
        return data

    def _decode_utf8_or_cp1252(self, line: str) -> str:
        """The line in UTF-8 or in Windows-1252. The first line that is not ASCII decides for the whole file."""
        if not UNDECODED.search(line):
            if self._western:
                return line.encode().decode("ascii", "surrogateescape")
            self._western = False
        elif self._western is not False:
            western = line.encode(errors="surrogateescape").decode("cp1252", "surrogateescape")
            if not _NOT_WESTERN.search(western) and not UNDECODED.search(western):
                for letter in () if self._noted else re.findall(r"[^\0-\x7f]", western):
                    if letter not in self._examples:
                        at = western.index(letter)
                        near = western[max(0, at - 20) : at + 21]
                        self._examples[letter] = re.findall(rf"\w*{letter}\w*", near)[0]
                self._western = True
                return western
        return line
