"""Turns lines of text into records. Pure: it is given what was read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from logeion.cli.records.lines import Lines, begins_indented_json
from logeion.cli.records.objects import Objects
from logeion.cli.records.record_json import Encode, Item, is_kcat_line, parse_record_line
from logeion.schemas.errors import PayloadError
from logeion.transcoding import UNDECODABLE, Transcoder, UnreadableError, identify_binary_file
from logeion.wire.error_base import Portable
from logeion.wording import format_count

JSON_FORM = 'write {"value": "…", "key": "…", "headers": [["name", "value"]], "partition": 0, "timestamp": ms}'
ONE_A_LINE = "`jq -c .` puts each object on one line, and `jq -c '.[]'` each object of a list"
NAME_ENCODING = "name the encoding, such as --encoding cp1252, or save the file as UTF-8"
BY_SCHEMA = "write one JSON value a line that fits the schema, which `logeion schema show SUBJECT` prints"


class BadLineError(Portable, ValueError):
    """A line that is not a valid record. ``hint`` says how to correct it."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


class Form(NamedTuple):
    """The format of the lines. ``separator`` divides key and value.

    ``key``, ``partition`` and ``headers`` apply to every line.
    ``encode_key`` and ``encode_value`` are for parts that are written as JSON and sent by a schema.
    With ``empty_is_null``, nothing after the separator makes a tombstone. ``encoding`` is that of the files.
    """

    json: bool = False
    separator: bytes | None = None
    key: bytes | None = None
    partition: int | None = None
    encode_key: Encode | None = None
    encode_value: Encode | None = None
    headers: Sequence[tuple[str, bytes | None]] = ()
    topic: str = ""
    empty_is_null: bool = False
    encoding: str | None = None

    @property
    def is_plain_lines(self) -> bool:
        """Whether each line is a value as it stands, even an empty line."""
        return not self.json and self.separator is None and self.encode_value is None

    @property
    def is_all_json(self) -> bool:
        """Whether whole lines are JSON, and so text. Other lines may have any bytes."""
        return self.json or (self.separator is None and self.encode_value is not None)


class ItemSource(Protocol):
    """What turns the input into records: ``Items``, or ``RowItems``."""

    notes: list[str]

    @property
    def input_location(self) -> str:
        """The place, for messages, of the record that was returned last."""

    def parse_chunk(self, data: bytes) -> Iterator[Item]:
        """The records in the next part of a file. An empty part ends the file. Raises BadLineError."""


