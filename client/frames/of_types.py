"""The columns of a topic's Python type. Pure."""

from __future__ import annotations

import dataclasses
import enum
import typing
from collections import abc
from datetime import timedelta
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec

from logeion.wire.errors import ConfigError

from ..codecs.shapes import scalar_shape
from .kinds import (
    DURATION,
    JSON,
    NULL,
    TAG,
    TEXT,
    Kind,
    Path,
    collection_column_type,
    decimal_column_type,
    merge_column_types,
)
from .of_schemas import AVRO_KINDS

_WRAPPERS = (Annotated, typing.Final, typing.Required, typing.NotRequired)
_LISTS = (list, set, frozenset, abc.Sequence, abc.MutableSequence, abc.Set, abc.MutableSet, abc.Collection)


def column_type_of_hint(hint: Any, path: Path, notes: tuple[Any, ...] = ()) -> Kind:
    """``notes`` are the further arguments of ``Annotated``. A type without fixed parts becomes JSON text."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in _WRAPPERS:
        return column_type_of_hint(arguments[0], path, (*notes, *arguments[1:]))
    if hasattr(hint, "__supertype__"):
        return column_type_of_hint(hint.__supertype__, path, notes)
    if origin in (Union, UnionType):
        return merge_column_types(column_type_of_hint(branch, path, notes) for branch in arguments)
    if origin is Literal:
        return merge_column_types(column_type_of_hint(type(choice), path) for choice in arguments)
    if isinstance(hint, enum.EnumType):
        return merge_column_types(column_type_of_hint(type(member.value), path) for member in list[Any](hint))
    if hint is timedelta or hint is msgspec.UnsetType:
        return DURATION if hint is timedelta else NULL
    try:
        scalar = scalar_shape(hint, notes, "a column")
    except ConfigError:
        return TEXT  # a Decimal that states its digits, but not its places
    if scalar is not None:
        if scalar.logical == "decimal":
            return decimal_column_type(scalar.precision, scalar.scale)
        return AVRO_KINDS[scalar.logical or scalar.avro]
    if (inner := path.descend_into(hint)) is None:
        return JSON
    if type(hint).__name__ == "TypeAliasType":
        return column_type_of_hint(hint.__value__, inner, notes)
    if arguments and (origin in _LISTS or (origin is tuple and arguments[1:] == (...,))):
        return collection_column_type("list", column_type_of_hint(arguments[0], inner))
    if arguments and origin in (dict, abc.Mapping, abc.MutableMapping):
        item = column_type_of_hint(arguments[1], inner)
        return JSON if item == JSON else collection_column_type("map", item)
    return _kind_of_class(hint, inner)


def _kind_of_class(hint: Any, path: Path) -> Kind:
    named = get_origin(hint) or hint
    tag = {}
    if not isinstance(named, type):
        return JSON
    if issubclass(named, msgspec.Struct):
        hints = {field.name: field.type for field in msgspec.structs.fields(hint)}
        if (tag_field := named.__struct_config__.tag_field) is not None:
            tag = {tag_field: TAG}
    elif hasattr(named, "model_fields") and not getattr(named, "__pydantic_root_model__", False):
        hints = {name: field.rebuild_annotation() for name, field in named.model_fields.items()}
    elif dataclasses.is_dataclass(named):
        every = typing.get_type_hints(named, include_extras=True)
        hints = {field.name: every[field.name] for field in dataclasses.fields(named)}
    elif typing.is_typeddict(named) or hasattr(named, "_fields"):
        hints = typing.get_type_hints(named, include_extras=True)
    else:
        return JSON
    return Kind("struct", tag | {name: column_type_of_hint(inner, path) for name, inner in hints.items()})
