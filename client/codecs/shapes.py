"""Describes a Python type in Avro's terms. The schema, the writer and the reader are made from this shape. Pure."""

from __future__ import annotations

import dataclasses
import enum
import re
import typing
from collections import abc
from collections.abc import Callable, Iterator, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from functools import partial
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin
from uuid import UUID

import msgspec

from logeion.wire.errors import ConfigError

from .hints import pydantic_supports_by_name

NO_DEFAULT: Any = msgspec.NODEFAULT
# The digits of a Decimal that states none: in all, and after the point.
PRECISION, SCALE = 38, 9
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
# Python's type -> Avro's type and logical type.
_SCALARS: dict[Any, tuple[str, str]] = {
    NoneType: ("null", ""),
    bool: ("boolean", ""),
    int: ("long", ""),
    float: ("double", ""),
    str: ("string", ""),
    bytes: ("bytes", ""),
    UUID: ("string", "uuid"),
    date: ("int", "date"),
    time: ("long", "time-micros"),
    datetime: ("long", "timestamp-micros"),
}
_COLLECTIONS: dict[Any, type] = {list: list, abc.Sequence: list, tuple: tuple, set: set, frozenset: frozenset}
_OFFERED = (
    "use bool, int, float, str, bytes, Decimal, UUID, datetime, date, time, an Enum, a Literal, list[…], set[…], "
    "tuple[…, ...], dict[str, …], a union, a msgspec Struct, a dataclass or a pydantic model"
)


@dataclasses.dataclass(eq=False)
class Scalar:
    """A value without parts. ``choices`` are the values of a Literal."""

    kind: type
    avro: str
    logical: str = ""
    precision: int = 0
    scale: int = 0
    choices: tuple[Any, ...] = ()

    @property
    def is_text(self) -> bool:
        """Whether the class is written as its ``str``, and made from that again, as a URL is."""
        return self.avro == "string" and not self.logical and self.kind is not str


@dataclasses.dataclass(eq=False)
class Enum:
    """An Enum class with its members by Avro's symbol. ``default`` is the symbol that stands for an unknown one."""

    kind: type
    avro: str
    members: dict[str, enum.Enum]
    default: str | None


@dataclasses.dataclass(eq=False)
class Array:
    """A list, tuple or set."""

    kind: type
    item: Shape
    avro: str = "array"


@dataclasses.dataclass(eq=False)
class Map:
    """A dict whose keys are text."""

    item: Shape
    kind: type = dict
    avro: str = "map"


class Field(NamedTuple):
    """A field. ``optional``: the class can be made without it, even if ``default`` is NO_DEFAULT."""

    attribute: str
    name: str
    shape: Shape
    default: Any
    optional: bool
    aliases: Sequence[str]


@dataclasses.dataclass(eq=False)
class Record:
    """A class with fields. ``make`` takes the values by attribute, as keyword arguments."""

    kind: type
    avro: str
    make: Callable[..., Any]
    fields: list[Field]


@dataclasses.dataclass(eq=False)
class Choice:
    """A union."""

    branches: list[Branch]

    def branch_index_for(self, value: object) -> int | None:
        """The branch that holds this value: by its own class, else by the nearest base class or by a similar class."""
        kinds = [branch.kind for branch in self.branches]
        for kind in type(value).__mro__:
            if kind in kinds and (kind, type(value)) not in ((int, bool), (date, datetime)):
                return kinds.index(kind)
        for number, branch in enumerate(self.branches):
            if (
                (branch.kind is float and type(value) is int)
                or (branch.kind is bytes and isinstance(value, bytearray | memoryview))
                or (isinstance(branch, Array) and isinstance(value, list | tuple | set | frozenset))
                or (isinstance(branch, Map) and isinstance(value, abc.Mapping))
                or (isinstance(branch, Enum) and any(value == member.value for member in branch.members.values()))
            ):
                return number
        return None


Branch = Scalar | Enum | Array | Map | Record
Shape = Branch | Choice


