"""The committed state of a partition's leader, in a small file that every Gateway of its host reads before it answers.

The leader overwrites the file each time the high watermark or the log's start moves, and only then sends the
acknowledgements that this allows. So once a producer has its answer, every Gateway that reads the file knows of the
record, without a request to the leader (docs/design/reads.md#the-leaders-state). The file is never synced: after a
reboot it means nothing, and the next leader writes it before it serves.

A busy leader whose answers all pass the node's only Gateway *defers* the file: it marks the state there as outdated,
and writes no further one until it is calm again, or has another lane.
"""

from __future__ import annotations

import contextlib
import os
import struct
from collections.abc import Callable
from typing import Final, final

import fastcrc
from msgspec.structs import astuple

from logeion.log.disk.files import Files
from logeion.log.formats.names import LEADER_STATE

from ..messages import Advanced

# Version; then the fields of ``Advanced``, in their order; then a CRC-32C of all that.
_STATE: Final = struct.Struct(">I12q")
_CRC: Final = struct.Struct(">I")
SIZE: Final = _STATE.size + _CRC.size
VERSION: Final = 3
# In place of the version: the file is deferred.
DEFERRED: Final = 4

# How often a reader tries: it may see half of a write that is under way, which has ended by the next try.
READ_ATTEMPTS: Final = 5


def encode_state(state: Advanced, deferred: bool = False) -> bytes:
    """The file's content. Its size is fixed, so that it can be overwritten in place."""
    body = _STATE.pack(DEFERRED if deferred else VERSION, *astuple(state))
    return body + _CRC.pack(fastcrc.crc32.iscsi(body))


def decode_state(data: bytes) -> Advanced | None:
    """The state from the file's content; None if that is half written, damaged or of another version."""
    if len(data) != SIZE or fastcrc.crc32.iscsi(data[: _STATE.size]) != _CRC.unpack_from(data, _STATE.size)[0]:
        return None
    version, epoch, epoch_start, log_start, high_watermark, end, segment, position, *rest = _STATE.unpack_from(data)
    if version not in (VERSION, DEFERRED):
        return None
    return Advanced(
        epoch=epoch,
        epoch_start=epoch_start,
        log_start=log_start,
        high_watermark=high_watermark,
        end=end,
        segment=segment,
        position=position,
        unstable_from=rest[0],
        stable_segment=rest[1],
        stable_position=rest[2],
        last_abort=rest[3],
        local_start=rest[4],
    )


@final
class StateFile:
    """The leader's side of the file, which is created by the first write."""

    def __init__(self, files: Files, directory: str) -> None:
        self._files = files
        self._path = f"{directory}/{LEADER_STATE}"
        self._fd = -1

    def write(self, state: Advanced, deferred: bool = False) -> None:
        """Write the state that Gateways read from now on. Raises ``OSError``: then Gateways find no state in the file,
        and must ask the leader."""
        if self._fd < 0:
            self._fd = self._files.open(self._path, os.O_WRONLY | os.O_CREAT)
        try:
            self._files.write_all(self._fd, [encode_state(state, deferred)], 0)
        except OSError:
            # The old state in the file is outdated: a Gateway that read it would miss acknowledged records.
            with contextlib.suppress(OSError):
                self._files.ftruncate(self._fd, 0)
            raise

    def close(self) -> None:
        """Close the file. Its state stays valid until the next leader writes."""
        fd, self._fd = self._fd, -1
        if fd >= 0:
            self._files.close(fd)


def _read_nothing(fd: int, size: int, at: int) -> bytes:
    """The read function of a reader without a file."""
    return b""


@final
class StateReader:
    """A Gateway's side of the file; closed until ``open``."""

    def __init__(self) -> None:
        self._files: Files | None = None
        self._fd = -1
        self._pread: Callable[[int, int, int], bytes] = _read_nothing
        self._seen = b""

    @property
    def is_marked_outdated(self) -> bool:
        """Whether the state of the last ``read`` was marked as outdated."""
        return int.from_bytes(self._seen[:4]) == DEFERRED

    def open(self, files: Files, directory: str) -> None:
        """Open the file that is in this directory now. If there is none, ``read`` returns None."""
        self.close()
        try:
            self._fd = files.open(f"{directory}/{LEADER_STATE}", os.O_RDONLY)
        except OSError:
            return
        self._files, self._pread = files, files.pread

    def is_file_unchanged(self) -> bool:
        """Whether the file is as ``read`` found it last. Raises ``OSError``."""
        return self._pread(self._fd, SIZE, 0) == self._seen

    def read(self) -> Advanced | None:
        """All that was committed when this was called; None if the file does not tell it. Raises ``OSError``."""
        for _ in range(READ_ATTEMPTS):
            data = self._pread(self._fd, SIZE, 0)
            state = decode_state(data)
            if state is not None:
                self._seen = data
                return state
        self._seen = b""
        return None

    def close(self) -> None:
        """Close the file, if one is open."""
        files, self._files = self._files, None
        if files is not None:
            files.close(self._fd)
            self._fd, self._pread, self._seen = -1, _read_nothing, b""
