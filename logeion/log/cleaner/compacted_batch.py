"""What a compaction does with the records of one batch, in steps. Pure. All steps raise ``CorruptMessageError``."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from itertools import compress

from logeion.wire.batch import CODEC_MASK, DELETE_HORIZON, BatchHeader, pack_batch
from logeion.wire.errors import CorruptMessageError
from logeion.wire.spans import PAGE_BYTES, begin_record, pages

from ..batches.bodies import compressed
from ..steps import Steps, aside
from .offset_map import OffsetMap, digest


def map_keys(latest: OffsetMap, header: BatchHeader, body: memoryview) -> Steps[None]:
    """Note the batch's keys. A batch that cannot be read to its end must hide no older record, and notes none."""
    found = []
    for page in pages(body, header):
        entries = []
        for delta, _, key, is_tombstone, _, _ in page:
            if not 0 <= delta <= header.last_offset_delta:
                raise CorruptMessageError(f"a record has the offset delta {delta}")
            if key is None or is_tombstone:
                latest.mark(header.base_offset + delta)
            if key is not None:
                hashed = digest(key) if len(key) < PAGE_BYTES else (yield from aside(partial(digest, key)))
                entries.append(latest.entry(hashed, header.base_offset + delta))
        found.append(b"".join(entries))
        yield None
    for joined in found:
        latest.put(joined)
        yield None


def thinned(
    latest: OffsetMap, expired: bool, new_horizon: int, header: BatchHeader, body: memoryview
) -> Steps[bytes | None]:
    """The batch without its outdated records, and without tombstones if it has ``expired``; None if nothing changes."""
    horizon = header.delete_horizon_ms
    kept, tombstones = bytearray(), False
    for page in pages(body, header):
        for delta, _, key, is_tombstone, _, _ in page:
            if not 0 <= delta <= header.last_offset_delta:
                raise CorruptMessageError(f"a record has the offset delta {delta}")
            keeps = False
            if key is not None and not (is_tombstone and expired):
                hashed = digest(key) if len(key) < PAGE_BYTES else (yield from aside(partial(digest, key)))
                keeps = header.base_offset + delta >= latest.last(hashed)
                tombstones |= keeps and is_tombstone
            kept.append(keeps)
        yield None
    if False not in kept and (horizon is not None or not tombstones):
        return None
    if True not in kept:
        return emptied(header)
    if horizon is None:
        horizon = new_horizon
    return (yield from rebuilt(kept, horizon if tombstones else None, header, body))


def rebuilt(kept: bytes | bytearray, horizon: int | None, header: BatchHeader, body: memoryview) -> Steps[bytes]:
    """The batch with this delete horizon, and with the records that have a 1 in ``kept``."""
    out, choices = bytearray(), iter(kept)
    base, newest = horizon, -1
    for page in pages(body, header):
        for delta, timestamp, _, _, rest, stop in compress(page, choices):
            base, newest = timestamp if base is None else base, max(newest, timestamp)
            begin_record(out, timestamp - base, delta, stop - rest)
            while stop - rest > PAGE_BYTES:
                out += body[rest : (rest := rest + PAGE_BYTES)]
                yield None
            out += body[rest:stop]
        yield None
    assert base is not None, "a batch without a horizon keeps a record"
    attributes = header.attributes & ~DELETE_HORIZON | (0 if horizon is None else DELETE_HORIZON)
    header = replace(header, attributes=attributes, base_timestamp=base, max_timestamp=newest, count=kept.count(1))
    return pack_batch(header, (yield from compressed(header.codec, out)))


def emptied(header: BatchHeader) -> bytes:
    """The batch without records. It keeps its newest timestamp, by which retention goes."""
    attributes = header.attributes & ~(CODEC_MASK | DELETE_HORIZON)
    return pack_batch(replace(header, attributes=attributes, base_timestamp=-1, count=0), b"")
