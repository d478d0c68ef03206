"""The files that a Protobuf schema may import without a reference. Clients expect every registry to have them."""

from __future__ import annotations

import re
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from ..errors import MissingExtraError

_GOOGLES = re.compile(r"google/(protobuf|type)/[a-z_]{1,40}\.proto")
_META_NUMBER = 1088


def is_built_in_import(name: str) -> bool:
    """Whether clients leave the reference for this import out."""
    return name.startswith(("google/protobuf/", "google/type/", "confluent/"))


def load_built_in_file(name: str) -> FileDescriptorProto | None:
    """The file of this name, from an installed library."""
    if not _GOOGLES.fullmatch(name):
        return _confluent_proto_files().get(name)
    module = name.removesuffix(".proto").replace("/", ".") + "_pb2"
    try:
        found = find_spec(module)
    except ModuleNotFoundError as error:
        raise MissingExtraError(f"The import of {name}", "protobuf") from error
    return None if found is None else FileDescriptorProto.FromString(import_module(module).DESCRIPTOR.serialized_pb)


@cache
def _confluent_proto_files() -> dict[str, FileDescriptorProto]:
    """The options and types that Confluent's clients import, by the numbers of their fields."""
    meta = _new_file_descriptor("confluent/meta.proto", "confluent", "google/protobuf/descriptor.proto")
    message = _add_message(
        meta.message_type, "Meta", "string doc", "Meta.ParamsEntry params", "string tags", "Rule rules"
    )
    for field in message.field[1:]:
        field.label = FieldDescriptorProto.LABEL_REPEATED
    _add_message(message.nested_type, "ParamsEntry", "string key", "string value").options.map_entry = True
    _add_message(meta.message_type, "Rule", "string name", "string doc", "string expr", "string sql")
    for place in ("file", "message", "field", "enum", "enum_value"):
        extension = _add_field(meta.extension, f"Meta {place}_meta", _META_NUMBER)
        extension.extendee = f".google.protobuf.{place.title().replace('_', '')}Options"
    decimal = _new_file_descriptor("confluent/type/decimal.proto", "confluent.type")
    _add_message(decimal.message_type, "Decimal", "bytes value", "uint32 precision", "int32 scale")
    variant = _new_file_descriptor("confluent/type/variant.proto", "confluent.type")
    _add_message(variant.message_type, "Variant", "bytes metadata", "bytes value")
    former = FileDescriptorProto(
        name="confluent/types/decimal.proto", syntax="proto3", dependency=[decimal.name], public_dependency=[0]
    )
    return {file.name: file for file in (meta, decimal, variant, former)}


def _new_file_descriptor(name: str, package: str, *imports: str) -> FileDescriptorProto:
    return FileDescriptorProto(name=name, package=package, dependency=imports, syntax="proto3")


def _add_message(messages: Any, name: str, *fields: str) -> Any:
    message = messages.add(name=name)
    for number, field in enumerate(fields, 1):
        _add_field(message.field, field, number)
    return message


def _add_field(fields: Any, declaration: str, number: int) -> Any:
    kind, name = declaration.split()
    if kind.islower():
        return fields.add(name=name, number=number, label="LABEL_OPTIONAL", type=f"TYPE_{kind.upper()}")
    return fields.add(
        name=name, number=number, label="LABEL_OPTIONAL", type="TYPE_MESSAGE", type_name=f".confluent.{kind}"
    )
