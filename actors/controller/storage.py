"""A voter's disk: the metadata log on ``logeion.log``, snapshots beside its segments, and the term and vote.

``__cluster_metadata-0/`` is a partition's directory like any other (Kafka's name for it, too). Beside the segments lies
at most one snapshot, ``<20 digits: first offset not in it>-<10 digits: term>.checkpoint``, and ``quorum-state``. The
log of a quorum of one, from before a quorum could have several voters, is read as it is: its leader epochs are terms.
"""

from __future__ import annotations

import contextlib
import logging
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import assert_never

import msgspec

from logeion.log.checks.survey import Hole, Survey
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.disk.store import DamageError, Store, is_disk_full
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.wire.errors import CorruptMessageError, StorageError

from ..messages.quorum import Entry, Snapshot, VoterId
from .entries import BYTES_MAX, decode_snapshot_file, encode_snapshot_file, entry_to_batch, iter_entries
from .raft.effects import AppendLog, SaveSnapshot, SaveVote, TruncateLog, Write
from .raft.log import entries_matching_snapshot
from .raft.state import Stored

log: logging.Logger = logging.getLogger(__name__)

DIRECTORY = "__cluster_metadata-0"
TOPIC_ID = f"{1:032x}"
"""Kafka's id of ``__cluster_metadata``."""

_SNAPSHOT = re.compile(r"(\d{20})-(\d{10})\.checkpoint", re.ASCII)
_STATE_MAX = 65_536
_CONFIG = LogConfig(
    retention_ms=-1,
    retention_bytes=-1,
    max_message_bytes=2**31 - 1,
    segment_bytes=2**30 - 1,  # not the default, which rolls early: snapshots shorten this log
    segment_ms=2**63 - 1,
    file_delete_delay_ms=0,
    flush="ack",
)


class QuorumState(msgspec.Struct, frozen=True, kw_only=True):
    """The newest term and this voter's vote in it. ``voters`` is the set that the empty log began with.

    ``blank``: see ``raft.state.Voter``. ``new_disk`` says that the voter is blank because its disk was empty. Before a
    log is cut by hand, its two newest sets of voters are noted in ``cut_voters``, and the end of the entry that states
    the newer one in ``cut_voters_end``.
    """

    term: int
    voted_for: VoterId | None
    voters: tuple[VoterId, ...]
    blank: bool = False
    cut_voters: tuple[VoterId, ...] = ()
    cut_voters_end: int = 0
    new_disk: bool = False
    version: int = 0


def mark_vote_untrusted(directory: Path, files: Files | None = None) -> None:
    """Note that the log is about to be cut by hand: this voter's vote counts again only once it has received the log
    anew.

    Cut entries may have been acknowledged, and may have named voters that the rest of the log does not know. Nothing is
    noted in a directory that has no voter's state. Raises ``StorageError``.
    """
    store = Store(files or Files(), str(directory))
    data = store.read_small_file(names.QUORUM_STATE, _STATE_MAX)
    if data is None:
        return
    path = store.file_path(names.LOCK)
    try:
        lock = store.files.acquire_file_lock(path)
    except OSError as error:
        raise StorageError(f"{directory} is in use by another process (it holds {path})", path) from error
    try:
        state = _decode_quorum_state(data, directory)
        end, voters = _newest_voters(store, state.voters)
        if state.blank and state.cut_voters_end > end:
            end, voters = state.cut_voters_end, {*voters, *state.cut_voters}
        state = msgspec.structs.replace(
            state, blank=True, new_disk=False, cut_voters=tuple(sorted(voters)), cut_voters_end=end
        )
        store.replace_file(names.QUORUM_STATE, msgspec.json.encode(state) + b"\n", durable=True)
        store.sync_directory()
    finally:
        store.files.close(lock)


def _newest_voters(store: Store, first: tuple[VoterId, ...]) -> tuple[int, set[VoterId]]:
    """The end of the entry that states the newest set of voters, and the union of the two newest sets in the files.

    A damaged file counts as far as it can be read. Raises ``StorageError``.
    """
    sets = {0: first}
    for file in store.list_entries():
        snapshot = _SNAPSHOT.fullmatch(file.name)
        if snapshot is None and not file.name.endswith(names.LOG):
            continue
        content = store.read_small_file(file.name, BYTES_MAX) or b""
        with contextlib.suppress(CorruptMessageError):
            if snapshot is None:
                for entry in iter_entries(content):
                    if entry.voters is not None:
                        sets[entry.end] = entry.voters
            else:
                sets[int(snapshot[1])] = decode_snapshot_file(content)[0] or first
    newest = sorted(sets)[-2:]
    return newest[-1], {voter for end in newest for voter in sets[end]}


def _without_cut_voters(state: QuorumState) -> QuorumState:
    """The state once the voters that a cut log had named need not be known any more."""
    return msgspec.structs.replace(state, cut_voters=(), cut_voters_end=0)


