"""Compiles the encoder of one message in one version to straight-line Python.

The compiled function is ``encode(message, buffer: bytearray, out: list) -> bytearray``. It appends to the buffer and
returns the buffer to continue with. At a field with records it puts the buffer into ``out``, then the records without
copying them, and begins a new buffer. Only a few ``bytes`` of records are copied like any other field. Adjacent fields
of fixed size become one ``pack``.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Generator
from functools import lru_cache
from typing import Any, NoReturn

import msgspec

from .buffers import Buffer
from .error_base import EncodeError
from .fields import Struct
from .plan import FIXED, Field, split_plain_and_tagged, wire_fields_for_version
from .source import FunctionSource
from .varints import encode_uvarint

STEP_BYTES = 4_096
# The size up to which copying costs less than sending a further piece.
COPIED_MAX = 16_384

Encoder = Callable[[Any, bytearray, list[Buffer]], bytearray]


SteppingEncoder = Callable[[Any, bytearray, list[Buffer]], Generator[int, None, bytearray]]


def compile_encoder(message: type[Struct], version: int, flexible: bool) -> Encoder:
    """The encoder of this message in this version."""
    encoder: Encoder = _generate_encoder(message, version, flexible, steps=False)
    return encoder


def compile_stepping_encoder(message: type[Struct], version: int, flexible: bool) -> SteppingEncoder:
    """The encoder as a generator. It yields the size of its buffer whenever the buffer has grown by ``STEP_BYTES``."""
    encoder: SteppingEncoder = _generate_encoder(message, version, flexible, steps=True)
    return encoder


def _generate_encoder(message: type[Struct], version: int, flexible: bool, *, steps: bool) -> Any:
    source = FunctionSource(f"encode_{message.__name__}_v{version}{'_in_steps' * steps}")
    writer = _Writer(source, version, flexible, steps)
    if steps:
        source.add_line(f"s = {STEP_BYTES}")
    writer.emit_yield()
    writer.emit_struct(message, "o")
    writer.flush_fixed_fields()
    source.add_line("return b")
    return source.compile_function("(o, b, out)")


@lru_cache(maxsize=1_024)
def _encode_uuid(text: str) -> bytes:
    value = bytes.fromhex(text)
    if len(value) != 16:
        raise EncodeError(f"{text!r} is not an id of 32 hexadecimal digits")
    return value


def _raise_unexpected_null(field: str) -> NoReturn:
    raise EncodeError(f"{field} is None, but must not be null in this version")


def _append_records_without_copy(out: list[Buffer], buffer: bytearray, records: Buffer | list[Buffer]) -> bytearray:
    out.append(buffer)
    if type(records) is list:
        out.extend(records)
    else:
        out.append(records)  # type: ignore[arg-type]  # not a list, then one piece
    return bytearray()


_HELPERS = {
    "uuid": _encode_uuid,
    "null": _raise_unexpected_null,
    "put_records": _append_records_without_copy,
    "uvarint": encode_uvarint,
    "pack": struct.pack,
}


class _Writer:
    """Writes the code that encodes values. Call ``flush_fixed_fields`` before any line that uses the buffer."""

    def __init__(self, source: FunctionSource, version: int, flexible: bool, steps: bool) -> None:
        self.steps = steps
        self.source = source
        self.version = version
        self.flexible = flexible
        self.buffer = "b"
        self.pending: list[tuple[str, str]] = []
        source.constants.update(_HELPERS)

    def emit_yield(self) -> None:
        if self.steps:
            self.source.add_line(f"if len(b) > s: s = len(b) + {STEP_BYTES}; yield len(b)")

    def queue_fixed_field(self, layout: str, expression: str) -> None:
        self.pending.append((layout, expression))

    def flush_fixed_fields(self) -> None:
        if not self.pending:
            return
        formats = "".join(layout for layout, _ in self.pending)
        arguments = ", ".join(expression for _, expression in self.pending if expression)
        if formats in ("B", "x"):
            self.source.add_line(f"{self.buffer}.append({arguments or 0})")
        else:
            layout = self.source.struct_for_format(formats)
            name = self.source.register_constant(layout, "L")
            self.source.constants[f"{name}_p"] = layout.pack
            self.source.add_line(f"{self.buffer} += {name}_p({arguments})")
        self.pending.clear()

    def emit_struct(self, message: type[Struct], value: str) -> None:
        plain, tagged = split_plain_and_tagged(wire_fields_for_version(message, self.version))
        for field in plain:
            self.emit_field(message, field, f"{value}.{field.name}")
        if not self.flexible:
            return
        if tagged:
            self.emit_tagged_fields(message, tagged, value)
        else:
            self.queue_fixed_field("x", "")

    def emit_field(self, message: type[Struct], field: Field, value: str) -> None:
        label = repr(f"{message.__name__}.{field.name}")
        if field.array:
            self.emit_array(field, value, label)
        else:
            self.emit_value(field, value, label, field.nullable)

    def emit_value(self, field: Field, value: str, label: str, nullable: bool) -> None:
        if field.struct is not None:
            if nullable:
                self.emit_nullable_struct(field, value)
            elif value.isidentifier():
                self.emit_struct(field.struct, value)
            else:
                name = self.source.new_variable_name("o")
                self.source.add_line(f"{name} = {value}")
                self.emit_struct(field.struct, name)
        elif field.kind == "uuid":
            self.queue_fixed_field("16s", f"uuid({value})")
        elif field.kind in FIXED:
            self.queue_fixed_field(FIXED[field.kind], value)
        else:
            self.emit_length_prefixed(field.kind, value, label, nullable)

    def emit_length(self, layout: str, size: str) -> None:
        """Write the code for a length or count; ``size`` is the name of the variable that holds it, -1 for null."""
        if not self.flexible:
            self.queue_fixed_field(layout, size)
            return
        before = list(self.pending)
        self.source.add_line(f"if {size} < 127:")
        self.source.indent()
        self.queue_fixed_field("B", f"{size} + 1")
        self.flush_fixed_fields()
        self.source.dedent()
        self.source.add_line("else:")
        self.source.indent()
        self.pending = before
        self.flush_fixed_fields()
        self.source.add_line(f"{self.buffer} += uvarint({size} + 1)")
        self.source.dedent()

    def emit_length_prefixed(self, kind: str, value: str, label: str, nullable: bool) -> None:
        line = self.source.add_line
        name, size = self.source.new_variable_name("x"), self.source.new_variable_name("n")
        line(f"{name} = {value}")
        if nullable:
            line(f"if {name} is None: {size} = -1; {name} = b''")
        else:
            line(f"if {name} is None: null({label})")
        line("else:" if nullable else "if True:")
        self.source.indent()
        if kind == "string":
            line(f"{name} = {name}.encode()")
        if kind == "records":
            line(f"{size} = sum(map(len, {name})) if type({name}) is list else len({name})")
        else:
            line(f"{size} = len({name})")
        self.source.dedent()
        self.emit_length("h" if kind == "string" else "i", size)
        self.flush_fixed_fields()
        if kind == "records":
            line(f"if type({name}) is bytes and {size} <= {COPIED_MAX}: {self.buffer} += {name}")
            line(f"elif {size} > 0:")
            if self.steps:
                line("    s -= len(b)")
            line(f"    {self.buffer} = put_records(out, {self.buffer}, {name})")
        else:
            line(f"{self.buffer} += {name}")

    def emit_nullable_struct(self, field: Field, value: str) -> None:
        assert field.struct is not None
        self.flush_fixed_fields()
        name = self.source.new_variable_name("o")
        self.source.add_line(f"{name} = {value}")
        self.source.add_line(f"if {name} is None: {self.buffer}.append(255)")
        self.source.add_line("else:")
        self.source.indent()
        self.queue_fixed_field("b", "1")
        self.emit_struct(field.struct, name)
        self.flush_fixed_fields()
        self.source.dedent()

    def emit_array(self, field: Field, value: str, label: str) -> None:
        line = self.source.add_line
        name, count = self.source.new_variable_name("x"), self.source.new_variable_name("n")
        line(f"{name} = {value}")
        if field.nullable:
            line(f"{count} = -1 if {name} is None else len({name})")
        else:
            line(f"if {name} is None: null({label})")
            line(f"{count} = len({name})")
        self.emit_length("i", count)
        self.flush_fixed_fields()
        line(f"if {count} > 0:")
        self.source.indent()
        if field.kind in FIXED and field.kind != "uuid":
            line(f"{self.buffer} += pack(f'>{{{count}}}{FIXED[field.kind]}', *{name})")
        else:
            element = self.source.new_variable_name("o")
            line(f"for {element} in {name}:")
            self.source.indent()
            self.emit_yield()
            self.emit_value(field, element, label, nullable=False)
            self.flush_fixed_fields()
            self.source.dedent()
        self.source.dedent()

    def emit_tagged_fields(self, message: type[Struct], tagged: list[Field], value: str) -> None:
        """Write the code for the tagged section: the fields that differ from their default, each after its size."""
        line = self.source.add_line
        self.flush_fixed_fields()
        names = {field.name: self.source.new_variable_name("x") for field in tagged}
        for field in tagged:
            line(f"{names[field.name]} = {value}.{field.name}")
        differs = {field.name: self.non_default_condition(field, names[field.name]) for field in tagged}
        line(f"if not ({' or '.join(differs.values())}): {self.buffer}.append(0)")
        line("else:")
        self.source.indent()
        line(f"{self.buffer}.append(" + " + ".join(f"({test})" for test in differs.values()) + ")")
        outer, inner = self.buffer, self.source.new_variable_name("c")
        for field in tagged:
            line(f"if {differs[field.name]}:")
            self.source.indent()
            line(f"{inner} = bytearray()")
            self.buffer = inner
            self.emit_field(message, field, names[field.name])
            self.flush_fixed_fields()
            self.buffer = outer
            line(f"{outer} += uvarint({field.tag}); {outer} += uvarint(len({inner})); {outer} += {inner}")
            self.source.dedent()
        self.source.dedent()

    def non_default_condition(self, field: Field, name: str) -> str:
        if field.default is None:
            return f"{name} is not None"
        assert field.default is not msgspec.NODEFAULT
        return f"{name} != {field.default!r}"
