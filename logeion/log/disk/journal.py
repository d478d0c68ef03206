"""The journal: one file that makes the small appends of many logs durable by one sync.

The file has no name of its own. Each log that uses it has a hard link to it in its directory (``names.Link``). So the
entries of a log count for as long as its link is there, and the file is gone with its last link.

The file holds entries, one after the other, and then zeros. No entry is ever overwritten. An entry is:

- the journal's *mark*: 8 random bytes, by which a reader finds the entries behind a damaged place;
- a CRC-32C of the rest;
- the number of the link (4 bytes), the length of the batches (4), their position in the link's segment (8), and the
  offset after their last record (8), all big-endian;
- the batches, as the segment has them.

See docs/design/storage.md#the-journal.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, final

import fastcrc

from logeion.wire.native import mypyc_attr

from ..formats import names
from .files import Files
from .store import Store, wrap_os_error

MARK_BYTES: Final = 8
_FIELDS: Final = struct.Struct(">IIqq")
_CRC_END: Final = MARK_BYTES + 4
HEADER_BYTES: Final = _CRC_END + _FIELDS.size
_crc32c: Final[Callable[[bytes], int]] = fastcrc.crc32.iscsi
_pack_fields: Final[Callable[[int, int, int, int], bytes]] = _FIELDS.pack

# A log that has grown by more than this since its last sync has its segment synced: large appends are written once.
ENTRY_BYTES: Final = 64 * 1024
# A journal takes no further entries once it has this size, or this share of the room that was free at its creation.
FULL_BYTES = 8 * 1024 * 1024
SHARE = 64
# How many zeros the file grows by at a time. A sync that does not change the file's size takes a third of the time.
STEP_BYTES = 256 * 1024


@mypyc_attr(acyclic=True)
@final
@dataclass(init=False)
class Entry:
    """Whole batches of one log: ``data`` belongs at ``position`` of the link's segment, and ends before ``end``."""

    link: int
    position: int
    end: int
    data: bytes

    def __init__(self, link: int, position: int, end: int, data: bytes) -> None:
        self.link = link
        self.position = position
        self.end = end
        self.data = data


def encode(mark: bytes, entry: Entry) -> bytes:
    """The entry as the file has it."""
    rest = _pack_fields(entry.link, len(entry.data), entry.position, entry.end) + entry.data
    return b"".join((mark, _crc32c(rest).to_bytes(4, "big"), rest))


def decode(data: bytes) -> Entry | None:
    """The entry from the bytes that ``locate_entries`` has named; None if it is torn or damaged."""
    if len(data) < HEADER_BYTES or _crc32c(data[_CRC_END:]) != int.from_bytes(data[MARK_BYTES:_CRC_END]):
        return None
    link, _, position, end = _FIELDS.unpack_from(data, _CRC_END)
    return Entry(link, position, end, data[HEADER_BYTES:])


def locate_entries(mark: bytes, data: bytes) -> Iterator[tuple[int, int, int]]:
    """Link, position and size of all that looks like an entry in this part of a journal."""
    # The search for one byte skips the zeros at the end much faster than the search for the whole mark.
    end = data.rfind(max(mark)) + MARK_BYTES
    at = data.find(mark, 0, end)
    while 0 <= at <= len(data) - HEADER_BYTES:
        link, length, _, _ = _FIELDS.unpack_from(data, at + _CRC_END)
        yield link, at, min(HEADER_BYTES + length, len(data) - at)
        at = data.find(mark, at + MARK_BYTES, end)


def capacity_for_free_space(free: int, limit: int) -> int:
    """At which size a new journal is full on a disk with ``free`` bytes left; 0 if the disk has no room for one.

    ``limit`` is for two journals together: the previous one may still have records that no segment has.
    """
    return min(min(FULL_BYTES, limit, free // SHARE) // STEP_BYTES * STEP_BYTES, limit // 2)


class Journal:
    """The writer's side of one file. The first ``create_hard_link`` creates it; the last ``release_link`` closes it."""

    def __init__(self, files: Files, mark: bytes) -> None:
        self.mark: bytes = mark
        # Whether the last log has left. No log can join then, for no link is sure to stay.
        self.closed: bool = False
        # The position after the last entry.
        self.end: int = 0
        self._files = files
        self._fd = -1
        self._paths: dict[int, str] = {}
        self._links = 0
        self._size = 0
        # Whether a sync may be using the descriptor.
        self._syncing = False

    def create_hard_link(self, store: Store, segment: int) -> names.Link:
        """Give this log a link for its segment. The link is durable with the directory's next sync.

        Raises ``StorageError``, for example if the directory lies on another file system.
        """
        link = names.Link(segment, self.mark, self._links)
        path = store.file_path(link.file_name)
        try:
            if self._fd < 0:
                self._fd = self._files.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)
            else:
                self._files.link(next(iter(self._paths.values())), path)
        except OSError as error:
            raise wrap_os_error(error, "make", path) from error
        store.names_dirty = True
        self._paths[link.number] = path
        self._links += 1
        return link

    def release_link(self, link: names.Link) -> None:
        """This link gets no further entries."""
        del self._paths[link.number]
        self.closed = not self._paths
        self._close_if_unused()

    def append_entries(self, entries: list[Entry]) -> None:
        """Append the entries. ``sync`` and ``on_sync_finished`` must follow, unless this raises ``OSError``."""
        pieces = [b"".join([encode(self.mark, entry) for entry in entries])]
        end = self.end + len(pieces[0])
        size = max(self._size, end + -end % STEP_BYTES)
        if size > self._size:
            pieces.append(bytes(size - end))
        self._files.write_all(self._fd, pieces, self.end)
        self.end, self._size, self._syncing = end, size, True

    def sync(self) -> None:
        """Wait for the device; may run in a thread. Raises ``OSError``: the journal must not be written again then."""
        self._files.fdatasync(self._fd)

    def on_sync_finished(self) -> None:
        """``sync`` has returned, or raised."""
        self._syncing = False
        self._close_if_unused()

    def _close_if_unused(self) -> None:
        if self.closed and not self._syncing:
            self._files.close(self._fd)
