"""Compiles the decoder of one message in one version to straight-line Python.

The compiled function is ``decode(data: memoryview, at: int, end: int) -> (message, position after it)``. Adjacent
fields of fixed size, and the length or count that follows them, become one ``unpack_from``; nested structs are unrolled
in place. Each length and count is compared with the bytes that are left before memory is allocated for it. The elements
of all arrays together are limited too, because three bytes can become an object of a hundred. A read past the end
raises struct.error or IndexError, which ``codec`` turns into TruncatedError.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, NoReturn

import msgspec

from .error_base import MalformedError, TruncatedError
from .fields import Struct
from .plan import FIXED, Field, min_element_size, split_plain_and_tagged, wire_fields_for_version
from .source import FunctionSource
from .varints import read_multibyte_uvarint, skip_tagged_fields

Decoder = Callable[[memoryview, int, int], tuple[Any, int]]


SteppingDecoder = Callable[[memoryview, int, int], Generator[None, None, tuple[Any, int]]]

# The most bytes of a string, as in Kafka. Only flexible versions can announce more.
STRING_MAX = 32_767


class TooManyError(MalformedError):
    """A message has more array elements than its decoder takes."""


def compile_decoder(
    message: type[Struct], version: int, flexible: bool, elements_max: int, *, short_strings: bool = False
) -> Decoder:
    """The decoder of this message in this version, for at most ``elements_max`` array elements in all."""
    decoder: Decoder = _generate_decoder(message, version, flexible, elements_max, short_strings, steps=False)
    return decoder


def compile_stepping_decoder(message: type[Struct], version: int, flexible: bool, elements_max: int) -> SteppingDecoder:
    """A decoder with ``short_strings``, as a generator that yields before each array element."""
    decoder: SteppingDecoder = _generate_decoder(message, version, flexible, elements_max, True, steps=True)
    return decoder


def _generate_decoder(
    message: type[Struct], version: int, flexible: bool, elements_max: int, short_strings: bool, *, steps: bool
) -> Any:
    source = FunctionSource(f"decode_{message.__name__}_v{version}{'_in_steps' * steps}")
    source.constants["many"] = partial(_raise_too_many_elements, elements_max)
    source.add_line(f"k = {elements_max}")
    writer = _Writer(source, version, flexible, short_strings, steps)
    writer.emit_yield()
    value = writer.emit_struct(message)
    writer.flush_fixed_fields()
    source.add_line(f"return {value}, p")
    return source.compile_function("(d, p, end)")


def _raise_truncated_bytes(field: str, size: int, at: int, end: int) -> NoReturn:
    raise TruncatedError(f"{field}: {size} bytes announced at byte {at}, {end - at} left")


def _raise_truncated_array(field: str, count: int, at: int, end: int) -> NoReturn:
    raise TruncatedError(f"{field}: {count} elements announced at byte {at}, {end - at} bytes left")


def _raise_too_many_elements(most: int, field: str, count: int) -> NoReturn:
    raise TooManyError(f"{field}: {count} more elements are too many for one message; {most} are allowed in all")


def _raise_string_too_long(field: str, size: int) -> NoReturn:
    raise MalformedError(f"{field}: a string of {size} bytes; {STRING_MAX} are allowed")


def _raise_unexpected_null(field: str, at: int) -> NoReturn:
    raise MalformedError(f"{field} is null at byte {at}, but must not be null")


def _raise_wrong_tag_size(tag: int, at: int, expected: int) -> NoReturn:
    raise MalformedError(f"tagged field {tag} ends at byte {at} instead of {expected}")


_HELPERS = {
    "short": _raise_truncated_bytes,
    "few": _raise_truncated_array,
    "long": _raise_string_too_long,
    "null": _raise_unexpected_null,
    "tag_size": _raise_wrong_tag_size,
    "read_uvarint": read_multibyte_uvarint,
    "skip_tags": skip_tagged_fields,
    "unpack_from": struct.unpack_from,
}


class _Writer:
    """Writes the code that reads values. Call ``flush_fixed_fields`` before using ``p`` or a pending variable."""

    def __init__(self, source: FunctionSource, version: int, flexible: bool, short_strings: bool, steps: bool) -> None:
        self.short_strings = short_strings
        self.steps = steps
        self.source = source
        self.version = version
        self.flexible = flexible
        self.pending: list[tuple[str, str]] = []
        source.constants.update(_HELPERS)

    def emit_yield(self) -> None:
        if self.steps:
            self.source.add_line("yield")

    def queue_fixed_field(self, layout: str, stem: str) -> str:
        name = self.source.new_variable_name(stem)
        self.pending.append((layout, name))
        return name

    def flush_fixed_fields(self) -> None:
        if not self.pending:
            return
        if [layout for layout, _ in self.pending] == ["B"]:
            self.source.add_line(f"{self.pending[0][1]} = d[p]; p += 1")
        else:
            layout = self.source.struct_for_format("".join(layout for layout, _ in self.pending))
            unpack = self.source.register_constant(layout, "L")
            self.source.constants[f"{unpack}_u"] = layout.unpack_from
            names = ", ".join(name for _, name in self.pending)
            self.source.add_line(f"{names}, = {unpack}_u(d, p); p += {layout.size}")
        self.pending.clear()

    def emit_struct(self, message: type[Struct]) -> str:
        """Write the code that reads all fields; returns the expression that makes the struct."""
        fields = wire_fields_for_version(message, self.version)
        plain, tagged = split_plain_and_tagged(fields)
        values: dict[str, str] = {}
        for field in plain:
            values[field.name] = self.emit_field(message, field)
        if self.flexible:
            self.emit_tagged_fields(message, tagged, values)
        maker = self.source.register_constant(message, message.__name__)
        arguments = [values.get(field.name) or self.default_expression(field) for field in fields]
        return f"{maker}({', '.join(arguments)})"

    def default_expression(self, field: Field) -> str:
        if field.default is msgspec.NODEFAULT:
            assert field.struct is not None
            return f"{self.source.register_constant(field.struct, field.struct.__name__)}()"
        return repr(field.default)

    def emit_field(self, message: type[Struct], field: Field) -> str:
        label = repr(f"{message.__name__}.{field.name}")
        if field.array:
            return self.emit_array(field, label)
        return self.emit_value(field, label, field.nullable)

    def emit_value(self, field: Field, label: str, nullable: bool) -> str:
        """Write the code that reads one value; returns the expression for it, valid after ``flush_fixed_fields``."""
        if field.struct is not None:
            if nullable:
                return self.emit_nullable_struct(field)
            return self.emit_struct(field.struct)
        if field.kind in FIXED:
            name = self.queue_fixed_field(FIXED[field.kind], "x")
            return f"{name}.hex()" if field.kind == "uuid" else name
        return self.emit_length_prefixed(field.kind, label, nullable)

    def emit_length(self, layout: str) -> str:
        """Write the code that reads a length or count, -1 for null; ``p`` is then the position after it."""
        if not self.flexible:
            name = self.queue_fixed_field(layout, "n")
            self.flush_fixed_fields()
            return name
        name = self.queue_fixed_field("B", "n")
        self.flush_fixed_fields()
        self.source.add_line(f"if {name} > 127: {name}, p = read_uvarint(d, {name}, p)")
        self.source.add_line(f"{name} -= 1")
        return name

    def emit_length_prefixed(self, kind: str, label: str, nullable: bool) -> str:
        size = self.emit_length("h" if kind == "string" else "i")
        line = self.source.add_line
        name = self.source.new_variable_name("x")
        stop = self.source.new_variable_name("q")
        line(f"if {size} < 0:")
        self.source.indent()
        line(f"{name} = None" if nullable else f"null({label}, p)")
        self.source.dedent()
        if kind == "string":
            line(f"elif not {size}: {name} = ''")
        line("else:")
        self.source.indent()
        line(f"{stop} = p + {size}")
        line(f"if {stop} > end: short({label}, {size}, p, end)")
        if kind == "string" and self.flexible and self.short_strings:
            line(f"if {size} > {STRING_MAX}: long({label}, {size})")
        piece = f"d[p:{stop}]"
        made = {"string": f"{piece}.tobytes().decode()", "bytes": f"{piece}.tobytes()", "records": piece}[kind]
        line(f"{name} = {made}; p = {stop}")
        self.source.dedent()
        return name

    def emit_nullable_struct(self, field: Field) -> str:
        assert field.struct is not None
        marker = self.queue_fixed_field("b", "m")
        self.flush_fixed_fields()
        name = self.source.new_variable_name("x")
        self.source.add_line(f"if {marker} < 0: {name} = None")
        self.source.add_line("else:")
        self.source.indent()
        value = self.emit_struct(field.struct)
        self.flush_fixed_fields()
        self.source.add_line(f"{name} = {value}")
        self.source.dedent()
        return name

    def emit_array(self, field: Field, label: str) -> str:
        line = self.source.add_line
        count = self.emit_length("i")
        name = self.source.new_variable_name("x")
        line(f"if {count} < 0:")
        self.source.indent()
        line(f"{name} = None" if field.nullable else f"null({label}, p)")
        self.source.dedent()
        line(f"elif not {count}: {name} = []")
        line("else:")
        self.source.indent()
        smallest = min_element_size(field, self.version, self.flexible)
        assert smallest > 0, f"{label} has elements without bytes"
        line(f"if {count} * {smallest} > end - p: few({label}, {count}, p, end)")
        line(f"k -= {count}")
        line(f"if k < 0: many({label}, {count})")
        if field.kind in FIXED and field.kind != "uuid":
            line(f"{name} = list(unpack_from(f'>{{{count}}}{FIXED[field.kind]}', d, p)); p += {count} * {smallest}")
        else:
            line(f"{name} = []")
            line(f"while {count}:")  # most arrays are short, and a range costs more than counting down
            self.source.indent()
            line(f"{count} -= 1")
            self.emit_yield()
            value = self.emit_value(field, label, nullable=False)
            self.flush_fixed_fields()
            line(f"{name}.append({value})")
            self.source.dedent()
        self.source.dedent()
        return name

    def emit_tagged_fields(self, message: type[Struct], tagged: list[Field], values: dict[str, str]) -> None:
        """Write the code that reads the tagged section at the end of each struct in a flexible version."""
        count = self.queue_fixed_field("B", "t")
        self.flush_fixed_fields()
        line = self.source.add_line
        # A tagged field counts as an element: two bytes cost a round of a loop.
        charge = f"if (k := k - {count}) < 0: many('{message.__name__} tags', {count})"
        if not tagged:
            line(f"if {count}:")
            line(f"    p = skip_tags(d, {count}, p, end)")
            line(f"    {charge}")
            return
        for field in tagged:
            values[field.name] = self.source.new_variable_name("x")
            line(f"{values[field.name]} = {self.default_expression(field)}")
        tag, size, stop = (self.source.new_variable_name(stem) for stem in ("t", "n", "q"))
        line(f"if {count}:")
        self.source.indent()
        line(f"if {count} > 127: {count}, p = read_uvarint(d, {count}, p)")
        line(f"if 2 * {count} > end - p: few('{message.__name__} tags', {count}, p, end)")
        line(charge)
        line(f"for _ in range({count}):")
        self.source.indent()
        self.emit_yield()
        for name in (tag, size):
            line(f"{name} = d[p]; p += 1")
            line(f"if {name} > 127: {name}, p = read_uvarint(d, {name}, p)")
        line(f"{stop} = p + {size}")
        line(f"if {stop} > end: short('{message.__name__} tag', {size}, p, end)")
        branch = "if"
        for field in tagged:
            line(f"{branch} {tag} == {field.tag}:")
            self.source.indent()
            value = self.emit_field(message, field)
            self.flush_fixed_fields()
            line(f"{values[field.name]} = {value}")
            self.source.dedent()
            branch = "elif"
        line(f"else: p = {stop}")
        line(f"if p != {stop}: tag_size({tag}, p, {stop})")
        self.source.dedent()
        self.source.dedent()