def avro_shape_of_type(kind: Any) -> Shape:
    """The shape of this type. Raises ConfigError, which names the field, for a type that Avro does not have."""
    return _Shapes().build_shape(kind, getattr(kind, "__name__", "the topic's type"), "")


def _unsupported_type_error(where: str, reason: str, remedy: str) -> ConfigError:
    return ConfigError(f"{where} cannot be written as Avro: {reason}; {remedy}")


class _Declared(NamedTuple):
    attribute: str
    name: str
    kind: Any
    default: Any
    factory: Any


class _Shapes:
    """The classes that were met so far. A class is described once, so it may contain itself."""

    def __init__(self) -> None:
        self._named: dict[type, Enum | Record] = {}

    def build_shape(self, kind: Any, where: str, namespace: str, notes: tuple[Any, ...] = ()) -> Shape:
        """``notes`` are the further arguments of ``Annotated``."""
        origin, arguments = get_origin(kind), get_args(kind)
        if origin is Annotated or origin is typing.Final:
            return self.build_shape(arguments[0], where, namespace, (*notes, *arguments[1:]))
        if hasattr(kind, "__supertype__") or type(kind).__name__ == "TypeAliasType":
            return self.build_shape(getattr(kind, "__supertype__", None) or kind.__value__, where, namespace, notes)
        if origin in (Union, UnionType):
            return _union_shape([self.build_shape(branch, where, namespace, notes) for branch in arguments], where)
        if origin is Literal:
            return _literal_shape(arguments, where)
        if origin in _COLLECTIONS and arguments and (origin is not tuple or arguments[1:] == (...,)):
            item = self.build_shape(arguments[0], where, namespace)
            if _takes_no_bytes(item):
                raise _unsupported_type_error(where, "its items hold no data", "store their number as an int")
            return Array(_COLLECTIONS[origin], item)
        if origin in (dict, abc.Mapping) and arguments:
            key = self.build_shape(arguments[0], where, namespace)
            if not isinstance(key, Scalar) or key.kind is not str:
                raise _unsupported_type_error(
                    where, "the keys of a map are text", "use dict[str, …], or a list of objects"
                )
            return Map(self.build_shape(arguments[1], where, namespace))
        if (scalar := scalar_shape(kind, notes, where)) is not None:
            return scalar
        if origin is None and isinstance(kind, type):
            if (text := _string_like_shape(kind)) is not None:
                return text
            if kind in self._named:
                return self._named[kind]
            if issubclass(kind, enum.Enum) and not issubclass(kind, enum.Flag):
                return self._enum_shape(kind, where, namespace)
            if issubclass(kind, msgspec.Struct) or dataclasses.is_dataclass(kind) or _is_pydantic_model(kind):
                return self._record_shape(kind, where, namespace)
        name = kind.__name__ if origin is None and isinstance(kind, type) else str(kind)
        raise _unsupported_type_error(where, f"Avro has no type for {name}", _OFFERED)

    def _assign_avro_name(self, kind: type, where: str, namespace: str) -> str:
        name: str = vars(kind).get("__avro_name__") or re.sub(r"[\[\], .]+", "_", kind.__name__).rstrip("_")
        remedy = 'give the class another name in Avro: __avro_name__ = "Name"'
        if not all(map(_NAME.fullmatch, name.split("."))) or name in ("int", "long", "float", "double", "string"):
            raise _unsupported_type_error(where, f"{name!r} is not a valid name", remedy)
        name = f"{namespace}.{name}" if namespace and "." not in name else name
        if any(other.avro == name for other in self._named.values()):
            raise _unsupported_type_error(where, f"two classes are called {name}", remedy)
        return name

    def _enum_shape(self, kind: type[enum.Enum], where: str, namespace: str) -> Enum:
        members = {
            member.value if isinstance(member.value, str) and _NAME.fullmatch(member.value) else member.name: member
            for member in kind
        }
        if len(members) != len(kind) or not all(map(_NAME.fullmatch, members)):
            reason = f"the members of {kind.__name__} have no distinct symbols"
            raise _unsupported_type_error(where, reason, "name them with ASCII letters, digits and _")
        default = next((symbol for symbol, member in members.items() if member.name == "UNKNOWN"), None)
        self._named[kind] = shape = Enum(kind, self._assign_avro_name(kind, where, namespace), members, default)
        return shape

    def _record_shape(self, kind: type, where: str, namespace: str) -> Record:
        make = _constructor_for(kind)
        self._named[kind] = shape = Record(kind, self._assign_avro_name(kind, where, namespace), make, [])
        try:
            declared = list(_declared_fields(kind))
        except NameError as cause:
            raise _unsupported_type_error(
                where, str(cause), "define the classes at the top level of their module"
            ) from cause
        for field in declared:
            place = f"{kind.__name__}.{field.attribute}"
            if not _NAME.fullmatch(field.name):
                raise _unsupported_type_error(
                    place, f"{field.name!r} is not a valid name", "use ASCII letters, digits and _"
                )
            if any(other.name == field.name for other in shape.fields):
                raise _unsupported_type_error(place, f"two fields are called {field.name}", "give each its own alias")
            inner = self.build_shape(field.kind, place, shape.avro.rpartition(".")[0])
            # Another factory, such as uuid4, would give another schema in each run.
            default = field.factory() if field.factory in (list, dict, set, frozenset, tuple) else field.default
            if isinstance(inner, Choice) and default is not NO_DEFAULT:
                # Avro takes a union's default for a value of its first branch.
                inner.branches.insert(0, inner.branches.pop(inner.branch_index_for(default) or 0))
            optional = field.default is not NO_DEFAULT or field.factory is not NO_DEFAULT
            aliases = (
                _find_annotation_value(
                    get_args(field.kind)[1:] if get_origin(field.kind) is Annotated else (), "aliases"
                )
                or ()
            )
            shape.fields.append(Field(field.attribute, field.name, inner, default, optional, aliases))
        return shape


