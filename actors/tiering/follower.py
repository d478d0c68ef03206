"""The work for a follower. It deletes only what its own node has seen in the manifest."""

from __future__ import annotations

import asyncio
import math

from msgspec.structs import replace

from logeion.tiering.manifest import Manifest, TieredPartition
from logeion.tiering.objects import DamagedObjectError
from logeion.tiering.stores import MissingObjectError, StoreError
from logeion.wire.errors import KafkaStorageError

from .. import messages as m
from ..lanes.lane import Lane
from . import fingerprints, machine
from .context import Context
from .machine import Retry
from .role import Role

PART_BYTES = 4 << 20


class Follower(Role):
    """Reads the manifest when local retention waits for an announced upload, and for the state at the remote end."""

    def __init__(self, context: Context, lane: Lane, local: m.LocalTier) -> None:
        super().__init__(context, lane, local)
        self._polls, self._finds = Retry(), Retry()
        self._finding: asyncio.Task[None] | None = None
        # The manifest that was read last. It counts while the store does not answer.
        self._seen: Manifest | None = None
        # Where its last span ends that has this log's records.
        self._agreed = 0

    @property
    def error(self) -> str:
        return self._finds.error or self._polls.error

    def on_replica_report(self, local: m.LocalTier) -> None:
        if local.end != self.local.end:
            self._finds.reset()
        if local.announced_end > self.local.announced_end and not self._polls.error:
            self._polls.reset()
        super().on_replica_report(local)

    async def run_due_work(self, source: TieredPartition) -> float:
        context, permitted = self.context, self.told.remote_end if self.told else -1
        wanted, announced = self.local.wanted_end, self.local.announced_end
        if wanted <= permitted or 0 <= announced <= max(permitted, self.local.local_start):
            self._polls.reset()
            return math.inf
        if context.loop.time() >= self._polls.at:
            with context.record_failures(self._polls, f"read the manifest of {source.topic}-{source.partition}"):
                await context.proof.require_conditional_writes()
                try:
                    await self._compare_with_local_log(await self._read_manifest(source))
                except MissingObjectError, DamagedObjectError:
                    self._seen = None
                    raise
                if self._agreed > permitted:
                    self._polls.reset()
                self._polls.back_off(context.loop.time(), longest_s=machine.POLL_MAX_S)
            if (seen := self._seen) is not None:
                # Later segments may be due only in days, and the store may lose them before.
                self.notify_replica(seen, seen.log_start, min(self._agreed, wanted))
        return self._polls.at

    async def _compare_with_local_log(self, manifest: Manifest) -> None:
        self._seen = None
        async with self.context.requests:
            spans = await fingerprints.spans_matching_log(self.context, manifest, self.local)
        if spans is None:
            raise StoreError("it has other records than this log, and the leader has not yet set them aside")
        self._seen, self._agreed = manifest, spans[-1].end if spans else self.local.local_start

    def on_find_remote_state(self, request: int, message: m.FindRemoteState) -> None:
        """Answer this request instead of an earlier one, which the follower has given up."""
        if self._finding is not None:
            self._finding.cancel()
        self._finding = self.spawn(self._reply_with_remote_state(request, message))

    async def _reply_with_remote_state(self, request: int, message: m.FindRemoteState) -> None:
        if (source := self.context.find_tiered_partition(self.local)) is not None:
            with self.context.record_failures(self._finds, f"start the follower of {source.topic}-{source.partition}"):
                self._send_state_in_parts(request, await self._read_remote_state(source, message))
                self._finds.reset()
                return
        reason = self._finds.error or "the metadata does not have the log's tier id"
        self.lane.reply(request, m.Refused(code=KafkaStorageError.code, reason=reason))

    def _send_state_in_parts(self, request: int, state: m.RemoteStateFound) -> None:
        """A snapshot may be larger than any message. All parts leave in one step, so no other answer gets between."""
        snapshot = state.snapshot
        last = max(len(snapshot) - 1, 0) // PART_BYTES * PART_BYTES
        for position in range(0, last, PART_BYTES):
            self.lane.tell(m.SnapshotPart(position=position, data=snapshot[position : position + PART_BYTES]))
        self.lane.reply(request, replace(state, snapshot=snapshot[last:], position=last))

    async def _read_remote_state(self, source: TieredPartition, message: m.FindRemoteState) -> m.RemoteStateFound:
        manifest = await self._read_manifest(source)
        if manifest.generation_and_epoch != (self.context.generation, message.epoch):
            raise StoreError(f"the manifest is that of leader epoch {manifest.epoch}, not of {message.epoch}")
        remote, end = self.context.remote_log(source.key_prefix), manifest.remote_end_offset
        async with self.context.requests:
            last = await remote.find_segment(manifest.spans, end - 1)
            if last is None or end < message.offset:
                raise StoreError(f"the manifest has no segment that reaches offset {message.offset}")
            index = await remote.read_index(last)
        return m.RemoteStateFound(
            log_start=manifest.log_start,
            remote_end=end,
            epochs=manifest.epochs,
            snapshot=index.snapshot,
            youngest_ms=manifest.retention_timestamp_ms,
        )

    async def _read_manifest(self, source: TieredPartition) -> Manifest:
        async with self.context.requests:
            manifest, _ = await self.context.remote_log(source.key_prefix).read_manifest()
        if manifest.removed:
            raise StoreError("the topic's objects are being removed")
        if manifest.generation > self.context.generation:
            raise StoreError(f"it belongs to generation {manifest.generation}: see `logeion recover rejoin`")
        return manifest
