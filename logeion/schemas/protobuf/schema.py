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
from google.protobuf.message import DecodeError

from ..compatibility import REASONS_MAX
from ..errors import InvalidSchemaError, MissingExtraError, PayloadError, SchemaError, format_json_preview, shorten_text
from ..limits import check_schema_size
from ..schema import Incompatibility, Roles, Schema, Spellings, transitive_references
from .any_values import AnyTypes
from .built_in import load_built_in_file
from .checking import Checker
from .compiler import NO_FILES, candidate_import_names, check_nesting_depth, compile_with_protoc, declares_map_entries
from .evolution import Evolution
from .json_values import REFUSED, check_json_value, explain_refusal
from .messages import FILE_NAME, Message, all_messages, messages_by_name
from .options import CARRIER_FILE, build_option_carrier_file, rewrite_options_for_protoc
from .positions import (
    DESCRIPTOR_FIRST,
    TEXT_FIRST,
    candidate_messages_by_path,
    format_ambiguity_warning,
    has_ambiguous_paths,
    maps_shift_index_paths,
    with_map_entries_last,
    with_map_entry_placeholders,
    without_map_entry_placeholders,
)
from .printing import Printer, json_name

log: logging.Logger = logging.getLogger(__name__)

_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")
# A decoded message takes up to 16 bytes for each field of its schema, also for those that are not set.
_SLOTS_MAX = 5_000_000
_to_dict = partial(
    json_format.MessageToDict, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
)


