"""A pass over a segment file, batch by batch: reads each header and, if asked, checks each CRC."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from logeion.wire.batch import HEADER_SIZE, LENGTH_OVERHEAD, BatchHeader, read_header, verify_crc
from logeion.wire.errors import KafkaError, WireError

from .files import Files

# Small batches are read ahead together; of large ones only the headers are read.
_AHEAD: Final = 65_536
_LARGE: Final = 32_768


class Walk:
    """One pass from ``position`` to ``end`` of an open segment file.

    After the iteration ``position`` is the end of the last good batch, and ``fault`` says why the walk stopped there:
    ``""`` at ``end``, ``"torn"`` if the last batch reaches beyond ``end``, else what is wrong with the bytes. CRCs are
    checked from offset ``check_from`` on; None checks none. No offset may reach ``below``. Raises ``OSError``.
    """

    def __init__(
        self,
        files: Files,
        fd: int,
        position: int,
        end: int,
        *,
        next_offset: int,
        check_from: int | None = None,
        below: int = 2**64,
    ) -> None:
        self.position: int = position
        self.next_offset: int = next_offset
        self.fault: str = ""
        self._files = files
        self._fd = fd
        self._end = end
        self._below = below
        self._check_from = check_from

    def __iter__(self) -> Iterator[tuple[int, BatchHeader]]:
        chunk = b""
        begin = self.position
        ahead = 4_096
        while self.position < self._end:
            at = self.position - begin
            if at + HEADER_SIZE > len(chunk):
                begin, at = self.position, 0
                chunk = self._files.read_exactly(self._fd, min(ahead, self._end - begin), begin)
                if len(chunk) < HEADER_SIZE:
                    self.fault = "torn"
                    return
            try:
                header = read_header(chunk, at)
            except (WireError, KafkaError) as error:
                self.fault = str(error)
                return
            size = LENGTH_OVERHEAD + header.length
            if (
                header.base_offset < self.next_offset
                or not 0 <= header.last_offset_delta < self._below - header.base_offset
            ):
                self.fault = f"offset {header.base_offset} after offset {self.next_offset - 1}"
                return
            if self.position + size > self._end:
                self.fault = "torn"
                return
            if self._check_from is not None and header.base_offset >= self._check_from:
                batch = memoryview(chunk)[at : at + size]
                if len(batch) < size:
                    batch = memoryview(self._files.read_exactly(self._fd, size, self.position))
                try:
                    verify_crc(batch, header)
                except (WireError, KafkaError) as error:
                    self.fault = str(error)
                    return
            ahead = 4_096 if size > _LARGE else _AHEAD
            position = self.position
            self.position += size
            self.next_offset = header.base_offset + header.last_offset_delta + 1
            yield position, header
