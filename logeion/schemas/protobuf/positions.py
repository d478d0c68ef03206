"""Which message a record's index path means. Pure.

A descriptor has a nested message for the entries of each map, and ``map<…>`` in a text declares none. So a message
behind a map has two positions. The printer declares such entries, and then text and descriptor agree.
"""

from __future__ import annotations

from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from .messages import FILE_NAME, all_messages

# A stored text may lack these declarations. Its writers have counted in both ways, and the file name in its descriptor
# tells which count decides a conflict. FILE_NAME says that there is one count.
DESCRIPTOR_FIRST, TEXT_FIRST = "logeion-schema-descriptor-first.proto", "logeion-schema-text-first.proto"


def paths_of(file: FileDescriptorProto, *, count_entries: bool = True) -> dict[tuple[int, ...], str]:
    """The full names of the messages that a record can hold, by their paths."""
    found = {}
    levels: list[tuple[tuple[int, ...], str, Any]] = [((), file.package, file.message_type)]
    for path, outer, messages in levels:  # grows meanwhile
        for index, message in enumerate(each for each in messages if count_entries or not each.options.map_entry):
            if not message.options.map_entry:
                found[*path, index] = name = f"{outer}.{message.name}".lstrip(".")
                levels.append(((*path, index), name, message.nested_type))
    return found


def written_paths(file: FileDescriptorProto, counting: str) -> dict[tuple[int, ...], str]:
    """The paths for new records. ``counting`` is the file name in the registry's descriptor."""
    return paths_of(file, count_entries=counting != TEXT_FIRST)


def meanings(file: FileDescriptorProto, counting: str) -> dict[tuple[int, ...], list[str]]:
    """The messages that each path may mean. That of ``written_paths`` is the first."""
    found = {path: [name] for path, name in written_paths(file, counting).items()}
    for path, name in paths_of(file, count_entries=counting == TEXT_FIRST).items():
        if name not in found.setdefault(path, [name]) and counting != FILE_NAME:
            found[path].append(name)
    return found


def doubt_of(names: list[str], read_as: str) -> str:
    """The warning for a record that may hold each of these messages."""
    return (
        f"a record is read as {read_as}, but may hold {next(name for name in names if name != read_as)}: clients count "
        "the messages behind a map of its schema in two ways. Let its producer register the schema again"
    )


def counts_differ(file: FileDescriptorProto) -> bool:
    """Whether a message stands behind a map."""
    return paths_of(file) != paths_of(file, count_entries=False)


def is_confusable(file: FileDescriptorProto) -> bool:
    """Whether the two counts give one path to two messages."""
    return any(len(names) > 1 for names in meanings(file, DESCRIPTOR_FIRST).values())


def entries_last(file: FileDescriptorProto) -> FileDescriptorProto:
    """A copy in which each message has the position that it has without the entries."""
    copy = FileDescriptorProto.FromString(file.SerializeToString())
    for _, message in all_messages(copy):
        message.nested_type.sort(key=lambda nested: nested.options.map_entry)
    return copy
