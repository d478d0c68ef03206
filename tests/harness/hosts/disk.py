"""A host's disk: the kernel's ext4 on a loop device, whose drive is a FUSE file (drive.py).

So the product meets a real page cache, journal and ``syncfs``, and faults come from below, as they do from hardware.
"""

from __future__ import annotations

import contextlib
import os
import random
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

from tests.harness.hosts import drive
from tests.harness.hosts.sandbox import loop_devices, run
from tests.harness.polling import until

BYTES, BLOCK = 512 << 20, 4096


class Disk:
    """Mounted at ``path``. A thread that reads from it holds ``in_use``, which keeps the disk mounted."""

    def __init__(self, folder: Path, seed: int, size: int = BYTES) -> None:
        """Make all disks before formatting one: a drive that had a disk's mount could wait for itself when it ends."""
        self.path = folder / "disk"
        self.in_use = threading.Lock()
        self._image = folder / "drive"
        self._chance = random.Random(seed)
        self.path.mkdir()
        self._image.touch()
        fuse = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={fuse},rootmode=100600,user_id=0,group_id=0,allow_other"
        command = ["unshare", "--mount", sys.executable, "-IS", drive.__file__, str(fuse), str(size), str(seed)]
        run("mount", "-inc", "-t", "fuse", "-o", options, "drive", self._image, keep=(fuse,))
        self._drive = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, pass_fds=[fuse], bufsize=0, process_group=0
        )
        os.close(fuse)
        self.slow(0.0)

    def format(self) -> None:
        run("mkfs.ext4", "-qF", "-m0", f"-b{BLOCK}", "-Enodiscard,lazy_itable_init=0", self._image)
        self._mount()

    def _mount(self) -> None:
        run("mount", "-n", "-t", "ext4", "-o", "loop,noatime,errors=remount-ro", self._image, self.path)

    def unmount(self) -> None:
        run("umount", "-n", self.path)
        until(lambda: not loop_devices(self._image), 30.0, f"the loop device of {self.path} is free")

    def _order(self, line: str) -> int:
        assert self._drive.stdin is not None
        assert self._drive.stdout is not None
        self._drive.stdin.write(f"{line}\n".encode())
        answer = self._drive.stdout.readline()
        assert answer, f"the drive of {self.path} has ended"
        return int(answer)

    def operations(self) -> int:
        """The reads and writes so far, as a cloud counts them."""
        return self._order("count")

    def cloud(self, sync_ms: float) -> None:
        """Be a cloud disk with 3,000 IOPS and 125 MB/s, also after a power cut. 0 makes the disk quick again.

        The sync of an append takes ``sync_ms``. That is two flushes on ext4; the sync of an overwrite is one.
        """
        self._order(f"cloud {sync_ms / 2000}")

    def remove(self) -> None:
        """End the drive of a disk that is not mounted."""
        run("umount", "-n", self._image)
        self._drive.communicate(timeout=30.0)

    def slow(self, seconds: float) -> None:
        """Each flush of the drive takes ``seconds``."""
        self._order(f"slow {seconds}")

    @contextlib.contextmanager
    def hung(self) -> Iterator[None]:
        """The drive answers no request, and reports no error. The caller must not touch the disk meanwhile."""
        self._order("hang")
        try:
            yield
        finally:
            self._order("resume")

    def fail(self, operation: str) -> None:
        """The drive fails at each ``write`` or ``sync``, until its power is cut."""
        self._order(f"fail {operation}")

    def make_read_only(self) -> None:
        """ext4 refuses all changes, as after an error, until the power is cut."""
        run("mount", "-n", "-o", "remount,abort", self.path)

    def fill(self) -> None:
        with (self.path / "filler").open("wb") as filler:
            step = BYTES
            while step >= BLOCK:
                try:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, step)
                except OSError:
                    step //= 2
            os.fsync(filler.fileno())

    def make_room(self) -> None:
        (self.path / "filler").unlink(missing_ok=True)

    def power_off(self) -> None:
        self._order("off")

    def power_on(self) -> int:
        """Mount what the drive had when its power went. Returns how many segments have a torn end."""
        with self.in_use:
            newest = {path.parent: path for path in sorted(self.path.glob("*/*/*.log"))}
            written = {path: _readable(path) for path in newest.values()}
            self.unmount()
            self._order("on")
            self._mount()
            return sum(self._tear(path, data) for path, data in written.items())

    def _tear(self, path: Path, written: bytes) -> bool:
        """ext4 hides a torn append, which other file systems show: so a part of the lost end is put back."""
        if not path.exists() or not written.startswith(kept := path.read_bytes()) or len(written) - len(kept) < 2:
            return False
        if (self.path / "filler").exists():
            return False
        lost = written[len(kept) :]
        part = lost[: self._chance.randrange(1, len(lost))]
        rest = len(lost) - len(part)
        with path.open("ab", buffering=0) as file:
            file.write(part + self._chance.choice((b"", bytes(rest), self._chance.randbytes(rest))))
            os.fsync(file.fileno())
        return True


def _readable(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""


def flip_bit(path: Path, chance: random.Random, within: range | None = None) -> None:
    """Flip any one bit of a file, or of these bytes. The time of its last change stays."""
    before = path.stat()
    at = chance.choice(within or range(before.st_size))
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1 << chance.randrange(8)]), at)
        os.utime(file.fileno(), ns=(before.st_atime_ns, before.st_mtime_ns))


def cut_short(path: Path, chance: random.Random) -> None:
    """Cut a file at any byte."""
    os.truncate(path, chance.randrange(path.stat().st_size))
