"""Keeps the rows that the first pass has encoded in a temporary file, so that publishing need not parse them again.

The spool only saves time. If it cannot have its space, it is dropped, and the files are parsed again. See
docs/design/operations.md#imports-of-files.
"""

from __future__ import annotations

import math
import os
import struct
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import IO

import msgspec

from logeion import host
from logeion.cli.records.csv_items import EncodedRows, RowItems
from logeion.cli.records.items import BadLineError, Form

# The most that the spool takes of the space that is still free. A node may have its data on the same disk.
SHARE_OF_FREE = 0.25
# The most bytes of a spool in a file system that is memory.
IN_MEMORY_MAX = 16 * 1024 * 1024
# Before each frame: how many bytes of its input file had been read, and the frame's size.
_HEAD = struct.Struct("<QQ")
_encode_frame = msgspec.msgpack.Encoder().encode
_decode_frame = msgspec.msgpack.Decoder(tuple[EncodedRows, list[str]]).decode


class Spool:
    """The rows and notes of several files. The temporary file has no name, so it ends with the process."""

    def __init__(self) -> None:
        self._file: IO[bytes] | None = None
        self._size, self._size_max = 0, math.inf
        self._starts = [0]  # where the frames of each input file begin
        # Many systems keep /tmp in memory.
        directory = os.environ.get("TMPDIR") or ("/var/tmp" if os.access("/var/tmp", os.W_OK) else None)
        with suppress(OSError):
            self._file = tempfile.TemporaryFile(buffering=0, dir=directory)  # noqa: SIM115
            if host.is_in_memory(directory or tempfile.gettempdir()):
                self._size_max = IN_MEMORY_MAX

    @property
    def is_kept(self) -> bool:
        """Whether the spool has all that it was given."""
        return self._file is not None

    def close(self) -> None:
        """Drops the spool, and frees its space."""
        file, self._file = self._file, None
        if file is not None:
            with suppress(OSError):
                file.close()

    def add_frame(self, read: int, rows: EncodedRows, notes: list[str]) -> None:
        """Adds what was found in the current input file, up to its first ``read`` bytes."""
        if self._file is None:
            return
        with suppress(OSError, UnicodeError):  # a note may name a file whose name is no text
            body = _encode_frame((rows, notes))
            frame, disk = _HEAD.pack(read, len(body)) + body, os.fstatvfs(self._file.fileno())
            self._size += len(frame)
            has_room = self._size <= min(self._size_max, SHARE_OF_FREE * disk.f_bavail * disk.f_frsize)
            if has_room and self._file.write(frame) == len(frame):
                return
        self.close()

    def end_input_file(self, read: int, notes: list[str]) -> None:
        """Adds the file's last notes. Later frames belong to the next input file."""
        self.add_frame(read, EncodedRows(), notes)
        self._starts.append(self._size)

    def read_frames(self, position: int) -> Iterator[tuple[int, EncodedRows, list[str]]]:
        """What ``add_frame`` was given for the input file at this position. Raises OSError."""
        assert self._file is not None
        at = self._starts[position]
        while at < self._starts[position + 1]:
            self._file.seek(at)
            read, size = _HEAD.unpack(self._file.read(_HEAD.size))
            yield read, *_decode_frame(self._file.read(size))
            at += _HEAD.size + size


class SpooledItems(RowItems):
    """The rows that were checked, of the input files at these ``positions``.

    The chunks only set the pace. So a file that has changed meanwhile cannot bring in a row that was not checked.
    """

    def __init__(self, names: Sequence[str], form: Form, spool: Spool, positions: Sequence[int]) -> None:
        super().__init__(names, form)
        self._frames = [spool.read_frames(position) for position in positions]
        self._read = 0

    def encode_chunk(self, data: bytes) -> Iterator[EncodedRows]:
        self._read += len(data)
        try:
            for read, rows, notes in self._frames[self._file]:
                self.notes.extend(notes)
                if rows.values:
                    yield rows
                if data and read > self._read:
                    return
        except OSError as cause:
            problem = f"after {self.input_location}: cannot read the checked rows: {cause.strerror}"
            raise BadLineError(problem, "TMPDIR names another directory for them") from cause
        if not data:
            self._file, self._read = self._file + 1, 0