def _is_pydantic_model(kind: type) -> bool:
    return hasattr(kind, "model_validate_json") and not getattr(kind, "__pydantic_root_model__", False)


def _constructor_for(kind: Any) -> Callable[..., Any]:
    if _is_pydantic_model(kind):
        return partial(_validate_model_by_name if pydantic_supports_by_name() else _validate_model_by_alias, kind)
    late = (
        [field.name for field in dataclasses.fields(kind) if not field.init] if dataclasses.is_dataclass(kind) else []
    )
    return partial(_build_with_non_init_fields, kind, late) if late else kind


def _build_with_non_init_fields(kind: Any, late: list[str], /, **values: Any) -> Any:
    """A dataclass with fields that its ``__init__`` does not take."""
    made = kind(**{name: value for name, value in values.items() if name not in late})
    for name in values.keys() & late:
        object.__setattr__(made, name, values[name])
    return made


def _validate_model_by_name(kind: Any, /, **values: Any) -> Any:
    return kind.__pydantic_validator__.validate_python(values, by_alias=False, by_name=True)


def _validate_model_by_alias(kind: Any, /, **values: Any) -> Any:
    return kind.model_validate({kind.model_fields[name].alias or name: value for name, value in values.items()})


def _declared_fields(kind: Any) -> Iterator[_Declared]:
    if issubclass(kind, msgspec.Struct):
        for field in msgspec.structs.fields(kind):
            yield _Declared(field.name, field.encode_name, field.type, field.default, field.default_factory)
    elif _is_pydantic_model(kind):
        kind.model_rebuild()  # resolves the names of classes that were defined later
        for name, info in kind.model_fields.items():
            if info.exclude:
                if info.is_required():
                    raise _unsupported_type_error(
                        f"{kind.__name__}.{name}", "it is excluded, but a reader needs it", "give it a default"
                    )
                continue
            default = NO_DEFAULT if info.is_required() or info.default_factory else info.default
            noted = Annotated[info.annotation, *info.metadata] if info.metadata else info.annotation
            yield _Declared(name, info.serialization_alias or name, noted, default, info.default_factory or NO_DEFAULT)
    else:
        hints = typing.get_type_hints(kind, include_extras=True)
        for member in dataclasses.fields(kind):
            default, factory = (
                NO_DEFAULT if given is dataclasses.MISSING else given
                for given in (member.default, member.default_factory)
            )
            yield _Declared(member.name, member.name, hints[member.name], default, factory)


