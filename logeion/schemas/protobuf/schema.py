"""A Protobuf schema. It comes as text, or as a ``FileDescriptorProto`` in base64."""

from __future__ import annotations

import base64
import copy
import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import islice
from typing import Any, Self

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, EncodeError

from ..compatibility import REASONS_MAX
from ..errors import InvalidSchemaError, MissingExtraError, PayloadError, SchemaError, shortened, shown
from ..limits import check_size
from ..schema import Incompatibility, Roles, Schema, Spellings, with_theirs
from .any_values import AnyTypes
from .built_in import built_in
from .checking import Checker
from .compiler import NO_FILES, check_depth, compile_text, declares_entries, quoted_names
from .evolution import Evolution
from .messages import FILE_NAME, Message, all_messages, messages_of
from .options import CARRIER_FILE, carrier_file, for_protoc
from .positions import (
    DESCRIPTOR_FIRST,
    TEXT_FIRST,
    counts_differ,
    doubt_of,
    entries_last,
    is_confusable,
    meanings,
    with_placeholders,
    without_placeholders,
)
from .printing import Printer, json_name

log: logging.Logger = logging.getLogger(__name__)

_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")
# A decoded message takes up to 16 bytes for each field of its schema, also for those that are not set.
_SLOTS_MAX = 5_000_000
# What Google's library raises for a descriptor, or for a value, that it cannot take.
_REFUSED = (json_format.Error, DecodeError, EncodeError, TypeError, ValueError, LookupError, OverflowError)
_to_dict = partial(
    json_format.MessageToDict, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
)


