"""Which message a record's index path means. Pure.

A descriptor has a nested message for the entries of each map, and ``map<…>`` in a text declares none. So a message
behind a map has two positions. Our texts have a placeholder for such an entry, and then text and descriptor agree.
"""

from __future__ import annotations

from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto

from .messages import FILE_NAME, all_messages, field_type_name

# A stored text may lack these declarations. Its writers have counted in both ways, and the file name in its descriptor
# tells which count decides a conflict. FILE_NAME says that there is one count.
DESCRIPTOR_FIRST, TEXT_FIRST = "logeion-schema-descriptor-first.proto", "logeion-schema-text-first.proto"
_PLACEHOLDER = "_Placeholder"


def message_names_by_path(file: FileDescriptorProto, *, count_entries: bool = True) -> dict[tuple[int, ...], str]:
    """The full names of the messages that a record can hold, by their paths."""
    found = {}
    levels: list[tuple[tuple[int, ...], str, Any]] = [((), file.package, file.message_type)]
    for path, outer, messages in levels:  # grows meanwhile
        for index, message in enumerate(each for each in messages if count_entries or not each.options.map_entry):
            if not message.options.map_entry:
                found[*path, index] = name = f"{outer}.{message.name}".lstrip(".")
                levels.append(((*path, index), name, message.nested_type))
    return found


def index_paths_for_writing(file: FileDescriptorProto, counting: str) -> dict[tuple[int, ...], str]:
    """The paths for new records. ``counting`` is the file name in the registry's descriptor."""
    return message_names_by_path(file, count_entries=counting != TEXT_FIRST)


def candidate_messages_by_path(file: FileDescriptorProto, counting: str) -> dict[tuple[int, ...], list[str]]:
    """The messages that each path may mean. That of ``index_paths_for_writing`` is the first."""
    found = {path: [name] for path, name in index_paths_for_writing(file, counting).items()}
    for path, name in message_names_by_path(file, count_entries=counting == TEXT_FIRST).items():
        if name not in found.setdefault(path, [name]) and counting != FILE_NAME:
            found[path].append(name)
    return found


def format_ambiguity_warning(names: list[str], read_as: str) -> str:
    """The warning for a record that may hold each of these messages."""
    return (
        f"a record is read as {read_as}, but may hold {next(name for name in names if name != read_as)}: clients count "
        "the messages behind a map of its schema in two ways. Let its producer register the schema again"
    )


def maps_shift_index_paths(file: FileDescriptorProto) -> bool:
    """Whether a message stands behind a map."""
    return message_names_by_path(file) != message_names_by_path(file, count_entries=False)


def has_ambiguous_paths(file: FileDescriptorProto) -> bool:
    """Whether the two counts give one path to two messages."""
    return any(len(names) > 1 for names in candidate_messages_by_path(file, DESCRIPTOR_FIRST).values())


def with_map_entries_last(file: FileDescriptorProto) -> FileDescriptorProto:
    """A copy in which each message has the position that it has without the entries."""
    copy = FileDescriptorProto.FromString(file.SerializeToString())
    for _, message in all_messages(copy):
        message.nested_type.sort(key=lambda nested: nested.options.map_entry)
    return copy


def with_map_entry_placeholders(file: FileDescriptorProto) -> FileDescriptorProto:
    """A copy in which each entry in front of a message has gone behind it, and an empty message keeps its position.

    Where that is impossible, the printer writes the map out.
    """
    copy = FileDescriptorProto.FromString(file.SerializeToString())
    for _, message in all_messages(copy):
        nested, end = list(message.nested_type), _end_of_declared_messages(message)
        moved = [each for each in nested[:end] if each.options.map_entry]
        # A group's message cannot leave the order of the fields.
        has_group = any(field_type_name(field) == "group" for field in (*message.field, *message.extension))
        if moved and not has_group and not any(each.name.endswith(_PLACEHOLDER) for each in nested):
            front = [_placeholder_message(each) if each.options.map_entry else each for each in nested[:end]]
            _set_nested_messages(message, [*front, *moved, *nested[end:]])
    return copy


def without_map_entry_placeholders(file: FileDescriptorProto) -> FileDescriptorProto:
    """The reverse of ``with_map_entry_placeholders``."""
    copy = FileDescriptorProto.FromString(file.SerializeToString())
    for _, message in all_messages(copy):
        nested, end = list(message.nested_type), _end_of_declared_messages(message)
        entries = {_placeholder_message(each).name: each for each in nested[end:]}
        if any(each.name in entries for each in nested):
            front = [each if each.field else entries.pop(each.name, each) for each in nested[:end]]
            _set_nested_messages(message, [*front, *entries.values()])
    return copy


def _placeholder_message(entry: DescriptorProto) -> DescriptorProto:
    return DescriptorProto(name=entry.name + _PLACEHOLDER)


def _end_of_declared_messages(message: DescriptorProto) -> int:
    """The position behind the last nested message that is no entry."""
    return max((at + 1 for at, each in enumerate(message.nested_type) if not each.options.map_entry), default=0)


def _set_nested_messages(message: DescriptorProto, nested: list[DescriptorProto]) -> None:
    holder = DescriptorProto(nested_type=nested)
    message.ClearField("nested_type")
    message.MergeFrom(holder)
