"""Compiles, once for each type, a test for the values that are sure to come back equal. Pure.

The test is Python source, as in ``dataclasses``: a call for each field would cost more than encoding does. For a class
with an int and a list it is ``type(value) is _0 and type(value.id) is int and _1(value.tags)``. The test may be false
for any value, which is then decoded and compared. It must never be true for a value that would change.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import gc
import keyword
import re
from collections import abc
from collections.abc import Callable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from types import CodeType, MemberDescriptorType, NoneType
from typing import Any, Literal, get_args, get_origin
from uuid import UUID

import msgspec

from .hints import field_type_hints, is_pydantic_model, pydantic_supports_by_name, union_members

Encode = Callable[[Any], bytes]
# What writes the bytes: msgspec in one of its two formats, pydantic's JSON, or our own Avro.
Writer = Literal["json", "msgpack", "pydantic", "avro"]

_ENCODER = """
def encode(value):
    try:
        if {test}:
            return write(value)
    except (AttributeError, KeyError, TypeError, ValidationError):
        pass
    return otherwise(value)
"""
_LOOP = """
def {name}(items, {constants}):
    for item in items:
        if not ({test}):
            return False
    return True
"""
_SCALARS: dict[Any, str] = {
    NoneType: "{0} is None",
    **{kind: f"type({{0}}) is {kind.__name__}" for kind in (bool, int, str, bytes, date, UUID)},
    float: "(type(x := {0}) is float and x - x == 0.0 or type(x) is int and -2**53 <= x <= 2**53)",
    Decimal: "type({0}) is Decimal and {0}.is_finite()",
    time: "type({0}) is time and {0}.tzinfo is None",
    timedelta: "type({0}) is timedelta and -99999 < {0}.days < 99999",
    datetime: "type(x := {0}) is datetime and (x.tzinfo is UTC or _has_json_safe_timezone(x))",
}
# The test of an item -> a faster test of a list, which may raise an error. ``convert`` takes a Decimal as a float, but
# the sum does not. It gets a Struct because msgspec analyses any other type at each call.
_AT_ONCE = {
    _SCALARS[float].format("item"): "convert((x := {0},), Floats).items == x and sum(x, 0.0) * 0.0 == 0.0",
    _SCALARS[int].format("item"): "convert(({0},), Ints) is not None",
    _SCALARS[str].format("item"): "''.join({0}) is not None",
}
_LISTS = {
    name: msgspec.defstruct(name, [("items", hint)], array_like=True, gc=False)
    for name, hint in (("Floats", list[float]), ("Ints", tuple[int, ...]))
}
_OF_JSON = (NoneType, bool, int, float, str)
_COLLECTIONS = {list: list, abc.Sequence: list, set: set, frozenset: frozenset, tuple: tuple}
# The constraints that have a test here, with the types for which it is exact.
_BOUNDS: dict[str, tuple[str, set[type]]] = {
    "gt": ("{} > {}", {int, float}),
    "ge": ("{} >= {}", {int, float}),
    "lt": ("{} < {}", {int, float}),
    "le": ("{} <= {}", {int, float}),
    "min_length": ("len({}) >= {}", {str, list}),
    "max_length": ("len({}) <= {}", {str, list}),
}
_HARMLESS_CONFIG = {
    *("title", "frozen", "extra", "from_attributes", "json_schema_extra", "validate_assignment", "alias_generator"),
    *("populate_by_name", "validate_by_name", "validate_by_alias", "serialize_by_alias", "protected_namespaces"),
}
_DEPTH_MAX = 16


def build_fast_path_encoder(otherwise: Encode, write: Encode, hint: Any, writer: Writer, *, converts: bool) -> Encode:
    """An encoder that calls ``write`` for plain values. ``converts``: any value is plain where no type is stated."""
    tests = _Tests(writer, converts)
    source = _ENCODER.format(test=tests.build_test_expression(hint, "value"))
    names = tests.names | {"write": write, "otherwise": otherwise}
    exec(_compile_source("\n".join([*tests.functions, source])), names)
    encode: Encode = names["encode"]
    return encode


@functools.lru_cache(256)
def _compile_source(source: str) -> CodeType:
    return compile(source, "<logeion: test for plain values>", "exec")


def _has_json_safe_timezone(moment: datetime) -> bool:
    """JSON holds only whole minutes of an offset. In the first and the last year, UTC may be out of range."""
    offset = moment.utcoffset()
    return offset is None or (not offset.seconds % 60 and not offset.microseconds and 1 < moment.year < 9999)


def _values_of_str_keyed_dict(entries: dict[Any, Any]) -> list[Any]:
    """The values of a dict. Raises TypeError unless each key is a str."""
    # A dict's referents are its values and its keys. CPython leaves the keys out if it knows that each is a str.
    if len(referents := gc.get_referents(entries)) == len(entries):
        return referents
    "".join(entries)
    return [*entries.values()]


class _Tests:
    """Makes expressions, and collects the functions and objects that they name."""

    def __init__(self, writer: Writer, converts: bool) -> None:
        self.names: dict[str, Any] = {
            kind.__name__: kind for kind in (*_SCALARS, type, _has_json_safe_timezone, _values_of_str_keyed_dict)
        }
        self.names |= {"UTC": UTC, "convert": msgspec.convert, "ValidationError": msgspec.ValidationError, **_LISTS}
        self.functions: list[str] = []
        self._writer = writer
        self._converts = converts
        self._open: list[Any] = []
        self._left = 2000  # parts; classes that refer to each other can have very many paths

    def _bind_name(self, thing: object) -> str:
        self.names[name := f"_{len(self.names)}"] = thing
        return name

    def build_test_expression(self, hint: Any, value: str) -> str:
        """The test of the expression ``value``, whose type is ``hint``."""
        notes: list[Any] = []
        kinds = sorted(union_members(hint, notes), key=lambda kind: kind is not NoneType)
        self._left -= 1
        if self._left < 0 or len(self._open) > _DEPTH_MAX:
            return "False"
        test = self._union_test_expression(kinds, value)
        bounds = [bound for note in notes for bound in self._constraint_test_expressions(note, kinds, value)]
        if not bounds or "False" in bounds:
            return "False" if bounds else test
        return f"{test} and ({value} is None or {' and '.join(bounds)})"

    def _union_test_expression(self, kinds: list[Any], value: str) -> str:
        if self._writer == "avro" and all(kind in (NoneType, bool, int, str) for kind in kinds):
            return "True"  # this writer refuses all else
        if not self._are_branches_distinct([kind for kind in kinds if kind is not NoneType]):
            return f"{value} is None" if NoneType in kinds else "False"
        tests = []
        for kind in kinds:
            is_recursive = kind in self._open
            self._open.append(kind)
            tests.append("False" if is_recursive else self._single_type_test(kind, value))
            self._open.pop()
        return tests[0] if len(tests) == 1 else f"({' or '.join(tests)})"

    def _constraint_test_expressions(self, note: Any, kinds: list[Any], value: str) -> Iterator[str]:
        """The tests for an argument of ``Annotated``."""
        if isinstance(note, msgspec.Meta):
            names = [] if self._writer == "avro" else [*_BOUNDS, "multiple_of", "pattern", "tz"]
        elif type(note).__module__ == "annotated_types" and dataclasses.is_dataclass(note):  # pydantic's constraints
            names = [field.name for field in dataclasses.fields(note)]
        else:
            yield from () if isinstance(note, str) else ["False"]
            return
        classes = {get_origin(kind) or kind for kind in kinds} - {NoneType}
        for name in names:
            test, exact_for = _BOUNDS.get(name, ("", set()))
            if (limit := getattr(note, name)) is not None or not isinstance(note, msgspec.Meta):
                is_exact = classes <= exact_for and type(limit) in (int, float) and abs(limit) <= 2**53
                yield test.format(value, self._bind_name(limit)) if is_exact else "False"

    def _are_branches_distinct(self, kinds: list[Any]) -> bool:
        """Whether a reader is sure to choose the writer's branch. msgspec demands tags of Structs in a union."""
        return (
            len(kinds) < 2
            or all(kind in _OF_JSON for kind in kinds)
            or (self._writer != "pydantic" and all(hasattr(kind, "__struct_fields__") for kind in kinds))
            or (self._writer == "avro" and all(field_type_hints(kind) for kind in kinds))
        )

    def _single_type_test(self, hint: Any, value: str) -> str:
        kind, arguments = get_origin(hint) or hint, get_args(hint)
        if kind is Any:
            return "True" if self._converts else self.build_test_expression(str | int | float | bool | None, value)
        if kind is Literal:
            first = type(arguments[0])
            choices = self._bind_name({choice for choice in arguments if first in (str, int) and type(choice) is first})
            return f"type({value}) is {self._bind_name(first)} and {value} in {choices}"
        if not isinstance(kind, type):
            return "False"
        if kind in _SCALARS:
            return _SCALARS[kind].format(value)
        if issubclass(kind, enum.Enum):
            is_plain = not issubclass(kind, enum.Flag) and {type(member.value) for member in kind} in ({str}, {int})
            parts = [str(is_plain and not hasattr(kind, "__get_pydantic_core_schema__"))]
        elif kind in (dict, abc.Mapping):
            kind, parts = dict, [self._dict_entries_test(value, *(arguments or (Any, Any)))]
        elif kind is tuple and hint is not tuple and ... not in arguments:
            parts = [f"len({value}) == {len(arguments)}"]
            parts += [self.build_test_expression(item, f"{value}[{index}]") for index, item in enumerate(arguments)]
        elif kind in _COLLECTIONS:
            item = self.build_test_expression(arguments[0] if arguments else Any, "item")
            # An untyped item of a set may come back as a list, which no set holds.
            is_unsure = kind in (set, frozenset) and "True" in item and self._writer != "avro"
            kind = _COLLECTIONS[kind]
            parts = [self._all_items_test(value, "False" if is_unsure else item, is_list=kind is list)]
        else:
            parts = self._field_test_expressions(hint, kind, value)
        return " and ".join([f"type({value}) is {self._bind_name(kind)}", *parts])

    def _dict_entries_test(self, value: str, key: Any, item: Any) -> str:
        if key is Any and not self._converts:
            key = str
        of_item = self.build_test_expression(item, "item")
        if key is str and self._writer == "pydantic":
            of_keys = f"''.join({value}).isprintable()"  # pydantic replaces a surrogate in a key
        elif key is str and self._writer != "avro":
            values = f"_values_of_str_keyed_dict({value})"
            return f"{values} is not None" if of_item == "True" else self._all_items_test(values, of_item, is_list=True)
        elif key in (Any, str, int, UUID, date) or (isinstance(key, enum.EnumType) and issubclass(key, str)):
            of_keys = self._all_items_test(value, self.build_test_expression(key, "item"))
        else:
            of_keys = f"not {value}"
        return f"{of_keys} and {self._all_items_test(f'{value}.values()', of_item)}"

    def _all_items_test(self, value: str, test: str, *, is_list: bool = False) -> str:
        if test == "True":
            return "True"
        if test in _AT_ONCE:
            return _AT_ONCE[test].format(value if is_list else f"[*{value}]")
        name = self._bind_name(None)
        # As defaults, the names are local variables, which saves a fifth of the loop's time.
        used = sorted(self.names.keys() & re.findall(r"\w+", test))
        constants = ", ".join(f"{each}={each}" for each in used)
        self.functions.append(_LOOP.format(name=name, constants=constants, test=test))
        return f"{name}({value})"

    def _field_test_expressions(self, hint: Any, kind: Any, value: str) -> list[str]:
        if is_pydantic_model(kind):
            if self._writer not in ("pydantic", "avro") or not _is_plain_model(kind):
                return ["False"]
            # The attribute of a deprecated field warns. ``model_validate`` can allow extra fields for one object.
            tests = [
                self.build_test_expression(inner, f"{value}.__dict__[{name!r}]")
                for name, inner in (field_type_hints(hint) or {}).items()
            ]
            return [f"not {value}.__pydantic_extra__", *tests]
        if self._writer == "pydantic" or any(map(is_pydantic_model, self._open)) or not _class_runs_no_user_code(kind):
            return ["False"]
        return [
            self.build_test_expression(inner, f"{value}.{name}")
            if name.isidentifier() and not keyword.iskeyword(name)
            else "False"
            for name, inner in (field_type_hints(hint) or {}).items()
        ]