class Items:
    """The records of several texts, one after the other. Messages name a text by its entry in ``names`` ("": stdin)."""

    def __init__(self, names: Sequence[str], form: Form) -> None:
        self.notes: list[str] = []
        self._names = names
        self._form = form
        self._headers = list(form.headers) or ()
        self._file = 0
        self._guesses: list[str] = []  # the transcoder's notes
        self._transcoder = self._make_transcoder()
        self._lines = Lines()
        self._objects = Objects()
        self._number = 0  # of the line that was returned last
        self._left: list[bytes] = []  # lines that were not returned yet, the next one last
        self._is_first_line = True
        self._has_empty_value = False

    @property
    def input_location(self) -> str:
        """The place, for messages, of the line that was returned last."""
        name = self._names[self._file]
        return f"line {self._number}" + (f" of {name}" if name else "")

    @property
    def has_partial_record(self) -> bool:
        """Whether only a part of the last line has been read."""
        return self._transcoder.has_partial_line or self._lines.has_partial_line or self._objects.has_partial_object

    def count_held_lines(self) -> int:
        """How many whole lines wait until their encoding is known."""
        return self._transcoder.count_held_lines()

    def parse_chunk(self, data: bytes) -> Iterator[Item]:
        """The records in the next part of the text. An empty part ends the text.

        Raises BadLineError after it has yielded the records before the bad line.
        """
        self._buffer_lines(data)
        left, form, is_damaged = self._left, self._form, self._transcoder.is_damaged
        key, headers, partition = form.key, self._headers, form.partition
        read_text = self._parse_value_line if form.separator is None else self._parse_key_value_line
        read = None if form.is_plain_lines else self._parse_json_line if form.json else read_text
        while left:
            self._number += 1
            line = left.pop()
            if is_damaged and UNDECODABLE in line:
                raise BadLineError(f"{self.input_location} is not {self._transcoder.encoding}", NAME_ENCODING)
            if read is None:
                yield tuple.__new__(Item, (line, key, headers, partition, None))  # without a call in Python
            elif line and (item := read(line)) is not None:
                yield item
        if not data:
            self._finish_file()

    def discard_remaining_records(self, data: bytes | None = None) -> int:
        """Drops the records that ``parse_chunk`` has not returned, and any in ``data``. Returns their count."""
        if data is not None:
            with suppress(BadLineError):
                self._buffer_lines(data)
            if not data:
                self._finish_file()
        plain = self._form.is_plain_lines
        some = sum(plain or bool(line.strip()) for line in self._left)
        self._left.clear()
        return some

    def _make_transcoder(self) -> Transcoder:
        form = self._form
        # Zero bytes that separate keys are no sign of UTF-16.
        encoding = form.encoding or ("utf-8" if b"\0" in (form.separator or b"") else None)
        return Transcoder(encoding, (lambda line: not is_kcat_line(line)) if form.is_all_json else None, self._guesses)

    def _buffer_lines(self, data: bytes) -> None:
        try:
            lines = self._lines.feed(self._transcoder.convert(data))
            if not data:
                lines += self._lines.flush()
            if lines and self._is_first_line:
                self._check_first_line(lines[0])
            if self._form.json:
                lines = self._objects.join_multiline_objects(lines) + (
                    [] if data else self._objects.flush_incomplete_object()
                )
        except UnreadableError as error:
            self._number += 1
            raise BadLineError(f"{self.input_location}: {error}", error.hint) from None
        name = self._names[self._file]
        self.notes += (f"{name}: {note}" if name else note for note in self._guesses)
        self._guesses.clear()
        lines.reverse()
        self._left[:0] = lines

    def _check_first_line(self, line: bytes) -> None:
        self._is_first_line, name = False, self._names[self._file] or "the input"
        if binary := identify_binary_file(line):
            self.notes.append(f"{name} is {binary[0]}, so its lines are no records: {binary[1]}")
        elif self._form.encode_value is None and not self._form.json and begins_indented_json(line):
            self.notes.append(f"{name} looks like indented JSON, but each line is a record of its own; {ONE_A_LINE}")

    def _finish_file(self) -> None:
        lines, name = self._lines, self._names[self._file] or "the text"
        if (encoding := self._transcoder.encoding.upper()).startswith(("UTF-16", "UTF-32")):
            self.notes.append(f"{name} is {encoding}; published as UTF-8: {format_count(self._number, 'line')}")
        if lines.blank_end and self._number > 1 and self._form.is_plain_lines:
            self.notes.append(f"the last line of {name} is empty: it was published as an empty record")
        if lines.carriage_returns:
            self.notes.append(f"{name} was published as one record: a carriage return alone does not end a line")
        self._lines, self._number, self._is_first_line = Lines(), 0, True
        self._transcoder = self._make_transcoder()
        self._file += 1

    def _parse_value_line(self, line: bytes) -> Item | None:
        form = self._form
        assert form.encode_value is not None
        if line.isspace():
            return None
        value = self._encode_with_schema(form.encode_value, line, "")
        return tuple.__new__(Item, (value, form.key, self._headers, form.partition, None))

    def _encode_with_schema(self, encode: Encode, text: bytes, part: str) -> bytes | None:
        try:
            return encode(text)
        except ValueError as cause:
            hint = _text_format_hint(text.strip(), str(cause)) or BY_SCHEMA
            raise BadLineError(f"{part}{self.input_location}: {cause}", hint) from None

    def _parse_key_value_line(self, line: bytes) -> Item | None:
        form = self._form
        assert form.separator is not None
        key_text, found, text = line.partition(form.separator)
        if not found:
            if line.isspace():
                return None
            separator = form.separator.decode(errors="backslashreplace")
            raise BadLineError(f"{self.input_location} has no {separator!r}", "correct the line, or leave out -K")
        if not text and not form.empty_is_null and not self._has_empty_value:
            self._has_empty_value = True
            self.notes.append(f"{self.input_location} has an empty value, which deletes no key; -Z sends a tombstone")
        key: bytes | None = key_text
        if form.encode_key is not None:
            key = self._encode_with_schema(form.encode_key, key_text, "the key of ")
        value = None if not text and form.empty_is_null else text
        if value is not None and form.encode_value is not None:
            value = self._encode_with_schema(form.encode_value, value, "")
        return tuple.__new__(Item, (value, key, self._headers, form.partition, None))

    def _parse_json_line(self, line: bytes) -> Item | None:
        form = self._form
        if line.isspace():
            return None
        try:
            item = parse_record_line(line, form.encode_key, form.encode_value, form.topic)
        except ValueError as cause:
            hint = BY_SCHEMA if isinstance(cause, PayloadError) else _json_error_hint(line.strip(), str(cause))
            raise BadLineError(f"{self.input_location}: {cause}", hint) from None
        value, key, headers, partition, stamp = item
        if form.partition is not None:
            partition = form.partition
        if self._headers:
            headers = [*headers, *self._headers]
        return tuple.__new__(Item, (value, form.key if key is None else key, headers, partition, stamp))


def _text_format_hint(line: bytes, cause: str) -> str:
    """The hint for a text that is not one JSON value a line in UTF-8; empty if that does not seem to be the cause."""
    if "UTF-8" in cause.upper():
        return NAME_ENCODING
    if line in (b"{", b"[") or line.startswith(b"[{"):
        return "write each object on one line: `jq -c .` does so for objects, `jq -c '.[]'` for a list of objects"
    if b"\r" in line:
        return "end the lines with a line feed: tr '\\r' '\\n'"
    return ""


def _json_error_hint(line: bytes, cause: str) -> str:
    """The hint for the most likely reason why a line is not a record."""
    if hint := _text_format_hint(line, cause):
        return hint
    if "decoded by a schema" in cause:
        return "encode it anew with --subject or --key-subject; or remove the schema's id to publish the JSON as text"
    if "unknown field" in cause or "Expected `object`" in cause:
        return f"{JSON_FORM}; without --input json, each line is published as a value"
    return JSON_FORM
