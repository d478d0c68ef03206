"""Describes the type of a key or value as data, which a later version of the program can read. Pure."""

from __future__ import annotations

import dataclasses
import enum
import hashlib
import re
from collections import abc, deque
from collections.abc import Iterable, Iterator
from types import CodeType
from typing import Any, Literal, NamedTuple, get_args, get_origin

import msgspec

from logeion.client.codecs.hints import contains_pydantic_model, field_type_hints, union_members

_ENCODING_NOTES = {"PlainSerializer", "WrapSerializer", "EncodedBytes", "EncodedStr", "Json"}
_HOOKS = ("__post_init__", "__attrs_post_init__", "model_post_init")


class Kind(msgspec.Struct, frozen=True, omit_defaults=True, cache_hash=True):
    """A branch of a union. ``label`` is a type's name, or any, enum, class, list, set, tuple or dict.

    ``choices`` has (name, value as JSON) of an Enum or Literal. ``coder`` names what gives it an unusual encoding.
    ``rules`` is a digest of its constraints and validators.
    """

    label: str
    name: str = ""
    parts: tuple[tuple[Kind, ...], ...] = ()
    choices: tuple[tuple[str, str], ...] = ()
    coder: str = ""
    rules: str = ""


Kinds = tuple[Kind, ...]


class Field(msgspec.Struct, frozen=True, omit_defaults=True):
    """It is read from the first of its ``names`` that is there. ``omitted`` is a default that is not written."""

    attribute: str
    names: tuple[str | int, ...]
    kinds: Kinds
    required: bool = False
    omitted: str | None = None