def _find_annotation_value(notes: Sequence[Any], *names: str) -> Any:
    """What msgspec's ``Meta`` or pydantic's ``Field`` says under one of these names; None if neither says it."""
    for note in notes:
        for name in names:
            found = (getattr(note, "extra", None) or {}).get(name, getattr(note, name, None))
            if found is not None:
                return found
        if (found := _find_annotation_value(getattr(note, "metadata", ()), *names)) is not None:
            return found
    return None


def scalar_shape(kind: Any, notes: tuple[Any, ...], where: str) -> Scalar | None:
    """The shape of a type without parts, else None. Raises ConfigError for a Decimal with impossible digits."""
    of_pydantic = kind.__name__ if getattr(kind, "__module__", "") == "pydantic.types" else ""
    if of_pydantic == "NaiveDatetime" or (kind is datetime and _find_annotation_value(notes, "tz") is False):
        return Scalar(datetime, "long", "local-timestamp-micros")
    if kind is Decimal:
        precision, scale = (
            _find_annotation_value(notes, "precision", "max_digits"),
            _find_annotation_value(notes, "scale", "decimal_places"),
        )
        precision = PRECISION if precision is None else precision
        scale = SCALE if scale is None else scale
        if not 0 <= scale <= precision or not precision:
            raise _unsupported_type_error(
                where, f"{scale} places do not fit into {precision} digits", "state both numbers"
            )
        return Scalar(Decimal, "bytes", "decimal", precision, scale)
    kind = datetime if of_pydantic == "AwareDatetime" else NoneType if kind is None else kind
    return Scalar(kind, *_SCALARS[kind]) if isinstance(kind, type) and kind in _SCALARS else None


def _string_like_shape(kind: type) -> Scalar | None:
    """The shape of an e-mail address, a URL or an IP address."""
    if (kind.__module__, kind.__name__) == ("pydantic.networks", "EmailStr"):
        return Scalar(str, "string")
    is_url = hasattr(kind, "unicode_string") and any(base.__module__.startswith("pydantic") for base in kind.__mro__)
    return Scalar(kind, "string") if is_url or kind.__module__ == "ipaddress" else None


def _literal_shape(choices: tuple[Any, ...], where: str) -> Scalar:
    kind = type(choices[0])
    if kind not in (str, int, bool) or any(type(choice) is not kind for choice in choices):
        raise _unsupported_type_error(
            where, "the values of a Literal must be all str or all int", "use an Enum, or a union"
        )
    return Scalar(kind, _SCALARS[kind][0], choices=choices)


def _union_shape(shapes: list[Shape], where: str) -> Choice:
    branches = [branch for shape in shapes for branch in (shape.branches if isinstance(shape, Choice) else [shape])]
    for number, branch in enumerate(branches):
        for other in branches[:number]:
            if other.avro == branch.avro:
                reason = f"{other.kind.__name__} and {branch.kind.__name__} are both {branch.avro} in one union"
                raise _unsupported_type_error(where, reason, "use two fields, or wrap one of the types in a class")
    return Choice(sorted(branches, key=lambda branch: branch.avro != "null"))


def _takes_no_bytes(shape: Shape) -> bool:
    if isinstance(shape, Record):
        return next(_declared_fields(shape.kind), None) is None
    return isinstance(shape, Scalar) and shape.avro == "null"
