"""A seeded generator of classes and their values: msgspec Structs, dataclasses and pydantic models.

A spec is a tree of frozen dataclasses, so ``dataclasses.replace`` makes the next version of a class.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import ipaddress
import math
import operator
import random
from collections.abc import Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
from pydantic.alias_generators import to_camel

Colour = enum.Enum("Colour", {"RED": "red", "BLUE": "dark blue"})
Level = enum.IntEnum("Level", {"LOW": 1, "HIGH": 2})
Rights = enum.Flag("Rights", ["READ", "WRITE"])
NOON = datetime(2026, 3, 1, 12, 0, 0, 123456, UTC)
_BERLIN, _ODD_ZONE = ZoneInfo("Europe/Berlin"), timezone(timedelta(seconds=3208))
_URL = pydantic.HttpUrl("https://example.org/a?b=1")
# name -> the type, values that every codec must take, and values that a codec may refuse.
LEAVES: dict[str, tuple[Any, list[Any], list[Any]]] = {
    "int": (int, [0, 1, 5, -7, 2**53 + 1, -(2**63)], [2**63, 2**64, -(2**63) - 1, 19 * 10**18, 10**40]),
    "float": (float, [0.0, 1.5, 0.1, -1e300, 5e-324, 1e16, 3], [math.nan, math.inf, -math.inf, 2**53 + 1]),
    "str": (str, ["", "ada", "null", "5", "2026-03-01", 'é"\0😀', " A "], ["\ud800"]),
    "bool": (bool, [True, False], []),
    "bytes": (bytes, [b"", b"abc"], [b"\xff\0"]),
    "decimal": (Decimal, [Decimal("19.90"), Decimal("-1E+3")], [Decimal("NaN"), Decimal(1) / 3, Decimal("1E+50")]),
    "uuid": (UUID, [UUID(int=0), UUID(int=2**127 + 5)], []),
    "date": (date, [date(2026, 3, 1), date.min, date.max], [NOON]),
    "time": (time, [time(0), time.max], [time(1, tzinfo=UTC), time(1, tzinfo=_ODD_ZONE)]),
    "datetime": (
        datetime,
        [NOON, NOON.replace(year=1901), datetime(2026, 10, 25, 2, 30, tzinfo=_BERLIN, fold=1)],
        [datetime.max, NOON.astimezone(_ODD_ZONE)]
        + [end.replace(tzinfo=zone) for end in (datetime.min, datetime.max) for zone in (UTC, timezone.max)],
    ),
    "enum": (Colour, list(Colour), ["red"]),
    "int enum": (Level, list(Level), [1, 3]),
    "literal": (Literal["a", "b"], ["a", "b"], ["c"]),
    "timedelta": (timedelta, [timedelta(0), timedelta(-400, 5, 7)], [timedelta.max, timedelta(99998, 86399, 999999)]),
    "flag": (Rights, [Rights.READ, Rights.READ | Rights.WRITE], [Rights(0)]),
    "positive": (Annotated[int, msgspec.Meta(gt=0)], [1, 9], [0]),
    "any": (Any, [1, "a", None, [1.5], {"a": True}], [(1, 2), {1: 2}, NOON, b"a", {3}, math.nan, Decimal(1)]),
    "dict": (dict, [{}, {"a": [1]}], [{200: 1}, {"a": (1,)}, {1: 1, "1": 2}]),
    "url": (pydantic.HttpUrl, [_URL], []),
    "address": (ipaddress.IPv4Address, [ipaddress.IPv4Address("127.0.0.1")], []),
    "bounded": (Annotated[float, pydantic.Field(ge=0, lt=2)], [0.0, 1.5], [2.0, -1]),
    "short": (Annotated[str, pydantic.Field(min_length=1, max_length=2)], ["a", "é😀"], ["", "abc"]),
    "secret": (pydantic.SecretStr, [pydantic.SecretStr("")], [pydantic.SecretStr("word")]),
    "doubled": (Annotated[int, pydantic.AfterValidator(lambda number: 2 * number)], [0], [1]),
    "rounded": (Annotated[float, pydantic.PlainSerializer(lambda number: number // 1)], [1.0], [1.5]),
    "base64": (pydantic.Base64Bytes, [b""], [b"abcd", b"\xff"]),
    "json": (pydantic.Json[list[int]], [[1]], []),
}
_NAMES = list(LEAVES)
USUAL, _OF_ALL = _NAMES[: _NAMES.index("timedelta")], _NAMES[: _NAMES.index("url")]
_STRAYS = [None, True, 1, 1.0, "1", b"1", (), [], {}, Decimal(1), Level.LOW]
_FIELDS = ["id", "order_count", "unit_price", "note", "seen_at", "limit", "balance"]
# family -> options that keep every value, and options that may not.
_OPTIONS = {
    "struct": (["camel", "array_like", "omit_defaults", "tag", "frozen", "no eq"], ["post_init"]),
    "dataclass": (["slots", "frozen", "no eq"], ["post_init", "pydantic"]),
    "model": (["camel", "by name", "frozen", "forbid"], ["post_init", "strip", "allow", "strict", "dump aliases"]),
}
_MODEL_CONFIGS: dict[str, dict[str, Any]] = {
    "camel": {"alias_generator": to_camel},
    "by name": {"populate_by_name": True},
    "frozen": {"frozen": True},
    "forbid": {"extra": "forbid"},
    "allow": {"extra": "allow"},
    "strip": {"str_strip_whitespace": True},
    "strict": {"strict": True},
    "dump aliases": {"serialize_by_alias": True},
}


@dataclasses.dataclass(frozen=True)
class Leaf:
    name: str  # of LEAVES


@dataclasses.dataclass(frozen=True)
class Box:
    kind: str  # list, tuple, set, sequence, optional; with two parts: dict, pair, union
    parts: tuple[Spec, ...]


@dataclasses.dataclass(frozen=True)
class Member:
    name: str
    spec: Spec
    default: int | None = None  # the seed of the default value
    alias: str | None = None
    alias_for: str = "alias"  # pydantic also has validation_alias and serialization_alias


@dataclasses.dataclass(frozen=True)
class Class:
    family: str  # struct, dataclass or model
    name: str
    members: tuple[Member, ...]
    options: frozenset[str] = frozenset()


Spec = Leaf | Box | Class


class Classes:
    """Draws specs. Unless they are ``odd``, each codec that takes the family must take the class and its values."""

    def __init__(self, rng: random.Random, *, odd: bool = False) -> None:
        self._rng, self._odd, self._count = rng, odd, 0

    def spec(self, family: str | None = None, depth: int = 2) -> Class:
        rng = self._rng
        family = family or rng.choice(list(_OPTIONS))
        members = []
        for name in (names := rng.sample(_FIELDS, rng.randint(1, 4))):
            member = Member(name, self.part(family, depth), rng.choice([None, rng.randrange(1000)]))
            if family != "dataclass" and rng.random() < 0.25:
                member = dataclasses.replace(member, alias=name.upper())
                if self._odd and family == "model":
                    alias_for = rng.choice(["alias", "validation_alias", "serialization_alias"])
                    member = dataclasses.replace(member, alias=rng.choice([name.upper(), *names]), alias_for=alias_for)
            members.append(member)
        usual, odd = _OPTIONS[family]
        options = frozenset(option for option in usual + odd * self._odd if rng.random() < 0.15)
        self._count += 1
        return Class(family, f"Class{self._count}", tuple(members), options)

    def part(self, family: str, depth: int) -> Spec:
        rng = self._rng
        if not depth or rng.random() < 0.55:
            is_odd = self._odd and rng.random() < 0.5
            return Leaf(rng.choice(USUAL if not is_odd else _NAMES if family == "model" else _OF_ALL))
        odd = ["union", "union", "pair", "sequence"] * self._odd
        kind = rng.choice(["class", "class", "list", "tuple", "set", "optional", "optional", "dict", *odd])
        if kind == "class":
            return self.spec("dataclass" if rng.random() < 0.2 else family, depth - 1)
        key = Leaf(rng.choice(USUAL) if self._odd and rng.random() < 0.6 else "str")
        if kind == "set":
            return Box(kind, (key,))
        parts = tuple(self.part(family, depth - 1) for _ in range(2 if kind in ("union", "pair") else 1))
        return Box(kind, (key, *parts) if kind == "dict" else parts)


def built(spec: Spec) -> Any:
    """The type. Equal specs give the same class, among the last few hundred."""
    if not isinstance(spec, Box):
        return LEAVES[spec.name][0] if isinstance(spec, Leaf) else _class(spec)
    parts = tuple(map(built, spec.parts))
    if spec.kind in ("optional", "union"):
        return operator.or_(*(*parts, None)[:2])
    generic: Any = {"list": list, "set": set, "sequence": Sequence, "dict": dict}.get(spec.kind, tuple)
    return generic[(*parts, ...) if spec.kind == "tuple" else parts]


@functools.lru_cache(500)
def _class(spec: Class) -> Any:
    options = spec.options
    fields = [(member.name, built(member.spec), _field(spec.family, member)) for member in spec.members]

    def count_up(self: Any, context: object = None) -> None:
        force = msgspec.structs.force_setattr if spec.family == "struct" else object.__setattr__
        for member in spec.members:
            if type(number := getattr(self, member.name, None)) is int:
                force(self, member.name, number + 1)

    hook = "model_post_init" if spec.family == "model" else "__post_init__"
    namespace: dict[str, Any] = {hook: count_up} if "post_init" in options else {}
    if spec.family == "model":
        config = {key: value for option in sorted(options) for key, value in _MODEL_CONFIGS.get(option, {}).items()}
        namespace |= {"model_config": config, "__annotations__": {name: kind for name, kind, _ in fields}}
        namespace |= {"__module__": __name__} | {name: field for name, _, field in fields}
        return type(spec.name, (pydantic.BaseModel,), namespace)
    given: dict[str, Any] = {"kw_only": True, "frozen": "frozen" in options, "eq": "no eq" not in options}
    if spec.family == "dataclass":
        made = dataclasses.make_dataclass(spec.name, fields, namespace=namespace, slots="slots" in options, **given)
        return pydantic.dataclasses.dataclass(made, **given) if "pydantic" in options else made
    given |= dict.fromkeys(options & {"array_like", "omit_defaults", "tag"}, True)
    rename: Any = "camel" if "camel" in options else None
    return msgspec.defstruct(spec.name, fields, namespace=namespace, rename=rename, **given)


def _field(family: str, member: Member) -> Any:
    def default() -> Any:
        return value_of(member.spec, random.Random(member.default))

    given: dict[str, Any] = {}
    if member.default is not None:
        is_constant = isinstance(member.spec, Leaf) and member.spec.name in USUAL
        given = {"default": default()} if is_constant else {"default_factory": default}
    if family == "model":
        return pydantic.Field(**given, **({member.alias_for: member.alias} if member.alias else {}))
    return msgspec.field(name=member.alias, **given) if family == "struct" else dataclasses.field(**given)


def value_of(spec: Spec, rng: random.Random, odd: float = 0.0) -> Any:
    """A value. ``odd`` is the chance, at each place, of an extreme value. Wrong types and subclasses are rarer."""
    if rng.random() < odd / 5:
        return rng.choice(_STRAYS)
    if isinstance(spec, Leaf):
        _, usual, extreme = LEAVES[spec.name]
        return rng.choice(extreme if extreme and rng.random() < odd else usual)
    if isinstance(spec, Class):
        return _object(spec, rng, odd)
    if spec.kind in ("optional", "union"):
        return None if spec.kind == "optional" and rng.random() < 0.3 else value_of(rng.choice(spec.parts), rng, odd)
    if spec.kind == "pair":
        return tuple(value_of(part, rng, odd) for part in spec.parts)
    items = [value_of(spec.parts[0], rng, odd) for _ in range(rng.randrange(3))]
    if spec.kind in ("set", "dict"):
        keys = [item for item in items if not isinstance(item, list | dict)]
        return set(keys) if spec.kind == "set" else {key: value_of(spec.parts[1], rng, odd) for key in keys}
    return tuple(items) if spec.kind == "tuple" else items


def _object(spec: Class, rng: random.Random, odd: float) -> Any:
    kind = built(spec)
    if rng.random() < odd / 10:
        kind = type("Subclass", (kind,), {"__module__": __name__})
    values = {member.name: value_of(member.spec, rng, odd) for member in spec.members}
    if spec.family == "struct":
        return kind(**values)
    # The fields are assigned, which no library validates.
    made = kind.model_construct() if spec.family == "model" else object.__new__(kind)
    for name, value in values.items():
        object.__setattr__(made, name, value)
    if getattr(made, "__pydantic_extra__", None) is not None and rng.random() < 0.5:
        made.__pydantic_extra__["more"] = 1
    return made


def plain(value: Any) -> Any:
    """A form for ``==``. An object becomes its class's name and a dict; NaN equals NaN; a time is its instant."""
    if isinstance(value, pydantic.BaseModel):
        extra = {f"extra {name}": item for name, item in (value.__pydantic_extra__ or {}).items()}
        return type(value).__name__, plain(vars(value) | extra)
    if names := getattr(value, "__struct_fields__", None) or getattr(value, "__dataclass_fields__", None):
        return type(value).__name__, {name: plain(getattr(value, name)) for name in names}
    if isinstance(value, dict):
        return {plain(key): plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return type(value)(map(plain, value))
    if isinstance(value, datetime) and value.tzinfo:
        return "instant", value - NOON
    return (type(value).__name__, "NaN") if isinstance(value, float | Decimal) and value != value else value
