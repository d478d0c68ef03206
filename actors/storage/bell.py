"""The bell: one small file of a node, by which leaders tell Gateways that a ``leader-state`` file may be newer.

A Gateway that watches a leader gets each new state by message, and need not read that leader's file. But such a message
can be overtaken by an answer that the leader gives to another process. So the leader rings before it gives such an
answer, and the Gateway listens before it answers a fetch (docs/design/reads.md#watches-and-the-bell).

The file has slots of 8 bytes. A ring writes a new number into the slot of its partition; partitions share slots. Slot 0
is not zero while the file is valid. The file is never synced.

The number of a ring for a new state is that state's *stamp*. A Gateway that has this state need not read the file.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import struct
import zlib
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Final, final

from logeion.log.disk.files import Files

from ..messages import Advanced

NAME: Final = "bell"
SLOTS: Final = 256
SLOT: Final = 8
SIZE: Final = SLOTS * SLOT
_NUMBER: Final = struct.Struct("=q")
_ZERO: Final = bytes(SLOT)


def partition_slot(topic_id: str, partition: int) -> int:
    """The slot of this partition, from 1 on."""
    return 1 + (zlib.crc32(topic_id.encode()) + partition) % (SLOTS - 1)


def partition_salt(topic_id: str, partition: int) -> int:
    """What makes the stamps of this partition differ from those of others."""
    return int.from_bytes(hashlib.blake2b(f"{topic_id}-{partition}".encode(), digest_size=7).digest())


def leader_state_hash(salt: int, state: Advanced) -> int:
    """The stamp of this state. The hash of integers is the same in all processes of a node."""
    return hash((salt, state.epoch, state.high_watermark, state.log_start, state.local_start, state.end))


@final
class Ringer:
    """One leader's side of the bell."""

    __slots__ = ("_at", "_fd", "_files", "_number", "_run_dir", "_stamp")

    def __init__(self, files: Files, run_dir: Path, slot: int, chance: Random) -> None:
        self._files = files
        self._run_dir = run_dir
        self._at = slot * SLOT
        self._number = chance.getrandbits(62)
        self._stamp = 0
        self._fd = -1

    def notify_gateways(self, stamp: int = 0) -> bool:
        """Make all Gateways read the partition's file again, but for those that have the state with this stamp.

        The bell stays open until ``close``.
        False: the process lacks a descriptor for the bell, and no Gateway notices anything.
        """
        if stamp and stamp != self._stamp:
            number = self._stamp = stamp
        else:
            # No number may come twice: it would hide the rings of the slot's other partitions in between.
            number = self._number = self._number + 1
        try:
            if self._fd < 0:
                self._fd = self._files.open(f"{self._run_dir}/{NAME}", os.O_WRONLY)
            self._files.write_all(self._fd, [_NUMBER.pack(number)], self._at)
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):
                return False
            # Gateways do not rely on a bell that is missing or empty.
            if self._fd >= 0:
                with contextlib.suppress(OSError):
                    self._files.ftruncate(self._fd, 0)
        return True

    def close(self) -> None:
        """Close the file until the next ring."""
        fd, self._fd = self._fd, -1
        if fd >= 0:
            self._files.close(fd)


@final
class BellReader:
    """A Gateway's side of the bell. ``works`` is False until ``open``, and after the file has failed."""

    def __init__(self, files: Files, run_dir: Path, chance: Random) -> None:
        self.works: bool = False
        self._files = files
        self._path = f"{run_dir}/{NAME}"
        self._chance = chance
        self._fd = -1
        self._last_read = b""

    def open(self) -> None:
        """Open or create the file, and detect all later rings. After a disk error ``works`` stays False."""
        with contextlib.suppress(OSError):
            if self._fd < 0:
                self._fd = self._files.open(self._path, os.O_RDWR | os.O_CREAT)
            if not _is_complete_file(self._files.pread(self._fd, SIZE, 0)):
                # For another Gateway this is a ring of all slots.
                self._files.write_all(self._fd, [self._chance.randbytes(SIZE)], 0)
            self._last_read = self._files.pread(self._fd, SIZE, 0)
            self.works = _is_complete_file(self._last_read)

    def poll_changed_slots(self, slots: Iterable[int]) -> list[int]:
        """Those of these slots that were rung since the last call; all of them if the file has failed."""
        try:
            now = self._files.pread(self._fd, SIZE, 0)
        except OSError:
            now = b""
        if now == self._last_read:
            return []
        if not _is_complete_file(now):
            self.works = False
            return list(slots)
        old, new = memoryview(self._last_read).cast("Q"), memoryview(now).cast("Q")
        self._last_read = now
        return [slot for slot in slots if old[slot] != new[slot]]

    def slot_has_stamp(self, slot: int, stamp: int) -> bool:
        """Whether the slot's last ring before ``poll_changed_slots`` had this stamp."""
        return self.works and bool(_NUMBER.unpack_from(self._last_read, slot * SLOT)[0] == stamp)

    def close(self) -> None:
        """Close the file."""
        fd, self._fd, self.works = self._fd, -1, False
        if fd >= 0:
            self._files.close(fd)


def _is_complete_file(data: bytes) -> bool:
    return len(data) == SIZE and data[:SLOT] != _ZERO
