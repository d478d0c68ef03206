"""Builds a lost manifest again from a partition's other objects.

It reads each index, and only as many chunks as it needs to find the leader epochs. It writes no page: a running leader
might sweep it before it has seen the new manifest.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from logeion.wire.batch import BatchHeader, iter_headers

from . import names, objects
from .chunks import Chunk, Index
from .manifest import Manifest, SetAside, Span, TieredPartition
from .names import Stem
from .objects import DamagedObjectError, Ref
from .remote_log import RemoteLog
from .stores import Listed, MissingObjectError, StoreError, iter_objects


class GapError(StoreError):
    """Older records do not join the newest ones, which begin at ``start``. A manifest cannot have a gap."""

    def __init__(self, message: str, start: int) -> None:
        super().__init__(message)
        self.start = start


class Rebuilt(NamedTuple):
    """A manifest that is not yet written, and what was left out of it."""

    manifest: Manifest
    warnings: list[str]


class _Segment(NamedTuple):
    stem: Stem
    span: Span
    chunks: list[Chunk]
    modified_ms: int


async def rebuild_manifest(remote: RemoteLog, source: TieredPartition, now_ms: int, start: int = 0) -> Rebuilt:
    """The newest leader's history, without the records below ``start``. Raises ``StoreError`` and ``GapError``."""
    listing = {
        found.key.removeprefix(remote.prefix): found async for found in iter_objects(remote.store, remote.prefix)
    }
    stems = {name: stem for name in listing if (stem := names.parse_stem(name))}
    segments, asides, warnings = await _read_segments_and_diverged_ranges(remote, stems, listing)
    given_up = {stem for stem in set(stems.values()) if await _is_in_diverged_range(remote, stem, asides)}
    chain = _newest_segment_chain([segment for segment in segments if segment.stem not in given_up], start)
    chunk_stems = [stem for name, stem in stems.items() if name.endswith(names.CHUNK) and stem not in given_up]
    _check_no_gap(remote, chain, chunk_stems, given_up, start)
    generation, epoch = max((stem.generation_and_epoch for stem in stems.values()), default=(0, 0))
    spans = [segment.span for segment in chain]
    chunks = [chunk for segment in chain for chunk in segment.chunks]
    if chunks and (last := (await _read_batch_headers(remote, chunks[-1]))[-1]).count:
        spans[-1] = replace(spans[-1], last_crc=last.crc)
    manifest = Manifest(
        source=source,
        generation=generation,
        epoch=epoch,
        written_ms=now_ms,
        log_start=_choose_log_start(chain, asides, start),
        epochs=await _find_epoch_starts(remote, chunks),
        spans=spans,
        set_aside=[aside for aside, _ in asides],
    )
    if any(stem.end > manifest.remote_end_offset for stem in chunk_stems):
        warnings.append(
            f"chunks above offset {manifest.remote_end_offset} are left out, as those of an unfinished upload"
        )
    return Rebuilt(manifest, warnings)


async def _read_segments_and_diverged_ranges(
    remote: RemoteLog, stems: dict[str, Stem], listing: dict[str, Listed]
) -> tuple[list[_Segment], list[tuple[SetAside, Manifest]], list[str]]:
    """The whole segments, the set-aside ranges, and a warning for each upload that is incomplete or damaged."""
    warnings: list[str] = []
    segments: list[_Segment] = []
    asides: list[tuple[SetAside, Manifest]] = []
    for name, stem in stems.items():
        try:
            if name.endswith(names.INDEX):
                segments.append(await _load_segment(remote, name, stem, listing))
            elif name.endswith(names.ASIDE):
                cut, ref = await _read_object(remote, name, Manifest)
                asides.append((SetAside(stem.start, stem.end, cut.size, cut.generation_and_epoch, ref), cut))
        except (MissingObjectError, DamagedObjectError) as error:
            warnings.append(f"offsets {stem.start} to {stem.end - 1} of one upload are left out: {error}")
    return segments, asides, warnings


def _check_no_gap(
    remote: RemoteLog, chain: list[_Segment], chunk_stems: list[Stem], given_up: set[Stem], start: int
) -> None:
    """Raises ``GapError`` if the manifest would drop records between ``start`` and the chain's first segment."""
    first = chain[0].stem.start if chain else max((stem.end for stem in chunk_stems), default=start)
    if older := [stem.start for stem in chunk_stems if start < stem.end <= first]:
        raise GapError(
            f"{remote.prefix} has chunks from offset {min(older)} on, but no whole segment that ends at {first}", first
        )
    if chain and first > start and any(stem.end == first for stem in given_up):
        # A running leader would adopt the later log start.
        raise GapError(
            f"{remote.prefix} has set-aside records that end at {first}, and a leader may have taken them back. "
            "A rebuilt manifest has them only as set aside",
            first,
        )


