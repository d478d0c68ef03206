"""A Protobuf schema. It comes as text, or as a ``FileDescriptorProto`` in base64."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import islice
from typing import Any, Self

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, EncodeError

from ..compatibility import REASONS_MAX
from ..errors import InvalidSchemaError, MissingExtraError, PayloadError, SchemaError, shortened, shown
from ..limits import check_size
from ..schema import Incompatibility, Roles, Schema, with_theirs
from .built_in import built_in
from .checking import Checker
from .compiler import NO_FILES, compile_text, quoted_names
from .evolution import Evolution
from .messages import FILE_NAME, Message, all_messages, messages_of
from .printing import Printer, json_name

_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")
# A decoded message takes up to 16 bytes for each field of its schema, also for those that are not set.
_SLOTS_MAX = 5_000_000
# What Google's library raises for a descriptor, or for a value, that it cannot take.
_REFUSED = (json_format.Error, DecodeError, EncodeError, TypeError, ValueError, LookupError, OverflowError)


class ProtobufSchema(Schema):
    format = "PROTOBUF"

    def __init__(self, text: str, references: Mapping[str, Schema], stored: bool) -> None:
        super().__init__(references)
        self._referenced: dict[str, FileDescriptorProto] = {}
        for name, reference in (*with_theirs(references), *references.items()):
            assert isinstance(reference, ProtobufSchema)
            self._referenced[name] = reference.file
        if _BASE64.fullmatch(text.strip()):
            self._load(_descriptor(text.strip()))
            if stored:
                return
            text = self.text  # it must compile, because a registry stores this text
            check_size(text)
        self._load(compile_text(text, self._imports([*references, *sorted(quoted_names(text))]).values()))

    def _imports(self, names: Iterable[str]) -> dict[str, FileDescriptorProto]:
        """Those files of these names that are known, each after the files that it imports."""
        files: dict[str, FileDescriptorProto] = {}
        visited = {FILE_NAME}

        def visit(name: str) -> None:
            found = None if name in visited else self._referenced.get(name) or built_in(name)
            visited.add(name)
            if found is not None:
                for imported in _imported(found):
                    visit(imported)
                files[name] = FileDescriptorProto.FromString(found.SerializeToString())
                files[name].name = name

        for name in names:
            visit(name)
        return files

    def _load(self, file: FileDescriptorProto) -> None:
        self._pool = DescriptorPool()
        try:
            self.file: FileDescriptorProto = _tidied(file)
            imports = self._imports(_imported(file))
            for name in file.dependency:
                if name not in imports:
                    raise LookupError(f"the import {shown(name)} was not found. {NO_FILES}")
            self._files = [*imports.values(), file]
            for each in self._files:
                self._pool.AddSerializedFile(each.SerializeToString())
            # The library takes an option that it does not know yet for unknown bytes.
            message_factory.GetMessageClassesForFiles([each.name for each in self._files if each.extension], self._pool)
            self.text: str = Printer(file, self._pool).text()
        except MissingExtraError:
            raise
        except _REFUSED as error:
            raise InvalidSchemaError(f"the Protobuf schema is invalid: {shortened(str(error), 300)}") from None

    @cached_property
    def _messages(self) -> dict[str, Message]:
        return messages_of(self._files)

    def normalized(self) -> str:
        return Printer(self.file, self._pool, normalize=True).text()

    def serialized(self) -> str:
        return base64.b64encode(self.file.SerializeToString()).decode()

    def record_name(self, indexes: Sequence[int] = (0,)) -> str:
        """Raises PayloadError if the path leads to no message."""
        names, messages = [self.file.package], self.file.message_type
        for index in indexes or (0,):
            if 0 <= index < len(messages) and messages[index].options.map_entry:
                # Python's clients count the entries of maps as messages, and Java's do not.
                messages = [message for message in messages if not message.options.map_entry]
            if not 0 <= index < len(messages):
                raise PayloadError(f"the schema has no message at the path {shown(list(indexes))}")
            names.append(messages[index].name)
            messages = messages[index].nested_type
        return ".".join(names).removeprefix(".")

    def record_paths(self) -> list[tuple[int, ...]]:
        paths = []
        below: list[tuple[tuple[int, ...], Any]] = [((), self.file.message_type)]
        for start, messages in below:  # grows meanwhile
            declared = [message for message in messages if not message.options.map_entry]
            for index, message in enumerate(messages):
                if not message.options.map_entry or index < len(declared):
                    paths.append((*start, index))
                    below.append((paths[-1], (declared[index] if message.options.map_entry else message).nested_type))
        return paths

    def indexes_of(self, name: str) -> tuple[int, ...]:
        """The path to a message, by its name with or without the package. Raises SchemaError."""
        indexes, messages = [], self.file.message_type
        for step in name.removeprefix(f"{self.file.package}.").split("."):
            names = [message.name for message in messages]
            if step not in names:
                raise SchemaError(f"the schema has no message {shown(name)}; here it has {shortened(', '.join(names))}")
            indexes.append(names.index(step))
            messages = messages[indexes[-1]].nested_type
        return tuple(indexes)

    def cannot_read(self, writer: Self, roles: Roles, lenient: bool) -> list[Incompatibility]:
        if self.file.package != writer.file.package:
            what = f"{roles.reader} has the package {shown(self.file.package)}, not {shown(writer.file.package)}"
            return [roles.reason("PACKAGE_CHANGED", what, "Keep the old package")]
        evolution = Evolution(self._messages, writer._messages, roles)
        return list(islice(evolution.reasons(name for name, _ in all_messages(writer.file)), REASONS_MAX))

    def check(self, payload: bytes, indexes: Sequence[int] = (0,)) -> None:
        Checker(self._messages, payload).check(self.record_name(indexes))

    def decode(self, payload: bytes, indexes: Sequence[int] = (0,)) -> Any:
        checker = Checker(self._messages, payload)
        checker.check(self.record_name(indexes))
        if checker.slots > _SLOTS_MAX:
            raise PayloadError(f"the payload's messages have more than {_SLOTS_MAX:,} fields, too many to decode")
        message = self._new(indexes)
        try:
            message.ParseFromString(payload)
        except (*_REFUSED, RecursionError) as error:
            raise PayloadError(shortened(str(error), 300)) from None
        return as_json(message)

    def encode(self, value: Any, indexes: Sequence[int] = (0,)) -> bytes:
        message = self._new(indexes)
        if not isinstance(value, dict) and self.file.package != "google.protobuf":
            raise PayloadError(f"{shown(value)} is no message; write an object with its fields")
        try:
            json_format.ParseDict(value, message, descriptor_pool=self._pool)
            return bytes(message.SerializeToString(deterministic=True))
        except (*_REFUSED, RecursionError) as error:
            raise PayloadError(shortened(" ".join(str(error).split()), 300)) from None

    def descriptor(self, indexes: Sequence[int]) -> Any:
        """The library's description of the message at this path. Raises PayloadError."""
        return self._pool.FindMessageTypeByName(self.record_name(indexes))

    def _new(self, indexes: Sequence[int]) -> Any:
        return message_factory.GetMessageClass(self.descriptor(indexes))()


def as_json(message: Any) -> Any:
    """The message as a value that JSON can hold. Raises PayloadError."""
    try:
        return json_format.MessageToDict(
            message,
            always_print_fields_with_no_presence=True,
            preserving_proto_field_name=True,
            descriptor_pool=message.DESCRIPTOR.file.pool,
        )
    except (*_REFUSED, RecursionError) as error:
        raise PayloadError(shortened(str(error), 300)) from None


def _descriptor(text: str) -> FileDescriptorProto:
    try:
        return FileDescriptorProto.FromString(base64.b64decode(text))
    except (DecodeError, ValueError):
        raise InvalidSchemaError("the Protobuf schema is neither a .proto text nor a descriptor in base64") from None


def _imported(file: FileDescriptorProto) -> list[str]:
    return [*file.dependency, *getattr(file, "option_dependency", ())]


def _tidied(file: FileDescriptorProto) -> FileDescriptorProto:
    """Without what differs between protoc's descriptor and that of a generated class."""
    file.name = FILE_NAME
    file.ClearField("source_code_info")
    fields = [field for _, message in all_messages(file) for field in (*message.field, *message.extension)]
    for field in (*fields, *file.extension):
        if field.json_name == json_name(field.name):
            field.ClearField("json_name")
    return file
