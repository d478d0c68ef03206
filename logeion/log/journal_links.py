"""A log's side of the journal: its links, and the appends that its next entry will hold."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from . import names, redo
from .files import Data
from .journal import ENTRY_BYTES, Entry, Journal
from .store import Store, failed


class JournalLinks:
    """At most one link gets entries, in ``journal``. The others are *spent*, and stay until their segment is synced.

    ``spent`` has the offset up to which each of them may have entries.
    """

    def __init__(self, store: Store, found: Iterable[names.Link], end: int, journals: redo.Journals) -> None:
        self._store = store
        self._journals = journals
        self.spent: dict[names.Link, int] = dict.fromkeys(found, end)
        self.journal: Journal | None = None
        self._link: names.Link | None = None
        # The offset after the last entry of that link.
        self._end = 0
        # What was appended since the last sync began: from which offset, and at which position. -1: it is not kept.
        self._appended: list[bytes] = []
        self._offset = -1
        self._position = self._size = 0

    @property
    def all(self) -> list[names.Link]:
        """The links in the log's directory."""
        return [*self.spent] if self._link is None else [*self.spent, self._link]

    def join(self, journal: Journal, segment: int) -> None:
        """Use this journal for this segment, after the segment's next sync. Raises ``StorageError``."""
        self.leave()
        self._link, self.journal, self._end = journal.link(self._store, segment), journal, 0

    def leave(self) -> None:
        """Write no further entries."""
        if self._link is not None and self.journal is not None:
            self.spent[self._link] = self._end
            self.journal.left(self._link)
            self._link = self.journal = None
            self.begin(-1, 0)

    def remove_spent(self, stored_end: int) -> None:
        """Remove the links whose entries all lie below this offset, up to which the segments are on the device.

        A power cut may bring a link back until the directory is synced. Raises ``StorageError``.
        """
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
        """Bring all entries to the device in their segments, and remove the links for good. Raises ``StorageError``.

        The entries are written again: a sync that runs in a thread may have failed, and left their pages as clean.
        """
        self.leave()
        if self.spent:
            redo.apply(self._store, list(self.spent), self._journals, sync=True)
        # Also without a link: an earlier process may have removed one, and a power cut would bring it back.
        redo.remove(self._store, list(self.spent))
        self.spent.clear()

    # Entries

    def begin(self, offset: int, position: int) -> None:
        """A sync begins that covers all before this offset. The next append goes to this position."""
        self._appended = []
        self._offset, self._position, self._size = offset, position, 0

    def note(self, buffers: Sequence[Data], size: int) -> None:
        """These bytes were appended to the segment."""
        self._size += size
        if self._size <= ENTRY_BYTES:
            self._appended.append(b"".join(buffers))

    def follows(self, synced_end: int) -> bool:
        """Whether an entry can hold all that was appended after this offset."""
        return self._link is not None and self._offset == synced_end and 0 < self._size <= ENTRY_BYTES

    def entry(self, end: int) -> Entry:
        """The entry for all that was appended, up to this offset. ``follows`` must hold."""
        assert self._link is not None
        entry = Entry(self._link.number, self._position, end, b"".join(self._appended))
        self._end = end
        self.begin(end, self._position + self._size)
        return entry
