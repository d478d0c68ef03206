"""Has Avro's reader make objects, from any schema that resolves to the objects' shape. Pure.

A reader is made once for each writer's schema. A part without a shape is skipped. A part that does not resolve
fails only the records that use it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn
from uuid import UUID

from logeion.schemas.avro.binary import read_whole_payload
from logeion.schemas.avro.logical import TO_TIME, Convert, bytes_to_decimal
from logeion.schemas.avro.reading import Part, Plan, Target, build_reader
from logeion.schemas.avro.types import Type
from logeion.schemas.errors import PayloadError

from .shapes import Array, Branch, Choice, Enum, Map, Record, Scalar, Shape

# Records that take no bytes may be nested so that a small schema stands for billions of values.
VALUES_WITHOUT_BYTES_MAX = 100


def build_decoder(written: Type, shape: Shape) -> Callable[[bytes], Any]:
    """A function from the bytes of the ``written`` type to an object. The function raises ValueError."""
    read = build_reader(Objects(), written, shape)

    def decode(data: bytes) -> Any:
        try:
            return read_whole_payload(read, data)
        except RecursionError:
            raise ValueError("the data is nested too deeply") from None
        except (PayloadError, TypeError, ArithmeticError) as cause:
            raise ValueError(str(cause)) from cause

    return decode


# (the writer's type, the class's type) -> what converts the value, or None if it can stay.
_PROMOTIONS: dict[tuple[str, str], Convert | None] = {
    ("int", "long"): None,
    ("float", "double"): None,
    ("fixed", "bytes"): None,
    ("int", "double"): float,
    ("long", "double"): float,
    ("string", "bytes"): str.encode,
    ("bytes", "string"): bytes.decode,
    ("enum", "string"): None,
}


def _logical_type_converter(written: Type, shape: Scalar) -> Convert | None:
    """Converts a plain value to the logical type of ``shape``, by the writer's unit or scale. None if types differ."""
    base, logical = written.kind, str(written.properties.get("logicalType", ""))
    if shape.logical == "uuid":
        if (base, logical) == ("fixed", "uuid"):
            return lambda data: UUID(bytes=data)
        return UUID if base == "string" else None
    if shape.logical == "decimal":
        scale = written.properties.get("scale", 0)
        fits = logical == "decimal" and base in ("bytes", "fixed") and type(scale) is int
        return partial(bytes_to_decimal, scale) if fits else None
    fits = base in ("int", "long") and logical.rpartition("-")[0] == shape.logical.rpartition("-")[0]
    return TO_TIME.get(logical) if fits else None


def _plan_scalar(written: Type, shape: Scalar) -> Plan[Shape | None] | None:
    base = written.kind
    if shape.logical:
        convert = _logical_type_converter(written, shape)
        return None if convert is None else Plan(convert=convert)
    if base != shape.avro and (base, shape.avro) not in _PROMOTIONS:
        return None

    def check_literal_choice(value: Any) -> Any:
        if value not in shape.choices:
            raise ValueError(f"{value!r} is not one of {', '.join(map(repr, shape.choices))}")
        return value

    promote = _PROMOTIONS.get((base, shape.avro))
    finish: Convert | None = check_literal_choice if shape.choices else shape.kind if shape.is_text else None
    return Plan(convert=(lambda value: finish(promote(value))) if promote and finish else promote or finish)


def _member_finder(shape: Enum) -> Convert:
    members, unknown = shape.members, shape.members.get(shape.default or "")

    def find_member(symbol: str) -> Any:
        if (member := members.get(symbol, unknown)) is None:
            raise ValueError(f"{shape.kind.__name__} has no member for {symbol!r}: add it, or a member called UNKNOWN")
        return member

    return find_member


def _refuse_item_without_bytes(item: object) -> NoReturn:
    """A few bytes could claim any number of such items."""
    raise ValueError("an array has items that hold no data")


def _union_branch_sort_key(written: Type, branch: Branch) -> tuple[bool, bool]:
    """Sorts the branches of a union: one of the writer's own type comes before one that the value is converted to."""
    own = written.branch_name
    if isinstance(branch, Scalar):
        same = own == branch.avro or (own, branch.avro) == ("int", "long")
        return not (branch.logical and "logicalType" in written.properties), not same
    return False, own != branch.avro