class ProtobufSchema(Schema):
    format = "PROTOBUF"
    text: str

    def __init__(self, text: str, references: Mapping[str, Schema], stored: bool) -> None:
        super().__init__(references)
        self._referenced: dict[str, FileDescriptorProto] = {}
        for name, reference in (*with_theirs(references), *references.items()):
            assert isinstance(reference, ProtobufSchema)
            self._referenced[name] = reference.file
        self.is_descriptor: bool = bool(_BASE64.fullmatch(text.strip()))
        self._counting, self._short_maps = FILE_NAME, False
        self._warned: set[str] = set()
        if self.is_descriptor:
            self._as_sent = file = _descriptor(text.strip())
            if stored and file.name in (DESCRIPTOR_FIRST, TEXT_FIRST):
                self._counting = file.name
            self._load(file)
            if stored:
                return
            text = self.text  # it must compile, because a registry stores this text
            check_size(text)
        file = self._compiled(text)
        self._short_maps = counts_differ(file) and not declares_entries(text)
        if stored and self._short_maps:
            self._counting = DESCRIPTOR_FIRST
        self._as_sent = _tidied(file)
        self._load(file if self._two_counts else without_placeholders(file))
        if self._two_counts and is_confusable(file) and self.text.replace("(.", "(") != text.replace("(.", "("):
            # No release of ours has printed this text. With other registries, the positions in the text count.
            self._counting = TEXT_FIRST
            self._load(file)
            self.text = text

    @property
    def _two_counts(self) -> bool:
        return self._counting != FILE_NAME

    def _compiled(self, text: str) -> FileDescriptorProto:
        check_depth(text)
        imports = self._imports([*self.references, *sorted(quoted_names(text))])
        if (mended := for_protoc(text, imports)) != text:
            imports |= self._imports(["confluent/meta.proto", *carrier_file().dependency])
            imports[CARRIER_FILE] = carrier_file()
        file = compile_text(mended, imports.values())
        if mended != text and file.dependency[-1:] == [CARRIER_FILE]:
            del file.dependency[-1]
        return file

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
            self.text = self._printed(file, False, self._two_counts)
            self._meanings = meanings(file, self._counting)
        except MissingExtraError:
            raise
        except _REFUSED as error:
            raise InvalidSchemaError(f"the Protobuf schema is invalid: {shortened(str(error), 300)}") from None

    @cached_property
    def _messages(self) -> dict[str, Message]:
        return messages_of(self._files)

    def normalized(self) -> str:
        return self._printed(self.file, True, self._two_counts)

    def _printed(self, file: FileDescriptorProto, normalize: bool, short_maps: bool) -> str:
        return Printer(file if short_maps else with_placeholders(file), self._pool, normalize, short_maps).text()

    def spellings(self, normalize: bool) -> Spellings:
        """A client seeks a version with the positions that it writes. It accepts a text that is counted in two ways."""
        if not counts_differ(self.file):
            return super().spellings(normalize)
        one_count, short = (self._printed(self.file, normalize, short) for short in (False, True))
        maps_last = Printer(entries_last(self._as_sent), self._pool, normalize).text()
        # Java's text does not find another registry's text with other positions, as it did not in that registry.
        as_descriptor = f"descriptor of {short}"
        offers = {
            FILE_NAME: [one_count],
            DESCRIPTOR_FIRST: [short, maps_last],
            TEXT_FIRST: [as_descriptor, maps_last],
        }
        return Spellings(
            offers=offers[self._counting],
            seeks=[one_count, maps_last] if self._short_maps else [one_count],
            accepts=[short, as_descriptor] if self.is_descriptor else [short],
        )

    def with_maps_last(self) -> Self:
        if not counts_differ(self.file):
            return self
        moved = copy.copy(self)
        vars(moved).pop("paths", None)
        moved._counting = FILE_NAME
        moved._load(without_placeholders(entries_last(self._as_sent)))
        return moved

    def serialized(self) -> str:
        file = copy.deepcopy(self.file)
        file.name = self._counting
        return base64.b64encode(file.SerializeToString()).decode()

    def record_name(self, indexes: Sequence[int] = (0,)) -> str:
        """Raises PayloadError if the path leads to no message."""
        return self.record_names(indexes)[0]

    def record_names(self, indexes: Sequence[int], payload: bytes | None = None) -> list[str]:
        if (names := self._meanings.get(tuple(indexes) or (0,))) is None:
            raise PayloadError(f"the schema has no message at the path {shown(list(indexes))}")
        if payload is None or len(names) == 1:
            return names
        has_unknown = {}
        for name in names:
            checker = Checker(self._messages, payload)
            with suppress(PayloadError):
                checker.check(name)
                has_unknown[name] = checker.has_unknown
        return sorted(has_unknown, key=has_unknown.__getitem__) or names[:1]

    def doubt(self, payload: bytes, indexes: Sequence[int]) -> str:
        names = self.record_names(indexes, payload)
        return doubt_of(names, names[0]) if len(names) > 1 else ""

    def record_paths(self) -> list[tuple[int, ...]]:
        return list(self._meanings)

    def indexes_of(self, name: str) -> tuple[int, ...]:
        """The path to a message, by its name with or without the package. Raises SchemaError."""
        file = entries_last(self.file) if self._counting == TEXT_FIRST else self.file
        indexes, messages = [], file.message_type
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
        Checker(self._messages, payload).check(self.record_names(indexes, payload)[0])

    def decode(self, payload: bytes, indexes: Sequence[int] = (0,)) -> Any:
        name, *others = self.record_names(indexes, payload)
        if others and (doubt := doubt_of(others, name)) not in self._warned:
            self._warned.add(doubt)
            log.warning("%s", doubt)
        checker = Checker(self._messages, payload)
        checker.check(name)
        if checker.slots > _SLOTS_MAX:
            raise PayloadError(f"the payload's messages have more than {_SLOTS_MAX:,} fields, too many to decode")
        message = self._new(indexes, payload)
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
            types = AnyTypes(self._pool)
            json_format.ParseDict(value, message, descriptor_pool=types)
            types.unwrap(message)
            return bytes(message.SerializeToString(deterministic=True))
        except (*_REFUSED, RecursionError) as error:
            raise PayloadError(shortened(" ".join(str(error).split()), 300)) from None

    def descriptor(self, indexes: Sequence[int], payload: bytes | None = None) -> Any:
        """The library's description of the message at this path. Raises PayloadError."""
        return self._pool.FindMessageTypeByName(self.record_names(indexes, payload)[0])

    def _new(self, indexes: Sequence[int], payload: bytes | None = None) -> Any:
        return message_factory.GetMessageClass(self.descriptor(indexes, payload))()


def as_json(message: Any) -> Any:
    """The message as a value that JSON can hold. Raises PayloadError."""
    pool = message.DESCRIPTOR.file.pool
    try:
        try:
            return _to_dict(message, descriptor_pool=pool)
        except TypeError:  # an Any holds a type of another file
            types = AnyTypes(pool)
            return _to_dict(types.wrapped(message), descriptor_pool=types)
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
