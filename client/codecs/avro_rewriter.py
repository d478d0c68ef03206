"""Rewrites a payload from a class's own Avro schema to the schema that a subject has. Pure.

Each part is a reader of the class's bytes whose value is the subject's bytes. A part fits only if the class could
read it again. Floats and times lose the digits that the subject does not declare; nothing else is rounded.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from uuid import UUID

from logeion.schemas.avro.binary import READERS, Read, encode_array_or_map, encode_primitive
from logeion.schemas.avro.from_json import DefaultEncoder, build_json_encoder
from logeion.schemas.avro.logical import DECIMAL_BYTES_MAX, Convert, bytes_to_decimal, decimal_to_bytes
from logeion.schemas.avro.reading import Plan, collection_reader, converting_reader, failing_reader, union_reader
from logeion.schemas.avro.types import Type

from .avro_to_objects import Objects
from .shapes import Array, Branch, Choice, Enum, Map, Record, Scalar, Shape

_FROM_MICROSECONDS: dict[str, Convert] = {
    "millis": lambda number: number // 1000,
    "nanos": lambda number: number * 1000,
}


def build_payload_converter(shape: Shape, theirs: Type) -> Callable[[bytes], bytes]:
    """Raises ValueError if no value of the shape fits. The function raises it for a value that does not."""
    read = _Rewriters().build_type_converter(shape, theirs)

    def convert_payload(payload: bytes) -> bytes:
        try:
            return bytes(read(payload, 0)[0])
        except RecursionError:
            raise ValueError("the object is nested too deeply") from None

    return convert_payload


def _first_fit_rewriter(tries: list[tuple[bytes, Read]]) -> Read:
    def read(data: bytes, at: int) -> tuple[bytes, int]:
        for number, rewrite in tries:
            try:
                part, end = rewrite(data, at)
                return number + part, end
            except ValueError as cause:
                reason = str(cause)
        raise ValueError(reason)

    return read


def _to_int_if_whole(number: float) -> int | float:
    return int(number) if number.is_integer() else number


def _decimal_rescaler(scale: int, theirs: Type) -> Convert:
    """Converts the bytes of a decimal with this scale to those of another decimal type. Both raise ValueError."""
    digits, places = theirs.properties.get("precision"), theirs.properties.get("scale", 0)
    if type(digits) is not int or not 0 <= places <= digits or max(places, theirs.size) > DECIMAL_BYTES_MAX:
        raise ValueError(f"a decimal with precision {digits} and scale {places} cannot be written")

    def convert(data: bytes) -> bytes:
        unscaled = decimal_to_bytes(digits, places, bytes_to_decimal(scale, data))
        return unscaled.rjust(theirs.size, b"\xff" if unscaled[0] > 0x7F else b"\0")

    return convert


def _scalar_converter(shape: Scalar, theirs: Type) -> Convert | None:
    """From the plain value of the class's schema to that of the subject's."""
    if shape.logical == "decimal":
        return _decimal_rescaler(shape.scale, theirs)
    if shape.logical.endswith("-micros"):
        return _FROM_MICROSECONDS.get(theirs.properties["logicalType"].rpartition("-")[2])
    conversions: dict[tuple[str, str], Convert] = {
        ("string", "fixed"): lambda text: UUID(text).bytes,
        ("string", "bytes"): str.encode,
        ("bytes", "string"): bytes.decode,
        ("double", "int"): _to_int_if_whole,
        ("double", "long"): _to_int_if_whole,
    }
    return conversions.get((shape.avro, theirs.kind))


class _Rewriters:
    """Makes the parts for one subject. That of a record is made once, so it may call itself."""

    def __init__(self) -> None:
        self._objects = Objects()
        self._records: dict[tuple[Record, Type], Read] = {}
        self._misfits: dict[tuple[Record, Type], str] = {}

    def build_type_converter(self, shape: Shape, theirs: Type) -> Read:
        if not isinstance(shape, Choice):
            return self._union_branch_converter(shape, shape, theirs)
        parts, reasons = [], []
        for branch in shape.branches:
            try:
                parts.append(self._union_branch_converter(branch, shape, theirs))
            except ValueError as cause:
                parts.append(failing_reader(str(cause)))
                reasons += [] if branch.avro == "null" else [str(cause)]
        if len(reasons) == sum(branch.avro != "null" for branch in shape.branches):
            raise ValueError(reasons[0])
        return union_reader(parts)

    def _union_branch_converter(self, branch: Branch, whole: Shape, theirs: Type) -> Read:
        is_union = theirs.kind == "union"
        offered = theirs.inner if is_union else [theirs]
        fitting = [each for each in offered if self._objects.find_matching_branch(each, whole) is branch]
        fitting = [each for each in fitting if each.name == branch.avro] or fitting
        if isinstance(branch, Record | Enum) and len(fitting) > 1:
            fitting = []  # the subject has this name in several namespaces
        fitting.sort(key=lambda each: each.kind != branch.avro)
        tries = [
            (encode_primitive("long", offered.index(each)), self._non_union_rewriter(branch, each)) for each in fitting
        ]
        if tries:
            return _first_fit_rewriter(tries) if is_union else tries[0][1]
        names = " or ".join(str(each.properties.get("logicalType", each.branch_name)) for each in offered)
        is_named = isinstance(branch, Record | Enum) and any(each.name for each in offered)
        remedy = "; if the class is meant, give it that name as __avro_name__" if is_named else ""
        raise ValueError(f"{branch.kind.__name__} cannot be written as the subject's {names}{remedy}")

    def _non_union_rewriter(self, shape: Branch, theirs: Type) -> Read:
        match shape:
            case Scalar():
                return _reencoding_reader(
                    converting_reader(READERS[shape.avro], _scalar_converter(shape, theirs)), theirs
                )
            case Enum():
                return _reencoding_reader(converting_reader(READERS["int"], list(shape.members).__getitem__), theirs)
            case Array():
                return _items_rewriter(self.build_type_converter(shape.item, theirs.inner[0]))
            case Map():
                return _items_rewriter(_map_entry_rewriter(self.build_type_converter(shape.item, theirs.inner[0])))
            case Record():
                if (shape, theirs) not in self._records:
                    try:
                        self._add_record_rewriter(shape, theirs)
                    except ValueError as cause:
                        self._misfits[shape, theirs] = str(cause)
                if (shape, theirs) in self._misfits:
                    raise ValueError(self._misfits[shape, theirs])
                return self._records[shape, theirs]

    def _add_record_rewriter(self, shape: Record, theirs: Type) -> None:
        fields: dict[str, tuple[str, Read]] = {}
        defaults: dict[str, bytes] = dict.fromkeys(theirs.fields, b"")

        def read(data: bytes, at: int) -> tuple[bytes, int]:
            if (shape, theirs) in self._misfits:  # a record inside this one got the function before that was known
                raise ValueError(self._misfits[shape, theirs])
            parts = defaults.copy()
            for name, (place, rewrite) in fields.items():
                try:
                    parts[name], at = rewrite(data, at)
                except ValueError as cause:
                    raise ValueError(f"{place}: {cause}") from None
            return b"".join(parts.values()), at

        self._records[shape, theirs] = read
        for field in shape.fields:
            place = f"{shape.kind.__name__}.{field.attribute}"
            name = next((name for name in (field.name, *field.aliases) if name in theirs.fields), None)
            if name is None or name in fields:
                raise ValueError(f"{place}: the subject has no field {field.name}")
            try:
                fields[name] = place, self.build_type_converter(field.shape, theirs.fields[name].type)
            except ValueError as cause:
                raise ValueError(f"{place}: {cause}") from None
        for name, lacking in theirs.fields.items():
            if name not in fields:
                if "default" not in lacking.properties:
                    raise ValueError(f"{shape.kind.__name__} lacks the subject's field {name}, which has no default")
                defaults[name] = DefaultEncoder().encode_default(lacking)


def _reencoding_reader(read: Read, theirs: Type) -> Read:
    """Writes the plain value that ``read`` gives. Without its logical type, the writer takes a value as it is."""
    return converting_reader(read, build_json_encoder(replace(theirs, properties={})))


def _items_rewriter(rewrite: Read) -> Read:
    return converting_reader(collection_reader("array", rewrite, Plan()), encode_array_or_map)


def _map_entry_rewriter(rewrite: Read) -> Read:
    def read(data: bytes, at: int) -> tuple[bytes, int]:
        after_key = READERS["bytes"](data, at)[1]
        item, end = rewrite(data, after_key)
        return data[at:after_key] + item, end

    return read
