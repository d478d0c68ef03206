"""What a container gives a node: limits, a user without a name, and volumes and secrets that belong to root."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.lanes.cluster_port import load_secret
from logeion.actors.launch.claim import StartError, check_access_and_detect_node, erase_data, lock_data_directory
from logeion.actors.settings.config import WORKER_BYTES, Config
from logeion.actors.settings.sections import ClusterSection, NodeSection
from logeion.cli.backups import archive
from logeion.host.cgroups import read_cpu_memory_limits
from logeion.wire.errors import ConfigError
from tests.harness.tools import require_root

pytestmark = pytest.mark.second_tier

USER, GROUP = 54_321, 54_322
V1 = {"cpu.cfs_quota_us": "-1", "cpu.cfs_period_us": "100000", "memory.limit_in_bytes": "9223372036854771712"}


@pytest.mark.parametrize(
    ("member", "root", "files", "expected"),
    [
        ("0::/", "/", {"cpu.max": "150000 100000", "memory.max": "4096"}, (2, 4096)),
        ("0::/", "/", {"cpu.max": "max 100000", "memory.max": "max"}, (None, None)),
        ("0::/a/b", "/", {"a/cpu.max": "1 9", "a/b/cpu.max": "40 9", "a/b/memory.high": "7"}, (1, 7)),
        ("0::/a", "/", {"b/cpu.max": "1 1"}, (None, None)),
        ("3:cpu,memory:/docker/a", "/docker/a", V1 | {"cpu.cfs_quota_us": "300000"}, (3, None)),
        ("3:cpu,memory:/a", "/", V1 | {"a/memory.limit_in_bytes": "8192"}, (None, 8192)),
        ("3:pids:/a", "/", {"a/memory.limit_in_bytes": "8192"}, (None, None)),
    ],
)
def test_the_tightest_limit_of_a_group_and_its_parents_counts(
    tmp_path: Path, member: str, root: str, files: dict[str, str], expected: tuple[int | None, int | None]
) -> None:
    for name, text in files.items():
        (tmp_path / "c g" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "c g" / name).write_text(text + "\n")
    kind = "cgroup2 cgroup2 rw" if member.startswith("0") else "cgroup cgroup rw,cpu,memory"
    assert (
        read_cpu_memory_limits(f"{member}\n", f"37 36 0:33 {root} {tmp_path}/c\\040g ro shared:4 - {kind}\n")
        == expected
    )


@given(st.text(), st.text())
def test_any_name_of_a_group_is_read(group: str, root: str) -> None:
    assert read_cpu_memory_limits(f"0::/{group}", f"1 1 0:1 /{root} /dev/null rw - cgroup2 none rw") == (None, None)


def test_workers_follow_the_allowed_cores_and_memory() -> None:
    code = "from logeion.host.linux import cpu_and_memory_limits; print(cpu_and_memory_limits()[0])"
    core = str(min(os.sched_getaffinity(0)))
    assert subprocess.check_output(["taskset", "-c", core, sys.executable, "-c", code]) == b"1\n"
    assert [Config().max_workers(64, memory) for memory in (None, 2**50, 4 * WORKER_BYTES, 1)] == [63, 63, 4, 1]
    assert Config(node=NodeSection(workers=8)).max_workers(1, 1) == 8


@pytest.fixture
def volume() -> Iterator[Path]:
    """A new ext4 volume with an fsGroup. Only root may enter pytest's own folders."""
    require_root()
    with tempfile.TemporaryDirectory() as name:
        os.chown(name, 0, GROUP)
        os.chmod(name, 0o2775)
        Path(name, "lost+found").mkdir(0o700)
        yield Path(name)


@contextlib.contextmanager
def as_user(user: int = USER, group: int = GROUP) -> Iterator[None]:
    users, groups = os.getresuid(), os.getresgid()
    os.setresgid(group, group, 0)
    os.setresuid(user, user, 0)
    try:
        yield
    finally:
        os.setresuid(*users)
        os.setresgid(*groups)


def test_a_volume_is_erased_without_its_own_folder_and_passes_to_another_user_of_its_group(volume: Path) -> None:
    with as_user():
        lock_data_directory(volume, fresh=True).release()
        (volume / "orders-0").mkdir()
        erase_data(volume)
    assert (volume / "lost+found").exists() and not (volume / "orders-0").exists()
    with as_user(USER + 1), pytest.raises(StartError) as refused:
        check_access_and_detect_node(volume)
    assert f"chown -R {USER + 1} {volume}" in refused.value.hint
    subprocess.run(["chmod", "-R", "g+rwX", volume], check=True)
    with as_user(USER + 1):
        assert not check_access_and_detect_node(volume)
        lock_data_directory(volume, fresh=False).release()
    # The other user has left an empty, private run/.
    with as_user():
        lock_data_directory(volume, fresh=False).release()


def test_a_back_up_in_a_volume_of_root_is_private(volume: Path) -> None:
    with as_user():
        archive.create_backup_folder(volume)
        archive.write_manifest(volume, {})
    assert [entry.stat().st_mode & 0o077 for entry in volume.iterdir()] == [0] * 4


def test_a_secret_of_root_is_read_by_its_group(volume: Path) -> None:
    (volume / "..data").write_text("s" * 32)
    (volume / "..data").chmod(0o440)
    (volume / "secret").symlink_to("..data")
    config = Config(cluster=ClusterSection(secret_file=str(volume / "secret")))
    with as_user():
        assert load_secret(config) == b"s" * 32
    with as_user(group=GROUP + 1), pytest.raises(ConfigError, match=f"Permission denied.*gid {GROUP + 1}"):
        load_secret(config)


def test_a_secret_that_a_foreign_group_can_read_is_refused(volume: Path) -> None:
    secret = volume / "secret"
    secret.write_text("s" * 32)
    os.chown(secret, USER, GROUP + 1)
    config = Config(cluster=ClusterSection(secret_file=str(secret)))
    with as_user():
        secret.chmod(0o600)
        assert load_secret(config) == b"s" * 32
        secret.chmod(0o640)
        with pytest.raises(ConfigError, match=f"not the node's .gid {GROUP + 1}"):
            load_secret(config)
