"""Which changes of a Protobuf schema keep its data readable. Fields are matched by their numbers. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ..errors import shorten_text
from ..limits import Budget
from ..schema import Incompatibility, Roles, prepend_path
from .messages import Field, Message

Reasons = Iterator[Incompatibility]

# The types within one class are written alike.
_CLASSES = (
    "int32 int64 uint32 uint64 bool enum",
    "sint32 sint64",
    "fixed32 sfixed32",
    "fixed64 sfixed64",
    "string bytes",
    "float",
    "double",
    "message",
    "group",
)
_CLASS = {kind: kinds for kinds in _CLASSES for kind in kinds.split()}
_NOT_NUMBERS = ("string", "bytes", "message", "group")
_NEW_NUMBER = "and add a field with a new number instead"


class Evolution:
    """``read`` and ``written`` have the messages of each schema with those of its imports."""

    def __init__(self, read: dict[str, Message], written: dict[str, Message], roles: Roles) -> None:
        self._read, self._written = read, written
        self._roles = roles
        self._budget = Budget()
        self._pairs: list[tuple[str, str]] = []

    def find_incompatibilities(self, names: Iterable[str]) -> Reasons:
        """Compares the writer's messages of these names, and the imported messages that they use."""
        roles = self._roles
        for name in names:
            if name in self._read:
                self._pairs.append((name, name))
            elif not self._written[name].is_map_entry:
                what = f"{roles.reader_label} lacks the message {shorten_text(name)}"
                yield roles.make_incompatibility(
                    "MESSAGE_REMOVED", what, "Keep the message", "Put the message into another subject"
                )
        compared = set()
        for pair in self._pairs:  # grows meanwhile
            if pair not in compared:
                compared.add(pair)
                yield from prepend_path(pair[0], self._compare_messages(self._read[pair[0]], self._written[pair[1]]))

    def _compare_messages(self, reader: Message, writer: Message) -> Reasons:
        self._budget.spend(1 + len(reader.fields) + len(writer.fields))
        roles = self._roles
        for rule, this, other, role in (
            ("REQUIRED_FIELD_ADDED", reader, writer, roles.reader_label),
            ("REQUIRED_FIELD_REMOVED", writer, reader, roles.writer_label),
        ):
            for number in sorted(this.required - other.required):
                remedy = "Keep the required fields as they were, and make new fields optional"
                yield roles.make_incompatibility(
                    rule, f"only {role} requires the field", remedy, field=this.fields[number].name
                )
        for number, field in reader.fields.items():
            if number in writer.fields:
                yield from prepend_path(field.name, self._compare_fields(field, writer.fields[number]))
        yield from self._compare_oneofs(reader, writer)

    def _compare_fields(self, reader: Field, writer: Field) -> Reasons:
        roles = self._roles
        if _CLASS[reader.kind] != _CLASS[writer.kind]:
            rule = (
                "FIELD_KIND_CHANGED"
                if {reader.kind, writer.kind} & {"message", "group"}
                else "FIELD_SCALAR_KIND_CHANGED"
            )
            what = f"{roles.reader_label} has {reader.kind}, which cannot read {writer.kind}"
            yield roles.make_incompatibility(rule, what, f"Keep the old type, {_NEW_NUMBER}")
        elif reader.kind in ("message", "group"):
            maps = self._read[reader.type_name].is_map_entry and self._written[writer.type_name].is_map_entry
            if maps or reader.type_name == writer.type_name:
                self._pairs.append((reader.type_name, writer.type_name))
            else:
                what = (
                    f"{roles.reader_label} has {shorten_text(reader.type_name)}, not {shorten_text(writer.type_name)}"
                )
                yield roles.make_incompatibility("FIELD_NAMED_TYPE_CHANGED", what, f"Keep the old type, {_NEW_NUMBER}")
        elif reader.kind not in _NOT_NUMBERS and _label_changed(reader.label, writer.label):
            what = f"the number is {writer.label} in {roles.writer_label}, and not in {roles.reader_label}"
            yield roles.make_incompatibility("FIELD_NUMERIC_LABEL_CHANGED", what, f"Keep the old label, {_NEW_NUMBER}")

    def _compare_oneofs(self, reader: Message, writer: Message) -> Reasons:
        roles = self._roles
        read, written = _field_numbers_by_oneof(reader), _field_numbers_by_oneof(writer)
        for name, numbers in read.items():
            for number in sorted(written.get(name, set()) - numbers):
                what = f"the oneof {shorten_text(name)} of {roles.reader_label} lacks the field"
                remedies = "Keep the field in the oneof", "Leave the field out of the oneof"
                yield roles.make_incompatibility(
                    "ONEOF_FIELD_REMOVED", what, *remedies, field=writer.fields[number].name
                )
            moved = sorted(numbers & writer.fields.keys() - written.get(name, set()))
            # Fields that shared a oneof of another name were never set together.
            origins = {writer.fields[number].oneof or number for number in moved}
            if moved and (name in written or len(origins) > 1):
                yield roles.make_incompatibility(
                    "FIELD_MOVED_TO_EXISTING_ONEOF" if name in written else "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                    f"{roles.writer_label} can set the field together with others of the oneof {shorten_text(name)}",
                    "Keep the field outside the oneof",
                    "Keep the field in the oneof",
                    reader.fields[moved[-1]].name,
                )


def _label_changed(read: str, written: str) -> bool:
    """Repeated numbers are packed, and a reader of one number skips them. Otherwise only explicit labels count."""
    return read != written and (written == "repeated" or bool(read and written))


def _field_numbers_by_oneof(message: Message) -> dict[str, set[int]]:
    found: dict[str, set[int]] = {}
    for number, field in message.fields.items():
        if field.oneof:
            found.setdefault(field.oneof, set()).add(number)
    return found
