"""Has the writer take JSON values. Pure.

A union takes the bare value, which goes to the first branch that fits, or ``{"branch": value}``.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from functools import cache, cached_property, partial
from types import NoneType
from typing import Any

from ..errors import PayloadError, format_json_preview, locate_error, shorten_text
from ..json_input import WrittenNumber
from ..limits import PAYLOAD_DEPTH_MAX, Budget
from .binary import WRITERS, Write, write_long
from .bounds import can_reach_limits
from .logical import build_logical_parser
from .types import CONTAINERS, Field, Type, is_ambiguous_union, sharing_key
from .writing import Branch, Fields, array_writer, map_writer, number_branches, record_writer, union_writer

_NOT_FINITE = ("NaN", "Infinity", "-Infinity")
# What a type may take, if it has no logical type. It spares a union the errors of the other branches.
_CLASSES: dict[str, tuple[type, ...]] = {
    "null": (NoneType,),
    "boolean": (bool,),
    **dict.fromkeys(("int", "long"), (int,)),
    **dict.fromkeys(("float", "double"), (int, float, str)),
    **dict.fromkeys(("string", "bytes", "fixed", "enum"), (str, bytes)),
    "array": (list,),
    **dict.fromkeys(("map", "record"), (dict,)),
}


def build_json_encoder(root: Type) -> Callable[[Any], bytes]:
    """A function from a JSON value to its payload. It raises PayloadError."""
    write = _JsonWriters(_JsonWriters(None, counts=True), counts=can_reach_limits(root)).build_writer(root)

    def encode(value: Any) -> bytes:
        out = _Output()
        write(out, value)
        return bytes(out)

    return encode


class DefaultEncoder:
    """Encodes the defaults of fields. All its calls share one budget."""

    def __init__(self) -> None:
        self._writers = _JsonWriters(None, counts=True)
        self._out = _Output()

    def encode_default(self, field: Field) -> bytes:
        """Raises PayloadError or SchemaLimitError."""
        self._out.clear()
        self._writers.build_writer(field.type)(self._out, field.properties["default"])
        return bytes(self._out)


class _Output(bytearray):
    """Carries the counts of one call, because threads share a writer."""

    depth = 0

    @cached_property
    def budget(self) -> Budget:
        return Budget("filling in the defaults", "give the nested records smaller defaults")

    @cached_property
    def tried(self) -> dict[tuple[Write, int], tuple[Any, bytes | PayloadError]]:
        """By the writer of a branch and a value's id: the value, which must keep that id, and the outcome."""
        return {}


class _JsonWriters:
    """Without ``of_defaults`` these are the writers of defaults, which know no logical types and no branch's name."""

    def __init__(self, of_defaults: _JsonWriters | None, counts: bool) -> None:
        self._is_for_defaults = of_defaults is None
        self._of_defaults = of_defaults or self
        self._counts = counts
        self._built: dict[Hashable, Write] = {}

    def build_writer(self, node: Type) -> Write:
        if (key := sharing_key(node)) not in self._built:
            write = self._build_unguarded_writer(node)
            if self._counts and node.kind in CONTAINERS:
                write = _depth_guard(write)
            self._built[key] = _budget_guard(write) if self._is_for_defaults else write
        return self._built[key]

    def _build_unguarded_writer(self, node: Type) -> Write:
        refuse = partial(_type_mismatch_error, node)
        match node.kind:
            case "record":
                return record_writer(self._field_chooser(node), dict.get, locate_error)
            case "array":
                return array_writer((list,), refuse, self.build_writer(node.inner[0]), locate_error)
            case "map":
                return map_writer((dict,), refuse, _write_key, self.build_writer(node.inner[0]), locate_error)
            case "union":
                return self._union_writer(node)
        write, parse = _scalar_writer(node), None if self._is_for_defaults else build_logical_parser(node)
        return write if parse is None else lambda out, value: write(out, parse(value))

    def _field_chooser(self, node: Type) -> Callable[[Any], Fields]:
        names = node.fields.keys()

        # Fields are built at their first use: a record may contain itself, or begin a chain longer than the stack.
        @cache
        def given_fields() -> Fields:
            return [(name, self.build_writer(field.type)) for name, field in node.fields.items()]

        @cache
        def missing_fields() -> Fields:
            return [(name, self._of_defaults._missing_field_writer(field)) for name, field in node.fields.items()]

        def fields_for(value: Any) -> Fields:
            if not isinstance(value, dict):
                raise _type_mismatch_error(node, value)
            if value.keys() == names:
                return given_fields()
            for name in () if self._is_for_defaults else value:
                if name not in names:
                    raise PayloadError(f"{shorten_text(node.name)} has no such field").prepend_path(str(name))
            pairs = zip(given_fields(), missing_fields(), strict=True)
            return [given if given[0] in value else missing for given, missing in pairs]

        return fields_for

    def _missing_field_writer(self, field: Field) -> Write:
        if "default" not in field.properties:
            return _refuse_missing_field
        write, default = self.build_writer(field.type), field.properties["default"]
        return lambda out, _: write(out, default)

    def _union_writer(self, node: Type) -> Write:
        branches = number_branches([self.build_writer(each) for each in node.inner])
        by_class: dict[type, Branch] = {}
        if not self._is_for_defaults and not is_ambiguous_union(node):
            for each, branch in zip(node.inner, branches, strict=True):
                if each.kind == "null":
                    by_class[NoneType] = branch
                else:  # a dict may name its branch
                    by_class |= dict.fromkeys((bool, int, float, WrittenNumber, str, list), branch)
        return union_writer(by_class, _FirstFit(node, branches, self._is_for_defaults).choose_branch)