def _class_runs_no_user_code(kind: Any) -> bool:
    """Whether no code of the user runs when an object is made from its fields."""
    if hasattr(kind, "__post_init__") or hasattr(kind, "__pydantic_decorators__"):
        return False
    if not dataclasses.is_dataclass(kind):
        return issubclass(kind, msgspec.Struct) or (kind.__bases__ == (tuple,) and hasattr(kind, "_fields"))
    names = [field.name for field in dataclasses.fields(kind)]
    init, setter = (getattr(getattr(kind, name), "__code__", None) for name in ("__init__", "__setattr__"))
    attributes = [vars(base).get(name) for base in getattr(kind, "__mro__", ()) for name in names]
    return (
        init is not None
        and all(code.co_qualname.startswith("__create_fn__") for code in (init, setter) if code)
        and set(init.co_varnames[1 : init.co_argcount + init.co_kwonlyargcount]) == set(names)
        and all(isinstance(each, MemberDescriptorType) or not hasattr(each, "__set__") for each in attributes)
    )


def _is_plain_model(kind: Any) -> bool:
    """The same for a pydantic model. Each of its fields must also have names of its own."""
    config, decorators, fields = kind.model_config, kind.__pydantic_decorators__, kind.model_fields
    if not kind.__pydantic_complete__ or any(
        field.validation_alias != field.serialization_alias
        or (field.exclude and field.is_required())
        or getattr(field, "exclude_if", None)
        for field in fields.values()
    ):
        return False
    names = [each for name, field in fields.items() for each in {name, field.serialization_alias or name}]
    return (
        len(names) == len(set(names))
        and config.keys() <= _HARMLESS_CONFIG
        and config.get("extra") != "allow"
        and config.get("validate_by_alias", True)
        and (len(names) == len(fields) or pydantic_supports_by_name())
        and not (kind.__pydantic_custom_init__ or kind.__pydantic_post_init__ or kind.__pydantic_root_model__)
        and not any(getattr(decorators, field.name) for field in dataclasses.fields(decorators))
        and kind.__get_pydantic_core_schema__.__module__.startswith("pydantic.")
    )
