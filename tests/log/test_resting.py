"""A log that nobody uses has no open file and no lock, and goes on where it was."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import pytest

from logeion.actors.runtime.files.own_files import OwnFiles
from logeion.actors.storage.open_logs import OpenLogs
from logeion.log.config import LogConfig
from logeion.log.formats.names import LOCK
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.log.world import NOW, append, records_of


def opened(folder: Path, files: OwnFiles, flush: str = "ack") -> Log:
    return Log.open(folder, LogConfig(flush=flush), files=files, now_ms=NOW, topic_id="0" * 32)


def test_a_log_rests_once_it_is_idle_and_wakes_by_itself(tmp_path: Path) -> None:
    files = OwnFiles()
    log = opened(tmp_path / "orders-0", files)
    log.become_leader(0)
    append(log, b"a")
    assert not log.close_files_if_idle()  # it was just used
    assert not log.close_files_if_idle()  # a record waits for a sync
    log.sync()
    assert not log.close_files_if_idle()
    assert log.close_files_if_idle() and not files._open
    assert records_of(log) == {0: b"a"}  # readers need no lock
    woken: list[str] = []
    log.lock.on_wake = lambda: woken.append("orders-0")
    append(log, b"b")
    assert woken == ["orders-0"] and records_of(log) == {0: b"a", 1: b"b"}
    log.close()
    assert not files._open


def test_a_log_that_another_process_has_led_meanwhile_is_not_written_to(tmp_path: Path) -> None:
    log = opened(tmp_path / "orders-0", OwnFiles(), "os")
    log.become_leader(0)
    append(log, b"a")
    assert not log.close_files_if_idle() and log.close_files_if_idle()
    other = opened(tmp_path / "orders-0", OwnFiles(), "os")
    with pytest.raises(StorageError, match="in use by another process"):
        append(log, b"b")
    other.become_leader(1)
    other.close()
    with pytest.raises(StorageError, match="changed by another process"):
        append(log, b"b")
    assert log.is_suspended and log.fatal_error is None


def test_a_log_at_rest_is_closed_without_a_write_and_opens_whole(tmp_path: Path) -> None:
    log = opened(tmp_path / "orders-0", OwnFiles())
    log.become_leader(3)
    append(log, b"a")
    log.sync()
    assert not log.close_files_if_idle() and log.close_files_if_idle()
    before = {path.name: path.stat().st_mtime_ns for path in (tmp_path / "orders-0").iterdir()}
    log.close()
    assert before == {path.name: path.stat().st_mtime_ns for path in (tmp_path / "orders-0").iterdir()}
    again = opened(tmp_path / "orders-0", OwnFiles())
    assert records_of(again) == {0: b"a"} and again.leader_epoch == 3 and not again.warnings
    again.close()


def test_open_logs_are_limited_and_those_in_use_stay(tmp_path: Path) -> None:
    files, open_logs = OwnFiles(), OpenLogs(3)
    logs = [opened(tmp_path / f"orders-{number}", files, "os") for number in range(10)]
    for log in logs:
        log.become_leader(0)
        log.lock.on_wake = partial(open_logs.on_log_opened, log)
        log.lock.on_wake()
        append(logs[0], b"busy")
    assert len(open_logs._open) <= 4 and not logs[0].is_suspended
    assert [log for log in logs if not log.is_suspended and log not in open_logs._open] == []
    for log in logs:
        log.lock.on_wake = None
        open_logs.on_log_closed(log)
        log.close()
    assert not files._open and not open_logs._open


def test_a_log_that_cannot_wake_to_be_cut_is_not_given_up(tmp_path: Path) -> None:
    log = opened(tmp_path / "orders-0", OwnFiles(), "os")
    log.become_leader(0)
    for value in (b"a", b"b"):
        append(log, value)
    assert not log.close_files_if_idle() and log.close_files_if_idle()
    other = OwnFiles()
    other.acquire_file_lock(log.store.file_path(LOCK))
    for cut in (log.truncate, log.clear_and_start_at):
        with pytest.raises(StorageError, match="in use by another process"):
            cut(1)
    assert log.fatal_error is None
    other.close_all()
    log.truncate(1)
    assert records_of(log) == {0: b"a"}
    log.close()


def test_what_is_left_of_an_ended_actor_touches_no_file_of_another_one(tmp_path: Path) -> None:
    ended, neighbour = OwnFiles(), OwnFiles()
    log = opened(tmp_path / "orders-0", ended, "os")
    log.become_leader(0)
    append(log, b"a")
    log.roll()
    walk = log.segments[0].walk_batches(0)  # a compaction that is under way
    next(walk)
    before = len(ended._open)
    ended.close_all()
    theirs = [neighbour.open(str(tmp_path / "theirs"), os.O_RDWR | os.O_CREAT) for _ in range(before)]
    walk.close()  # as Python does when it throws the generator away
    for fd in theirs:
        os.fstat(fd)
    ended.unlink(str(tmp_path / "theirs"))
    assert (tmp_path / "theirs").exists()
    with pytest.raises(StorageError, match="the actor of these files has ended"):
        log.prepare_sync(everything=True)
    neighbour.close_all()


@pytest.mark.parametrize("size", [0, 100, 4_096, 4_097])
def test_an_actor_reads_a_small_file_whole_or_not_at_all(tmp_path: Path, size: int) -> None:
    path = tmp_path / "small"
    path.write_bytes(b"x" * size)
    assert OwnFiles().read_file(str(path), size) == b"x" * size
    path.write_bytes(b"x" * (size + 1))
    with pytest.raises(OSError, match="expected at most"):
        OwnFiles().read_file(str(path), size)


def test_a_search_that_stops_within_a_sealed_segment_leaves_no_file_open(tmp_path: Path) -> None:
    files = OwnFiles()
    log = opened(tmp_path / "orders-0", files)
    log.become_leader(0)
    for value in (b"a", b"b", b"c"):
        append(log, value)
    log.roll()
    log.sync()
    before = len(files._open)
    assert log.segment_and_position_of(1)[0] == 0
    assert len(files._open) == before
    log.close()
