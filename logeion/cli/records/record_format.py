"""How ``consume`` prints a record: its value, JSON, or a format string with kcat's letters. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from logeion.cli.kit.terminal import escape_control_chars, escape_json_for_terminal
from logeion.cli.records.lines import unescape_separator
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import encode_json_lines, format_iso_time
from logeion.wire.records import Record

BatchPrinter = Callable[[TopicPartition, Sequence[Record]], bytes]
Field = Callable[[TopicPartition, Sequence[Record]], list[bytes]]
"""The same field of each record."""


def _format_length(content: bytes | None) -> bytes:
    return b"-1" if content is None else b"%d" % len(content)


def _format_headers(record: Record) -> bytes:
    return b",".join(name.encode("utf-8", "surrogateescape") + b"=" + (value or b"") for name, value in record.headers)


def _list_values(tp: TopicPartition, records: Sequence[Record]) -> list[bytes]:
    return [record.value or b"" for record in records]


def _list_value_lengths(tp: TopicPartition, records: Sequence[Record]) -> list[bytes]:
    return [_format_length(record.value) for record in records]


FIELDS: dict[str, Field] = {
    "%v": _list_values,
    "%s": _list_values,
    "%k": lambda tp, records: [record.key or b"" for record in records],
    "%V": _list_value_lengths,
    "%S": _list_value_lengths,
    "%K": lambda tp, records: [_format_length(record.key) for record in records],
    "%t": lambda tp, records: [tp.topic.encode()] * len(records),
    "%p": lambda tp, records: [b"%d" % tp.partition] * len(records),
    "%o": lambda tp, records: [b"%d" % record.offset for record in records],
    "%T": lambda tp, records: [b"%d" % record.timestamp for record in records],
    "%d": lambda tp, records: [(format_iso_time(record.timestamp) or "").encode() for record in records],
    "%h": lambda tp, records: [_format_headers(record) for record in records],
    "%%": lambda tp, records: [b"%"] * len(records),
}


def printer_for_format(text: str, terminal: bool) -> BatchPrinter:
    """Prints by this format string. Raises ValueError for an unknown field.

    A pipe gets the exact bytes of the fields. A ``terminal`` gets their control characters escaped.
    """
    pieces = re.split(r"(%.?)", text, flags=re.DOTALL)
    for name in pieces[1::2]:
        if name not in FIELDS:
            raise ValueError(f"{name!r} is not a field; the fields are {' '.join(FIELDS)}")
    # One record's output: the texts of the format, and between them a place for each field.
    template = [b"" if place % 2 else unescape_separator(piece) for place, piece in enumerate(pieces)]
    fields = [_with_terminal_escaping(FIELDS[name]) if terminal else FIELDS[name] for name in pieces[1::2]]

    def format_records(tp: TopicPartition, records: Sequence[Record]) -> bytes:
        output = template * len(records)
        for number, field in enumerate(fields):
            output[2 * number + 1 :: len(template)] = field(tp, records)
        return b"".join(output)

    return format_records


def printer_for_output(output: str, terminal: bool) -> BatchPrinter:
    """Prints a line for each record: JSON for the output "json", else the value."""
    if output != "json":
        return printer_for_format("%v\n", terminal)
    if terminal:
        return lambda tp, records: escape_json_for_terminal(encode_json_lines(*tp, records).decode()).encode()
    return lambda tp, records: encode_json_lines(*tp, records)


def _with_terminal_escaping(field: Field) -> Field:
    return lambda tp, records: [
        escape_control_chars(content.decode(errors="backslashreplace")).encode() for content in field(tp, records)
    ]
