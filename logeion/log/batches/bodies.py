"""The body of a batch, which is its records: decompressed and compressed in steps, within the log's limits. Pure."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from logeion.wire.batch import HEADER_SIZE, BatchHeader
from logeion.wire.compression import LZ4, SNAPPY, compress, decompress
from logeion.wire.errors import CorruptMessageError, OversizedError, WireError

from ..config import LogConfig
from ..disk.files import Data
from ..steps import Claim, Steps, run_in_thread

# What reading raises for records that are malformed or past a limit.
UNREADABLE = (CorruptMessageError, WireError)

# A codec runs in a thread if it gets more bytes than this, or a higher level.
SHORT_BYTES, SHORT_LEVEL = 32 * 1024, 9
# The same for compression by snappy, or by lz4 without a level. They need under a millisecond for this.
QUICK_BYTES = 128 * 1024
# A process has one decompressed body of more bytes than this at a time.
LARGE_BYTES = 1024 * 1024


def with_decompressed_body[T](
    batch: Data, header: BatchHeader, config: LogConfig, use: Callable[[memoryview], Steps[T]]
) -> Steps[T]:
    """What ``use`` makes of the decompressed body. Raises one of ``UNREADABLE``."""
    body, limit = memoryview(batch)[HEADER_SIZE : header.size], config.max_decompressed_bytes
    if not header.compression_codec:
        return (yield from use(body))
    unpack = partial(decompress, header.compression_codec, body)
    try:
        plain = yield from run_in_thread(partial(unpack, min(limit, LARGE_BYTES)), long=len(body) > SHORT_BYTES)
    except OversizedError:
        pass
    else:
        return (yield from use(plain))
    with Claim("a large body") as claim:
        yield claim
        return (yield from use((yield from run_in_thread(partial(unpack, limit)))))


def check_record_count(header: BatchHeader, config: LogConfig) -> None:
    """Raise ``OversizedError`` for a batch with more records than the log reads."""
    limit = min(config.max_decoded_records, header.last_offset_delta + 1)
    if header.count > limit:
        raise OversizedError(f"a batch of {header.count} records; at most {limit} can be read")


def compress_body(codec: int, body: Data, level: int | None = None) -> Steps[Data]:
    """The body as a batch of this codec holds it."""
    if not codec:
        return body
    is_quick = codec in (SNAPPY, LZ4) and level is None
    long = len(body) > (QUICK_BYTES if is_quick else SHORT_BYTES) or (level or 0) > SHORT_LEVEL
    return (yield from run_in_thread(partial(compress, codec, body, level), long=long))
