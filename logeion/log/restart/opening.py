"""The steps of opening a log: lock the directory, look for a failed sync, apply the journal, and recover."""

from __future__ import annotations

import shlex
from typing import NamedTuple

from logeion.wire.errors import MalformedError, StorageError

from ..checks.survey import Hole, Survey, find_damage_at_startup
from ..config import LogConfig
from ..disk import redo, tier_file
from ..disk.files import Entry, Files
from ..disk.store import DamageError, Store, wrap_os_error
from ..formats import checkpoints, names
from ..formats.epochs import EpochCache
from .recovery import Recovered, Recovery
from .zeroed_tail import force_power_loss_recovery, has_zeroed_tail


class Opened(NamedTuple):
    """``failure`` is the failed sync whose cut the operator accepts. The entries of ``links`` are not synced yet."""

    found: Recovered
    boot_id: str
    failure: checkpoints.Failure | None
    links: list[names.Link]


def recover_log(
    store: Store,
    config: LogConfig,
    *,
    now_ms: int,
    topic_id: str | None,
    accept_cut: bool,
    replicated: bool,
    tiered: bool,
    journals: redo.Journals,
) -> Opened:
    """See ``Log.open``. The caller has the lock."""
    if store.is_new:
        # Only now: another process may have made a log here before this one got the lock.
        store.is_blank = [entry.name for entry in store.list_entries()] == [names.LOCK]
    failure = _read_sync_failure(store)
    if failure is not None and not accept_cut:
        path = store.file_path(names.FAILED)
        raise StorageError(
            f"{store.directory} must not be used: a sync failed here ({failure.cause}), so the newest records may not "
            "be on the device; replace the replica, or give up these records: "
            f"logeion log accept-cut {shlex.quote(store.directory)}",
            path,
        )
    _check_topic_id(store, topic_id)
    try:
        boot_id = store.files.boot_id()
    except OSError as error:
        raise wrap_os_error(error, "read the boot id for", store.directory) from error
    _raise_if_marked_damaged(store)
    tier = tier_file.finish_tiered_log_reset(store, tier_file.read_tier_state(store))
    links, listed = _apply_journal(store, config, journals, failure, replicated=replicated)
    if failure is None and has_zeroed_tail(store, config, listed):
        force_power_loss_recovery(store)
        links, listed = _apply_journal(store, config, journals, failure, replicated=replicated)
    failure = failure and _read_sync_failure(store)
    if replicated and failure is None and not store.is_blank and (damage := find_damage_at_startup(store, config)):
        raise DamageError(store.file_path(damage), store.directory)
    recovery = Recovery(store, config, boot_id=boot_id, now_ms=now_ms, replicated=replicated)
    found = recovery.run(listed, tier, tiered=tiered, sync_failed=failure is not None)
    if not found.synced and found.saved_end <= 0 and not found.clean:
        # No sync is known. The process that made this log may have crashed before its first one.
        store.is_new = store.names_dirty = True
        store.id_dirty = topic_id is not None
    return Opened(found, boot_id, failure, links)


def needs_slow_recovery(files: Files, directory: str) -> bool:
    """Whether opening this log takes long, because much of its data is read: the log was in use when the host crashed
    or its volume was lost, or Logeion has never opened it."""
    store = Store(files, directory)
    try:
        point = store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point, checkpoints.LIMIT)
        if not store.has_lost_page_cache(point):
            return False
        return files.exists(directory) and not files.exists(store.file_path(names.CLEAN_SHUTDOWN))
    except OSError, StorageError:
        return False  # opening the log says what is wrong


def is_young(files: Files, directory: str) -> bool:
    """Whether this log is new, or has only grown since it was made on this mount. Unless such a log is damaged, it
    opens and begins a leader epoch without a sync."""
    store = Store(files, directory)
    try:
        if not files.exists(directory):
            return True
        point = store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point, checkpoints.LIMIT)
        if point is None or point.offset or (point.boot_id, point.mount_id) != (files.boot_id(), store.mount_id()):
            return False
    except OSError, StorageError:
        return False
    history = (names.CLEAN_SHUTDOWN, names.ROLLED, names.LOG_START, names.LOWER_START, names.TIER)
    return not any(files.exists(store.file_path(name)) for name in history)


