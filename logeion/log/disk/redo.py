"""Brings a log's entries from the journal back into its segments, before anything else reads them.

An entry holds the very bytes that the segment had at that position, so it can be applied any number of times. A link
is removed, durably, before its segment changes in any other way than by an append. An entry for a segment that is gone
is left out.

A damaged entry is left out, too. If the log has later entries, ``synced-end`` is raised to their end. So the checks for
damage find the hole, unless the segment has those bytes anyway (docs/internals/replication.md, D1 and D7).
"""

from __future__ import annotations

import errno
import threading
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

from ..formats import checkpoints, names
from . import journal
from .files import Entry as Listed
from .files import Files
from .journal import ENTRY_BYTES, Entry
from .store import DamageError, Store, wrap_os_error

# The maximum number of journals that are remembered.
# Most logs of a host have links to the last three journals of one of its workers.
REMEMBERED: Final = 24
# A journal is read in pieces of this size.
PIECE_BYTES: Final = 1024 * 1024
BLOCK_BYTES: Final = 4096


def read_or_zeros(files: Files, fd: int, size: int, at: int) -> bytes:
    """Bytes of a file, with zeros for the blocks that the disk cannot read: they count as damage."""
    try:
        return files.read_exactly(fd, size, at)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
    if at % BLOCK_BYTES + size <= BLOCK_BYTES:
        return bytes(size)
    cuts = [at, *range(at - at % BLOCK_BYTES + BLOCK_BYTES, at + size, BLOCK_BYTES), at + size]
    return b"".join(read_or_zeros(files, fd, end - begin, begin) for begin, end in pairwise(cuts))


class _Index:
    """Position and size of each link's entries, as far as the journal has been read."""

    def __init__(self) -> None:
        self.places: defaultdict[int, dict[int, int]] = defaultdict(dict)
        # The last entry before which none is missing. The writer may have gone on from there, with other logs.
        self._last = 0

    def scan_new_entries(self, files: Files, fd: int, mark: bytes) -> None:
        expected, size = self._last, files.size(fd)
        for at in range(self._last, size, PIECE_BYTES):
            data = read_or_zeros(files, fd, min(PIECE_BYTES + journal.HEADER_BYTES + ENTRY_BYTES, size - at), at)
            for link, place, length in journal.locate_entries(mark, data):
                if place >= PIECE_BYTES:
                    break
                self.places[link][at + place] = length
                if at + place == expected:
                    self._last, expected = expected, expected + length


def _read_entries(files: Files, fd: int, places: list[tuple[int, int]]) -> list[Entry | None]:
    """The entries of these ascending positions and sizes. Small entries that lie close together share a read."""
    entries: list[Entry | None] = []
    begin, data = 0, b""
    for at, size in places:
        if at + size > begin + len(data):
            begin, data = at, read_or_zeros(files, fd, max(size, BLOCK_BYTES), at)
        entries.append(journal.decode(data[at - begin : at - begin + size]))
    return entries


class Journals:
    """Reads entries. All logs that one process opens share this object, so that each journal is searched once."""

    def __init__(self) -> None:
        self._indexes: dict[bytes, _Index] = {}
        # Logs are opened in threads, too.
        self._lock = threading.Lock()

    def read_entries(self, store: Store, link: names.Link) -> list[Entry | None]:
        """The entries of this link, oldest first; None for a torn or damaged one. Raises ``StorageError``."""
        files, fd = store.files, store.open_read(link.file_name)
        try:
            with self._lock:
                index = self._indexes[link.mark] = self._indexes.pop(link.mark, _Index())
                if len(self._indexes) > REMEMBERED:
                    del self._indexes[next(iter(self._indexes))]
                index.scan_new_entries(files, fd, link.mark)
                places = sorted(index.places[link.number].items())
            return _read_entries(files, fd, places)
        except OSError as error:
            raise wrap_os_error(error, "read", store.file_path(link.file_name)) from error
        finally:
            files.close(fd)


def list_journal_links(store: Store) -> list[names.Link]:
    """The links to journals in this log's directory. Raises ``StorageError``."""
    return parse_journal_links(store.list_entries())


