"""A log's side of the journal: its links, and the appends that its next entry will hold."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from logeion.wire.errors import StorageError

from ..disk import redo
from ..disk.files import Data
from ..disk.journal import ENTRY_BYTES, Entry, Journal
from ..disk.segments import Segments
from ..disk.store import failed
from ..disk.sync import SyncHandle
from ..formats import names
from ..restart.durability import Durability


class JournalLinks:
    """At most one link gets entries, in ``journal``. The log may also have links to the previous and the next journal.

    When the log leaves the journal, its links are *spent*, and stay until their segment is synced. ``spent`` has the
    offset up to which each of them may have entries.
    """

    def __init__(
        self, segments: Segments, durability: Durability, found: Sequence[names.Link], journals: redo.Journals
    ) -> None:
        """``found`` are the links whose entries the start has applied, but not synced."""
        self._store = segments.store
        self._segments = segments
        self._durability = durability
        self._journals = journals
        self.spent: dict[names.Link, int] = dict.fromkeys(found, segments.end)
        self.journal: Journal | None = None
        self._link: names.Link | None = None
        # The offset after the last entry of that link.
        self._end = 0
        # The link to the previous journal, with the offset after its last entry.
        self._previous: tuple[names.Link, int] | None = None
        # The link to the next journal, and whether its name is on the device.
        self._next: tuple[names.Link, Journal] | None = None
        self._next_durable = False
        # What was appended since the last sync began: from which offset, and at which position. -1: it is not kept.
        self._appended: list[bytes] = []
        self._offset = -1
        self._position = self._size = 0
        # The generation of the segments when the last entry was made.
        self._generation = 0

    @property
    def all(self) -> list[names.Link]:
        """The links in the log's directory."""
        links = [*self.spent] if self._link is None else [*self.spent, self._link]
        if self._previous is not None:
            links.append(self._previous[0])
        if self._next is not None:
            links.append(self._next[0])
        return links

    def join(self, journal: Journal, segment: int) -> None:
        """Use this journal for this segment, after the segment's next sync. Raises ``StorageError``."""
        self.leave()
        self._link, self.journal, self._end = journal.link(self._store, segment), journal, 0

    def leave(self) -> None:
        """Write no further entries."""
        self._segments.ownership.check()
        if self._link is not None and self.journal is not None:
            self.spent[self._link] = self._end
            self.journal.left(self._link)
            self._link = self.journal = None
            self.begin(-1, 0)
        self._spend_previous()
        if self._next is not None:
            (link, journal), self._next = self._next, None
            self.spent[link] = 0
            journal.left(link)

    def _spend_previous(self) -> None:
        if self._previous is not None:
            (link, end), self._previous = self._previous, None
            self.spent[link] = end

    def give_up(self) -> None:
        """Write no further entries. The link stays until the segment is synced, or if it cannot be removed."""
        self.leave()
        self.tidy()

    def tidy(self) -> None:
        """Remove the links that are no longer needed, as far as that is possible."""
        try:
            self.remove_spent(self._durability.stored_end)
        except StorageError as error:
            self._store.warn(str(error))

    def remove_spent(self, stored_end: int) -> None:
        """Remove the links whose entries all lie below this offset, up to which the segments are on the device.

        A power cut may bring a link back until the directory is synced. Raises ``StorageError``.
        """
        self._segments.ownership.check()
        if self._previous is not None and self._previous[1] <= stored_end:
            self._spend_previous()
        for link in [link for link, end in self.spent.items() if end <= stored_end]:
            path = self._store.path(link.name)
            try:
                # Not ``Store.unlink``: the next record need not wait for a sync of the directory.
                self._store.files.unlink(path)
            except FileNotFoundError:
                pass
            except OSError as error:
                raise failed(error, "remove", path) from error
            del self.spent[link]

    def void(self) -> None:
        """Before a cut: bring all entries to the device in their segments, and remove the links for good.

        The entries are written again: a sync that runs in a thread may have failed, and left their pages as clean.
        Raises ``StorageError``.
        """
        self.leave()
        if self.spent:
            redo.apply(self._store, list(self.spent), self._journals, sync=True)
        # Also without a link: an earlier process may have removed one, and a power cut would bring it back.
        redo.remove(self._store, list(self.spent))
        self.spent.clear()
        self._durability.note_all_stored()

    # From one journal to the next

    def link_next(self, journal: Journal) -> None:
        """Link to the next journal, just before a sync of the segment. Raises ``StorageError``."""
        self._segments.ownership.check()
        if self._link is not None and self._next is None:
            self._next, self._next_durable = (journal.link(self._store, self._link.segment), journal), False

    def note_linked(self) -> None:
        """A sync has succeeded that began after the last ``link_next``."""
        self._next_durable = True

    @property
    def needs_previous(self) -> bool:
        """Whether the previous journal has records that the segment on the device may lack."""
        previous = self._previous
        return previous is not None and previous[1] > self._durability.stored_end

    def switch(self) -> bool:
        """Write further entries to the next journal. Returns False if the log has no durable link to it."""
        self._segments.ownership.check()
        if self._next is None or not self._next_durable:
            return False
        assert self._link is not None and self.journal is not None
        self.journal.left(self._link)
        self._spend_previous()
        self._previous, self._end = (self._link, self._end), 0
        self._link, self.journal = self._next
        self._next = None
        return True

    def keeping_entries(self, make: Callable[[], SyncHandle | None]) -> SyncHandle | None:
        """Make the handle of a sync on which the next entry does not depend: that entry still follows the last."""
        kept = self._appended, self._offset, self._position, self._size
        handle = make()
        self._appended, self._offset, self._position, self._size = kept
        return handle

    # Entries

    def begin(self, offset: int, position: int) -> None:
        """A sync begins that covers all before this offset. The next append goes to this position."""
        self._appended = []
        self._offset, self._position, self._size = offset, position, 0

    def note(self, buffers: list[Data], size: int) -> None:
        """These bytes were appended to the segment."""
        self._size += size
        if self._size <= ENTRY_BYTES:
            self._appended.append(b"".join(buffers))

    def last_append(self, position: int, size: int) -> bytes:
        """These bytes of the active segment, if they are the last append and wait for their entry; else no bytes."""
        has_all = self._size <= ENTRY_BYTES and self._position + self._size == self._segments.active.size
        if has_all and self._appended and position + size == self._segments.active.size:
            return self._appended[-1] if len(self._appended[-1]) == size else b""
        return b""

    @property
    def fits(self) -> bool:
        """Whether one entry would make the whole log durable."""
        return 0 <= self._offset <= self._durability.synced_end and 0 < self._size <= ENTRY_BYTES and self.is_clean

    @property
    def is_clean(self) -> bool:
        """Whether the log is in a journal, and nothing but appends to its active segment waits for a sync."""
        durability = self._durability
        if self._link is None or self._store.names_dirty or self._segments.unsynced:
            return False
        return durability.doubt is None and durability.failed is None

    def entry(self) -> Entry:
        """The entry for all that was appended. ``fits`` must hold."""
        self._segments.ownership.check()
        assert self._link is not None
        end = self._segments.end
        entry = Entry(self._link.number, self._position, end, b"".join(self._appended))
        self._end, self._generation = end, self._segments.generation
        self.begin(end, self._position + self._size)
        return entry

    def note_synced(self, entry: Entry) -> None:
        """The journal has the last entry on the device. That does not count if the log was cut meanwhile."""
        self._segments.ownership.check()
        if self._generation == self._segments.generation and self._durability.failed is None:
            self._durability.note_durable(entry.end)
