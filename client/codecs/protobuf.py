"""The codec "protobuf", for the classes that protoc generates. Pure."""

from __future__ import annotations

import logging
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, message

from logeion.schemas.framing import Framed
from logeion.schemas.protobuf.built_in import is_built_in_import
from logeion.schemas.protobuf.positions import (
    candidate_messages_by_path,
    format_ambiguity_warning,
    index_paths_for_writing,
    message_names_by_path,
)
from logeion.wire.errors import ConfigError

from . import Rewriter, SchemaCodec, SchemaDefinition, WriterSchema

log: logging.Logger = logging.getLogger("logeion.client")

# Protobuf writes deeper messages than it reads. Each level takes at least two bytes.
_DEPTH_READ = 100


class ProtobufCodec(SchemaCodec):
    """Protobuf itself reads other versions. The writer's schema only tells whether a record holds another message."""

    def __init__(self, kind: Any) -> None:
        """Raises ConfigError."""
        self._kind: Any = kind
        if not (isinstance(kind, type) and issubclass(kind, message.Message)):
            raise ConfigError(
                f"codec='protobuf' takes a class that protoc has generated, or str or bytes, not {kind!r}"
            )
        self._name: str = self._kind.DESCRIPTOR.full_name
        file = self._kind.DESCRIPTOR.file
        paths = message_names_by_path(descriptor_pb2.FileDescriptorProto.FromString(file.serialized_pb))
        indexes = next(path for path, name in paths.items() if name == self._name)
        super().__init__(_source_from_descriptor(file, {}), indexes)
        level = {self._kind.DESCRIPTOR}
        for _ in range(_DEPTH_READ):
            level = {field.message_type for each in level for field in each.fields if field.message_type}
        self._may_be_deep = bool(level)
        self.encode: Callable[[Any], bytes] = self._encode

    def _encode(self, value: Any) -> bytes:
        if not isinstance(value, self._kind):
            raise TypeError(f"the topic's type is {self._kind.__name__}, not {type(value).__name__}")
        try:
            payload = bytes(value.SerializeToString())
            if self._may_be_deep and len(payload) >= 2 * _DEPTH_READ:
                self._kind.FromString(payload)
        except message.EncodeError as cause:
            raise ValueError(str(cause)) from None
        except message.DecodeError as cause:
            raise ValueError(f"the message is nested too deeply to be read again: {cause}") from None
        return payload

    def decode(self, payload: bytes) -> Any:
        try:
            return self._kind.FromString(payload)
        except message.DecodeError as cause:
            raise ValueError(str(cause)) from None

    def build_decoder(self, writer: SchemaDefinition) -> Callable[[bytes], Any]:
        try:
            file = descriptor_pb2.FileDescriptorProto.FromString(b64decode(writer.text, validate=True))
        except ValueError, message.DecodeError:
            file = None  # this registry gives only the text of a file, which would need a compiler
        # Only our registry vouches that writers who count the messages in a file's text get the same positions.
        known = {} if file is None else candidate_messages_by_path(file, file.name)
        unwarned = {path for path, names in known.items() if len(names) > 1}

        def decode(rest: bytes) -> Any:
            payload, indexes = Framed(0, rest).payload_and_indexes("PROTOBUF", known)
            if known and self._name not in (names := known.get(indexes, ["an unknown message"])):
                raise ValueError(f"the record holds {names[0]}, not {self._name}")
            if indexes in unwarned:
                unwarned.discard(indexes)
                log.warning("%s", format_ambiguity_warning(known[indexes], self._name))
            return self.decode(payload)

        return decode


def build_rewriter(own: WriterSchema, subject: SchemaDefinition) -> Rewriter:
    """See ``WriterSchema.build_payload_converter``."""
    own_files, files = _file_descriptors(own.source), _file_descriptors(subject)
    wanted = message_names_by_path(own_files[0])[tuple(own.indexes or ())]
    paths = index_paths_for_writing(files[0], files[0].name)
    if (indexes := next((path for path, name in paths.items() if name == wanted), None)) is None:
        raise ValueError(f"the subject has no message {wanted}")
    ours, theirs, used = _members_by_type_name(own_files), _members_by_type_name(files), [f".{wanted}"]
    for name in used:
        for member in ours.get(name, ()):  # Google's own files are not among the imports
            if member not in theirs.get(name, ()):
                raise ValueError(f"the subject's {name[1:]} has no {member.name} = {member.number} of this type")
            if member.type_name not in used:
                used.append(member.type_name)
    return Rewriter(None, indexes)


class _Member(NamedTuple):
    """A field of a message, or a value of an enum."""

    name: str
    number: int
    type: int = 0
    type_name: str = ""
    label: int = 0


def _file_descriptors(source: SchemaDefinition) -> list[Any]:
    """The descriptors of a file and of all that it imports. Raises ValueError."""
    sources, names = [source], set[str]()
    for each in sources:
        sources += [imported for name, imported in each.imports if name not in names]
        names.update(name for name, _ in each.imports)
    try:
        return [descriptor_pb2.FileDescriptorProto.FromString(b64decode(each.text, validate=True)) for each in sources]
    except ValueError, message.DecodeError:
        raise ValueError("the registry gives no descriptor of the file, as ?format=serialized asks") from None


def _members_by_type_name(files: list[Any]) -> dict[str, list[_Member]]:
    """The members of each message and enum, by the name under which a field refers to it."""
    found = {}
    levels = [(f".{file.package}".rstrip("."), file.message_type, file.enum_type) for file in files]
    for outer, messages, enums in levels:
        for each in enums:
            found[f"{outer}.{each.name}"] = [_Member(value.name, value.number) for value in each.value]
        for each in messages:
            name = f"{outer}.{each.name}"
            found[name] = [_Member(*(getattr(field, part) for part in _Member._fields)) for field in each.field]
            levels.append((name, each.nested_type, each.enum_type))
    return found


def _source_from_descriptor(file: Any, known: dict[str, SchemaDefinition]) -> SchemaDefinition:
    if file.name not in known:
        imports = [
            (each.name, _source_from_descriptor(each, known))
            for each in file.dependencies
            if not is_built_in_import(each.name)
        ]
        known[file.name] = SchemaDefinition("PROTOBUF", b64encode(file.serialized_pb).decode(), tuple(imports))
    return known[file.name]
