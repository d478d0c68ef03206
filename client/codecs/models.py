"""The codec "json" for pydantic's models. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from .exact import Coding
from .hints import is_pydantic_model, pydantic_supports_by_name


def build_pydantic_json_coders(kind: Any, *, is_key: bool) -> Coding:
    """For a model, or a union or collection with one. A reader takes each field by its alias, or else by its name.

    A key is always the model's default JSON, because its bytes choose its partition and its row.
    """
    if hasattr(kind, "model_validate_json") and _overrides_json_methods(kind):
        return Coding(lambda value: value.model_dump_json().encode(), kind.model_validate_json, None)
    import pydantic

    adapter = pydantic.TypeAdapter(kind)
    # A class that names a later class has no schema yet. pydantic builds it at its first use.
    is_built = isinstance(adapter.core_schema, dict)
    fields = list(_field_names_and_aliases(adapter.core_schema, {})) if is_built else []
    write: Any = adapter.serializer.to_json if is_built else adapter.dump_json
    read: Any = adapter.validator.validate_json if is_built else adapter.validate_json
    if not is_built and is_pydantic_model(kind):
        write, read = _dump_model_json, kind.model_validate_json
    own_read = read
    lacks_names = any(name not in taken for name, _, taken in fields)
    if (lacks_names or not is_built) and pydantic_supports_by_name():
        read = partial(read, by_name=True)
    if is_key:
        return Coding(_dump_model_json if is_pydantic_model(kind) else write, read, "pydantic")
    if lacks_names and all(alias in taken for _, alias, taken in fields):
        write, read = partial(write, by_alias=True), partial(_decode_with_fallback, read, own_read)
    elif not pydantic_supports_by_name():
        write = partial(write, by_alias=False)  # before pydantic 2.11, the serializer's default is not the model's
    # That form leaves out computed fields, and keeps ``Json[…]`` as text.
    return Coding(write, read, "pydantic", partial(write, round_trip=True))


def _decode_with_fallback(with_names: Callable[[bytes], Any], own: Callable[[bytes], Any], data: bytes) -> Any:
    """What the class itself reads stays readable, even if it has something else under a field's name."""
    try:
        return with_names(data)
    except ValueError:
        return own(data)


def _dump_model_json(value: Any, **options: Any) -> bytes:
    text: str = value.model_dump_json(**options)
    return text.encode()


def _overrides_json_methods(kind: Any) -> bool:
    methods = (getattr(kind, name, None) for name in ("model_dump_json", "model_validate_json"))
    return any(getattr(method, "__module__", "") != "pydantic.main" for method in methods)


def _field_names_and_aliases(schema: Any, config: dict[str, Any]) -> Iterator[tuple[str, str, list[Any]]]:
    """For each field in a core schema: its name, the alias that it writes, and the names that its class reads."""
    if isinstance(schema, list | tuple):
        for part in schema:
            yield from _field_names_and_aliases(part, config)
    if not isinstance(schema, dict):
        return
    if schema.get("type") in ("model", "dataclass", "typed-dict"):
        config = schema.get("config", config)
    if schema.get("type") in ("model-fields", "dataclass-args", "typed-dict"):
        fields = schema["fields"]
        for name, field in fields.items() if isinstance(fields, dict) else ((each["name"], each) for each in fields):
            alias = field.get("validation_alias", name) if config.get("validate_by_alias", True) else name
            paths = [[alias]] if isinstance(alias, str) else alias if isinstance(alias[0], list) else [alias]
            taken = [path[0] for path in paths if len(path) == 1]
            if config.get("validate_by_name") or config.get("populate_by_name"):
                taken.append(name)
            yield name, field.get("serialization_alias", name), taken
            yield from _field_names_and_aliases(field["schema"], config)
    elif schema.get("type") == "tagged-union":  # its keys are the user's tags
        yield from _field_names_and_aliases(list(schema["choices"].values()), config)
    else:
        yield from _field_names_and_aliases(
            [part for key, part in schema.items() if key not in ("default", "metadata")], config
        )
