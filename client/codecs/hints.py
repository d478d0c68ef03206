"""Takes type hints apart: the branches of a union, and the fields of a class. Pure."""

from __future__ import annotations

import dataclasses
import functools
import typing
from types import NoneType, UnionType
from typing import Annotated, Any, TypeVar, Union, get_args, get_origin

import msgspec

_WRAPPERS = (Annotated, typing.Final, typing.Required, typing.NotRequired)


def format_type(hint: Any) -> str:
    """A type as a message shows it."""
    return hint.__name__ if isinstance(hint, type) and not hasattr(hint, "__args__") else str(hint)


def is_pydantic_model(kind: Any) -> bool:
    """Whether this is a subclass of pydantic's BaseModel."""
    return hasattr(kind, "model_validate_json") and hasattr(kind, "__pydantic_decorators__")


def pydantic_supports_by_name() -> bool:
    """Whether pydantic can be told to take a field by its name in spite of an alias: from version 2.11 on."""
    import pydantic

    return "validate_by_name" in pydantic.ConfigDict.__annotations__


def contains_pydantic_model(hint: Any) -> bool:
    """Whether this is a pydantic model, or a union or collection with one."""
    return hasattr(hint, "model_validate_json") or any(map(contains_pydantic_model, get_args(hint)))


def union_members(hint: Any, notes: list[Any] | None = None) -> list[Any]:
    """The types that a hint allows, without wrappers. ``notes`` collects the further arguments of ``Annotated``."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in _WRAPPERS:
        if notes is not None:
            notes += arguments[1:]
        return union_members(arguments[0], notes)
    if origin in (Union, UnionType):
        return [branch for argument in arguments for branch in union_members(argument, notes)]
    if hasattr(hint, "__supertype__"):
        return union_members(hint.__supertype__, notes)
    if type(hint).__name__ == "TypeAliasType":
        return union_members(hint.__value__, notes)
    if isinstance(hint, TypeVar) and not hint.__constraints__:
        return union_members(hint.__bound__ or Any, notes)
    return [NoneType if hint is None else Any if hint is object else hint]


def field_type_hints(hint: Any) -> dict[str, Any] | None:
    """The hints of the fields that a class writes, by attribute. None for a type without fields."""
    kind: Any = get_origin(hint) or hint
    fields = _class_field_hints(kind) if isinstance(kind, type) else None
    given = dict(zip(getattr(kind, "__parameters__", ()), get_args(hint), strict=False)) if fields else {}
    return {name: _substitute_type_vars(inner, given) for name, inner in fields.items()} if fields and given else fields


def _substitute_type_vars(hint: Any, given: dict[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return given.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    return hint[tuple(given.get(variable, variable) for variable in variables)] if variables else hint


@functools.lru_cache(1024)
def _class_field_hints(kind: Any) -> dict[str, Any] | None:
    if hasattr(kind, "__pydantic_decorators__"):
        described = kind.model_fields if is_pydantic_model(kind) else kind.__pydantic_fields__
        return {name: field.rebuild_annotation() for name, field in described.items() if not field.exclude}
    if issubclass(kind, msgspec.Struct):
        names = list(kind.__struct_fields__)
    elif dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    elif hasattr(kind, "__attrs_attrs__"):
        names = [field.name for field in kind.__attrs_attrs__]
    elif issubclass(kind, tuple) and hasattr(kind, "_fields"):
        names = list(kind._fields)
    elif hasattr(kind, "__required_keys__"):
        names = list(kind.__annotations__)
    else:
        return None
    try:
        hints = typing.get_type_hints(kind, include_extras=True)
    except NameError, TypeError:  # pydantic also finds local names. Such a field has a type, but an unknown one.
        return dict.fromkeys(names, typing.Never)
    inherited = {}
    for base in getattr(kind, "__orig_bases__", ()):
        if get_origin(base):
            inherited.update(field_type_hints(base) or {})
    own = getattr(kind, "__annotations__", ())
    return {name: inherited[name] if name in inherited and name not in own else hints.get(name, Any) for name in names}
