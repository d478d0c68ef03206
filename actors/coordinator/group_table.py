"""The committed records of a group index, by group. Pure.

Most groups never change again. The records of such a group are compressed into one object, which takes about a tenth
of the memory.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Iterator, Mapping

import msgspec
from sortedcontainers import SortedList

from .stored import Stored

# A new group is compressed when this number of newer groups has appeared.
NEW_GROUPS = 1_000
# A group with more records is never compressed, because that would take milliseconds.
COMPRESSED_RECORDS_MAX = 2_000

_decoder: msgspec.msgpack.Decoder[list[Stored]] = msgspec.msgpack.Decoder(list[Stored])


class GroupTable(Mapping[str, Mapping[bytes, Stored]]):
    """Each group's newest record of each key, in the order of the groups' names.

    A compressed group that changes stays uncompressed until ``compress``. So a replay compresses each group once.
    """

    def __init__(self) -> None:
        self._groups: dict[str, dict[bytes, Stored] | bytes] = {}
        self._names: SortedList[str] = SortedList()
        self._new: deque[str] = deque()

    def __len__(self) -> int:
        return len(self._groups)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __contains__(self, group: object) -> bool:
        return group in self._groups

    def __getitem__(self, group: str) -> Mapping[bytes, Stored]:
        records = self._groups[group]
        return _decompress_records(records) if isinstance(records, bytes) else records

    def names_after(self, group: str | None) -> Iterator[str]:
        """The names that follow this one; all for None."""
        return iter(self._names.irange(group, inclusive=(False, False)))

    def edit(self, group: str) -> dict[bytes, Stored]:
        """The group's records, which the caller may change until the next call. Adds an unknown group."""
        records = self._groups.get(group)
        if records is None:
            if len(self._new) >= NEW_GROUPS:
                self.compress(self._new.popleft())
            self._new.append(group)
            self._names.add(group)
            records = self._groups[group] = {}
        elif isinstance(records, bytes):
            records = self._groups[group] = _decompress_records(records)
        return records

    def compress(self, group: str) -> None:
        """Compress the group's records, if it exists."""
        records = self._groups.get(group)
        if isinstance(records, dict) and len(records) <= COMPRESSED_RECORDS_MAX:
            # A small window and fixed codes spare most of the set-up, which costs more than the work.
            deflater = zlib.compressobj(1, wbits=-11, memLevel=3, strategy=zlib.Z_FIXED)
            self._groups[group] = deflater.compress(msgspec.msgpack.encode(list(records.values()))) + deflater.flush()

    def remove(self, group: str) -> None:
        """Forget the group."""
        del self._groups[group]
        self._names.remove(group)


def _decompress_records(data: bytes) -> dict[bytes, Stored]:
    return {record.key: record for record in _decoder.decode(zlib.decompress(data, wbits=-11))}