class _FirstFit:
    """Finds the branch of a union by trying them."""

    def __init__(self, union: Type, branches: list[Branch], is_for_defaults: bool) -> None:
        self._union = union
        self._is_ambiguous = is_ambiguous_union(union)
        self._options = [
            (node, branch, (object,) if is_for_defaults else self._classes_to_try(node))
            for node, branch in zip(union.inner, branches, strict=True)
        ]
        self._by_name = {} if is_for_defaults else {option[0].branch_name: option for option in self._options}

    def _classes_to_try(self, node: Type) -> tuple[type, ...]:
        """The only real branch is always tried, because its error is the union's."""
        is_only_one = node.kind != "null" and not self._is_ambiguous
        return (object,) if is_only_one or "logicalType" in node.properties else _CLASSES[node.kind]

    def choose_branch(self, out: _Output, value: Any) -> Branch:
        """The prefix of the result has the value's bytes too."""
        tries = [(option, value) for option in self._options]
        if isinstance(value, dict) and len(value) == 1:
            named = [(self._by_name[name], inner) for name, inner in value.items() if name in self._by_name]
            # With one real branch the bare value comes first, because that is how such a union is printed.
            tries = named + tries if self._is_ambiguous else tries + named
        errors = []
        for (node, branch, classes), inner in tries:
            if not isinstance(inner, classes):
                continue
            outcome = _try_writing(branch.write, out, inner)
            if isinstance(outcome, bytes):
                return Branch(branch.prefix + outcome, _write_nothing)
            if node.kind != "null":
                errors.append(outcome)
        best = max(errors, key=lambda error: len(error.field), default=None)
        if best is not None and (best.field or (len(errors) == 1 and not self._is_ambiguous)):
            raise PayloadError(best.reason, best.field)
        names = ", ".join(node.branch_name for node in self._union.inner)
        raise PayloadError(f"{format_json_preview(value)} fits none of {shorten_text(names, 200)}")


def _try_writing(write: Write, out: _Output, value: Any) -> bytes | PayloadError:
    """Remembers each outcome: otherwise nested unions of records would take exponential time."""
    key, start = (write, id(value)), len(out)
    if key not in out.tried:
        try:
            write(out, value)
            out.tried[key] = value, bytes(out[start:])
        except PayloadError as error:
            out.tried[key] = value, error
        del out[start:]
    return out.tried[key][1]


def _write_nothing(out: bytearray, value: Any) -> None:
    pass


def _refuse_missing_field(out: bytearray, value: Any) -> None:
    raise PayloadError("the field is missing and has no default")


def _depth_guard(write: Write) -> Write:
    def write_counting(out: Any, value: Any) -> None:
        if out.depth >= PAYLOAD_DEPTH_MAX:
            raise PayloadError(f"the value is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
        out.depth += 1
        try:
            write(out, value)
        finally:
            out.depth -= 1

    return write_counting


def _budget_guard(write: Write) -> Write:
    def write_spending(out: Any, value: Any) -> None:
        out.budget.spend()
        write(out, value)

    return write_spending


def _scalar_writer(node: Type) -> Write:
    """Takes only what JSON means as this type: 1.0 is no int, and true is no number."""
    kind = node.kind
    write_plain = WRITERS.get(kind, bytearray.extend)
    limit, symbols = 1 << (31 if kind == "int" else 63), node.symbols

    def write_integer(out: bytearray, value: Any) -> None:
        if type(value) is not int or not -limit <= value < limit:
            raise _type_mismatch_error(node, value)
        write_long(out, value)

    def write_symbol(out: bytearray, value: Any) -> None:
        if not isinstance(value, str) or value not in symbols:
            raise _type_mismatch_error(node, value)
        write_long(out, symbols[value])

    def write_number(out: bytearray, value: Any) -> None:
        if not (isinstance(value, float) or type(value) is int or value in _NOT_FINITE):
            raise _type_mismatch_error(node, value)
        try:
            write_plain(out, float(value))
        except OverflowError:
            raise _type_mismatch_error(node, value) from None

    def write_bytes(out: bytearray, value: Any) -> None:
        try:
            data = value.encode("latin-1") if isinstance(value, str) else value
        except UnicodeEncodeError:
            data = None
        if not isinstance(data, bytes) or (kind == "fixed" and len(data) != node.size):
            raise _type_mismatch_error(node, value)
        write_plain(out, data)

    def write_other(out: bytearray, value: Any) -> None:
        try:
            write_plain(out, value)
        except TypeError, UnicodeEncodeError:
            raise _type_mismatch_error(node, value) from None

    match kind:
        case "int" | "long":
            return write_integer
        case "enum":
            return write_symbol
        case "float" | "double":
            return write_number
        case "bytes" | "fixed":
            return write_bytes
    return write_other


_write_key = _scalar_writer(Type("string"))


def _type_mismatch_error(node: Type, value: Any) -> PayloadError:
    if node.kind == "enum":
        return PayloadError(f"{format_json_preview(value)} is none of {shorten_text(', '.join(node.symbols), 200)}")
    size = f" of {node.size} bytes" if node.kind == "fixed" else ""
    return PayloadError(f"{format_json_preview(value)} is no {node.kind}{size}")
