"""The compression codecs of record batches. Decompression never makes more bytes than its caller allows.

The broker uses them off the hot path only (compaction, a forced ``compression.type``, a lookup inside a batch).
"""

from __future__ import annotations

import functools
import mmap
import struct
import zlib
from typing import Any

from .errors import DecompressionError, OversizedError

NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)

# Kafka's names for them, as in ``compression.type``.
CODECS = {"none": NONE, "gzip": GZIP, "snappy": SNAPPY, "lz4": LZ4, "zstd": ZSTD}

Bytes = bytes | bytearray | memoryview


@functools.cache
def _import_cramjam() -> Any:
    """The cramjam module, loaded when first needed: it takes 2 MB, and most brokers never decompress a batch."""
    import cramjam

    return cramjam


def compress(codec: int, data: Bytes, level: int | None = None) -> bytes:
    """The data compressed in the format that Kafka's clients expect. Raises ValueError for an unknown codec.

    ``level`` is used by gzip (default 6), lz4 (default: its fast mode) and zstd (default 3).
    """
    match codec:
        case 0:
            return bytes(data)
        case 1:
            return zlib.compress(data, 6 if level is None else level, _GZIP)
        case 2:
            return _compress_snappy(memoryview(data))
        case 3:
            return _compress_lz4(memoryview(data), level)
        case 4:
            return bytes(_import_cramjam().zstd.compress(data, level=3 if level is None else level))
    raise ValueError(f"unknown codec {codec}")


def decompress(codec: int, data: Bytes, limit: int) -> memoryview:
    """The data decompressed.

    Raises OversizedError if the result has more than ``limit`` bytes, without using more memory than that, and
    DecompressionError for bytes that are not valid for the codec.
    """
    view = memoryview(data)
    match codec:
        case 0:
            if len(view) > limit:
                raise _oversized_error("uncompressed", limit)
            return view
        case 1:
            return _decompress_gzip(view, limit)
        case 2:
            if bytes(view[:8]) == _XERIAL_MAGIC:
                return _decompress_xerial(view, limit)
            return _decompress_snappy(view, limit)
        case 3:
            return _decompress_with_growing_buffer("lz4", view, None, limit)
        case 4:
            return _decompress_with_growing_buffer("zstd", view, _zstd_content_size(view), limit)
    raise DecompressionError(f"unknown codec {codec}")


def _oversized_error(name: str, limit: int) -> OversizedError:
    return OversizedError(f"{name}: the decompressed data has more than {limit} bytes")


def _allocate_buffer(size: int) -> memoryview:
    """Room for output. Python would stop all threads while it fills a large bytearray with zeros."""
    return memoryview(bytearray(size) if size <= 4 * _PIECE else mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE))


def _decompress_gzip(view: memoryview, limit: int) -> memoryview:
    """Input and output go in pieces: zlib copies the unused input after each member, and joins all output at once."""
    out, at = bytearray(), 0
    member = zlib.decompressobj(_GZIP)
    while True:
        given = view[at : at + _GZIP_INPUT]
        try:
            piece = member.decompress(given, min(limit + 1 - len(out), _PIECE))
        except zlib.error as cause:
            raise DecompressionError(f"gzip: {cause}") from cause
        if len(out) + len(piece) > limit:
            raise _oversized_error("gzip", limit)
        out += piece
        at += len(given) - len(member.unused_data if member.eof else member.unconsumed_tail)
        if member.eof:
            if at == len(view):
                return memoryview(out)
            member = zlib.decompressobj(_GZIP)
        elif not given and not piece:
            raise DecompressionError("gzip: cut short")


def _compress_snappy(view: memoryview) -> bytes:
    """Snappy blocks in the framing of Java's SnappyOutputStream ("xerial"), which every client can read:

    magic 8 bytes | version i32 | lowest compatible version i32 | (size i32 | raw snappy block)...
    """
    pieces = [_XERIAL_HEADER]
    for at in range(0, len(view), _XERIAL_BLOCK):
        block = bytes(_import_cramjam().snappy.compress_raw(view[at : at + _XERIAL_BLOCK]))
        pieces += (_I32.pack(len(block)), block)
    return b"".join(pieces)