class Objects(Target[Shape | None]):
    """Plans the reading of one writer's schema."""

    def __init__(self) -> None:
        self._counted: dict[Type, int] = {}

    def _count_zero_byte_values(self, written: Type) -> int:
        """How many values make up a type that takes no bytes; 0 for any other type."""
        if written.kind != "record":
            return int(written.kind == "null" or (written.kind == "fixed" and not written.size))
        if written not in self._counted:
            self._counted[written] = 0  # for a record that contains itself
            counts = [self._count_zero_byte_values(field.type) for field in written.fields.values()]
            self._counted[written] = 1 + sum(counts) if all(counts) else 0
        return self._counted[written]

    def plan_reading(self, written: Type, wanted: Shape | None) -> Plan[Shape | None]:
        if written.kind == "union":
            return Plan([Part(branch, wanted) for branch in written.inner])
        if wanted is None:
            if written.kind == "record":
                return self._plan_record(written, None)
            return self._plan_items(written, None) if written.inner else Plan()
        if (found := self._resolve_branch(written, wanted)) is not None:
            return found[1]
        branches = wanted.branches if isinstance(wanted, Choice) else [wanted]
        names = " or ".join(branch.kind.__name__ for branch in branches)
        if written.kind in ("record", "enum") and any(isinstance(each, Record | Enum) for each in branches):
            remedy = f"if the class is meant, give it __avro_name__ = {written.name!r}"
            return Plan(refusal=f"the writer's {written.kind} {written.name} is no {names}; {remedy}")
        given = written.properties.get("logicalType", written.kind)
        return Plan(refusal=f"the writer's {given} cannot be read as {names}")

    def find_matching_branch(self, written: Type, shape: Shape) -> Branch | None:
        """The branch as which a type is read that is no union."""
        found = self._resolve_branch(written, shape)
        return None if found is None else found[0]

    def _resolve_branch(self, written: Type, shape: Shape) -> tuple[Branch, Plan[Shape | None]] | None:
        branches = shape.branches if isinstance(shape, Choice) else [shape]
        for branch in sorted(branches, key=lambda branch: _union_branch_sort_key(written, branch)):
            if (plan := self._plan_branch(written, branch)) is not None:
                return branch, plan
        return None

    def _plan_branch(self, written: Type, shape: Branch) -> Plan[Shape | None] | None:
        # As in Avro's specification, names are compared without their namespaces.
        same_name = written.short_name == shape.avro.rpartition(".")[2]
        match shape, written.kind:
            case Scalar() as scalar, _:
                return _plan_scalar(written, scalar)
            case Enum() as members, "enum" if same_name:
                return Plan(convert=_member_finder(members))
            case Record() as record, "record" if same_name:
                return self._plan_record(written, record)
            case Array(kind, item), "array":
                return self._plan_items(written, item, None if kind is list else kind)
            case Map(item), "map":
                return self._plan_items(written, item)
        return None

    def _plan_items(self, written: Type, item: Shape | None, convert: Convert | None = None) -> Plan[Shape | None]:
        is_unbounded = written.kind == "array" and self._count_zero_byte_values(written.inner[0])
        check = _refuse_item_without_bytes if is_unbounded else None
        return Plan([Part(written.inner[0], item, convert=check)], convert)

    def _plan_record(self, written: Type, shape: Record | None) -> Plan[Shape | None]:
        if self._count_zero_byte_values(written) > VALUES_WITHOUT_BYTES_MAX and shape is not None:
            return Plan(refusal=f"the writer's {written.name} has too many values that hold no data")
        wanted = {}
        for field in shape.fields if shape is not None else ():
            name = next((name for name in (field.name, *field.aliases) if name in written.fields), None)
            if name is not None:
                wanted[name] = field
            elif not field.optional:
                return Plan(refusal=f"the writer's {written.name} has no {field.name}: give that field a default")
        parts: list[Part[Shape | None]] = []
        for name, inner in written.fields.items():
            if (found := wanted.get(name)) is not None:
                parts.append(Part(inner.type, found.shape, found.attribute))
            elif not self._count_zero_byte_values(inner.type):
                parts.append(Part(inner.type, None))

        def locate(cause: Exception, attribute: str | int) -> Exception:
            return ValueError(f"{written.name}.{attribute or '…'}: {cause}")

        return Plan(parts, make=None if shape is None else shape.make, locate=locate)
