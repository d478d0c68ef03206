"""What a node keeps at the root of its data directory, and what it puts aside there."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from logeion.actors.messages import CopyRead
from logeion.actors.node.disk import clean_shutdown, directories
from logeion.actors.node.repair.copies import Copy
from logeion.actors.node.repair.service import _read_batches_for_peer
from logeion.actors.storage import identity
from logeion.errors import ConfigError, StorageError
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.formats import names
from logeion.log.formats.checkpoints import encode_topic_id
from tests.log.disk import MemoryDisk
from tests.log.world import append, open_log

ONE, TWO = "1" * 32, "2" * 32


def partition(data_dir: Path, name: str, topic_id: str) -> Path:
    path = data_dir / name
    path.mkdir()
    (path / "partition.metadata").write_bytes(encode_topic_id(topic_id))
    (path / f"{0:020d}.log").write_bytes(b"x")
    return path


def test_an_identity_is_made_once_and_joins_one_cluster(tmp_path: Path) -> None:
    made = identity.load_or_create(tmp_path, 1, "d1")
    assert made == identity.Identity(node=1, directory_id="d1")
    joined = identity.adopt_cluster_id(tmp_path, made, "c")
    assert (
        identity.load_or_create(tmp_path, 1, "other")
        == joined
        == identity.Identity(node=1, directory_id="d1", cluster_id="c")
    )
    with pytest.raises(ConfigError, match="cluster c"):
        identity.adopt_cluster_id(tmp_path, joined, "another")


def test_the_data_of_another_node_is_refused(tmp_path: Path) -> None:
    identity.load_or_create(tmp_path, 1, "d1")
    with pytest.raises(ConfigError, match="node 1"):
        identity.load_or_create(tmp_path, 2, "d2")


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("version=1\ncluster.id=c\nnode.id=1\ndirectory.id=d\n", ConfigError),
        ("version=1\nnode.id=1\ndirectory.id=d\nlogeion.format=2\n", ConfigError),
        ("version=0\nbroker.id=1\n", StorageError),
        ("", StorageError),
    ],
)
def test_data_of_another_broker_or_a_newer_release_is_refused(tmp_path: Path, text: str, kind: type[Exception]) -> None:
    (tmp_path / "meta.properties").write_text(text)
    with pytest.raises(kind, match=r"meta\.properties"):
        identity.load_or_create(tmp_path, 1, "d")


def test_a_deleted_partition_is_put_aside_and_removed(tmp_path: Path) -> None:
    partition(tmp_path, "orders-0", ONE)
    aside = directories.rename_partition_dir_aside(tmp_path, "orders", ONE, 0)
    assert aside is not None and aside.is_dir()
    assert not (tmp_path / "orders-0").exists()
    assert directories.list_pending_deletions(tmp_path) == [aside]
    directories.delete_directory(aside)
    assert list(tmp_path.iterdir()) == []


def test_a_users_folder_with_the_suffix_of_a_deleted_partition_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "photos-2026.deleted").mkdir()
    assert not directories.list_pending_deletions(tmp_path)


def test_the_directory_of_a_new_topic_of_that_name_is_left_alone(tmp_path: Path) -> None:
    path = partition(tmp_path, "orders-0", TWO)
    assert directories.rename_partition_dir_aside(tmp_path, "orders", ONE, 0) is None
    assert directories.rename_partition_dir_aside(tmp_path, "orders", ONE, 1) is None
    assert path.is_dir()


def test_records_of_an_unknown_topic_are_not_deleted_with_a_topic_of_that_name(tmp_path: Path) -> None:
    partition(tmp_path, "orders-0", TWO).joinpath("partition.metadata").write_bytes(b"damaged")
    aside = directories.rename_partition_dir_aside(tmp_path, "orders", ONE, 0)
    assert directories.list_set_aside_dirs(tmp_path) == {
        aside: directories.UNKNOWN_ID
    } and not directories.list_pending_deletions(tmp_path)
    (tmp_path / "orders-0").mkdir()
    assert [directories.rename_partition_dir_aside(tmp_path, "orders", ONE, 0)] == directories.list_pending_deletions(
        tmp_path
    )


def test_the_directory_of_an_earlier_topic_lends_nothing_for_a_repair() -> None:
    log = open_log(MemoryDisk())
    append(log, b"old")
    assert (
        _read_batches_for_peer(Copy(("f" * 32, 0), "orders-0", log.store, LogConfig(), []), Mock(offset=0, end=1))
        == CopyRead()
    )


def test_strays_are_found_by_their_topic_and_keep_their_bytes(tmp_path: Path) -> None:
    path = partition(tmp_path, "a-b-7", ONE)
    (tmp_path / "run").mkdir()
    (tmp_path / "notes-1").mkdir()
    partition(tmp_path, "__cluster_metadata-0", TWO)
    [found] = directories.list_partition_dirs(tmp_path)
    assert found == directories.Found(path, ONE, 7)
    first = directories.rename_partition_dir_aside(tmp_path, found.topic, ONE, 7, names.STRAY)
    assert first == tmp_path / f"a-b.{ONE}-7.stray"
    partition(tmp_path, "a-b-7", ONE)
    second = directories.rename_partition_dir_aside(tmp_path, found.topic, ONE, 7, names.STRAY)
    assert first != second and directories.list_set_aside_dirs(tmp_path) == {first: ONE, second: ONE}
    assert (first / f"{0:020d}.log").read_bytes() == b"x"


def test_a_failed_directory_is_kept_under_another_name_and_the_next_replaces_it(tmp_path: Path) -> None:
    for content in (b"first", b"second"):
        partition(tmp_path, "orders-0", ONE).joinpath("note").write_bytes(content)
        aside = directories.rename_partition_dir_aside(tmp_path, "orders", ONE, 0, directories.FAILED)
        assert aside is not None and aside.name == f"{ONE}-0.failed"
        assert aside.joinpath("note").read_bytes() == content
    assert not directories.list_pending_deletions(tmp_path), "nothing of it is deleted at the next start"


def test_a_clean_stop_is_told_once_and_only_of_this_directory(tmp_path: Path) -> None:
    assert not clean_shutdown.consume_marker(tmp_path, "d1")
    clean_shutdown.sync_and_write_marker(tmp_path, "d1")
    assert clean_shutdown.consume_marker(tmp_path, "d1")
    assert not clean_shutdown.consume_marker(tmp_path, "d1"), "a crash after this start is no clean stop"
    clean_shutdown.sync_and_write_marker(tmp_path, "d2")
    assert not clean_shutdown.consume_marker(tmp_path, "d1"), "that was another's"


def test_a_power_cut_after_a_start_does_not_bring_the_mark_of_a_clean_stop_back() -> None:
    disk, data_dir = MemoryDisk(), Path("/data")
    clean_shutdown.sync_and_write_marker(data_dir, "d1", disk)
    for clean in (True, False):
        disk.crash_host("lost", "lost")
        assert clean_shutdown.consume_marker(data_dir, "d1", disk) == clean


class Counting(Files):
    """What is synced, by its path."""

    def __init__(self) -> None:
        self.synced: list[str] = []

    def fdatasync(self, fd: int) -> None:
        self.synced.append(os.readlink(f"/proc/self/fd/{fd}"))


def test_a_clean_stop_syncs_the_logs_that_nobody_has_closed_and_nothing_else(tmp_path: Path) -> None:
    closed, crashed = partition(tmp_path, "closed-0", ONE), partition(tmp_path, "crashed-0", TWO)
    for directory in (closed, crashed):
        (directory / "0.log").write_bytes(b"records")
    (closed / names.CLEAN_SHUTDOWN).touch()
    (tmp_path / "of somebody else").write_bytes(b"x")
    files = Counting()
    clean_shutdown.sync_and_write_marker(tmp_path, "d1", files)
    wanted = {str(path) for path in crashed.iterdir()} | {str(tmp_path / "clean-shutdown.tmp")}
    assert sorted(files.synced) == sorted(wanted)
    assert clean_shutdown.consume_marker(tmp_path, "d1")


class Broken(Files):
    def fdatasync(self, fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")


def test_a_stop_is_not_clean_if_something_could_not_be_synced(tmp_path: Path) -> None:
    partition(tmp_path, "crashed-0", ONE)
    clean_shutdown.sync_and_write_marker(tmp_path, "d1", Broken())
    assert not clean_shutdown.consume_marker(tmp_path, "d1")


class AllAtOnce(Counting):
    """A file system that can be synced as a whole. The file ``unwritten`` did not reach the device."""

    def can_sync_all(self, path: str) -> bool:
        return True

    def sync_all(self, path: str) -> None:
        self.synced.append("all")

    def check_writeback_error(self, fd: int) -> None:
        if os.readlink(f"/proc/self/fd/{fd}").endswith("/unwritten"):
            raise OSError(errno.EIO, "Input/output error")


def test_many_logs_share_the_last_sync_and_each_file_still_tells_its_error(tmp_path: Path) -> None:
    logs = [partition(tmp_path, f"resting-{number}", ONE) for number in range(clean_shutdown.FEW + 1)]
    files = AllAtOnce()
    clean_shutdown.sync_and_write_marker(tmp_path, "d1", files)
    assert files.synced == ["all", str(tmp_path / "clean-shutdown.tmp")]
    assert clean_shutdown.consume_marker(tmp_path, "d1")
    (logs[7] / "unwritten").write_bytes(b"records")
    clean_shutdown.sync_and_write_marker(tmp_path, "d1", files)
    assert not clean_shutdown.consume_marker(tmp_path, "d1")
