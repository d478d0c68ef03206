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

from .messages import field_label, field_type_name, is_in_oneof
from .options import CONFLUENTS, read_carried_options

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

    def format_file(self) -> str:
        file = self._file
        head = [f"syntax = {_quote_string(self._syntax)};"]
        if self._syntax == "editions":
            head = [f'edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}";']
        if file.package:
            head.append(f"package {file.package};")
        kinds = dict.fromkeys(file.weak_dependency, "weak ") | dict.fromkeys(file.public_dependency, "public ")
        imports = [f"import {kinds.get(at, '')}{_quote_string(name)};" for at, name in enumerate(file.dependency)]
        imports = sorted(imports) if self._normalize else imports
        imports += [f"import option {_quote_string(name)};" for name in getattr(file, "option_dependency", ())]
        sections = [head, imports, self._format_option_statements(file.options)]
        sections += self._format_declarations(f".{file.package}." if file.package else ".", file.message_type, file, [])
        sections += [self._format_service(service) for service in file.service]
        return "\n".join("".join(f"{line}\n" for line in section) for section in sections if section)

    def _format_declarations(self, name: str, messages: Any, owner: Any, fields: list[Any]) -> list[list[str]]:
        by_name = {name + message.name: (at, message) for at, message in enumerate(messages)}
        declared = [at for at, message in enumerate(messages) if not message.options.map_entry]
        scope = _Scope(name, by_name, 0 if self._short_maps else max(declared, default=0))
        owned = {self._implicit_message_index(field, scope) for field in (*fields, *owner.extension)}
        free = [(at, self._format_message(name, message)) for at, message in enumerate(messages) if at not in owned]
        members = [list(group) for _, group in groupby(fields, _declaration_group_key)]
        if self._normalize and not (free and owned - {-1}):
            members = sorted(
                (sorted(group, key=_member_number) for group in members), key=lambda group: group[0].number
            )
        extensions = [[field] for field in owner.extension]
        placed = [self._format_field_groups(groups, scope, owner) for groups in (members, extensions)]
        merged = heapq.merge(*placed, free, key=lambda declaration: declaration[0])
        return [lines for _, lines in merged] + [self._format_enum(enum) for enum in owner.enum_type]

    def _format_field_groups(
        self, groups: list[list[Any]], scope: _Scope, owner: Any
    ) -> Iterator[tuple[int, list[str]]]:
        """Each field, oneof or extend, with the position of the last message that is declared so far."""
        position = -1
        for group in groups:
            position = max(position, *(self._implicit_message_index(field, scope) for field in group))
            lines = [line for field in group for line in self._format_field(field, scope)]
            if group[0].extendee:
                lines = _format_block(f"extend {group[0].extendee}", lines)
            elif is_in_oneof(group[0]):
                oneof = owner.oneof_decl[group[0].oneof_index]
                lines = _format_block(f"oneof {oneof.name}", self._format_option_statements(oneof.options) + lines)
            yield position, lines

    def _implicit_message_index(self, field: Any, scope: _Scope) -> int:
        """The position of the message that this map or group declares, or -1."""
        position, message = scope.messages.get(field.type_name, (-1, None))
        if message is not None and message.options.map_entry:
            return position if position >= scope.written_out else -1
        return position if field_type_name(field) == "group" else -1

    def _format_message(self, scope: str, message: Any) -> list[str]:
        return _format_block(
            f"{_format_visibility(message)}message {message.name}", self._format_message_body(scope, message)
        )

    def _format_message_body(self, scope: str, message: Any) -> list[str]:
        lines = self._format_option_statements(message.options)
        for declaration in self._format_declarations(
            f"{scope}{message.name}.", message.nested_type, message, list(message.field)
        ):
            lines += declaration
        highest = _ENUM_MAX - 1 if message.options.message_set_wire_format else _FIELD_MAX
        for span in message.extension_range:
            lines.append(
                f"extensions {_format_number_range(span.start, span.end - 1, highest)}"
                f"{_format_option_list(self._format_options(span.options))};"
            )
        spans = [(span.start, span.end - 1) for span in message.reserved_range]
        return lines + self._format_reserved(spans, highest, message.reserved_name)

    def _format_field(self, field: Any, scope: _Scope) -> list[str]:
        options = []
        if field.HasField("default_value"):
            options.append(f"default = {_format_default_value(field)}")
        if field.HasField("json_name") and field.json_name != json_name(field.name):
            options.append(f"json_name = {_quote_string(field.json_name)}")
        options += self._format_options(field.options)
        position, message = scope.messages.get(field.type_name, (-1, None))
        if message is not None and message.options.map_entry and position < scope.written_out:
            # protoc has copied a map's features to its key and value, and refuses them on a list of messages.
            options = [option for option in options if not option.startswith("features")]
        end = f"= {field.number}{_format_option_list(options)}"
        label = field_label(field, self._syntax)
        if self._implicit_message_index(field, scope) < 0:
            return [f"{label} {_format_field_type(field)} {field.name} {end};".lstrip()]
        _, message = scope.messages[field.type_name]
        if message.options.map_entry:
            return [f"map<{', '.join(map(_format_field_type, message.field))}> {field.name} {end};"]
        return _format_block(
            f"{label} group {message.name} {end}".lstrip(), self._format_message_body(scope.name, message)
        )

    def _format_enum(self, enum: Any) -> list[str]:
        values = list(enum.value)
        if self._normalize:
            values[1:] = sorted(values[1:], key=_member_number)  # the first value is the default
        lines = self._format_option_statements(enum.options)
        lines += [
            f"{value.name} = {value.number}{_format_option_list(self._format_options(value.options))};"
            for value in values
        ]
        lines += self._format_reserved(
            [(span.start, span.end) for span in enum.reserved_range], _ENUM_MAX, enum.reserved_name
        )
        return _format_block(f"{_format_visibility(enum)}enum {enum.name}", lines)

    def _format_reserved(self, spans: list[tuple[int, int]], highest: int, names: Iterable[str]) -> list[str]:
        if self._normalize:
            spans, names = sorted(spans), sorted(names)
        numbers = [_format_number_range(first, last, highest) for first, last in spans]
        words = [name if self._syntax == "editions" else _quote_string(name) for name in names]
        return [f"reserved {', '.join(items)};" for items in (numbers, words) if items]

    def _format_service(self, service: Any) -> list[str]:
        lines = self._format_option_statements(service.options)
        for method in service.method:
            asked = "stream " * method.client_streaming + method.input_type
            answered = "stream " * method.server_streaming + method.output_type
            head, options = (
                f"rpc {method.name}({asked}) returns ({answered})",
                self._format_option_statements(method.options),
            )
            lines += _format_block(head, options) if options else [f"{head};"]
        return _format_block(f"service {service.name}", lines)

    def _format_option_statements(self, options: Any) -> list[str]:
        return [f"option {option};" for option in self._format_options(options)]

    def _format_options(self, options: Any) -> list[str]:
        if not options.ByteSize():
            return []
        try:
            known = self._pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
        except KeyError:
            pass  # without descriptor.proto among the imports there is no custom option
        else:
            options = message_factory.GetMessageClass(known).FromString(options.SerializeToString())
        return [*self._format_option_assignments(options, ""), *read_carried_options(options)]

    def _format_option_assignments(self, options: Any, path: str) -> Iterator[str]:
        for field, value in sorted(options.ListFields(), key=lambda pair: pair[0].number):
            dot = "" if CONFLUENTS.fullmatch(field.full_name) else "."  # as Java's clients spell these
            name = path + (f"({dot}{field.full_name})" if field.is_extension else field.name)
            if field.message_type is not None and name.startswith("features"):
                yield from self._format_option_assignments(value, f"{name}.")
                continue
            single = isinstance(value, str | bytes | int | float) or hasattr(value, "ListFields")
            yield from (f"{name} = {self._format_option_value(field, item)}" for item in ([value] if single else value))

    def _format_option_value(self, field: Any, value: Any) -> str:
        if field.message_type is not None:
            fields = text_format.MessageToString(value, as_one_line=True, as_utf8=False, descriptor_pool=self._pool)
            return f"{{ {fields} }}"
        if field.enum_type is not None:
            return str(field.enum_type.values_by_number[value].name)
        return _quote_string(value) if isinstance(value, str | bytes) else str(value).lower()