def parse_journal_links(listed: list[Listed]) -> list[names.Link]:
    """The links to journals among these entries of a directory."""
    return [link for entry in listed if (link := names.parse_journal_link_name(entry.name))]


class Applied(NamedTuple):
    """``end`` is the offset after the last entry. ``synced``: the segments are on the device, so the links can go.
    ``grown``: a segment was too short for its entries."""

    end: int
    synced: bool
    grown: bool


def apply_journal_entries(
    store: Store,
    links: Sequence[names.Link],
    journals: Journals,
    *,
    sync: bool,
    whole: bool = False,
    listed: list[Listed] | None = None,
) -> Applied:
    """Write the entries of these links into the segments. The caller has the lock. Raises ``StorageError``.

    ``whole``: raise ``DamageError`` for an entry behind its segment's end. It would hide that the segment is cut short.
    ``listed`` are the directory's entries, if the caller has them.
    """
    before = {entry.name: entry.size for entry in listed or store.list_entries()}
    sizes = dict(before)
    bases = [part.base for part in map(names.parse_segment_name, sizes) if part and part[1:] == (names.LOG, "")]
    # Only the last segment is safe from a compaction, which recovery may have to finish.
    sync = sync or any([link.segment] != bases[-1:] for link in links)
    end = 0
    readable = [(link, journals.read_entries(store, link)) for link in links if link.segment in bases]
    # A segment has two links while its log changes journals. The older entries come first.
    for link, found in sorted(readable, key=lambda pair: next((entry.position for entry in pair[1] if entry), 0)):
        entries = [entry for entry in found if entry is not None]
        if len(entries) < len(found):
            store.record_warning(f"{store.file_path(link.file_name)} has torn or damaged entries")
        end = max([end, *(entry.end for entry in entries[-1:])])
        name = names.segment_stem(link.segment) + names.LOG
        fd = store.open_write(name)
        try:
            for position, data in merge_adjacent_entries(entries):
                if whole and position > sizes[name]:
                    path = store.file_path(name)
                    raise DamageError(f"{path} lacks the bytes from {sizes[name]} to {position}", path)
                sizes[name] = max(sizes[name], position + store.write(fd, name, [data], position))
            if sync:
                store.sync(fd, name)
        finally:
            store.files.close(fd)
    return Applied(end, sync, sizes != before)


def save_synced_end(store: Store, applied: Applied) -> None:
    """Raise ``synced-end`` to the end of entries that are synced in their segments. Raises ``StorageError``."""
    failure = store.read_decoded(names.FAILED, checkpoints.decode_sync_failure)
    if failure is not None and failure.synced_end < applied.end:
        # The process whose sync failed had not synced yet what the process before it had left in the journal.
        marker = msgspec.structs.replace(failure, synced_end=applied.end)
        store.replace_file(names.FAILED, checkpoints.encode_json(marker), durable=True)
        store.sync_directory()
    if applied.end > (store.read_decoded(names.SYNCED_END, checkpoints.decode_synced_end) or 0):
        store.replace_file(names.SYNCED_END, checkpoints.encode_synced_end(applied.end), durable=True)
        store.sync_directory()


def detach_from_journals(store: Store) -> None:
    """Move all entries of a log at rest into its segments, and remove its links. Raises ``StorageError``."""
    if links := list_journal_links(store):
        save_synced_end(store, apply_journal_entries(store, links, Journals(), sync=True))
        remove_journal_links(store, links)


def remove_journal_links(store: Store, links: Sequence[names.Link]) -> None:
    """Remove these links for good. Raises ``StorageError``."""
    for link in links:
        store.unlink(link.file_name)
    store.sync_directory()


def merge_adjacent_entries(entries: list[Entry]) -> list[tuple[int, bytearray]]:
    """Position and bytes, with entries that follow each other joined.

    A stretch stays small, because on a full disk one write gets only a part of the reserve.
    """
    found: list[tuple[int, bytearray]] = []
    data, end = bytearray(), -1
    for entry in entries:
        if entry.position != end or len(data) >= ENTRY_BYTES:
            data = bytearray()
            found.append((entry.position, data))
        data += entry.data
        end = entry.position + len(entry.data)
    return found
