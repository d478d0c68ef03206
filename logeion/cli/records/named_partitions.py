"""The partitions that JSON records name. A topic that lacks one should be known before the first record is sent."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import IO

from logeion.cli.records.feed import CHUNK_BYTES
from logeion.cli.records.items import BadLineError, ItemSource

_PARTITION = re.compile(rb'"partition"\s*:\s*(\d{1,10})')
# A field may lie across the border of two chunks.
_OVERLAP = 64


async def count_needed_partitions(chunks: Iterable[bytes], items: ItemSource) -> int:
    """How many partitions the records need. It stops at a bad line, as publishing will."""
    highest = -1
    with suppress(BadLineError):
        for chunk in chunks:
            for item in items.parse_chunk(chunk):
                highest = max(highest, item.partition or 0)
            await asyncio.sleep(0)  # for Ctrl-C
    return highest + 1


async def may_need_more_partitions(chunks: Iterable[bytes], partitions: int) -> bool:
    """A test that is much faster than parsing. A field of a nested value can make it true too."""
    tail = b""
    for chunk in chunks:
        if any(int(number) >= partitions for number in set(_PARTITION.findall(tail + chunk))):
            return True
        tail = chunk[-_OVERLAP:]
        await asyncio.sleep(0)
    return False


def peek_chunks(files: Sequence[IO[bytes]]) -> Iterator[bytes]:
    """The rest of these regular files, with b"" at the end of each. Their positions stay as they are."""
    with suppress(OSError):  # publishing meets the error again, and reports it
        for file in files:
            position = os.lseek(file.fileno(), 0, os.SEEK_CUR)
            while chunk := os.pread(file.fileno(), CHUNK_BYTES, position):
                position += len(chunk)
                yield chunk
            yield b""