def crashed_while_appending(files: Files, directory: str) -> bool:
    """Whether this log was in a journal when its process crashed, and had no other change under way. Its end is then
    likely to be in the page cache. Unless such a log is damaged, it opens without a sync."""
    store = Store(files, directory)
    try:
        point = store.read_decoded(names.RECOVERY_POINT, checkpoints.decode_recovery_point, checkpoints.LIMIT)
        if point is None or (point.boot_id, point.mount_id) != (files.boot_id(), store.mount_id()):
            return False
        listed = store.list_entries()
        state = store.read_decoded(names.STATE, checkpoints.State.decode)
        epochs = store.read_decoded(names.EPOCHS, EpochCache.decode)
    except OSError, StorageError:
        return False
    if state is None or epochs is None or epochs.epoch_at(state.high_watermark - 1) != epochs.latest_epoch:
        return False  # the last epoch may have no record, and its removal needs a sync
    unfinished = (names.CLEAN_SHUTDOWN, names.LOWER_START, names.TIER, names.SWAP, names.TEMPORARY)
    if any(entry.name.endswith(unfinished) for entry in listed):
        return False
    segments = [entry.name for entry in listed if entry.name.endswith(names.LOG)]
    linked = {names.segment_stem(link.segment) + names.LOG for link in redo.parse_journal_links(listed)}
    return bool(linked) and linked == set(segments[-1:])


def _apply_journal(
    store: Store, config: LogConfig, journals: redo.Journals, failure: checkpoints.Failure | None, *, replicated: bool
) -> tuple[list[names.Link], list[Entry]]:
    """Returns the links that stay until the log's first sync, and the directory's entries as they are afterwards.

    After a crash of the process that sync is shared.
    """
    listed = store.list_entries()
    links = redo.parse_journal_links(listed)
    if not links:
        return [], listed
    sync = failure is not None or needs_slow_recovery(store.files, store.directory)
    applied = redo.apply_journal_entries(store, links, journals, sync=sync, whole=failure is None, listed=listed)
    if not applied.synced:
        return links, store.list_entries() if applied.grown else listed
    redo.save_synced_end(store, applied)
    if not replicated:
        # Recovery would take a hole for a torn write, and cut off the acknowledged records behind it.
        survey = Survey(store, config)
        holes = (
            damage
            for damage in survey.walk_batches_and_holes(survey.recovery_point)
            if isinstance(damage, Hole) and damage.start < applied.end
        )
        if (hole := next(holes, None)) is not None:
            if failure is None:
                raise DamageError(store.file_path(str(hole)), store.directory)
            # An operator has asked for a cut, but could not know of this one. The journal has the records behind it.
            store.hard_link_into([link.file_name for link in links], store.directory + names.CUT)
    redo.remove_journal_links(store, links)
    return [], store.list_entries()


def make_directory(store: Store, create: bool = True) -> None:
    """Make the log's directory if it is missing. Raises ``StorageError``."""
    if store.files.exists(store.directory):
        return
    if not create:
        raise StorageError(f"there is no log in {store.directory}", store.directory)
    try:
        store.files.mkdir(store.directory)
    except OSError as error:
        raise wrap_os_error(error, "make", store.directory) from error
    # The first sync of the log makes the directory durable, and all that is in it.
    store.is_new = store.names_dirty = True


def lock_directory(store: Store) -> int:
    """The lock of this directory. Raises ``StorageError``."""
    path = store.file_path(names.LOCK)
    try:
        return store.files.acquire_file_lock(path)
    except BlockingIOError as error:
        raise StorageError(f"{store.directory} is in use by another process, which has locked {path}", path) from error
    except OSError as error:
        raise wrap_os_error(error, "lock", path) from error


def _raise_if_marked_damaged(store: Store) -> None:
    mark = store.read_small_file(names.DAMAGED, checkpoints.LIMIT)
    if mark is not None:
        cause = mark.decode(errors="replace").strip()
        raise DamageError(f"{store.directory} waits for its repair: {cause}", store.file_path(names.DAMAGED))


def _read_sync_failure(store: Store) -> checkpoints.Failure | None:
    data = store.read_small_file(names.FAILED, checkpoints.LIMIT)
    return None if data is None else checkpoints.decode_sync_failure(data)


def read_topic_id(files: Files, directory: str) -> str | None:
    """The id of the topic whose log lies in this directory; None if that cannot be read."""
    try:
        return checkpoints.decode_topic_id(files.read_file(f"{directory}/{names.METADATA}", checkpoints.LIMIT))
    except OSError, MalformedError:
        return None


def _check_topic_id(store: Store, topic_id: str | None) -> None:
    path = store.file_path(names.METADATA)
    data = store.read_small_file(names.METADATA, checkpoints.LIMIT)
    if topic_id is not None and data == checkpoints.encode_topic_id(topic_id):
        return
    if not data or checkpoints.is_torn_topic_id(data):
        if topic_id is not None:
            store.replace_file(names.METADATA, checkpoints.encode_topic_id(topic_id), durable=not store.is_blank)
        return
    try:
        found = checkpoints.decode_topic_id(data)
    except MalformedError as error:
        command = f"logeion log accept-loss {shlex.quote(store.directory)}"
        hint = f"if the log is this topic's, stop the node and run: {command}"
        raise StorageError(f"{path}: {error}; the topic id of this log is unknown; {hint}", path) from None
    if topic_id is not None and found != topic_id:
        raise StorageError(f"{store.directory} belongs to topic id {found}, not to {topic_id} (KIP-516)", path)
