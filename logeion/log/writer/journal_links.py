"""A log's side of the journal: its links, and the appends that its next entry will hold."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from logeion.wire.errors import StorageError

from ..disk import redo
from ..disk.files import Data
from ..disk.journal import ENTRY_BYTES, Entry, Journal
from ..disk.segments import Segments
from ..disk.store import wrap_os_error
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
    def all_links(self) -> list[names.Link]:
        """The links in the log's directory."""
        links = [*self.spent] if self._link is None else [*self.spent, self._link]
        if self._previous is not None:
            links.append(self._previous[0])
        if self._next is not None:
            links.append(self._next[0])
        return links

    def join(self, journal: Journal, segment: int) -> None:
        """Use this journal for this segment, after the segment's next sync. Raises ``StorageError``."""
        self.leave_journal()
        self._link, self.journal, self._end = journal.create_hard_link(self._store, segment), journal, 0

    def leave_journal(self) -> None:
        """Write no further entries."""
        self._segments.ownership.check_current_thread()
        if self._link is not None and self.journal is not None:
            self.spent[self._link] = self._end
            self.journal.release_link(self._link)
            self._link = self.journal = None
            self.start_next_entry(-1, 0)
        self._retire_previous_link()
        if self._next is not None:
            (link, journal), self._next = self._next, None
            self.spent[link] = 0
            journal.release_link(link)

    def _retire_previous_link(self) -> None:
        if self._previous is not None:
            (link, end), self._previous = self._previous, None
            self.spent[link] = end

    def leave_and_clean_up(self) -> None:
        """Write no further entries. The link stays until the segment is synced, or if it cannot be removed."""
        self.leave_journal()
        self.try_remove_retired_links()

    def try_remove_retired_links(self) -> None:
        """Remove the links that are no longer needed, as far as that is possible."""
        try:
            self.remove_retired_links(self._durability.stored_end)
        except StorageError as error:
            self._store.record_warning(str(error))

    def remove_retired_links(self, stored_end: int) -> None:
        """Remove the links whose entries all lie below this offset, up to which the segments are on the device.

        A power cut may bring a link back until the directory is synced. Raises ``StorageError``.
        """
        self._segments.ownership.check_current_thread()
        if self._previous is not None and self._previous[1] <= stored_end:
            self._retire_previous_link()
        for link in [link for link, end in self.spent.items() if end <= stored_end]:
            path = self._store.file_path(link.file_name)
            try:
                # Not ``Store.unlink``: the next record need not wait for a sync of the directory.
                self._store.files.unlink(path)
            except FileNotFoundError:
                pass
            except OSError as error:
                raise wrap_os_error(error, "remove", path) from error
            del self.spent[link]

    def apply_and_remove_links(self) -> None:
        """Before a cut: bring all entries to the device in their segments, and remove the links for good.

        The entries are written again: a sync that runs in a thread may have failed, and left their pages as clean.
        Raises ``StorageError``.
        """
        self.leave_journal()
        if self.spent:
            redo.apply_journal_entries(self._store, list(self.spent), self._journals, sync=True)
        # Also without a link: an earlier process may have removed one, and a power cut would bring it back.
        redo.remove_journal_links(self._store, list(self.spent))
        self.spent.clear()
        self._durability.on_journal_applied()

    # From one journal to the next

    def link_next_journal(self, journal: Journal) -> None:
        """Link to the next journal, just before a sync of the segment. Raises ``StorageError``."""
        self._segments.ownership.check_current_thread()
        if self._link is not None and self._next is None:
            self._next, self._next_durable = (journal.create_hard_link(self._store, self._link.segment), journal), False

    def on_next_link_synced(self) -> None:
        """A sync has succeeded that began after the last ``link_next_journal``."""
        self._next_durable = True

    @property
    def needs_previous_journal(self) -> bool:
        """Whether the previous journal has records that the segment on the device may lack."""
        previous = self._previous
        return previous is not None and previous[1] > self._durability.stored_end

    def switch_to_next_journal(self) -> bool:
        """Write further entries to the next journal. Returns False if the log has no durable link to it."""
        self._segments.ownership.check_current_thread()
        if self._next is None or not self._next_durable:
            return False
        assert self._link is not None and self.journal is not None
        self.journal.release_link(self._link)
        self._retire_previous_link()
        self._previous, self._end = (self._link, self._end), 0
        self._link, self.journal = self._next
        self._next = None
        return True

    def prepare_sync_keeping_entry(self, make: Callable[[], SyncHandle | None]) -> SyncHandle | None:
        """Make the handle of a sync on which the next entry does not depend: that entry still follows the last."""
        kept = self._appended, self._offset, self._position, self._size
        handle = make()
        self._appended, self._offset, self._position, self._size = kept
        return handle

    # Entries

    def start_next_entry(self, offset: int, position: int) -> None:
        """A sync begins that covers all before this offset. The next append goes to this position."""
        self._appended = []
        self._offset, self._position, self._size = offset, position, 0

    def buffer_for_next_entry(self, buffers: list[Data], size: int) -> None:
        """These bytes were appended to the segment."""
        self._size += size
        if self._size <= ENTRY_BYTES:
            self._appended.append(b"".join(buffers))

    def buffered_last_append(self, position: int, size: int) -> bytes:
        """These bytes of the active segment, if they are the last append and wait for their entry; else no bytes."""
        has_all = self._size <= ENTRY_BYTES and self._position + self._size == self._segments.active.size
        if has_all and self._appended and position + size == self._segments.active.size:
            return self._appended[-1] if len(self._appended[-1]) == size else b""
        return b""

    @property
    def fits_in_one_entry(self) -> bool:
        """Whether one entry would make the whole log durable."""
        return (
            0 <= self._offset <= self._durability.synced_end
            and 0 < self._size <= ENTRY_BYTES
            and self.only_appends_unsynced
        )

    @property
    def only_appends_unsynced(self) -> bool:
        """Whether the log is in a journal, and nothing but appends to its active segment waits for a sync."""
        durability = self._durability
        if self._link is None or self._store.names_dirty or self._segments.unsynced:
            return False
        return durability.doubt is None and durability.failed is None

    def take_pending_entry(self) -> Entry:
        """The entry for all that was appended. ``fits_in_one_entry`` must hold."""
        self._segments.ownership.check_current_thread()
        assert self._link is not None
        end = self._segments.end
        entry = Entry(self._link.number, self._position, end, b"".join(self._appended))
        self._end, self._generation = end, self._segments.generation
        self.start_next_entry(end, self._position + self._size)
        return entry

    def on_entry_synced(self, entry: Entry) -> None:
        """The journal has the last entry on the device. That does not count if the log was cut meanwhile."""
        self._segments.ownership.check_current_thread()
        if self._generation == self._segments.generation and self._durability.failed is None:
            self._durability.mark_durable_up_to(entry.end)
