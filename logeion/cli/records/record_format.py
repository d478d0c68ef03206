"""How ``consume`` prints a record: its value, JSON, or a format string with kcat's letters. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from logeion.cli.kit.terminal import escape_control_chars, escape_json_for_terminal
from logeion.cli.records.lines import unescape_separator
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import Decoded, format_iso_time, format_json_line
from logeion.wire.records import Record

Printer = Callable[[TopicPartition, Record | Decoded], bytes]
BatchPrinter = Callable[[TopicPartition, Sequence[Record | Decoded]], bytes]
Field = Callable[[TopicPartition, Record], bytes]


def _format_length(content: bytes | None) -> bytes:
    return b"-1" if content is None else b"%d" % len(content)


def _format_headers(record: Record) -> bytes:
    return b",".join(name.encode("utf-8", "surrogateescape") + b"=" + (value or b"") for name, value in record.headers)


FIELDS: dict[str, Field] = {
    "%v": lambda tp, record: record.value or b"",
    "%s": lambda tp, record: record.value or b"",
    "%k": lambda tp, record: record.key or b"",
    "%V": lambda tp, record: _format_length(record.value),
    "%S": lambda tp, record: _format_length(record.value),
    "%K": lambda tp, record: _format_length(record.key),
    "%t": lambda tp, record: tp.topic.encode(),
    "%p": lambda tp, record: b"%d" % tp.partition,
    "%o": lambda tp, record: b"%d" % record.offset,
    "%T": lambda tp, record: b"%d" % record.timestamp,
    "%d": lambda tp, record: (format_iso_time(record.timestamp) or "").encode(),
    "%h": lambda tp, record: _format_headers(record),
    "%%": lambda tp, record: b"%",
}


def printer_for_format(text: str, terminal: bool) -> Printer:
    """Prints by this format string. Raises ValueError for an unknown field.

    A pipe gets the exact bytes of the fields. A ``terminal`` gets their control characters escaped.
    """
    pieces = re.split(r"(%.?)", text, flags=re.DOTALL)
    for name in pieces[1::2]:
        if name not in FIELDS:
            raise ValueError(f"{name!r} is not a field; the fields are {' '.join(FIELDS)}")
    template = b"%b".join(unescape_separator(piece).replace(b"%", b"%%") for piece in pieces[::2])
    fields = [_with_terminal_escaping(FIELDS[name]) if terminal else FIELDS[name] for name in pieces[1::2]]

    def format_record(tp: TopicPartition, record: Record | Decoded) -> bytes:
        shown = record.to_json_text_record() if isinstance(record, Decoded) else record
        return template % tuple(field(tp, shown) for field in fields)

    return format_record


def format_value_lines(tp: TopicPartition, records: Sequence[Record | Decoded]) -> bytes:
    """The exact bytes of each value on a line, for a pipe."""
    values = [
        (record if isinstance(record, Record) else record.to_json_text_record()).value or b"" for record in records
    ]
    return b"\n".join([*values, b""])


def printer_for_output(output: str, terminal: bool) -> Printer:
    """Prints a line for each record: JSON for the output "json", else the value."""
    if output != "json":
        return printer_for_format("%v\n", terminal)
    shown = escape_json_for_terminal if terminal else str
    return lambda tp, record: (
        shown(format_json_line(tp.topic, tp.partition, record)).encode(errors="backslashreplace") + b"\n"
    )


def _with_terminal_escaping(field: Field) -> Field:
    return lambda tp, record: escape_control_chars(field(tp, record).decode(errors="backslashreplace")).encode()