def _choose_log_start(chain: list[_Segment], asides: list[tuple[SetAside, Manifest]], start: int) -> int:
    """The first offset of the chain, or else of the set-aside records. It is never below ``start``."""
    first = chain[0].stem.start if chain else min((aside.start for aside, _ in asides), default=start)
    return max(first, start)


async def _read_object[T](remote: RemoteLog, name: str, kind: type[T]) -> tuple[T, Ref]:
    data = bytes((await remote.store.get(remote.prefix + name)).data)
    return objects.decode_object(data, kind, remote.prefix + name), Ref.from_data(name, data)


async def _load_segment(remote: RemoteLog, name: str, stem: Stem, listing: dict[str, Listed]) -> _Segment:
    index, ref = await _read_object(remote, name, Index)
    for chunk in index.chunks:
        if chunk.ref.name not in listing or listing[chunk.ref.name].size != chunk.ref.size:
            raise MissingObjectError(f"{remote.prefix}{chunk.ref.name} is missing, or has another size")
    size, newest = sum(chunk.ref.size for chunk in index.chunks), max(chunk.max_timestamp for chunk in index.chunks)
    modified_ms = listing[name].modified_ms
    span = Span(stem.start, stem.end, size, newest, newest if newest >= 0 else modified_ms, ref)
    return _Segment(stem, span, index.chunks, modified_ms)


async def _is_in_diverged_range(remote: RemoteLog, stem: Stem, asides: list[tuple[SetAside, Manifest]]) -> bool:
    """A leader takes back from such segments what is its own. Only it can know that."""
    for aside, cut in asides:
        by = names.parse_stem(aside.ref.name)
        if aside.may_contain_objects_of(stem) and (
            (by and stem.generation_and_epoch < by.generation_and_epoch)
            or await remote.spans_contain_stem(cut.spans, stem)
        ):
            return True
    return False


def _newest_segment_chain(segments: list[_Segment], start: int) -> list[_Segment]:
    """The newest writer's last segment, and those that lead to it. Of two with the same end, the newer one counts."""
    by_end: defaultdict[int, list[_Segment]] = defaultdict(list)
    for segment in segments:
        if segment.stem.end > start:
            by_end[segment.stem.end].append(segment)
    chain: list[_Segment] = []
    choices = [segment for ending in by_end.values() for segment in ending]
    while choices:
        chain.append(
            max(choices, key=lambda segment: (segment.stem.generation_and_epoch, segment.stem.end, segment.modified_ms))
        )
        choices = by_end.pop(chain[-1].stem.start, [])
    return chain[::-1]


async def _read_batch_headers(remote: RemoteLog, chunk: Chunk) -> list[BatchHeader]:
    return [header for _, header in iter_headers(await remote.read_verified_object(chunk.ref))]


async def _find_epoch_starts(remote: RemoteLog, chunks: Sequence[Chunk]) -> list[tuple[int, int]]:
    """Epochs only rise. So no chunk needs a look that lies between two batches of the same epoch."""
    starts: dict[int, int] = {}

    async def scan_chunk_epochs(number: int) -> tuple[int, int]:
        headers = await _read_batch_headers(remote, chunks[number])
        for header in headers:
            starts[header.leader_epoch] = min(header.base_offset, starts.get(header.leader_epoch, header.base_offset))
        return headers[0].leader_epoch, headers[-1].leader_epoch

    async def bisect_epoch_changes(low: int, low_epoch: int, high: int, high_epoch: int) -> None:
        if high - low > 1 and low_epoch != high_epoch:
            first, last = await scan_chunk_epochs(middle := (low + high) // 2)
            await bisect_epoch_changes(low, low_epoch, middle, first)
            await bisect_epoch_changes(middle, last, high, high_epoch)

    if chunks:
        await bisect_epoch_changes(
            0, (await scan_chunk_epochs(0))[1], len(chunks) - 1, (await scan_chunk_epochs(len(chunks) - 1))[0]
        )
    return sorted((epoch, start) for epoch, start in starts.items() if epoch >= 0)
