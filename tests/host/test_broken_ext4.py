"""Nothing counts as synced on a real ext4 that has failed. `make matrix` runs this on Debian's kernel, too."""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from logeion.actors.node.disk import clean_shutdown
from logeion.actors.storage.shared_syncs import SharedSyncs
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.disk.files import Files
from logeion.log.formats.names import CLEAN_SHUTDOWN
from logeion.wire.errors import StorageError
from tests.harness.hosts.sandbox import run
from tests.harness.tools import missing, require_root, require_tool
from tests.log.sync_world import System
from tests.log.world import append, open_log

pytestmark = pytest.mark.second_tier

EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
LOOP_SET_STATUS64, LOOP_GET_STATUS64, LOOP_INFO_BYTES, SIZE_LIMIT_AT = 0x4C04, 0x4C05, 232, 32
# The journal fills the end of the image, so that no file lies behind it.
JOURNAL_AT_MB = 60


class Ext4(Files):
    """A mounted image. Its fault comes just before the next sync. ``together``: logs may share a sync."""

    def __init__(self, image: Path, holder: int) -> None:
        self.image, self.holder = image, holder
        self.root = Path(f"/proc/{holder}/root{image.with_name('disk')}")
        number = self.root.stat().st_dev
        self.device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
        assert (self.device / "loop/backing_file").read_text().strip() == str(image)
        self.fault = ""
        self.together = True
        self.whole_syncs = 0

    def dirty_page_cache_bytes(self) -> int:
        """Other tests' writes must not decide which way a sync takes."""
        return 0 if self.together else 1 << 40

    def sync_all(self, path: str) -> None:
        self.whole_syncs += 1
        self._inject()
        super().sync_all(path)

    def fdatasync(self, fd: int) -> None:
        self._inject()
        super().fdatasync(fd)

    def _inject(self) -> None:
        fault, self.fault = self.fault, ""
        try:
            if fault:
                getattr(self, fault)()
        except OSError as error:
            # The product would take it for the disk's error.
            pytest.fail(f"cannot inject {fault}: {error}")

    def remount(self, options: str) -> None:
        run("nsenter", "-m", "-t", str(self.holder), "mount", "-o", f"remount,{options}", self.image.with_name("disk"))

    def meet_error(self) -> None:
        Path(f"/sys/fs/ext4/{self.device.name}/trigger_fs_error").write_text("a test")

    def shut_down(self) -> None:
        fd = os.open(self.root, os.O_RDONLY)
        fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        os.close(fd)

    def lose_journal(self) -> None:
        """The device takes the files' bytes, but not the journal's."""
        # Truncating the image is not enough: a write that is under way would extend it again.
        with open(f"/dev/{self.device.name}", "rb") as device:
            status = bytearray(fcntl.ioctl(device, LOOP_GET_STATUS64, bytes(LOOP_INFO_BYTES)))
            struct.pack_into("Q", status, SIZE_LIMIT_AT, JOURNAL_AT_MB << 20)
            fcntl.ioctl(device, LOOP_SET_STATUS64, status)
            assert device.seek(0, os.SEEK_END) == JOURNAL_AT_MB << 20
        # Another program may have synced all file systems a moment ago. The next sync must still need the journal.
        for path in (*self.root.glob("orders-*/*.log"), *self.root.glob("top/segment")):
            size = path.stat().st_size
            with contextlib.suppress(OSError):
                os.truncate(path, size + 1)
                os.truncate(path, size)

    def lose_journal_unseen(self) -> None:
        """Another program's sync meets the error first."""
        self.lose_journal()
        subprocess.run(["sync", "--file-system", self.root], capture_output=True)


# The mount option errors=, and the fault.
FAULTS = [
    ("remount-ro", "meet_error"),
    ("remount-ro", "lose_journal"),
    ("remount-ro", "lose_journal_unseen"),
    ("continue", "shut_down"),
    ("continue", "lose_journal"),
    ("continue", "lose_journal_unseen"),
]


@pytest.fixture
def disk(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Ext4]:
    """The mount is in the namespace of a process that ends with this one."""
    require_root()
    image, point = tmp_path / "image", tmp_path / "disk"
    point.mkdir()
    mkfs = require_tool("mkfs.ext4", "apt-get install e2fsprogs")
    run(mkfs, "-q", "-b", "4096", "-J", f"size=4,location={JOURNAL_AT_MB}M", image, "64M")
    script = f'mount -o loop,errors={request.param},commit=600 "$0" "$1" && echo mounted && exec cat'
    command = ["unshare", "--mount", "sh", "-c", script, image, point]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if not holder.stdout.readline():
            missing("needs mount namespaces and loop devices")
        yield Ext4(image, holder.pid)
    image.unlink()


@pytest.mark.parametrize(("disk", "fault"), FAULTS, indirect=["disk"])
@pytest.mark.parametrize("together", [True, False])
def test_every_log_hears_of_the_failure(disk: Ext4, fault: str, together: bool) -> None:
    disk.together = together
    system = System(disk)
    syncs = SharedSyncs(system, others_busy=lambda: True)
    logs = [open_log(disk, disk.root / f"orders-{number}", flush="ack") for number in range(3)]
    ends: list[int] = []
    errors: list[StorageError] = []
    syncers = [LogSyncer(log, system, done=ends.append, fatal=errors.append, syncs=syncs) for log in logs]
    try:
        for log in logs:
            log.become_leader(1)
        for injected in ("", fault):
            disk.fault = injected
            for log, syncer in zip(logs, syncers, strict=True):
                append(log, b"record")
                syncer.sync(1, 6)
            system.loop.run()
            system.pool.work()
            system.loop.run()
        assert (disk.whole_syncs, ends, len(errors)) == (2 * together, [1, 1, 1], 3)
    finally:
        for log in logs:
            with contextlib.suppress(StorageError):
                log.close()


@pytest.mark.parametrize(("disk", "fault"), [("continue", ""), *FAULTS], indirect=["disk"])
def test_a_stop_is_clean_only_without_a_failure(disk: Ext4, fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clean_shutdown, "FEW", 0)
    open_log(disk, disk.root / "orders-0").close()
    (disk.root / "orders-0" / CLEAN_SHUTDOWN).unlink()
    disk.fault = fault
    clean_shutdown.sync_and_write_marker(disk.root, "id", disk)
    assert disk.whole_syncs == 1
    assert (disk.root / clean_shutdown.NAME).exists() == (not fault)


@pytest.mark.parametrize("disk", ["remount-ro"], indirect=True)
@pytest.mark.parametrize("options", ["ro", "bind,ro"])
def test_a_directory_that_was_mounted_read_only_can_be_synced(disk: Ext4, options: str) -> None:
    """Under systemd, the directory above the data directory is one."""
    disk.remount(options)
    assert os.statvfs(disk.root).f_flag & os.ST_RDONLY
    disk.sync_dir(str(disk.root))


@pytest.mark.parametrize(("disk", "fault"), FAULTS, indirect=["disk"])
def test_a_sync_fails_in_a_container_without_a_volume(disk: Ext4, fault: str) -> None:
    script = 'cd "$0" && mkdir -p l/old u w top && mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay top'
    run("nsenter", "-m", "-t", str(disk.holder), "sh", "-c", script, disk.image.with_name("disk"))
    disk.sync_dir(str(disk.root / "top/old"))
    with (disk.root / "top/segment").open("wb", buffering=0) as file:
        file.write(b"first")
        disk.fdatasync(file.fileno())
        file.write(b"second")
        disk.fault = fault
        with pytest.raises(OSError, match=r"Input/output error|Read-only"):
            disk.fdatasync(file.fileno())
