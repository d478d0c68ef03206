"""From a file's descriptor to text that protoc compiles to the same descriptor. Pure.

A record names its message by position, so messages keep their order. A map or a group declares a nested message, too.
So the other nested messages are printed between the fields, where their positions put them. A map in front of
such a message is written out, as Java prints it: readers that count the declarations in the text then count it, too.
"""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Any, NamedTuple

from google.protobuf import message_factory, text_encoding, text_format
from google.protobuf.descriptor_pb2 import Edition, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool

from .messages import is_in_oneof, kind_of, label_of
from .options import CONFLUENTS, carried

_FIELD_MAX, _ENUM_MAX = 536_870_911, 2**31 - 1
_VISIBILITY = ("", "local ", "export ")


class _Scope(NamedTuple):
    """A file or a message: its full name between dots, and its messages with their positions, by full name."""

    name: str
    messages: dict[str, tuple[int, Any]]
    # The entries of maps below this position are declared as messages.
    written_out: int


class Printer:
    """``pool`` holds the file and its imports, which define its custom options. ``short_maps`` writes no map out."""

    def __init__(
        self, file: FileDescriptorProto, pool: DescriptorPool, normalize: bool = False, short_maps: bool = False
    ) -> None:
        self._short_maps = short_maps
        self._file = file
        self._pool = pool
        self._normalize = normalize
        self._syntax = file.syntax or "proto2"

    def text(self) -> str:
        file = self._file
        head = [f"syntax = {_quoted(self._syntax)};"]
        if self._syntax == "editions":
            head = [f'edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}";']
        if file.package:
            head.append(f"package {file.package};")
        kinds = dict.fromkeys(file.weak_dependency, "weak ") | dict.fromkeys(file.public_dependency, "public ")
        imports = [f"import {kinds.get(at, '')}{_quoted(name)};" for at, name in enumerate(file.dependency)]
        imports = sorted(imports) if self._normalize else imports
        imports += [f"import option {_quoted(name)};" for name in getattr(file, "option_dependency", ())]
        sections = [head, imports, self._statements(file.options)]
        sections += self._declarations(f".{file.package}." if file.package else ".", file.message_type, file, [])
        sections += [self._service(service) for service in file.service]
        return "\n".join("".join(f"{line}\n" for line in section) for section in sections if section)

    def _declarations(self, name: str, messages: Any, owner: Any, fields: list[Any]) -> list[list[str]]:
        by_name = {name + message.name: (at, message) for at, message in enumerate(messages)}
        declared = [at for at, message in enumerate(messages) if not message.options.map_entry]
        scope = _Scope(name, by_name, 0 if self._short_maps else max(declared, default=0))
        owned = {self._owned(field, scope) for field in (*fields, *owner.extension)}
        free = [(at, self._message(name, message)) for at, message in enumerate(messages) if at not in owned]
        members = [list(group) for _, group in groupby(fields, _declaration_of)]
        if self._normalize and not (free and owned - {-1}):
            members = sorted((sorted(group, key=_number) for group in members), key=lambda group: group[0].number)
        extensions = [[field] for field in owner.extension]
        placed = [self._placed(groups, scope, owner) for groups in (members, extensions)]
        merged = heapq.merge(*placed, free, key=lambda declaration: declaration[0])
        return [lines for _, lines in merged] + [self._enum(enum) for enum in owner.enum_type]

    def _placed(self, groups: list[list[Any]], scope: _Scope, owner: Any) -> Iterator[tuple[int, list[str]]]:
        """Each field, oneof or extend, with the position of the last message that is declared so far."""
        position = -1
        for group in groups:
            position = max(position, *(self._owned(field, scope) for field in group))
            lines = [line for field in group for line in self._field(field, scope)]
            if group[0].extendee:
                lines = _block(f"extend {group[0].extendee}", lines)
            elif is_in_oneof(group[0]):
                oneof = owner.oneof_decl[group[0].oneof_index]
                lines = _block(f"oneof {oneof.name}", self._statements(oneof.options) + lines)
            yield position, lines

    def _owned(self, field: Any, scope: _Scope) -> int:
        """The position of the message that this map or group declares, or -1."""
        position, message = scope.messages.get(field.type_name, (-1, None))
        if message is not None and message.options.map_entry:
            return position if position >= scope.written_out else -1
        return position if kind_of(field) == "group" else -1

    def _message(self, scope: str, message: Any) -> list[str]:
        return _block(f"{_visibility(message)}message {message.name}", self._body(scope, message))

    def _body(self, scope: str, message: Any) -> list[str]:
        lines = self._statements(message.options)
        for declaration in self._declarations(
            f"{scope}{message.name}.", message.nested_type, message, list(message.field)
        ):
            lines += declaration
        highest = _ENUM_MAX - 1 if message.options.message_set_wire_format else _FIELD_MAX
        for span in message.extension_range:
            lines.append(
                f"extensions {_span(span.start, span.end - 1, highest)}{_listed(self._options(span.options))};"
            )
        spans = [(span.start, span.end - 1) for span in message.reserved_range]
        return lines + self._reserved(spans, highest, message.reserved_name)

    def _field(self, field: Any, scope: _Scope) -> list[str]:
        options = []
        if field.HasField("default_value"):
            options.append(f"default = {_default(field)}")
        if field.HasField("json_name") and field.json_name != json_name(field.name):
            options.append(f"json_name = {_quoted(field.json_name)}")
        options += self._options(field.options)
        position, message = scope.messages.get(field.type_name, (-1, None))
        if message is not None and message.options.map_entry and position < scope.written_out:
            # protoc has copied a map's features to its key and value, and refuses them on a list of messages.
            options = [option for option in options if not option.startswith("features")]
        end = f"= {field.number}{_listed(options)}"
        label = label_of(field, self._syntax)
        if self._owned(field, scope) < 0:
            return [f"{label} {_type(field)} {field.name} {end};".lstrip()]
        _, message = scope.messages[field.type_name]
        if message.options.map_entry:
            return [f"map<{', '.join(map(_type, message.field))}> {field.name} {end};"]
        return _block(f"{label} group {message.name} {end}".lstrip(), self._body(scope.name, message))

    def _enum(self, enum: Any) -> list[str]:
        values = list(enum.value)
        if self._normalize:
            values[1:] = sorted(values[1:], key=_number)  # the first value is the default
        lines = self._statements(enum.options)
        lines += [f"{value.name} = {value.number}{_listed(self._options(value.options))};" for value in values]
        lines += self._reserved([(span.start, span.end) for span in enum.reserved_range], _ENUM_MAX, enum.reserved_name)
        return _block(f"{_visibility(enum)}enum {enum.name}", lines)

    def _reserved(self, spans: list[tuple[int, int]], highest: int, names: Iterable[str]) -> list[str]:
        if self._normalize:
            spans, names = sorted(spans), sorted(names)
        numbers = [_span(first, last, highest) for first, last in spans]
        words = [name if self._syntax == "editions" else _quoted(name) for name in names]
        return [f"reserved {', '.join(items)};" for items in (numbers, words) if items]

    def _service(self, service: Any) -> list[str]:
        lines = self._statements(service.options)
        for method in service.method:
            asked = "stream " * method.client_streaming + method.input_type
            answered = "stream " * method.server_streaming + method.output_type
            head, options = f"rpc {method.name}({asked}) returns ({answered})", self._statements(method.options)
            lines += _block(head, options) if options else [f"{head};"]
        return _block(f"service {service.name}", lines)

    def _statements(self, options: Any) -> list[str]:
        return [f"option {option};" for option in self._options(options)]

    def _options(self, options: Any) -> list[str]:
        if not options.ByteSize():
            return []
        try:
            known = self._pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
        except KeyError:
            pass  # without descriptor.proto among the imports there is no custom option
        else:
            options = message_factory.GetMessageClass(known).FromString(options.SerializeToString())
        return [*self._assignments(options, ""), *carried(options)]

    def _assignments(self, options: Any, path: str) -> Iterator[str]:
        for field, value in sorted(options.ListFields(), key=lambda pair: pair[0].number):
            dot = "" if CONFLUENTS.fullmatch(field.full_name) else "."  # as Java's clients spell these
            name = path + (f"({dot}{field.full_name})" if field.is_extension else field.name)
            if field.message_type is not None and name.startswith("features"):
                yield from self._assignments(value, f"{name}.")
                continue
            single = isinstance(value, str | bytes | int | float) or hasattr(value, "ListFields")
            yield from (f"{name} = {self._value(field, item)}" for item in ([value] if single else value))

    def _value(self, field: Any, value: Any) -> str:
        if field.message_type is not None:
            fields = text_format.MessageToString(value, as_one_line=True, as_utf8=False, descriptor_pool=self._pool)
            return f"{{ {fields} }}"
        if field.enum_type is not None:
            return str(field.enum_type.values_by_number[value].name)
        return _quoted(value) if isinstance(value, str | bytes) else str(value).lower()


def json_name(name: str) -> str:
    """The name that protoc gives a field in JSON."""
    return re.sub(r"_+(.?)", lambda match: match[1].upper(), name)


def _declaration_of(field: Any) -> tuple[bool, int]:
    return (True, field.oneof_index) if is_in_oneof(field) else (False, field.number)


def _number(member: Any) -> int:
    return int(member.number)


def _type(field: Any) -> str:
    return str(field.type_name) or kind_of(field)


def _default(field: Any) -> str:
    kind = kind_of(field)
    if kind == "bytes":  # the descriptor has these with their escapes
        return _quoted(text_encoding.CUnescape(field.default_value))
    return _quoted(field.default_value) if kind == "string" else str(field.default_value)


def _visibility(declaration: Any) -> str:
    return _VISIBILITY[getattr(declaration, "visibility", 0)]


def _span(first: int, last: int, highest: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last == highest else last}"


def _listed(options: list[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _block(head: str, lines: list[str]) -> list[str]:
    return [f"{head} {{", *(f"  {line}" for line in lines), "}"]


def _quoted(text: str | bytes) -> str:
    if isinstance(text, bytes) or not text.isprintable():
        return f'"{text_encoding.CEscape(text if isinstance(text, bytes) else text.encode(), False)}"'
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