class ProtobufSchema(Schema):
    format = "PROTOBUF"
    text: str

    def __init__(self, text: str, references: Mapping[str, Schema], stored: bool) -> None:
        super().__init__(references)
        self._referenced: dict[str, FileDescriptorProto] = {}
        for name, reference in (*transitive_references(references), *references.items()):
            assert isinstance(reference, ProtobufSchema)
            self._referenced[name] = reference.file
        self.is_descriptor: bool = bool(_BASE64.fullmatch(text.strip()))
        self._counting, self._short_maps = FILE_NAME, False
        self._warned: set[str] = set()
        if self.is_descriptor:
            self._as_sent = file = _decode_base64_descriptor(text.strip())
            if stored and file.name in (DESCRIPTOR_FIRST, TEXT_FIRST):
                self._counting = file.name
            self._load_descriptor(file)
            if stored:
                return
            text = self.text  # it must compile, because a registry stores this text
            check_schema_size(text)
        file = self._compile_to_descriptor(text)
        self._short_maps = maps_shift_index_paths(file) and not declares_map_entries(text)
        if stored and self._short_maps:
            self._counting = DESCRIPTOR_FIRST
        self._as_sent = _normalize_descriptor(file)
        self._load_descriptor(file if self._has_two_index_schemes else without_map_entry_placeholders(file))
        if (
            self._has_two_index_schemes
            and has_ambiguous_paths(file)
            and self.text.replace("(.", "(") != text.replace("(.", "(")
        ):
            # No release of ours has printed this text. With other registries, the positions in the text count.
            self._counting = TEXT_FIRST
            self._load_descriptor(file)
            self.text = text

    @property
    def _has_two_index_schemes(self) -> bool:
        return self._counting != FILE_NAME

    def _compile_to_descriptor(self, text: str) -> FileDescriptorProto:
        check_nesting_depth(text)
        imports = self._resolve_imports([*self.references, *sorted(candidate_import_names(text))])
        if (mended := rewrite_options_for_protoc(text, imports)) != text:
            imports |= self._resolve_imports(["confluent/meta.proto", *build_option_carrier_file().dependency])
            imports[CARRIER_FILE] = build_option_carrier_file()
        file = compile_with_protoc(mended, imports.values())
        if mended != text and file.dependency[-1:] == [CARRIER_FILE]:
            del file.dependency[-1]
        return file

    def _resolve_imports(self, names: Iterable[str]) -> dict[str, FileDescriptorProto]:
        """Those files of these names that are known, each after the files that it imports."""
        files: dict[str, FileDescriptorProto] = {}
        visited = {FILE_NAME}

        def add_file_with_imports(name: str) -> None:
            found = None if name in visited else self._referenced.get(name) or load_built_in_file(name)
            visited.add(name)
            if found is not None:
                for imported in _imported_file_names(found):
                    add_file_with_imports(imported)
                files[name] = FileDescriptorProto.FromString(found.SerializeToString())
                files[name].name = name

        for name in names:
            add_file_with_imports(name)
        return files

    def _load_descriptor(self, file: FileDescriptorProto) -> None:
        self._pool = DescriptorPool()
        try:
            self.file: FileDescriptorProto = _normalize_descriptor(file)
            imports = self._resolve_imports(_imported_file_names(file))
            for name in file.dependency:
                if name not in imports:
                    raise LookupError(f"the import {format_json_preview(name)} was not found. {NO_FILES}")
            self._files = [*imports.values(), file]
            for each in self._files:
                self._pool.AddSerializedFile(each.SerializeToString())
            # The library takes an option that it does not know yet for unknown bytes.
            message_factory.GetMessageClassesForFiles([each.name for each in self._files if each.extension], self._pool)
            self.text = self._format_schema(file, False, self._has_two_index_schemes)
            self._meanings = candidate_messages_by_path(file, self._counting)
        except MissingExtraError:
            raise
        except REFUSED as error:
            raise InvalidSchemaError(f"the Protobuf schema is invalid: {shorten_text(str(error), 300)}") from None

    @cached_property
    def _messages_by_name(self) -> dict[str, Message]:
        return messages_by_name(self._files)

    def normalized_text(self) -> str:
        return self._format_schema(self.file, True, self._has_two_index_schemes)

    def _format_schema(self, file: FileDescriptorProto, normalize: bool, short_maps: bool) -> str:
        return Printer(
            file if short_maps else with_map_entry_placeholders(file), self._pool, normalize, short_maps
        ).format_file()

    def equivalent_texts(self, normalize: bool) -> Spellings:
        """A client seeks a version with the positions that it writes. It accepts a text that is counted in two ways."""
        if not maps_shift_index_paths(self.file):
            return super().equivalent_texts(normalize)
        one_count, short = (self._format_schema(self.file, normalize, short) for short in (False, True))
        maps_last = Printer(with_map_entries_last(self._as_sent), self._pool, normalize).format_file()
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
        if not maps_shift_index_paths(self.file):
            return self
        moved = copy.copy(self)
        vars(moved).pop("message_index_paths", None)
        moved._counting = FILE_NAME
        moved._load_descriptor(without_map_entry_placeholders(with_map_entries_last(self._as_sent)))
        return moved

    def serialized_text(self) -> str:
        file = copy.deepcopy(self.file)
        file.name = self._counting
        return base64.b64encode(file.SerializeToString()).decode()

    def record_name(self, indexes: Sequence[int] = (0,)) -> str:
        """Raises PayloadError if the path leads to no message."""
        return self.candidate_record_names(indexes)[0]

    def candidate_record_names(self, indexes: Sequence[int], payload: bytes | None = None) -> list[str]:
        if (names := self._meanings.get(tuple(indexes) or (0,))) is None:
            raise PayloadError(f"the schema has no message at the path {format_json_preview(list(indexes))}")
        if payload is None or len(names) == 1:
            return names
        has_unknown = {}
        for name in names:
            checker = Checker(self._messages_by_name, payload)
            with suppress(PayloadError):
                checker.validate_as_message(name)
                has_unknown[name] = checker.has_unknown
        return sorted(has_unknown, key=has_unknown.__getitem__) or names[:1]

    def ambiguity_warning(self, payload: bytes, indexes: Sequence[int]) -> str:
        names = self.candidate_record_names(indexes, payload)
        return format_ambiguity_warning(names, names[0]) if len(names) > 1 else ""

    def record_index_paths(self) -> list[tuple[int, ...]]:
        return list(self._meanings)

    def message_indexes_of(self, name: str) -> tuple[int, ...]:
        """The path to a message, by its name with or without the package. Raises SchemaError."""
        file = with_map_entries_last(self.file) if self._counting == TEXT_FIRST else self.file
        indexes, messages = [], file.message_type
        for step in name.removeprefix(f"{self.file.package}.").split("."):
            names = [message.name for message in messages]
            if step not in names:
                raise SchemaError(
                    f"the schema has no message {format_json_preview(name)}; "
                    f"here it has {shorten_text(', '.join(names))}"
                )
            indexes.append(names.index(step))
            messages = messages[indexes[-1]].nested_type
        return tuple(indexes)

    def incompatibilities_with(self, writer: Self, roles: Roles, lenient: bool) -> list[Incompatibility]:
        if self.file.package != writer.file.package:
            what = (
                f"{roles.reader_label} has the package {format_json_preview(self.file.package)}, "
                f"not {format_json_preview(writer.file.package)}"
            )
            return [roles.make_incompatibility("PACKAGE_CHANGED", what, "Keep the old package")]
        evolution = Evolution(self._messages_by_name, writer._messages_by_name, roles)
        return list(
            islice(evolution.find_incompatibilities(name for name, _ in all_messages(writer.file)), REASONS_MAX)
        )

    def validate_payload(self, payload: bytes, indexes: Sequence[int] = (0,)) -> None:
        Checker(self._messages_by_name, payload).validate_as_message(self.candidate_record_names(indexes, payload)[0])

    def decode(self, payload: bytes, indexes: Sequence[int] = (0,)) -> Any:
        name, *others = self.candidate_record_names(indexes, payload)
        if others and (doubt := format_ambiguity_warning(others, name)) not in self._warned:
            self._warned.add(doubt)
            log.warning("%s", doubt)
        checker = Checker(self._messages_by_name, payload)
        checker.validate_as_message(name)
        if checker.slots > _SLOTS_MAX:
            raise PayloadError(f"the payload's messages have more than {_SLOTS_MAX:,} fields, too many to decode")
        message = self._new_message(indexes, payload)
        try:
            message.ParseFromString(payload)
        except (*REFUSED, RecursionError) as error:
            raise PayloadError(shorten_text(str(error), 300)) from None
        return message_to_json_value(message)

    def encode(self, value: Any, indexes: Sequence[int] = (0,)) -> bytes:
        message = self._new_message(indexes)
        types = AnyTypes(self._pool)
        try:
            check_json_value(value, message.DESCRIPTOR)
            json_format.ParseDict(value, message, descriptor_pool=types)
            types.unwrap_unknown_values(message)
            return bytes(message.SerializeToString(deterministic=True))
        except PayloadError:
            raise
        except (*REFUSED, RecursionError) as error:
            raise explain_refusal(value, type(message), types, error) from None

    def message_descriptor(self, indexes: Sequence[int], payload: bytes | None = None) -> Any:
        """The library's description of the message at this path. Raises PayloadError."""
        return self._pool.FindMessageTypeByName(self.candidate_record_names(indexes, payload)[0])

    def _new_message(self, indexes: Sequence[int], payload: bytes | None = None) -> Any:
        return message_factory.GetMessageClass(self.message_descriptor(indexes, payload))()


