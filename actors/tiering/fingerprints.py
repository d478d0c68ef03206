"""Tells two histories apart that have the same leader epochs. A reset of all disks makes a cluster reuse its epochs."""

from __future__ import annotations

import contextlib
from functools import partial

from logeion.log.disk import gaps
from logeion.log.disk.segment import Segment
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats import names
from logeion.tiering.manifest import Manifest, Span

from ..messages import LocalTier
from . import machine
from .context import Context


async def spans_matching_log(context: Context, manifest: Manifest, local: LocalTier) -> list[Span] | None:
    """The spans that have the log's leader epochs; None if the log has other records in spite of that.

    The newest span that can be compared decides. Raises ``StoreError`` and ``StorageError``.
    """
    agreed, directory = machine.common_history_end(manifest, local), Store(context.system.files, local.directory)
    unpacked = await context.remote_log(manifest.source.key_prefix).unpack_pages_at(manifest.spans, agreed)
    spans = [span for span in unpacked if span.end <= agreed]
    for span in reversed(spans):
        if span.end > local.local_start and span.last_crc is not None:
            same = await context.run_in_thread(partial(_has_batch_with_crc, directory, span.end - 1, span.last_crc))
            if same is not None:
                return spans if same else None
    return spans


def _has_batch_with_crc(directory: Store, offset: int, crc: int) -> bool | None:
    """Whether the batch at this offset has this CRC; None if it is gone, damaged or perhaps compacted."""
    segment, gaps_end = _segment_at(directory, offset), gaps.gapless_from_offset(directory, compact=False)
    if segment is None or offset < gaps_end:
        return None
    with contextlib.suppress(DamageError):
        if (found := segment.locate_batch(offset)) and found[1].crc == crc:
            return True
        # Damage must not look like another history. No CRC covers the offsets, so they are counted from the base.
        reached = segment.base
        for _, header in segment.walk_batches(0, check_from=0):
            if header.base_offset > max(reached, gaps_end):
                break
            if (reached := header.next_offset) > offset:
                return header.crc == crc
    return None


def _segment_at(directory: Store, offset: int) -> Segment | None:
    indexes, sizes = directory.sizes_by_base_offset(names.INDEX), directory.sizes_by_base_offset(names.LOG)
    if (base := max((base for base in sizes if base <= offset), default=None)) is None:
        return None
    return Segment(directory, base, size=sizes[base], index_size=indexes.get(base, 0))
