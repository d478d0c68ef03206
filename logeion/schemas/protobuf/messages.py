"""The messages of Protobuf's files, with what the comparison and the check of payloads need to know. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FeatureSet, FieldDescriptorProto, FileDescriptorProto

# A schema's text does not say what its file is called.
FILE_NAME = "logeion-schema.proto"


@dataclass(frozen=True, slots=True)
class Field:
    name: str
    kind: str  # a scalar's type, "enum", "message" or "group"
    type_name: str  # the full name of an enum, a message or a group
    label: str  # "optional", "required", "repeated", or empty if the text has none
    oneof: str


@dataclass(frozen=True, slots=True)
class Message:
    fields: dict[int, Field]
    required: frozenset[int]
    is_map_entry: bool
    syntax: str


def all_messages(file: FileDescriptorProto) -> Iterator[tuple[str, DescriptorProto]]:
    """The file's messages and the nested ones, with their full names."""

    def walk_nested_messages(scope: str, messages: Any) -> Iterator[tuple[str, DescriptorProto]]:
        for message in messages:
            yield scope + message.name, message
            yield from walk_nested_messages(f"{scope}{message.name}.", message.nested_type)

    return walk_nested_messages(f"{file.package}." if file.package else "", file.message_type)


def messages_by_name(files: Iterable[FileDescriptorProto]) -> dict[str, Message]:
    found = {}
    for file in files:
        syntax = file.syntax or "proto2"
        for name, message in all_messages(file):
            fields = {
                field.number: Field(
                    field.name,
                    field_type_name(field),
                    field.type_name.removeprefix("."),
                    "required" if _is_legacy_required(field) else field_label(field, syntax),
                    message.oneof_decl[field.oneof_index].name if is_in_oneof(field) else "",
                )
                for field in message.field
            }
            required = frozenset(number for number, field in fields.items() if field.label == "required")
            found[name] = Message(fields, required, message.options.map_entry, syntax)
    return found


def field_type_name(field: FieldDescriptorProto) -> str:
    return str(FieldDescriptorProto.Type.Name(field.type)).removeprefix("TYPE_").lower()


def field_label(field: FieldDescriptorProto, syntax: str) -> str:
    """The label as it stands in the text."""
    if field.label == FieldDescriptorProto.LABEL_REPEATED:
        return "repeated"
    if field.label == FieldDescriptorProto.LABEL_REQUIRED:
        return "required"
    return "optional" if field.proto3_optional or (syntax == "proto2" and not is_in_oneof(field)) else ""


def is_in_oneof(field: FieldDescriptorProto) -> bool:
    """protoc makes up a oneof for each optional field of proto3. That one does not count."""
    return bool(field.HasField("oneof_index") and not field.proto3_optional)


def _is_legacy_required(field: FieldDescriptorProto) -> bool:
    return bool(field.options.features.field_presence == FeatureSet.LEGACY_REQUIRED)
