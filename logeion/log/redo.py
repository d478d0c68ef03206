"""Brings a log's entries from the journal back into its segments, before anything else reads them.

An entry holds the very bytes that the segment had at that position, so it can be applied any number of times. A link
is removed, durably, before its segment changes in any other way than by an append. An entry for a segment that is gone
is left out.

A damaged entry is left out, too. If the log has later entries, ``synced-end`` is raised to their end. So the checks for
damage find the hole, unless the segment has those bytes anyway (docs/replication.md, D1 and D7).
"""

from __future__ import annotations

import threading
from collections import defaultdict

from . import checkpoints, journal, names
from .files import Files
from .journal import Entry
from .store import Store, failed

# So many journals are remembered. Most logs of a host have links to the last journal of one of its workers.
REMEMBERED = 8
# A journal is read in pieces of this size.
PIECE_BYTES = 1024 * 1024


class _Index:
    """Position and size of each link's entries, as far as the journal has been read."""

    def __init__(self) -> None:
        self.places: defaultdict[int, dict[int, int]] = defaultdict(dict)
        self._read_to = 0

    def read_on(self, files: Files, fd: int, mark: bytes) -> None:
        """The writer may have gone on with other logs. The last entry may have been unfinished, and is read again."""
        at, size = self._read_to, files.size(fd)
        while at < size:
            # An entry that begins in this piece ends within the next one.
            data = files.read_exactly(fd, 2 * PIECE_BYTES, at)
            for link, place, length in journal.places(mark, data):
                if place >= PIECE_BYTES:
                    break
                self.places[link][at + place] = length
                self._read_to = at + place
            at += PIECE_BYTES


class Journals:
    """Reads entries. All logs that one process opens share this object, so that each journal is searched once."""

    def __init__(self) -> None:
        self._indexes: dict[bytes, _Index] = {}
        # Logs are opened in threads, too.
        self._lock = threading.Lock()

    def entries(self, store: Store, link: names.Link) -> list[Entry | None]:
        """The entries of this link, oldest first; None for a torn or damaged one. Raises ``StorageError``."""
        files, fd = store.files, store.open_read(link.name)
        try:
            with self._lock:
                index = self._indexes[link.mark] = self._indexes.pop(link.mark, None) or _Index()
                if len(self._indexes) > REMEMBERED:
                    del self._indexes[next(iter(self._indexes))]
                index.read_on(files, fd, link.mark)
                places = sorted(index.places[link.number].items())
            return [journal.decode(files.read_exactly(fd, size, at)) for at, size in places]
        except OSError as error:
            raise failed(error, "read", store.path(link.name)) from error
        finally:
            files.close(fd)


def links_of(store: Store) -> list[names.Link]:
    """The links to journals in this log's directory. Raises ``StorageError``."""
    return [link for entry in store.list() if (link := names.parse_link(entry.name))]


def apply(store: Store, journals: Journals | None = None, *, at_once: bool) -> list[names.Link]:
    """Write the entries into the segments. The caller has the lock. Raises ``StorageError``.

    ``at_once``: sync the segments, and remove the links. Otherwise that may be left to the log's first sync, and the
    links that wait for it are returned.
    """
    links, journals = links_of(store), journals or Journals()
    if not links:
        return []
    bases = [part.base for one in store.list() if (part := names.parse(one.name)) and part[1:] == (names.LOG, "")]
    # Only the last segment is safe from a compaction, which recovery may have to finish.
    at_once = at_once or any([link.segment] != bases[-1:] for link in links)
    end = 0
    for link in links:
        if link.segment in bases:
            found = journals.entries(store, link)
            if None in found[:-1]:
                store.warn(f"{store.path(link.name)} has damaged entries")
            end = max(end, _write(store, link, [entry for entry in found if entry is not None], sync=at_once))
    if not at_once:
        return links
    if end > (store.decoded(names.SYNCED_END, checkpoints.decode_synced_end) or 0):
        store.replace(names.SYNCED_END, checkpoints.encode_synced_end(end), durable=True)
        store.sync_names()
    for link in links:
        store.unlink(link.name)
    store.sync_names()
    return []


def _write(store: Store, link: names.Link, entries: list[Entry], *, sync: bool) -> int:
    """Returns the offset after the last entry."""
    if not entries:
        return 0
    name = names.stem(link.segment) + names.LOG
    fd = store.open_write(name)
    try:
        for position, data in stretches(entries):
            store.write(fd, name, [data], position)
        if sync:
            store.sync(fd, name)
    finally:
        store.files.close(fd)
    return entries[-1].end


def stretches(entries: list[Entry]) -> list[tuple[int, bytearray]]:
    """Position and bytes, with entries that follow each other joined."""
    found: list[tuple[int, bytearray]] = []
    for entry in entries:
        if not found or found[-1][0] + len(found[-1][1]) != entry.position:
            found.append((entry.position, bytearray()))
        found[-1][1].extend(entry.data)
    return found
