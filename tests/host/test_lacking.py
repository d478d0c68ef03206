"""The other way of each function, where Python, the C library, the kernel or the file system lacks a call."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import re
import select
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import NoReturn

import pytest
from setproctitle import getproctitle

from logeion.actors.lanes.lane_table import LaneTable
from logeion.host import portable
from tests.harness.tools import ROOT, missing
from tests.host import test_twins


def failing(code: int) -> Callable[..., NoReturn]:
    def call(*_: object, **__: object) -> NoReturn:
        raise OSError(code, os.strerror(code))

    return call


@pytest.fixture
def linux() -> ModuleType:
    return test_twins.linux or missing("needs Linux")


@pytest.fixture(params=[0, errno.ENOSYS, errno.EPERM], ids=["python", "kernel", "container"])
def lacking(linux: ModuleType, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    for module, name in (os, "pidfd_open"), (signal, "pidfd_send_signal"), (os, "copy_file_range"), (os, "removexattr"):
        if request.param:
            monkeypatch.setattr(module, name, failing(request.param), raising=False)
        else:
            monkeypatch.delattr(module, name, raising=False)

    def refuse(*_: object) -> int:
        ctypes.set_errno(request.param or errno.EOPNOTSUPP)
        return -1

    monkeypatch.setattr(linux._libc, "fremovexattr", refuse)
    monkeypatch.setattr(linux, "_LISTS_CHILDREN", False)
    monkeypatch.setattr(linux, "_preadv2", None)
    return linux


@pytest.fixture
def fd(tmp_path: Path) -> Iterator[int]:
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        file.write(b"bytes")
        yield file.fileno()


def test_files_are_copied_and_synced(lacking: ModuleType, tmp_path: Path) -> None:
    test_twins.test_files_are_written_copied_and_synced(lacking, tmp_path)


def test_children_are_found_and_killed(lacking: ModuleType) -> None:
    test_twins.test_the_system_tells_what_a_process_does(lacking)


def test_the_end_of_a_process_is_seen(lacking: ModuleType, tmp_path: Path) -> None:
    life = tmp_path / "life"
    with socket.socket(socket.AF_UNIX) as listener, lacking.short_socket_path(life) as name:
        listener.bind(name)
        listener.listen()
        process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
    with process:
        ((end, pid),) = lacking.watch_process_exits([process.pid], life).items()
        assert pid == process.pid and not select.select([end], [], [], 0)[0]
    assert select.select([end], [], [], 30)[0]
    os.close(end)
    with pytest.raises(ProcessLookupError):
        lacking.watch_process_exits([process.pid], life)


def test_a_disk_error_is_not_taken_for_a_lack(linux: ModuleType, fd: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "copy_file_range", failing(errno.EIO), raising=False)
    with pytest.raises(OSError, match="Input/output"):
        linux.copy_file_range(fd, fd, 1, 0)


def test_a_file_system_that_cannot_be_probed_counts_as_cached(linux: ModuleType) -> None:
    with open("/proc/self/stat", "rb") as file:
        assert linux.is_in_page_cache(file.fileno(), 0, 1)


def test_a_range_is_not_cached_if_its_last_byte_would_be_waited_for(
    linux: ModuleType, fd: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read(_fd: int, _vector: object, _count: int, at: ctypes.c_int64, flags: int) -> int:
        assert flags == linux.RWF_NOWAIT
        ctypes.set_errno(errno.EAGAIN)
        return 1 if at.value < 3 * linux.WINDOW else -1

    monkeypatch.setattr(linux, "_preadv2", read)
    assert linux.is_in_page_cache(fd, 0, 3 * linux.WINDOW)
    assert not linux.is_in_page_cache(fd, 1, 3 * linux.WINDOW)


def test_memory_is_given_back_with_and_without_glibc(linux: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    linux.release_free_heap_memory()
    monkeypatch.setattr(linux, "_libc", object())
    linux.release_free_heap_memory()


def test_hidden_files_of_proc_have_defaults(linux: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", failing(errno.ENOENT))
        found = linux.first_ephemeral_port(), linux.memory_used_bytes([os.getpid()])
    assert found == (32_768, 0)


def test_the_cpu_time_is_known_without_schedstat(linux: ModuleType, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(linux, "Path", lambda path: Path(path.replace("schedstat", "missing")))
    ((ran_s, waited_s),) = linux.run_and_wait_seconds(os.getpid()).values()
    assert ran_s > 0 and waited_s == 0


@pytest.mark.plain_build
def test_an_actor_gets_its_name_without_hard_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "link", failing(errno.EPERM))
    lane_table = SimpleNamespace(path=tmp_path / "worker.sock", _pattern=tmp_path / "pattern")
    LaneTable._symlink_to_process_socket(lane_table, str(tmp_path / "actor.sock"))
    assert os.readlink(tmp_path / "actor.sock") == "worker.sock"


def test_a_mac_uses_fsync_only_where_the_full_sync_is_missing(fd: int, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(os, "fsync", lambda _: calls.append("fsync"))
    for full in (lambda _, command: calls.append(command)), failing(errno.ENOTSUP):
        monkeypatch.setattr(fcntl, "fcntl", full)
        portable.sync_data(fd)
    monkeypatch.setattr(fcntl, "fcntl", failing(errno.EIO))
    with pytest.raises(OSError, match="Input/output"):
        portable.sync_data(fd)
    assert calls == [51, "fsync"]


def test_a_macs_sockets_refuse_in_their_own_way(fd: int) -> None:
    taken = []

    def setsockopt(level: int, option: int, size: int) -> None:
        taken.append(size if size < 100_000 else failing(errno.ENOBUFS)())

    sock = SimpleNamespace(family=socket.AF_UNIX, setsockopt=setsockopt, sendmsg=failing(errno.ENOBUFS))
    portable.configure_stream_socket(sock, 1 << 20)
    assert taken == [65_536, 65_536]
    with pytest.raises(BlockingIOError):
        portable.send_descriptor(sock, fd, b"")


def test_a_mac_gets_no_process_title(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(portable, "sys", SimpleNamespace(platform="darwin"))
    portable.set_process_title("a title")
    assert getproctitle() != "a title"


def test_without_sysctl_every_start_counts_as_a_new_boot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(portable, "_SYSTEM_PATH", ())
    assert portable._read_boot_id.__wrapped__() != portable._read_boot_id.__wrapped__()


def test_the_boot_is_known_although_path_lacks_sysctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sysctl").write_text("#!/bin/sh\necho this-boot\n")
    (tmp_path / "sysctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    monkeypatch.setattr(portable, "_SYSTEM_PATH", (str(tmp_path),))
    assert portable._read_boot_id.__wrapped__() == "this-boot"


def product_files_with(pattern: str) -> set[str]:
    paths = (path.resolve() for room in ("actors", "client", "logeion") for path in (ROOT / room).rglob("*.py"))
    return {str(path.relative_to(ROOT)) for path in paths if re.search(pattern, path.read_text())}


def test_the_manual_lists_every_file_that_asks_what_the_platform_has() -> None:
    asking = product_files_with(
        r"(has|get)attr\((os|ssl|socket|signal|select|time|mmap|fcntl|asyncio|_libc),|sys\.(platform|version_info)"
        r"|os\.uname|except ImportError|ssl\.(HAS_|OPENSSL_)|errno\.(ENOSYS|ENOTSUP|EOPNOTSUPP|EAFNOSUPPORT)"
    )
    page = (ROOT / "tests/portability.md").read_text()
    assert asking and not {name for name in asking if name not in page}
    assert not [name for name in re.findall(r"`([\w/]+/\w+\.py)`", page) if not (ROOT / name).exists()]