def _decode_quorum_state(data: bytes, directory: Path) -> QuorumState:
    try:
        return msgspec.json.decode(data, type=QuorumState)
    except msgspec.DecodeError as error:
        path = directory / names.QUORUM_STATE
        raise StorageError(f"{path}: {error}; it says whom this voter elected, so it is not guessed", path) from error


class VoterStorage:
    """The files of one voter. ``now_ms`` is only used to label records.

    After a ``StorageError`` the content of the disk is unknown: open it again with a new ``VoterStorage``.
    """

    def __init__(self, data_dir: Path, *, now_ms: Callable[[], int], files: Files | None = None) -> None:
        self.directory: Path = data_dir / DIRECTORY
        self._files = files or Files()
        self._now_ms = now_ms
        self._log: Log | None = None
        self._voters: tuple[VoterId, ...] = ()
        self._state: QuorumState
        # The newest snapshot that is surely on the disk: (end, term).
        self._saved: tuple[int, int] | None = None

    @property
    def log(self) -> Log:
        """The open log."""
        assert self._log is not None, "open() comes first"
        return self._log

    @property
    def exists(self) -> bool:
        """Whether this node has ever been a voter, or has begun to become one."""
        return self._files.exists(str(self.directory))

    def open(self, me: VoterId, voters: tuple[VoterId, ...]) -> Stored:
        """Open the log and read what is stored. ``voters`` is the first set of a new log; an existing log knows its
        own.

        Raises ``StorageError``.
        """
        self._raise_if_damaged()
        log = self._log = Log.open(self.directory, _CONFIG, files=self._files, now_ms=self._now_ms(), topic_id=TOPIC_ID)
        self._remove_world_permissions()
        state = self._read_quorum_state()
        if state is not None:
            self._voters = state.voters
        elif log.end_offset:
            # A quorum of one wrote this, before there was a state file.
            self._voters = (me,)
        else:
            self._voters = voters
        snapshot = self._newest_snapshot()
        entries = self._read_entries()
        if state is None:
            # The snapshots of a quorum of one are named for the epoch in which they were taken, not the last record's.
            ended = (entry.term for entry in entries if entry.end == snapshot.end)
            snapshot = msgspec.structs.replace(snapshot, term=next(ended, snapshot.term))
        if log.start_offset > snapshot.end:
            raise StorageError(
                f"{self.directory}: the log starts at {log.start_offset} but its snapshot ends at {snapshot.end}: "
                "restore the snapshot from a backup",
                self.directory,
            )
        if (entries and not entries_matching_snapshot(snapshot, entries)) or log.end_offset < snapshot.end:
            # A snapshot of another history was installed, and the crash came before the log was cut.
            self._reset_log(snapshot.end)
            entries = []
        known = max(snapshot.term, entries[-1].term if entries else 0)
        if state is None:
            # Written before the log has an entry: a log without this file would be taken for that of a quorum of one.
            state = QuorumState(
                term=max(known, log.leader_epoch, 0),
                voted_for=None,
                voters=self._voters,
                blank=self._voters != (me,),
                new_disk=True,
            )
            self._save_quorum_state(state)
        # Entries that a crash left unsynced count as stored from now on.
        log.sync()
        # If the entry that states the newer set is still in the log, or there again, the log itself names the voters.
        if snapshot.end >= state.cut_voters_end or any(
            entry.end == state.cut_voters_end and entry.voters is not None for entry in entries
        ):
            state = _without_cut_voters(state)
        self._state = state
        term, voted_for = (known, None) if known > state.term else (state.term, state.voted_for)
        first = self._voters if state.blank and state.new_disk else ()
        return Stored(term, voted_for, snapshot, entries, state.blank, state.cut_voters, first)

    def _remove_world_permissions(self) -> None:
        """The log has mirrors' passwords. The group keeps its permissions: a container may return as another user."""
        try:
            self._files.remove_world_permissions(str(self.directory))
        except OSError as error:
            log.warning("other users may read the secrets in %s: chmod o= failed: %s", self.directory, error.strerror)

    def _raise_if_damaged(self) -> None:
        """Recovery does not see a wrong term or a lost end. With either, this voter could elect a wrong leader."""
        store = Store(self._files, str(self.directory))
        if not self.exists or self._files.exists(store.file_path(names.FAILED)):
            return
        survey = Survey(store, _CONFIG)
        for found in survey.walk_batches_and_holes(survey.start):
            if isinstance(found, Hole) and (found.start < survey.certain or found.epoch is not None):
                raise DamageError(
                    store.file_path(str(found)), store.file_path(names.segment_stem(found.segment) + names.LOG)
                )

    def apply_writes(self, writes: Sequence[Write]) -> None:
        """Carry out these writes in their order. All of them are durable on return. Raises ``StorageError``."""
        for write in writes:
            match write:
                case SaveVote():
                    state = msgspec.structs.replace(
                        self._state, term=write.term, voted_for=write.voted_for, blank=write.blank
                    )
                    self._state = state if write.blank else _without_cut_voters(state)
                    self._save_quorum_state(self._state)
                case SaveSnapshot():
                    self.store_snapshot(write.snapshot)
                    self._delete_before_snapshot(write)
                case TruncateLog():
                    self.log.truncate(write.end)
                case AppendLog():
                    view = b"".join(map(entry_to_batch, write.entries))
                    self.log.append_fetched(view, now_ms=self._now_ms())
                    assert self.log.end_offset == write.entries[-1].end
                case _:
                    assert_never(write)
        self.log.sync()
        # This log keeps no current high watermark. So only the synced end tells damage from an unfinished write.
        self.log.durability.advance_saved_synced_end()

    def store_snapshot(self, snapshot: Snapshot) -> None:
        """Write the snapshot's file durably, if it is not there yet. Raises ``StorageError``; the log is as before."""
        if self._saved == (snapshot.end, snapshot.term):
            return
        path = self.directory / f"{snapshot.end:020d}-{snapshot.term:010d}.checkpoint"
        try:
            self._files.replace_file(str(path), encode_snapshot_file(snapshot.voters, snapshot.data), durable=True)
            self._files.sync_dir(str(self.directory))
        except OSError as error:
            raise StorageError(f"{path}: cannot write the snapshot: {error.strerror}", path) from error
        self._saved = (snapshot.end, snapshot.term)

    def close(self, *, clean: bool = True) -> None:
        """Close the log; everything committed stays on the disk."""
        if self._log is not None:
            self._log.close(clean=clean)
            self._log = None

    def _save_quorum_state(self, state: QuorumState) -> None:
        # The rename is durable with the step's sync, like the rest of the step.
        self.log.store.replace_file(names.QUORUM_STATE, msgspec.json.encode(state) + b"\n", durable=True)

    def _reset_log(self, start: int) -> None:
        """Remove all entries, and begin at ``start``."""
        if self.log.end_offset >= start:
            # If the start rose first, a crash could leave entries of another history that seem to follow the snapshot.
            self.log.truncate(self.log.start_offset)
        self.log.clear_and_start_at(start)

    def _delete_before_snapshot(self, write: SaveSnapshot) -> None:
        """Delete the entries and the older snapshots that this snapshot replaces."""
        if write.reset:
            self._reset_log(write.snapshot.end)
        else:
            try:
                self.log.roll()
                self.log.advance_high_watermark(write.start)
                self.log.delete_records_before(write.start)
            except StorageError as error:
                if not is_disk_full(error) or self.log.fatal_error is not None:
                    raise
                log.warning("the metadata log stays longer than it should: %s", error)
        self.log.apply_retention(self._now_ms())
        for end, term, path in self._list_snapshots():
            if (end, term) != (write.snapshot.end, write.snapshot.term):
                self._files.unlink(str(path))

    def _read_quorum_state(self) -> QuorumState | None:
        data = self.log.store.read_small_file(names.QUORUM_STATE, _STATE_MAX)
        return None if data is None else _decode_quorum_state(data, self.directory)

    def _read_entries(self) -> list[Entry]:
        log = self.log
        entries: list[Entry] = []
        for base, segment in log.segments.items():
            path = self.directory / (names.segment_stem(base) + names.LOG)
            try:
                found = list(iter_entries(self._read_file(path)[: segment.size]))
            except CorruptMessageError as error:
                raise StorageError(f"{path}: {error}", path) from error
            entries += [entry for entry in found if entry.offset >= log.start_offset]
        at = log.start_offset
        for entry in entries:
            if entry.offset != at:
                break
            at = entry.end
        if at != log.end_offset:
            raise StorageError(f"{self.directory}: no entry begins at offset {at}", self.directory)
        return entries

    def _newest_snapshot(self) -> Snapshot:
        found = self._list_snapshots()
        if not found:
            return Snapshot(0, 0, self._voters)
        end, term, path = found[-1]
        try:
            voters, data = decode_snapshot_file(self._read_file(path))
        except CorruptMessageError as error:
            raise StorageError(f"{path}: {error}", path) from error
        self._saved = (end, term)
        return Snapshot(end, term, self._voters if voters is None else voters, data)

    def _list_snapshots(self) -> list[tuple[int, int, Path]]:
        found = []
        for entry in self._files.list(str(self.directory)):
            match = _SNAPSHOT.fullmatch(entry.name)
            if match:
                found.append((int(match[1]), int(match[2]), self.directory / entry.name))
        return sorted(found)

    def _read_file(self, path: Path) -> bytes:
        try:
            return self._files.read_file(str(path), BYTES_MAX)
        except OSError as error:
            raise StorageError(f"{path}: cannot be read: {error.strerror}", path) from error