def json_name(name: str) -> str:
    """The name that protoc gives a field in JSON."""
    return re.sub(r"_+(.?)", lambda match: match[1].upper(), name)


def _declaration_group_key(field: Any) -> tuple[bool, int]:
    return (True, field.oneof_index) if is_in_oneof(field) else (False, field.number)


def _member_number(member: Any) -> int:
    return int(member.number)


def _format_field_type(field: Any) -> str:
    return str(field.type_name) or field_type_name(field)


def _format_default_value(field: Any) -> str:
    kind = field_type_name(field)
    if kind == "bytes":  # the descriptor has these with their escapes
        return _quote_string(text_encoding.CUnescape(field.default_value))
    return _quote_string(field.default_value) if kind == "string" else str(field.default_value)


def _format_visibility(declaration: Any) -> str:
    return _VISIBILITY[getattr(declaration, "visibility", 0)]


def _format_number_range(first: int, last: int, highest: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last == highest else last}"


def _format_option_list(options: list[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _format_block(head: str, lines: list[str]) -> list[str]:
    return [f"{head} {{", *(f"  {line}" for line in lines), "}"]


def _quote_string(text: str | bytes) -> str:
    if isinstance(text, bytes) or not text.isprintable():
        return f'"{text_encoding.CEscape(text if isinstance(text, bytes) else text.encode(), False)}"'
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
