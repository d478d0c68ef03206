"""What a compaction does with the records of one batch, in steps. Pure. All steps raise ``CorruptMessageError``."""

from __future__ import annotations

from functools import partial

from logeion.wire.batch import CODEC_MASK, DELETE_HORIZON, BatchHeader, Bytes, new_batch
from logeion.wire.errors import CorruptMessageError
from logeion.wire.record_walk import PAGE_BYTES, PAGE_ITEMS, RecordWalk
from logeion.wire.spans import write_record_prefix

from ..batches.bodies import compress_body
from ..steps import Steps, run_in_thread
from .offset_map import OffsetMap


def add_keys_to_offset_map(latest: OffsetMap, header: BatchHeader, body: memoryview) -> Steps[None]:
    """Note the batch's keys. A batch that cannot be read to its end must hide no older record, and notes none."""
    latest.begin_batch(header)
    walk = RecordWalk(body, header)
    while walk.next_page():
        if walk.index >= 0:
            yield None
        while walk.next_record():
            _check_offset_delta(walk, header)
            if walk.key_size < 0:
                latest.stage_keyless_record()
                continue
            if walk.key_size < PAGE_BYTES:
                first, second = latest.hash.hash_short_key(walk.copy_bytes(walk.key_at, walk.key_at + walk.key_size))
            else:
                first, second = yield from _hash_key_in_thread(latest, walk, body)
            latest.stage_key_hash(first, second, walk.is_tombstone)
    for start in range(0, header.count, PAGE_ITEMS):
        if start:
            yield None
        latest.insert_staged_keys(start, min(start + PAGE_ITEMS, header.count))


def drop_outdated_records(
    latest: OffsetMap, marks: bytes | None, expired: bool, new_horizon: int, header: BatchHeader, body: memoryview
) -> Steps[bytes | None]:
    """The batch without its outdated records, and without tombstones if it has ``expired``; None if nothing changes.

    ``marks`` is the result of ``OffsetMap.read_keep_flags``.
    """
    horizon = header.delete_horizon_ms
    kept, tombstones = bytearray(header.count), False
    walk = RecordWalk(body, header)
    while walk.next_page():
        if walk.index >= 0:
            yield None
        while walk.next_record():
            _check_offset_delta(walk, header)
            if walk.key_size < 0 or (walk.is_tombstone and expired):
                continue
            if marks is not None:
                keeps = marks[walk.index] == 1
            else:
                if walk.key_size < PAGE_BYTES:
                    first, second = latest.hash.hash_short_key(
                        walk.copy_bytes(walk.key_at, walk.key_at + walk.key_size)
                    )
                else:
                    first, second = yield from _hash_key_in_thread(latest, walk, body)
                keeps = not latest.has_newer_record(first, second, header.base_offset + walk.index)
            if keeps:
                kept[walk.index] = 1
                tombstones = tombstones or walk.is_tombstone
    if 0 not in kept and (horizon is not None or not tombstones):
        return None
    if 1 not in kept:
        return build_empty_batch(header)
    if horizon is None:
        horizon = new_horizon
    return (yield from rebuild_batch(bytes(kept), horizon if tombstones else None, header, body))


def rebuild_batch(kept: bytes, horizon: int | None, header: BatchHeader, body: memoryview) -> Steps[bytes]:
    """The batch with this delete horizon, and with the records that have a 1 in ``kept``."""
    out, walk = bytearray(), RecordWalk(body, header)
    base, newest, count = -1 if horizon is None else horizon, -1, 0
    while walk.next_page():
        if walk.index >= 0:
            yield None
        # Neighbouring records that stay as they are get copied together.
        start = stop = 0
        while walk.next_record():
            if walk.index >= len(kept) or not kept[walk.index]:
                continue
            if not count and horizon is None:
                base = walk.timestamp
            newest, count = max(newest, walk.timestamp), count + 1
            if base != header.base_timestamp or header.has_log_append_time:
                out += walk.copy_bytes(start, stop)
                write_record_prefix(out, walk.timestamp - base, walk.offset_delta, walk.stop - walk.rest)
                start = walk.rest
            elif walk.start != stop:
                out += walk.copy_bytes(start, stop)
                start = walk.start
            stop = walk.stop
            while stop - start > PAGE_BYTES:
                out += body[start : start + PAGE_BYTES]
                start += PAGE_BYTES
                yield None
        out += walk.copy_bytes(start, stop)
    attributes = header.attributes & ~DELETE_HORIZON | (0 if horizon is None else DELETE_HORIZON)
    packed = yield from compress_body(header.compression_codec, out)
    return _repack_batch(header, attributes, base, newest, count, packed)


def build_empty_batch(header: BatchHeader) -> bytes:
    """The batch without records. It keeps its newest timestamp, by which retention goes."""
    return _repack_batch(header, header.attributes & ~(CODEC_MASK | DELETE_HORIZON), -1, header.max_timestamp, 0, b"")


def build_epoch_batch(header: BatchHeader) -> bytes:
    """The batch without records and without its producer. It only tells where its leader epoch begins."""
    return new_batch(
        b"",
        base_offset=header.base_offset,
        leader_epoch=header.leader_epoch,
        last_offset_delta=header.last_offset_delta,
        base_timestamp=-1,
        max_timestamp=header.max_timestamp,
        count=0,
    )


def _repack_batch(header: BatchHeader, attributes: int, base: int, newest: int, count: int, body: Bytes) -> bytes:
    """``dataclasses.replace`` would cost more than all other work on a small batch."""
    return new_batch(
        body,
        base_offset=header.base_offset,
        leader_epoch=header.leader_epoch,
        attributes=attributes,
        last_offset_delta=header.last_offset_delta,
        base_timestamp=base,
        max_timestamp=newest,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
        count=count,
    )


def _check_offset_delta(walk: RecordWalk, header: BatchHeader) -> None:
    if not 0 <= walk.offset_delta <= header.last_offset_delta:
        raise CorruptMessageError(f"a record has the offset delta {walk.offset_delta}")


def _hash_key_in_thread(latest: OffsetMap, walk: RecordWalk, body: memoryview) -> Steps[tuple[int, int]]:
    return run_in_thread(partial(latest.hash.hash_long_key, body[walk.key_at : walk.key_at + walk.key_size]))