def _decompress_xerial(view: memoryview, limit: int) -> memoryview:
    out = bytearray()
    at = len(_XERIAL_HEADER)
    while at < len(view):
        if at + 4 > len(view):
            raise DecompressionError("snappy: block size cut short")
        (size,) = _I32.unpack_from(view, at)
        at += 4
        if not 0 <= size <= len(view) - at:
            raise DecompressionError(f"snappy: block of {size} bytes, {len(view) - at} left")
        out += _decompress_snappy(view[at : at + size], limit - len(out))
        at += size
    return memoryview(out)


def _decompress_snappy(view: memoryview, limit: int) -> memoryview:
    try:
        size = _import_cramjam().snappy.decompress_raw_len(view)
        # A copy element of three bytes makes at most 64 bytes, so a higher declared size cannot be true.
        if size > 64 + 22 * len(view):
            raise DecompressionError(f"snappy: {len(view)} bytes cannot decompress to {size}")
        if size > limit:
            raise _oversized_error("snappy", limit)
        out = _allocate_buffer(size)
        if _import_cramjam().snappy.decompress_raw_into(view, out) != size:
            raise DecompressionError("snappy: the data is shorter than its header says")
    except _import_cramjam().DecompressionError as cause:
        raise DecompressionError(f"snappy: {cause}") from cause
    return memoryview(out)


def _compress_lz4(view: memoryview, level: int | None) -> bytes:
    """An LZ4 frame of independent 64 KiB blocks without checksums (the batch has its own CRC).

    It is built here because Java's reader refuses the linked blocks that most libraries make:

    magic u32 LE | flags 0x60 | block size code 0x40 | header checksum 0x82 | (size u32 LE | block)... | 0 u32
    """
    how = {} if level is None else {"mode": "high_compression", "compression": level}
    pieces = [_LZ4_HEADER]
    for at in range(0, len(view), _LZ4_BLOCK):
        raw = view[at : at + _LZ4_BLOCK]
        block = bytes(_import_cramjam().lz4.compress_block(raw, store_size=False, **how))
        if len(block) < len(raw):
            pieces += (_U32_LE.pack(len(block)), block)
        else:
            pieces += (_U32_LE.pack(len(raw) | _LZ4_STORED), bytes(raw))
    pieces.append(bytes(4))
    return b"".join(pieces)


def _decompress_with_growing_buffer(name: str, view: memoryview, declared: int | None, limit: int) -> memoryview:
    """Decompress into a buffer of guessed size, with a larger one each time it was too small, up to the limit."""
    if declared is not None and declared > limit:
        raise _oversized_error(name, limit)
    into = _import_cramjam().lz4.decompress_into if name == "lz4" else _import_cramjam().zstd.decompress_into
    size = min(max(4 * len(view), 1 << 16) if declared is None else declared, limit)
    while True:
        out = _allocate_buffer(size)
        try:
            made = into(view, out)
        except _import_cramjam().DecompressionError as cause:
            if size < limit:
                # The buffer is too small or the data corrupt: only the error's text tells which. The limit bounds the
                # attempts.
                size = min(4 * max(size, 1), limit)
                continue
            if "whole buffer" in str(cause):
                raise _oversized_error(name, limit) from cause
            raise DecompressionError(f"{name}: {cause}") from cause
        return memoryview(out)[:made]


def _zstd_content_size(view: memoryview) -> int | None:
    """The decompressed size that the first frame's header declares (RFC 8878, 3.1.1.1); None if it has none."""
    if len(view) < 5 or bytes(view[:4]) != _ZSTD_MAGIC:
        raise DecompressionError("zstd: no frame")
    descriptor = view[4]
    single_segment = descriptor >> 5 & 1
    width = (single_segment, 2, 4, 8)[descriptor >> 6]
    if not width:
        return None
    at = 5 + (1 - single_segment) + (0, 1, 2, 4)[descriptor & 3]
    size = int.from_bytes(view[at : at + width], "little")
    return size + 256 if width == 2 else size


_GZIP = 31  # zlib's wbits for a gzip wrapper and the full window
_GZIP_INPUT, _PIECE = 32 * 1024, 1024 * 1024
_I32 = struct.Struct(">i")
_U32_LE = struct.Struct("<I")
_XERIAL_MAGIC = b"\x82SNAPPY\x00"
_XERIAL_HEADER = _XERIAL_MAGIC + struct.pack(">ii", 1, 1)
_XERIAL_BLOCK = 32 * 1024
_LZ4_HEADER = bytes.fromhex("04224d18604082")
_LZ4_BLOCK = 64 * 1024
_LZ4_STORED = 0x80000000
_ZSTD_MAGIC = bytes.fromhex("28b52ffd")
