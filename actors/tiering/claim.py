"""A leader's hold on its manifest. Each write is a compare-and-swap, so a newer claim fences it."""

from __future__ import annotations

import logging
import sys
from functools import partial

from msgspec.structs import replace

from logeion.tiering import names, objects
from logeion.tiering.manifest import Manifest, TieredPartition
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import ConflictError, MissingObjectError, StoreError

from ..messages import LocalTier
from . import histories, machine
from .context import Context
from .uploads import ATTEMPTS, Uploader, retry_write

log: logging.Logger = logging.getLogger(__name__)


class Claim:
    """``manifest`` has this leader's records. ``stored`` is the last one that the store is known to have had.

    They differ until the first write. A claim that is not ``held`` still serves reads, so reads need no write.
    A write that fails may still take effect. So the claim is no longer held then, and a new one must replace it.
    """

    def __init__(
        self, context: Context, uploader: Uploader, stored: Manifest, manifest: Manifest, version: str | None
    ) -> None:
        self.uploader = uploader
        self.remote: RemoteLog = uploader.remote
        self.stored: Manifest = stored
        self.manifest: Manifest = manifest
        self.held: bool = False
        # Where the stored segments begin that the first write will set aside.
        self.cut_from: int = sys.maxsize
        self._context = context
        self._version = version

    async def acquire(self, source: TieredPartition, local: LocalTier) -> None:
        """Write a manifest that fits the log. Raises ``StoreError`` and ``StorageError``."""
        context, found = self._context, self.stored
        await context.proof.require_conditional_writes()
        fitted = await histories.reconcile_manifest(context, self.uploader, found, local)
        # The next claim would write its objects again. A throttled store would then never take the manifest.
        has_objects = (fitted.spans, fitted.set_aside) != (self.manifest.spans, self.manifest.set_aside)
        await self.write_manifest(replace(fitted, source=source), local, ATTEMPTS if has_objects else 1)
        for aside in self.manifest.set_aside[len(found.set_aside) :]:
            log.error(
                "the leader's log differs from the store: remote offsets %d to %d are set aside partition=%s-%d "
                "object=%s",
                *(aside.start, aside.end - 1, source.topic, source.partition, source.key_prefix + aside.ref.name),
            )

    async def verify_still_held(self) -> None:
        """Raise ``StoreError`` unless the store still has this manifest."""
        self.held = False
        found, _ = await self.remote.read_manifest()
        if found != self.manifest:
            raise ConflictError(f"{self.remote.prefix}{names.MANIFEST} has changed")
        self.held = True

    async def write_manifest(self, manifest: Manifest, local: LocalTier, attempts: int = 1) -> None:
        """Replace the manifest. Raises ``StoreError``."""
        manifest = replace(
            manifest,
            generation=self._context.generation,
            epoch=local.epoch,
            revision=self.manifest.revision + 1,
            written_ms=self._context.system.unskewed_now_ms(),
            epochs=machine.merge_leader_epochs(manifest, local),
        )
        self.held = False
        key = self.remote.prefix + names.MANIFEST
        self._version = await retry_write(
            partial(self.remote.store.put_if_version, key, objects.encode_object(manifest), self._version), attempts
        )
        self.stored, self.manifest, self.held = manifest, manifest, True
        self.cut_from = sys.maxsize


async def read_claim(context: Context, uploader: Uploader, source: TieredPartition, local: LocalTier) -> Claim:
    """A claim that is not yet held. This writes nothing. Raises ``StoreError`` and ``StorageError``."""
    try:
        found, version = await uploader.remote.read_manifest()
    except MissingObjectError:
        found, version = None, None
    if found is not None and machine.is_fenced(found, uploader.writer):
        raise StoreError(
            f"leader epoch {found.epoch} of generation {found.generation} has claimed it, and this is leader epoch "
            f"{local.epoch} of generation {context.generation}. If this lasts, another copy of this cluster uses the "
            "store: stop one of them. If all disks were reset to an older state, run `logeion recover`"
        )
    if found is None or found.removed:
        # A node that is cut off must not bring back what a removal has deleted.
        if not await context.cluster.confirmation.catch_up_metadata() or context.find_tiered_partition(local) is None:
            raise StoreError("the metadata quorum does not confirm that the topic is tiered")
        found = Manifest(source=source, generation=context.generation, epoch=local.epoch)
    kept, cut = await histories.split_at_divergence(context, uploader.remote, found, local)
    claim = Claim(context, uploader, found, replace(kept, generation=context.generation, epoch=local.epoch), version)
    if cut:
        claim.cut_from = cut[0].start
    return claim