class Class(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fields of an ``array`` have positions as their names. ``tag`` is (name, value)."""

    name: str
    fields: tuple[Field, ...] = ()
    array: bool = False
    tag: tuple[str | int, str | int] | None = None
    coder: str = ""
    rules: str = ""


class Outline(msgspec.Struct, frozen=True, omit_defaults=True):
    """A type. ``form`` is text, bytes, json, msgpack, avro or protobuf."""

    form: str
    kinds: Kinds
    classes: dict[str, Class] = {}


def build_type_outline(kind: Any, codec: str) -> Outline:
    """The outline of a type that this codec takes."""
    form = "text" if kind is str else "bytes" if kind is bytes else codec.removesuffix("-schema")
    outliner = _Outliner(form, reads_names=codec == "json")
    kinds = outliner.outline_type_hint(kind, {} if contains_pydantic_model(kind) else None)
    return Outline(form, kinds, outliner.classes)


def to_stable_json(value: Any) -> str:
    """A default, or the value of a choice."""
    return msgspec.json.encode(value, enc_hook=_stable_repr).decode()


class _Declared(NamedTuple):
    names: Iterable[str | int]
    required: bool
    omitted: str | None = None


class _Outliner:
    """``config`` is the pydantic configuration that applies, or None where msgspec encodes."""

    def __init__(self, form: str, *, reads_names: bool) -> None:
        self.classes: dict[str, Class] = {}
        self._form = form
        self._reads_names = reads_names  # also of a field that has an alias
        self._met: list[tuple[Any, str]] = []
        self._open: list[Any] = []

    def outline_type_hint(self, hint: Any, config: dict[str, Any] | None, serializers: Iterable[str] = ()) -> Kinds:
        notes: list[Any] = []
        found = [kind for branch in union_members(hint, notes) for kind in self._outline_union_branch(branch, config)]
        coders = [_serializer_name(note) for note in notes if type(note).__name__ in _ENCODING_NOTES]
        coder, rules = " ".join([*coders, *serializers]), _validators_digest(notes)
        return tuple(
            msgspec.structs.replace(kind, coder=kind.coder + coder, rules=kind.rules + rules) for kind in found
        )

    def _outline_union_branch(self, hint: Any, config: dict[str, Any] | None) -> Iterator[Kind]:
        kind, arguments = get_origin(hint) or hint, get_args(hint)
        if kind is Any:
            yield Kind("any")
        elif kind is Literal:
            for of in dict.fromkeys(map(type, arguments)):
                chosen = [choice for choice in arguments if type(choice) is of]
                yield Kind(
                    "enum" if issubclass(of, enum.Enum) else of.__name__, choices=_choice_names_and_values(chosen)
                )
        elif not isinstance(kind, type):
            yield Kind(_stable_repr(hint))
        elif issubclass(kind, enum.Enum):
            yield Kind("enum", choices=_choice_names_and_values(kind))
        elif self._form == "protobuf" and hasattr(kind, "DESCRIPTOR"):
            yield self._outline_protobuf_message(kind.DESCRIPTOR)
        elif hint in self._open:  # an alias or a RootModel that contains itself
            yield Kind("recursion")
        elif (fields := _field_type_hints(hint)) is not None and not getattr(kind, "__pydantic_root_model__", False):
            yield self._build_class_outline(hint, fields, config)
        else:
            self._open.append(hint)
            yield from (
                self.outline_type_hint(fields["root"], config)
                if fields
                else [self._outline_other_type(kind, arguments, config)]
            )
            self._open.pop()

    def _outline_other_type(self, kind: type, arguments: tuple[Any, ...], config: dict[str, Any] | None) -> Kind:
        parts = tuple(self.outline_type_hint(argument, config) for argument in arguments if argument is not ...)
        padded = (*parts, (Kind("any"),), (Kind("any"),))
        if issubclass(kind, abc.Mapping):
            return Kind("dict", parts=padded[:2])
        if kind is tuple and arguments and ... not in arguments:
            return Kind("tuple", parts=parts)
        if issubclass(kind, abc.Set):
            return Kind("set", parts=padded[:1])
        if kind in (list, tuple, deque, abc.Sequence, abc.MutableSequence, abc.Collection):
            return Kind("list", parts=padded[:1])
        if kind in (bytes, bytearray) and self._form == "json":
            return Kind("bytes", coder="msgspec" if config is None else config.get("ser_json_bytes", "utf8"))
        return Kind(kind.__name__, parts=parts)

    def _register_class_name(self, identity: Any, name: str) -> tuple[str, bool]:
        """(the name in ``classes``, whether it is new)."""
        for met, known in self._met:
            if met == identity:
                return known, False
        while name in self.classes:
            name += "'"
        self._met.append((identity, name))
        self.classes[name] = Class(name)
        return name, True

    def _build_class_outline(self, hint: Any, hints: dict[str, Any], config: dict[str, Any] | None) -> Kind:
        kind = get_origin(hint) or hint
        if config is not None:
            config = getattr(kind, "model_config", getattr(kind, "__pydantic_config__", config))
        name, is_new = self._register_class_name((hint, config), kind.__name__)
        if not is_new:
            return Kind("class", name)
        struct = getattr(kind, "__struct_config__", None) if self._form != "avro" else None
        array = issubclass(kind, tuple) or bool(struct and struct.array_like)
        tag = None if struct is None or struct.tag is None else (0 if array else struct.tag_field, struct.tag)
        fields, outer, self._open = [], self._open, []
        for position, (attribute, inner) in enumerate(hints.items(), bool(tag)):
            names, required, omitted = self._field_declaration(kind, attribute, inner, config)
            serializers = [
                each.cls_var_name
                for each in _pydantic_decorators(kind, "field_serializers")
                if {attribute, "*"} & {*each.info.fields}
            ]
            kinds = self.outline_type_hint(inner, config, serializers)
            fields.append(
                Field(attribute, (position,) if array else tuple(dict.fromkeys(names)), kinds, required, omitted)
            )
        self._open = outer
        coder = " ".join(each.cls_var_name for each in _pydantic_decorators(kind, "model_serializers"))
        validators = _pydantic_decorators(kind, "field_validators", "model_validators", "validators", "root_validators")
        rules = [config, bool(struct and struct.forbid_unknown_fields), *(getattr(kind, hook, None) for hook in _HOOKS)]
        rules += [(each.func, each.info) for each in validators]
        self.classes[name] = Class(kind.__name__, tuple(fields), array, tag, coder, _validators_digest(rules))
        return Kind("class", name)

    def _field_declaration(self, kind: Any, attribute: str, hint: Any, config: dict[str, Any] | None) -> _Declared:
        notes: list[Any] = []
        union_members(hint, notes)
        is_avro = self._form == "avro"
        former = [name for note in notes if is_avro for name in (getattr(note, "extra", None) or {}).get("aliases", ())]
        if issubclass(kind, msgspec.Struct):
            field = msgspec.structs.fields(kind)[kind.__struct_fields__.index(attribute)]
            default = field.default_factory() if field.default_factory in (list, dict, set) else field.default
            omits = kind.__struct_config__.omit_defaults and default not in (msgspec.NODEFAULT, msgspec.UNSET)
            return _Declared([field.encode_name, *former], field.required, to_stable_json(default) if omits else None)
        if hasattr(kind, "__pydantic_decorators__") and (config is not None or is_avro):
            info = (getattr(kind, "model_fields", None) or kind.__pydantic_fields__)[attribute]
            if is_avro:
                return _Declared([info.serialization_alias or attribute, *former], info.is_required())
            omitted = (
                to_stable_json(info.default) if getattr(info, "exclude_if", None) and not info.default_factory else None
            )
            return _Declared(
                self._accepted_field_names(_alias_names(info.validation_alias), attribute, config),
                info.is_required(),
                omitted,
            )
        aliases = []
        if config is not None and not is_avro:  # a plain class inside a model
            aliases = [alias for note in notes for alias in _alias_names(getattr(note, "validation_alias", None))]
            if not aliases and (generator := config.get("alias_generator")):
                generate = generator if callable(generator) else generator.validation_alias or generator.alias
                aliases = _alias_names(generate and generate(attribute))
        return _Declared(
            [*self._accepted_field_names(aliases, attribute, config), *former], _is_field_required(kind, attribute)
        )

    def _accepted_field_names(self, aliases: list[str], attribute: str, config: dict[str, Any] | None) -> list[str]:
        by_name = self._reads_names or any(map((config or {}).get, ("validate_by_name", "populate_by_name")))
        return [*aliases, attribute] if by_name or not aliases else aliases

    def _outline_protobuf_message(self, descriptor: Any) -> Kind:
        name, is_new = self._register_class_name(descriptor, descriptor.name)
        if is_new:
            fields = tuple(
                Field(field.name, (field.number,), (self._outline_protobuf_field(field),))
                for field in descriptor.fields
            )
            self.classes[name] = Class(name, fields)
        return Kind("class", name)

    def _outline_protobuf_field(self, field: Any) -> Kind:
        if field.message_type:
            kind = self._outline_protobuf_message(field.message_type)
        elif field.enum_type:
            kind = Kind("enum", choices=tuple((each.name, str(each.number)) for each in field.enum_type.values))
        else:
            kind = Kind(
                next(
                    name[5:].lower()
                    for name in dir(field)
                    if name.startswith("TYPE_") and getattr(field, name) == field.type
                )
            )
        repeated = field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED
        return Kind("list", parts=((kind,),)) if repeated else kind


def _field_type_hints(hint: Any) -> dict[str, Any] | None:
    if hasattr(hint, "model_rebuild"):
        hint.model_rebuild(raise_errors=False)  # resolves the names of classes that were defined later
    return field_type_hints(hint)


def _is_field_required(kind: Any, attribute: str) -> bool:
    if dataclasses.is_dataclass(kind):
        field = kind.__dataclass_fields__[attribute]
        return field.default is field.default_factory is dataclasses.MISSING
    if hasattr(kind, "__attrs_attrs__"):
        return repr(getattr(kind.__attrs_attrs__, attribute).default) == "NOTHING"
    if hasattr(kind, "_field_defaults"):
        return attribute not in kind._field_defaults
    return attribute in getattr(kind, "__required_keys__", ())


def _alias_names(alias: Any) -> list[str]:
    return [choice for choice in getattr(alias, "choices", [alias]) if isinstance(choice, str)]


def _pydantic_decorators(kind: Any, *sorts: str) -> list[Any]:
    decorators = getattr(kind, "__pydantic_decorators__", None)
    return [each for sort in sorts for each in getattr(decorators, sort, {}).values()]


def _choice_names_and_values(choices: Iterable[Any]) -> tuple[tuple[str, str], ...]:
    return tuple((getattr(choice, "name", ""), to_stable_json(choice)) for choice in choices)


def _serializer_name(note: Any) -> str:
    by: Any = getattr(note, "func", None) or getattr(note, "encoder", note)
    return getattr(by, "__name__", type(by).__name__)


def _validators_digest(rules: list[Any]) -> str:
    """A digest that changes without need, as with a new Python, only costs one check of the rows."""
    return hashlib.sha256(_stable_repr(rules).encode(errors="replace")).hexdigest()[:8] if rules else ""


def _stable_repr(thing: Any) -> str:
    """A text that is the same in each process. That of a function has its code."""
    thing = getattr(thing, "func", thing)
    if isinstance(code := getattr(thing, "__code__", thing), CodeType):
        return _stable_repr([code.co_code, code.co_names, code.co_consts])
    if isinstance(thing, list | tuple):
        return ",".join(map(_stable_repr, thing))
    if isinstance(thing, set | frozenset):
        return ",".join(sorted(map(_stable_repr, thing)))
    return re.sub(r" at 0x\w+", "", repr(thing))
