"""A drive with a volatile write cache: a FUSE file system of one file, in a process of its own.

    python drive.py DESCRIPTOR_OF_DEV_FUSE BYTES SEED

Each line of input is an order (``Drive.obey``), and is answered by the number of operations so far. Every sync of a
host passes through here several times, so the few requests of linux/fuse.h that a loop device sends are answered
without libfuse.
"""

from __future__ import annotations

import contextlib
import errno
import mmap
import os
import random
import stat
import struct
import sys
import threading
import time

SECTOR, WRITE_MAX = 4096, 128 * 1024
FORGET, GETATTR, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC, INIT, INTERRUPT = 2, 3, 14, 15, 16, 17, 18, 20, 26, 36
# A request begins with its length, operation and number. The body of a read or write has a handle, offset and size.
REQUEST, SPAN, ANSWER = struct.Struct("=IIQ24x"), struct.Struct("=8xQI20x"), struct.Struct("=IiQ")
BIG_WRITES, DIRECT_IO = 1 << 5, 1
# A cloud disk's limits. Adjacent requests count as one operation, up to MERGED_MAX bytes. A burst may last BURST_S.
IOPS, BYTES_PER_S, MERGED_MAX, BURST_S = 3000, 125e6, 256 * 1024, 0.05


class Limits:
    """Counts a drive's operations as a cloud does, and says how long each must wait. Pure."""

    def __init__(self) -> None:
        self.operations = 0
        self._end, self._merged = -1, 0
        # When the operations, and the bytes, that were taken so far are within their limits.
        self._operations_due = self._bytes_due = 0.0

    def take(self, at: int, size: int, now: float) -> float:
        """Count a read or write. Returns the seconds that it must wait."""
        if at != self._end or self._merged + size > MERGED_MAX:
            self.operations += 1
            self._operations_due = max(self._operations_due, now - BURST_S) + 1 / IOPS
            self._merged = 0
        self._end, self._merged = at + size, self._merged + size
        self._bytes_due = max(self._bytes_due, now - BURST_S) + size / BYTES_PER_S
        return max(self._operations_due, self._bytes_due, now) - now

    def flushed(self) -> None:
        """The next request is a new operation, wherever it begins."""
        self._end = -1


class Drive:
    """The bytes, and for each write since the last flush what it replaced."""

    def __init__(self, size: int, seed: int) -> None:
        self.data = mmap.mmap(-1, size, mmap.MAP_PRIVATE)
        self._chance = random.Random(seed)
        self._replaced: list[tuple[int, bytes]] = []
        # How many of those writes were in the cache when the power went; None while there is power.
        self._cached: int | None = None
        self._failing = ""
        # How long a flush takes by a fault, and how long it always takes on a cloud disk.
        self._flush_s = self._cloud_flush_s = 0.0
        self.limits = Limits()
        self._lock = threading.Lock()
        self.answers = threading.Event()
        self.answers.set()

    def throttle(self, at: int, size: int) -> None:
        if (seconds := self.limits.take(at, size, time.monotonic())) and self._cloud_flush_s:
            time.sleep(seconds)

    def write(self, at: int, data: memoryview) -> None:
        self._check("write")
        self._replaced.append((at, self.data[at : at + len(data)]))
        self.data[at : at + len(data)] = data

    def flush(self) -> None:
        self.limits.flushed()
        if seconds := max(self._flush_s, self._cloud_flush_s):
            time.sleep(seconds)
        with self._lock:
            self._check("sync")
            if self._cached is None:
                self._replaced.clear()

    def _check(self, operation: str) -> None:
        if self._failing in (operation, "both"):
            # Writes that went on without flushes could reach the medium in an order that ruins the file system.
            self._failing = "both"
            raise OSError(errno.EIO, operation)

    def obey(self, order: str, value: str = "") -> None:
        """``slow SECONDS``, ``cloud SECONDS``, ``fail write|sync``, ``hang``, ``resume``, ``off``, ``on``, ``count``.

        A drive that is off still answers, so that the kernel can unmount it. ``on`` takes all that back.
        """
        with self._lock:
            if order == "slow":
                self._flush_s = float(value)
            elif order == "cloud":
                self._cloud_flush_s = float(value)
            elif order == "fail":
                self._failing = value
            elif order == "hang":
                self.answers.clear()
            elif order == "resume":
                self.answers.set()
            elif order == "off":
                self._cached, self._flush_s, self._failing = len(self._replaced), 0.0, ""
            elif order == "on":
                self._lose_cache()

    def _lose_cache(self) -> None:
        """Each sector of a cached write may or may not have reached the medium."""
        assert self._cached is not None
        while self._replaced:
            at, old = self._replaced.pop()
            for start in range(0, len(old), SECTOR):
                if len(self._replaced) >= self._cached or self._chance.random() < 0.5:
                    sector = old[start : start + SECTOR]
                    self.data[at + start : at + start + len(sector)] = sector
        self._cached = None


def answer(drive: Drive, operation: int, body: memoryview) -> bytes:
    """The body of the answer to one request. Raises ``OSError``."""
    if operation in (READ, WRITE):
        at, size = SPAN.unpack_from(body)
        drive.throttle(at, size)
        if operation == READ:
            return drive.data[at : at + size]
        drive.write(at, body[SPAN.size :])
        return struct.pack("=I4x", size)
    if operation == FSYNC:
        drive.flush()
        return b""
    fixed = {
        # Protocol 7.31.
        INIT: struct.pack("=II4xI4xI40x", 7, 31, BIG_WRITES, WRITE_MAX),
        # Seconds of validity, inode, size, mode and links.
        GETATTR: struct.pack("=Q8xQQ44xII20x", 86_400, 1, len(drive.data), stat.S_IFREG | 0o600, 1),
        OPEN: struct.pack("=8xI4x", DIRECT_IO),
        STATFS: bytes(80),
        RELEASE: b"",
    }
    if operation not in fixed:
        raise OSError(errno.ENOSYS, "not an operation of a drive")
    return fixed[operation]


def serve(drive: Drive, fuse: int) -> None:
    buffer = memoryview(bytearray(2 * WRITE_MAX))
    try:
        while os.readv(fuse, [buffer]):
            length, operation, number = REQUEST.unpack_from(buffer)
            if operation in (FORGET, INTERRUPT):
                continue
            drive.answers.wait()
            try:
                code, body = 0, answer(drive, operation, buffer[REQUEST.size : length])
            except OSError as error:
                code, body = -error.errno, b""
            with contextlib.suppress(FileNotFoundError):
                os.write(fuse, ANSWER.pack(ANSWER.size + len(body), code, number) + body)
    except OSError as error:
        if error.errno != errno.ENODEV:  # the drive was unmounted
            raise
    finally:
        # Otherwise the kernel would wait for an answer for ever.
        os.close(fuse)


def main() -> None:
    fuse, size, seed = map(int, sys.argv[1:])
    drive = Drive(size, seed)
    # A real drive waits for no processor. On a busy machine this one would, several times in each sync.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    threading.Thread(target=serve, args=(drive, fuse), daemon=True).start()
    for line in sys.stdin:
        drive.obey(*line.split())
        print(drive.limits.operations, flush=True)


if __name__ == "__main__":
    main()
