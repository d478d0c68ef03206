"""Checks the arguments of public functions against their annotations. Pure.

>>> @with_argument_checks
... def drop(names: Iterable[str], *, force: bool = False) -> object:
...     return names, force
>>> drop("orders", force="false")
(['orders'], False)
>>> drop(["orders", 7])
Traceback (most recent call last):
logeion.client.errors.ArgumentError: drop(): an item of names must be a str, not int

A value whose meaning is plain is converted:

- a flag may be 0, 1, None, "true" or "false";
- an int may be a float without a fraction, or NumPy's int;
- one str or ``Topic`` stands for a list of one, and any iterable for a list;
- a plain tuple stands for a named one, and a ``Topic`` for the name in a field ``topic``.

The fields of a named tuple or a ``msgspec.Struct`` are checked too.

An annotation must not name what is imported only for type checkers. Only types are checked.
The function checks ranges, and the values of a ``Literal``.
"""

from __future__ import annotations

import functools
import inspect
import operator
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from decimal import Decimal
from numbers import Real
from types import NoneType
from typing import Any, Literal, TypeAliasType, Union, cast, get_args, get_origin, get_type_hints

import msgspec

from .errors import ArgumentError
from .time_units import HINT
from .topics import Topic

_LISTS = (Iterable, Collection, Sequence, list)
_WORDS: dict[object, str] = {NoneType: "None", bool: "True or False", int: "a whole number", float: "a number"}
_WRONG = object()


def with_argument_checks[F: Callable[..., Any]](target: F) -> F:
    """Makes a function pass each argument through ``coerce_argument``, but for ``**settings`` and ``cluster``.

    The first has its own check. The second is the connection, which the client passes itself.

    On a class it does so for ``__init__`` and all public methods, inherited ones too. A call takes about a microsecond
    longer, so leave it off a method that runs for each record.
    """
    if not isinstance(target, type):
        return cast(F, _wrap_with_checks(target))
    for name in dir(target):
        method = inspect.getattr_static(target, name)
        is_public = name == "__init__" or not name.startswith("_")
        if is_public and inspect.isfunction(method) and not hasattr(method, "_checks_arguments"):
            code = inspect.unwrap(method).__code__
            if code.co_argcount + code.co_kwonlyargcount > 1 or code.co_flags & inspect.CO_VARARGS:
                setattr(target, name, _wrap_with_checks(method))
    return cast(F, target)


def coerce_argument(name: str, value: Any, hint: Any) -> Any:
    """``value`` as the type ``hint``. Raises ArgumentError, whose message begins with ``name``."""
    found = _convert_to_hint(name, value, hint)
    if found is _WRONG:
        # The value may be a password, so the message has only its type.
        text = f"{name} must be {_format_expected_type(hint)}, not {'None' if value is None else type(value).__name__}"
        is_time = hint is int and isinstance(value, float) and "timestamp" in name
        raise ArgumentError(f"{text}: it counts milliseconds since 1970. {HINT}" if is_time else text)
    return found


def coerce_fields(name: str, value: msgspec.Struct) -> dict[str, Any]:
    """The fields of ``value`` that ``coerce_argument`` converts, with their new values. Raises ArgumentError."""
    changes = {}
    for field, hint in _field_types(type(value)).items():
        given = getattr(value, field)
        found = coerce_argument(f"the {field} of {name}", given, hint)
        if type(found) is not type(given) or found != given:
            changes[field] = found
    return changes


def _wrap_with_checks(function: Callable[..., Any]) -> Callable[..., Any]:
    parameters: _Parameters | None = None  # made at the first call: annotations may name classes that come later

    def coerce_arguments(args: tuple[Any, ...], named: dict[str, Any]) -> Sequence[Any]:
        nonlocal parameters
        if parameters is None:
            parameters = _Parameters(function)
        return parameters.coerce_arguments(args, named)

    def sync_wrapper(*args: Any, **named: Any) -> Any:
        given = coerce_arguments(args, named)
        return function(*given, **named)

    async def async_wrapper(*args: Any, **named: Any) -> Any:
        given = coerce_arguments(args, named)
        return await function(*given, **named)

    wrapper = functools.wraps(function)(async_wrapper if inspect.iscoroutinefunction(function) else sync_wrapper)
    vars(wrapper)["_checks_arguments"] = True
    return wrapper


class _Parameters:
    """The types that one function takes."""

    def __init__(self, function: Callable[..., Any]) -> None:
        scope = inspect.unwrap(function).__globals__
        owners = (scope.get(function.__qualname__.partition(".")[0]), function)
        variables = {each.__name__: each for owner in owners for each in getattr(owner, "__type_params__", ())}
        self._title = function.__qualname__.removesuffix(".__init__").rpartition(".")[2]
        self._hints: dict[str, Any] = {}
        self._positional: list[str] = []
        self._rest = ""
        for name, parameter in inspect.signature(function).parameters.items():
            hint = parameter.annotation
            if hint is not parameter.empty and parameter.kind is not parameter.VAR_KEYWORD and name != "cluster":
                self._hints[name] = eval(hint, scope, variables) if isinstance(hint, str) else hint
            if parameter.kind is parameter.VAR_POSITIONAL:
                self._rest = name
            elif parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
                self._positional.append(name)
        self._exact = {name: _directly_accepted_types(hint) for name, hint in self._hints.items()}

    def coerce_arguments(self, args: tuple[Any, ...], named: dict[str, Any]) -> Sequence[Any]:
        """The positional arguments, converted. Converts ``named`` in place."""
        given, exact, positional = list(args), self._exact, self._positional
        for index, value in enumerate(args):
            name = positional[index] if index < len(positional) else self._rest
            if name in exact and type(value) not in exact[name]:
                given[index] = self._coerce_value(name, value)
        for name, value in named.items():
            if name in exact and name != self._rest and type(value) not in exact[name]:
                named[name] = self._coerce_value(name, value)
        return given

    def _coerce_value(self, name: str, value: Any) -> Any:
        try:
            return coerce_argument(f"each of {name}" if name == self._rest else name, value, self._hints[name])
        except ArgumentError as error:
            raise ArgumentError(f"{self._title}(): {error}") from None


