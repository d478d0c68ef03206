"""Makes a manifest fit the log of a new leader. After a clean election only the log start may differ."""

from __future__ import annotations

import contextlib

from msgspec.structs import replace

from logeion.tiering import names, objects
from logeion.tiering.manifest import Manifest, SetAside, Span
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import MissingObjectError

from ..messages import LocalTier
from . import fingerprints, machine
from .context import Context
from .uploads import Uploader


async def reconcile_manifest(context: Context, uploader: Uploader, found: Manifest, local: LocalTier) -> Manifest:
    """A manifest that has the log's history, at least up to its local start.

    Raises ``StoreError`` and ``StorageError``.
    """
    manifest, cut = await split_at_divergence(context, uploader.remote, found, local)
    while manifest.remote_end_offset < local.local_start:
        manifest = await _restore_set_aside_spans(context, uploader, manifest, found, local)
    if cut:
        manifest = replace(
            manifest, set_aside=[*found.set_aside, await _write_set_aside_manifest(uploader, found, cut)]
        )
    return manifest


async def split_at_divergence(
    context: Context, remote: RemoteLog, found: Manifest, local: LocalTier
) -> tuple[Manifest, list[Span]]:
    """The manifest with only the log's history, and the spans after that. This writes nothing."""
    agreed, log_start = machine.common_history_end(found, local), machine.new_leader_log_start(found, local)
    if await fingerprints.spans_matching_log(context, found, local) is None:
        agreed, log_start = local.local_start, max(local.log_start, min(log_start, local.local_start))
    spans = await remote.unpack_pages_at(found.spans, agreed)
    kept = [span for span in spans if span.end <= agreed]
    return await trim_manifest(remote, replace(found, spans=kept), log_start), spans[len(kept) :]


async def trim_manifest(remote: RemoteLog, manifest: Manifest, log_start: int) -> Manifest:
    """The manifest with this log start, and without the segments below it."""
    spans = [span for span in await remote.unpack_pages_at(manifest.spans, log_start) if span.end > log_start]
    return replace(manifest, log_start=log_start, highest_start=max(manifest.highest_start, log_start), spans=spans)


async def _restore_set_aside_spans(
    context: Context, uploader: Uploader, manifest: Manifest, found: Manifest, local: LocalTier
) -> Manifest:
    """Take back the next records that the log no longer has on disk. This claim or an earlier one has cut them off."""
    start, histories = manifest.remote_end_offset, [found]
    for aside in reversed(found.set_aside):
        if aside.start <= start < aside.end:
            with contextlib.suppress(MissingObjectError):
                histories.append(await uploader.remote.read_set_aside_manifest(aside))
    for history in histories:
        segment, agreed = (
            await uploader.remote.find_segment(history.spans, start),
            machine.common_history_end(history, local),
        )
        if segment is not None and segment.start <= start and agreed >= min(segment.end, local.local_start):
            same = agreed >= segment.end and await fingerprints.spans_matching_log(context, history, local) is not None
            end = segment.end if same else min(segment.end, local.local_start)
            if (start, end) != (segment.start, segment.end):
                segment = await uploader.copy_segment_range(segment, start, end)
            return replace(manifest, spans=await uploader.pack_spans_into_pages([*manifest.spans, segment]))
    if start < found.highest_start:
        # An earlier leader has deleted these records on purpose, and this log has not heard of it.
        return replace(manifest, spans=[], log_start=min(found.highest_start, local.local_start))
    raise MissingObjectError(
        f"offsets {start} to {local.local_start - 1} are no longer on disk, and {uploader.remote.store.url} has no "
        f"record of them in {uploader.remote.prefix}{names.MANIFEST}. Check tiering.url. Restore the newest "
        "version of that object, or run `logeion tiering rebuild`. "
        f"To give these records up for good, delete those before offset {local.local_start}"
    )


async def _write_set_aside_manifest(uploader: Uploader, found: Manifest, cut: list[Span]) -> SetAside:
    start, end = cut[0].start, cut[-1].end
    rest = replace(found, spans=cut, log_start=max(found.log_start, start), set_aside=[])
    ref = await uploader.put_and_verify(
        f"{uploader.new_object_stem(start, end)}{names.ASIDE}", objects.encode_object(rest)
    )
    return SetAside(start, end, rest.size, found.generation_and_epoch, ref)
