"""Avro's schema resolution: can one schema read all that another one writes? Pure.

The verdicts and the names of the rules are those of Java's ``SchemaCompatibility``.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from ..compatibility import REASONS_MAX
from ..errors import shorten_text
from ..limits import Budget
from ..schema import Incompatibility, Roles, prepend_path
from .types import Field, Type

_ALSO_READS = {
    "long": ("int",),
    "float": ("int", "long"),
    "double": ("int", "long", "float"),
    "bytes": ("string",),
    "string": ("bytes",),
}


class Resolution:
    def __init__(self, roles: Roles) -> None:
        self._roles = roles
        self._budget = Budget()
        self._known: dict[tuple[Type, Type], list[Incompatibility]] = {}

    def find_incompatibilities(self, reader: Type, writer: Type) -> list[Incompatibility]:
        self._budget.spend()
        if (reader, writer) not in self._known:
            self._known[reader, writer] = []  # a recursive type fits itself unless another part fails
            self._known[reader, writer] = list(islice(self._compare_types(reader, writer), REASONS_MAX))
        return self._known[reader, writer]

    def _compare_types(self, reader: Type, writer: Type) -> Iterator[Incompatibility]:
        if reader.kind == "union":
            for branch in writer.inner if writer.kind == "union" else [writer]:
                yield from self._check_union_branch(reader, branch)
        elif writer.kind == "union":
            for branch in writer.inner:
                yield from self.find_incompatibilities(reader, branch)
        elif reader.kind != writer.kind:
            if writer.kind not in _ALSO_READS.get(reader.kind, ()):
                yield self._roles.make_incompatibility(
                    "TYPE_MISMATCH",
                    f"{self._roles.reader_label} has {_short_type_label(reader)}, "
                    f"which cannot read {_short_type_label(writer)}",
                    "Keep the old type, or make a union of both types",
                    "Keep the old type, and add a field for the new type",
                )
        elif not _names_match(reader, writer):
            yield self._roles.make_incompatibility(
                "NAME_MISMATCH",
                f"{self._roles.reader_label} calls the {reader.kind} {_short_type_label(reader)}, "
                f"not {_short_type_label(writer)}",
                f'Keep the old name, or add "{_short_type_label(writer)}" to the "aliases"',
                "Keep the old name",
            )
        elif reader.kind == "record":
            for name, field in reader.fields.items():
                yield from prepend_path(name, self._field_incompatibilities(name, field, writer))
        elif reader.kind == "enum":
            yield from self._check_enum_symbols(reader, writer)
        elif reader.size != writer.size:
            what = (
                f"{self._roles.reader_label} has {reader.size} bytes, and {self._roles.writer_label} has {writer.size}"
            )
            yield Incompatibility("", "FIXED_SIZE_MISMATCH", what, "Keep the old size, and add a field for the new one")
        elif reader.inner:
            yield from prepend_path("[]", self.find_incompatibilities(reader.inner[0], writer.inner[0]))

    def _check_union_branch(self, union: Type, written: Type) -> list[Incompatibility]:
        self._budget.spend(len(union.inner) // 10)
        namesakes = [branch for branch in union.inner if branch.kind == written.kind and _names_match(branch, written)]
        wider = [branch for branch in union.inner if written.kind in _ALSO_READS.get(branch.kind, ())]
        if wider or not all(self.find_incompatibilities(branch, written) for branch in namesakes):
            return []
        if namesakes:
            return self.find_incompatibilities(namesakes[0], written)
        what = f"the union of {self._roles.reader_label} has no branch for {_short_type_label(written)}"
        return [
            self._roles.make_incompatibility(
                "MISSING_UNION_BRANCH", what, "Add that branch to the union", "Leave that type out"
            )
        ]

    def _field_incompatibilities(self, name: str, field: Field, writer: Type) -> list[Incompatibility]:
        self._budget.spend(1 + len(field.aliases))
        written = [known for known in dict.fromkeys([name, *field.aliases]) if known in writer.fields]
        if len(written) > 1:
            what = f"its name and aliases match {len(written)} fields of {self._roles.writer_label}"
            return [
                self._roles.make_incompatibility(
                    "AMBIGUOUS_ALIAS", what, "Remove the alias", "Keep only one of these fields"
                )
            ]
        if written:
            return self.find_incompatibilities(field.type, writer.fields[written[0]].type)
        if "default" in field.properties:
            return []
        return [
            self._roles.make_incompatibility(
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                f"{self._roles.writer_label} lacks the field, and {self._roles.reader_label} has no default for it",
                'Give the field a default, or list its old name in "aliases"',
                "Keep the field, or first register a version in which it has a default",
            )
        ]

    def _check_enum_symbols(self, reader: Type, writer: Type) -> Iterator[Incompatibility]:
        self._budget.spend(len(writer.symbols) // 10)
        missing = [symbol for symbol in writer.symbols if symbol not in reader.symbols]
        if missing and "default" not in reader.properties:
            yield self._roles.make_incompatibility(
                "MISSING_ENUM_SYMBOLS",
                f"the enum of {self._roles.reader_label} lacks {shorten_text(', '.join(missing))}",
                'Keep the symbols, or give the enum a "default"',
                'Leave the symbols out, or first register a version in which the enum has a "default"',
            )


def _names_match(reader: Type, writer: Type) -> bool:
    return reader.short_name == writer.short_name or writer.name in reader.aliases


def _short_type_label(node: Type) -> str:
    return shorten_text(node.branch_name)