def _union_members(hint: Any) -> tuple[Any, ...]:
    """The alternatives of a type. Those of a ``Literal`` are the types of its values."""
    if isinstance(alias := get_origin(hint) or hint, TypeAliasType):
        return _union_members(alias.__value__)
    if get_origin(hint) is Union:
        return tuple(branch for part in get_args(hint) for branch in _union_members(part))
    return tuple(map(type, get_args(hint))) if get_origin(hint) is Literal else (hint,)


@functools.cache
def _directly_accepted_types(hint: Any) -> frozenset[type]:
    """The classes whose instances are of this type without a closer look."""
    return frozenset(
        kind for kind in _union_members(hint) if isinstance(kind, type) and not issubclass(kind, tuple | msgspec.Struct)
    )


def _convert_to_hint(name: str, value: Any, hint: Any) -> Any:
    if type(value) in _directly_accepted_types(hint):
        return value
    for branch in _union_members(hint):
        if (found := _convert_to_type(name, value, get_origin(branch) or branch, get_args(branch))) is not _WRONG:
            return found
    return _WRONG


def _convert_to_type(name: str, value: Any, kind: Any, parts: tuple[Any, ...]) -> Any:
    if kind is Any or not isinstance(kind, type):
        return value
    if kind is bool:
        return _to_bool(value)
    if kind is int or kind is float:
        return _to_number(value, whole=kind is int)
    if kind in (Mapping, dict):
        if not hasattr(value, "items"):
            return _WRONG
        of_keys, of_values = parts or (Any, Any)
        return {
            coerce_argument(f"a key of {name}", key, of_keys): coerce_argument(f"{name}[{key!r}]", item, of_values)
            for key, item in value.items()
        }
    if kind in _LISTS or (kind is tuple and parts[1:] == (...,)):
        items = [value] if isinstance(value, str | Topic) else value
        if isinstance(items, bytes | bytearray) or not isinstance(items, Iterable):
            return _WRONG
        found = [coerce_argument(f"an item of {name}", item, parts[0] if parts else Any) for item in items]
        return tuple(found) if kind is tuple else found
    if issubclass(kind, msgspec.Struct) and isinstance(value, kind):
        changes = coerce_fields(name, value)
        return msgspec.structs.replace(value, **changes) if changes else value
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return _to_named_tuple(name, value, kind)
    if getattr(kind, "_is_protocol", False):
        methods = (method for method, body in vars(kind).items() if inspect.isfunction(body) and method != "__init__")
        return value if all(hasattr(value, method) for method in methods) and value is not None else _WRONG
    return value if isinstance(value, kind) else _WRONG


def _to_bool(value: Any) -> Any:
    if isinstance(value, str):
        return {"true": True, "false": False}.get(value.lower(), _WRONG)
    is_number = isinstance(value, int) or getattr(value, "shape", None) == ()  # the second is a scalar of NumPy
    return bool(value) if value is None or (is_number and value in (0, 1)) else _WRONG


def _to_number(value: Any, *, whole: bool) -> Any:
    if isinstance(value, bool):
        return _WRONG
    if isinstance(value, int):
        return value
    if isinstance(value, Real | Decimal):
        if not whole:
            return float(value)
        if not hasattr(value, "__index__"):
            return int(float(value)) if float(value).is_integer() else _WRONG
    try:
        return operator.index(value)
    except TypeError:
        return _WRONG


def _to_named_tuple(name: str, value: Any, kind: Any) -> Any:
    fields = _field_types(kind)
    if not isinstance(value, tuple) or not len(fields) - len(kind._field_defaults) <= len(value) <= len(fields):
        return _WRONG
    items = (
        item.name
        if field == "topic" and isinstance(item, Topic)
        else coerce_argument(f"the {field} of {name}", item, hint)
        for (field, hint), item in zip(fields.items(), value, strict=False)
    )
    return kind(*items)


@functools.cache
def _field_types(kind: Any) -> dict[str, Any]:
    hints = get_type_hints(kind)
    return {field: hints.get(field, Any) for field in getattr(kind, "_fields", None) or kind.__struct_fields__}


def _format_expected_type(hint: Any) -> str:
    words = []
    for branch in _union_members(hint):
        kind: Any = get_origin(branch) or branch
        noun = (
            "dict"
            if kind is Mapping
            else "list"
            if kind in _LISTS
            else "function"
            if kind is Callable
            else kind.__name__
        )
        words.append(_WORDS.get(kind) or f"{'an' if noun[0] in 'AEIO' else 'a'} {noun}")
    return " or ".join(dict.fromkeys(words))
