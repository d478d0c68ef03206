"""The work for a leader: claim, total retention, uploads and sweeps.

One task does all of it, but for sending a segment's objects, which may take hours. Each kind of work has its own
back-off, so one that keeps failing does not stop the others.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import lru_cache, partial

from msgspec.structs import replace

from logeion.log.config import LogConfig
from logeion.log.formats import names
from logeion.tiering.manifest import TieredPartition
from logeion.tiering.names import Stem
from logeion.tiering.objects import DamagedObjectError
from logeion.tiering.stores import ConflictError, MissingObjectError, StoreError
from logeion.wire.errors import StorageError

from ..lanes.lane import Lane
from ..messages import ClosedSegment, LocalTier, ReadFailed, TierStatus
from . import histories, machine, sweeps
from .claim import Claim, read_claim
from .context import Context
from .machine import Retry
from .role import Role
from .sweeps import Sweep
from .uploads import ATTEMPTS, Upload, Uploader

UPLOAD = "upload a segment"


@lru_cache(maxsize=256)
def _parse_log_config(settings: tuple[tuple[str, str], ...]) -> LogConfig:
    return LogConfig.from_topic(dict(settings))


class Leader(Role):
    """``claim`` stays when it is no longer held: its manifest still serves reads and retention."""

    def __init__(self, context: Context, lane: Lane, local: LocalTier) -> None:
        super().__init__(context, lane, local)
        self.claim: Claim | None = None
        # Whether the store has lost what ``claim`` says. The local segments may be the last copy then.
        self._lost = False
        self._retries: defaultdict[str, Retry] = defaultdict(Retry)
        self._waits_since = now = context.loop.time()
        # The log start that total retention asks for, and when it asks for the next.
        self._retained, self._expires_at = 0, math.inf
        # The retention.ms and retention.bytes that ask for it.
        self._retained_by = (-1, -1)
        self._sweep: Sweep | None = None
        # The log start when the last sweep began.
        self._swept_start = 0
        # The first sweeps of a node's leaders are spread out.
        self._sweep_at = now + machine.GRACE_S * context.system.chance.random()
        self._release_at = now
        self._uploader: Uploader | None = None
        # The segment that is not yet in the manifest, and the task that sends it.
        self._pending: Upload | None = None
        self._sending: asyncio.Task[None] | None = None
        # While the store takes no manifest: a log start and since when it holds, and the last one that has made room.
        self._start_since, self._freed = (0, now), 0

    def on_replica_report(self, local: LocalTier) -> None:
        if not self.local.lag_segments:
            self._waits_since = self.loop.time()
        super().on_replica_report(local)

    def status(self) -> TierStatus:
        local, manifest = self.local, self.claim.manifest if self.claim else None
        retries = [*([self._pending.retry] if self._pending else []), *self._retries.values()]
        return TierStatus(
            topic_id=local.topic_id,
            partition=local.partition,
            log_start=local.log_start,
            local_start=local.local_start,
            local_bytes=local.size,
            remote_end=manifest.remote_end_offset if manifest else -1,
            remote_bytes=manifest.size if manifest else 0,
            lag_segments=local.lag_segments,
            lag_bytes=local.lag_bytes,
            waiting_ms=int((self.loop.time() - self._waits_since) * 1000) if local.lag_segments else 0,
            error=next((retry.error for retry in retries if retry.error), ""),
            set_aside=[manifest.source.key_prefix + aside.ref.name for aside in manifest.set_aside] if manifest else [],
        )

    async def run_due_work(self, source: TieredPartition) -> float:
        began = self.loop.time()
        await self._run_job_with_backoff("claim the manifest", source, partial(self._acquire_claim, source))
        if (claim := self.claim) is not None:
            await self._run_job_with_backoff("apply the retention", source, partial(self._apply_total_retention, claim))
            for doing, job in (
                ("update the manifest", partial(self._update_manifest, claim, source)),
                (UPLOAD, partial(self._upload_next_segment, claim)),
                ("delete old objects", partial(self._sweep_unreferenced_objects, claim)),
            ):
                if claim.held:
                    await self._run_job_with_backoff(doing, source, job)
            if not self._lost:
                await self._run_job_with_backoff(
                    "check the set-aside segments", source, partial(self._release_set_aside_segments, claim)
                )
                await self._run_job_with_backoff(
                    "make room in the store", source, partial(self._free_store_space, claim)
                )
        times = (self._expires_at, self._sweep_at, *(retry.at for retry in self._retries.values()))
        return min(at for at in (*times, began + machine.IDLE_S) if at > began)

    async def _run_job_with_backoff(
        self, doing: str, source: TieredPartition, job: Callable[[], Awaitable[None]]
    ) -> None:
        retry, now = self._retries[doing], self.loop.time()
        if now < retry.at:
            return
        with self.context.record_failures(retry, f"{doing} of {source.topic}-{source.partition}"):
            await job()
            retry.reset()
        if retry.error:
            self._sweep_at = min(self._sweep_at, now + machine.GRACE_S)
        if self.claim is not None:
            manifest = self.claim.manifest
            doubtful = self._lost or not self.context.proof.passed
            remote_end = (
                min(manifest.remote_end_offset, self.local.local_start) if doubtful else manifest.remote_end_offset
            )
            if self._retained > manifest.log_start:
                self.notify_replica(manifest, self._retained, remote_end, self._retained_by)
            else:
                self.notify_replica(manifest, manifest.log_start, remote_end)

    def _current_log_config(self, claim: Claim) -> LogConfig:
        """The topic's present settings. Once its tier id has ended, they ask for nothing."""
        image = self.context.cluster.image
        if image.tier_id(self.local.topic_id) != self.local.tier_id:
            return LogConfig(delete=False, remote_log_copy_disable=True)
        return _parse_log_config(tuple(image.effective_topic_configs(claim.manifest.source.topic).items()))

    async def _acquire_claim(self, source: TieredPartition) -> None:
        claim, local = self.claim, self.local
        if (
            claim is None
            or not claim.held
            or max(claim.manifest.remote_end_offset, local.log_start) < local.local_start
        ):
            uploader = self._uploader = self._uploader or Uploader(
                self.context, self.context.remote_log(source.key_prefix), local
            )
            async with self.context.requests:
                try:
                    claim = await read_claim(self.context, uploader, source, self.local)
                    if claim.manifest.remote_end_offset >= self.local.local_start:
                        self._set_claim(claim)
                        self._lost = False
                    elif self.claim is None and claim.stored.spans:
                        self._set_claim(claim)
                    await claim.acquire(source, self.local)
                except MissingObjectError, DamagedObjectError:
                    self._lost = True
                    raise
            self._set_claim(claim)
            self._lost = False

    def _set_claim(self, claim: Claim) -> None:
        """Serve reads and retention from this manifest."""
        self.claim = claim

    async def _apply_total_retention(self, claim: Claim) -> None:
        spans, self._expires_at, confirmed = claim.manifest.spans, math.inf, False
        while True:
            config, now_ms = self._current_log_config(claim), self.context.system.unskewed_now_ms()
            dropped = machine.count_expired_spans(spans, self.local, config, now_ms)
            if dropped and not confirmed and spans[dropped - 1].end > self.local.log_start:
                await self._confirm_settings_are_current()
                confirmed = True
                continue
            if dropped:
                self._retained, spans = spans[dropped - 1].end, spans[dropped:]
                self._retained_by = (config.chosen_retention_ms(), config.retention_bytes)
            if not spans or not spans[0].level:
                break
            async with self.context.requests:
                spans = [*await claim.remote.read_manifest_page(spans[0]), *spans[1:]]
        if spans and config.delete and config.chosen_retention_ms() >= 0:
            left_ms = spans[0].youngest_ms + config.retention_ms + 1 - now_ms
            self._expires_at = self.loop.time() + left_ms / 1000

    async def _confirm_settings_are_current(self) -> None:
        """A node that is cut off may have missed a longer retention."""
        if not await self.context.cluster.confirmation.wait_for_confirmation(machine.CONFIRM_S, began=self.loop.time()):
            raise StoreError("the metadata quorum does not confirm the topic's settings")

    async def _update_manifest(self, claim: Claim, source: TieredPartition) -> None:
        local, manifest = self.local, claim.manifest
        if local.log_start > manifest.log_start or source != manifest.source:
            async with self.context.requests:
                manifest = await histories.trim_manifest(
                    claim.remote, manifest, max(local.log_start, manifest.log_start)
                )
                await claim.write_manifest(replace(manifest, source=source), local)

    async def _upload_next_segment(self, claim: Claim) -> None:
        local, manifest, upload = self.local, claim.manifest, self._pending
        segment = machine.next_segment_to_upload(manifest, local, self._current_log_config(claim))
        if segment is None or upload is None or upload.stem[:2] != (manifest.remote_end_offset, segment.end):
            self._cancel_upload()
            if segment is None:
                return
            upload = self._pending = Upload(
                claim.uploader.new_object_stem(manifest.remote_end_offset, segment.end), self._check_upload_allowed
            )
        if upload.span is None:
            if (self._sending is None or self._sending.done()) and self.loop.time() >= upload.retry.at:
                self._sending = self.spawn(self._upload_segment(claim, upload, segment))
            return
        span, has_waited, upload.has_waited = upload.span, upload.has_waited, True
        if has_waited:
            await claim.uploader.check_objects_exist(upload)
        await claim.write_manifest(
            replace(manifest, spans=await claim.uploader.pack_spans_into_pages([*manifest.spans, span])),
            local,
            ATTEMPTS,
        )
        self._pending, self._waits_since = None, self.loop.time()
        self.wake()

    async def _upload_segment(self, claim: Claim, upload: Upload, segment: ClosedSegment) -> None:
        local, source, retry = self.local, claim.manifest.source, upload.retry
        with self.context.record_failures(retry, f"{UPLOAD} of {source.topic}-{source.partition}"):
            try:
                await claim.uploader.upload_segment(upload, segment, local.epochs)
            except StorageError as error:
                # Node scrubs the segment and repairs it. The search for a marker may have failed in a later one.
                file = names.parse_segment_name(error.path.name)
                offset = segment.base if file is None else file.base
                self.context.tell_node(ReadFailed(topic_id=local.topic_id, partition=local.partition, offset=offset))
                raise
            retry.reset()
        upload.has_waited |= upload.span is None or not claim.held
        if upload.has_waited:
            self._sweep_at = min(self._sweep_at, self.loop.time() + machine.GRACE_S)
        if upload.span is None:
            await asyncio.sleep(retry.at - self.loop.time())
            retry.at = 0.0
        self.loop.call_soon(self.wake)

    async def _check_upload_allowed(self) -> None:
        """Nobody would delete what is uploaded after the topic's removal."""
        claim = self.claim
        assert claim is not None
        try:
            found, _ = await claim.remote.read_manifest()
            if found.removed or found.generation_and_epoch != claim.uploader.writer:
                raise ConflictError(f"the manifest in {claim.remote.prefix} has changed")
        except ConflictError, MissingObjectError, DamagedObjectError:
            claim.held = False
            self._cancel_upload()
            self.wake()
            raise

    def _cancel_upload(self) -> None:
        """A sweep deletes what it has sent."""
        if self._sending is not None:
            self._sending.cancel()
        if self._pending is not None:
            self._sweep_at = min(self._sweep_at, self.loop.time() + machine.GRACE_S)
        self._pending = self._sending = None

    @property
    def _pending_upload_stem(self) -> Stem | None:
        return None if self._pending is None else self._pending.stem

    async def _free_store_space(self, claim: Claim) -> None:
        """A full store takes no manifest before something is deleted. Each failed claim leads here."""
        (log_start, since), now = self._start_since, self.loop.time()
        if claim.held or self.local.log_start <= self._freed:
            return
        if log_start <= self._freed:
            self._start_since = self.local.log_start, now
        elif now >= since + machine.SETTLE_S:
            # The followers of a node that is cut off have not heard of the log start.
            await self._confirm_settings_are_current()
            async with self.context.requests:
                await sweeps.delete_chunks_below(claim, log_start)
            self._freed = log_start

    async def _release_set_aside_segments(self, claim: Claim) -> None:
        """Delete the segments of the set-aside manifests that an operator has deleted, and then forget those."""
        now, manifest, kept = self.loop.time(), claim.manifest, []
        if not manifest.set_aside or now < self._release_at:
            return
        async with self.context.requests:
            for aside in manifest.set_aside:
                with contextlib.suppress(MissingObjectError):
                    await claim.remote.read_verified_object(aside.ref)
                    kept.append(aside)
            for aside in manifest.set_aside:
                if aside not in kept:
                    await sweeps.delete_set_aside_objects(claim, aside, kept, self._pending_upload_stem)
            if claim.held and kept != manifest.set_aside:
                await claim.write_manifest(replace(manifest, set_aside=kept), self.local)
                self._sweep_at = now
        self._release_at = now + machine.IDLE_S

    async def _sweep_unreferenced_objects(self, claim: Claim) -> None:
        now, log_start = self.loop.time(), claim.manifest.log_start
        if self._sweep is None:
            whole = now >= self._sweep_at
            if not whole and log_start <= self._swept_start:
                return
            self._sweep, self._swept_start = Sweep(whole=whole), log_start
            if whole:
                self._sweep_at = now + machine.SWEEP_S
        async with self.context.requests:
            over = await self._sweep.sweep_next_page(
                claim, self.context.system.unskewed_now_ms(), self._pending_upload_stem
            )
        if self._sweep.found_young:
            self._sweep_at = min(self._sweep_at, now + machine.GRACE_S)
        if over:
            self._sweep = None
        self.wake()