def message_to_json_value(message: Any) -> Any:
    """The message as a value that JSON can hold. Raises PayloadError."""
    pool = message.DESCRIPTOR.file.pool
    try:
        try:
            return _to_dict(message, descriptor_pool=pool)
        except TypeError:  # an Any holds a type of another file
            types = AnyTypes(pool)
            return _to_dict(types.wrap_unknown_values(message), descriptor_pool=types)
    except (*REFUSED, RecursionError) as error:
        raise PayloadError(shorten_text(str(error), 300)) from None


def _decode_base64_descriptor(text: str) -> FileDescriptorProto:
    try:
        return FileDescriptorProto.FromString(base64.b64decode(text))
    except DecodeError, ValueError:
        raise InvalidSchemaError("the Protobuf schema is neither a .proto text nor a descriptor in base64") from None


def _imported_file_names(file: FileDescriptorProto) -> list[str]:
    return [*file.dependency, *getattr(file, "option_dependency", ())]


def _normalize_descriptor(file: FileDescriptorProto) -> FileDescriptorProto:
    """Without what differs between protoc's descriptor and that of a generated class."""
    file.name = FILE_NAME
    file.ClearField("source_code_info")
    fields = [field for _, message in all_messages(file) for field in (*message.field, *message.extension)]
    for field in (*fields, *file.extension):
        if field.json_name == json_name(field.name):
            field.ClearField("json_name")
    return file
