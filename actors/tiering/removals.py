"""Deletes the objects of tier ids that have ended. One node does it; if two do, no harm is done."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from itertools import groupby

from msgspec.structs import replace

from logeion.tiering import names, objects, stores
from logeion.tiering.manifest import Manifest
from logeion.tiering.objects import DamagedObjectError
from logeion.tiering.stores import MissingObjectError, StoreError
from logeion.wire.errors import KafkaError

from ..component import Component
from ..lanes.lane import LaneError
from ..messages import FinishRemoval
from ..metadata.features import nodes_without_object_store
from ..metadata.tiers import TierEnded
from . import machine
from .context import Context
from .machine import Retry

log: logging.Logger = logging.getLogger(__name__)

REMOVALS_MAX = 4
FINISH_S = 5.0


class Removals(Component):
    """A task for each pending removal, on the first unfenced node that has a store."""

    def __init__(self, context: Context) -> None:
        super().__init__(context.loop)
        self._context = context
        self._running: dict[str, tuple[asyncio.Task[None], Retry]] = {}
        self._turns = asyncio.Semaphore(REMOVALS_MAX)

    def on_metadata_changed(self) -> None:
        """The metadata has changed."""
        cluster = self._context.cluster
        able = cluster.image.brokers.keys() - cluster.image.fenced - set(nodes_without_object_store(cluster.image))
        pending = cluster.image.tier_removals if min(able, default=None) == cluster.node else {}
        for tier_id in [tier_id for tier_id in self._running if tier_id not in pending]:
            self._running.pop(tier_id)[0].cancel()
        for tier_id, ended in pending.items():
            if tier_id not in self._running:
                retry = Retry()
                self._running[tier_id] = self.spawn(self._run_removal(ended, retry)), retry

    def current_errors(self) -> list[str]:
        return [retry.error for _, retry in self._running.values() if retry.error]

    async def _run_removal(self, ended: TierEnded, retry: Retry) -> None:
        """Ends by ``on_metadata_changed``, when the removal is no longer pending."""
        context, first = self._context, True
        prefix = names.tier_prefix(context.cluster.image.cluster_id, ended.name, ended.topic_id, ended.tier_id)
        log.info("removing remote records topic=%s prefix=%s", ended.name, prefix)
        while True:
            with context.record_failures(retry, f"remove the objects of {ended.name}"):
                async with self._turns:
                    found = await delete_tier_objects(context, prefix)
                retry.reset()
                if first and not found:
                    log.warning("found no objects to remove: check tiering.url url=%s/%s", context.store.url, prefix)
                # The first pass may run before the last requests of the leaders arrive.
                if not found and not first:
                    with contextlib.suppress(LaneError, KafkaError):
                        await context.cluster.call_controller(FinishRemoval(tier_id=ended.tier_id), FINISH_S)
                first = False
            await asyncio.sleep(retry.pause_s or machine.SETTLE_S)


async def delete_tier_objects(context: Context, prefix: str) -> bool:
    """Delete what Logeion has written below a tier id's prefix; returns whether there was any.

    Raises ``StoreError``.
    """
    after, found = "", False
    while page := await context.store.list(prefix, after=after, limit=stores.PAGE_MAX):
        for folder, listed in groupby(page, lambda listed: listed.key.rpartition("/")[0] + "/"):
            keys = [key for key, _, _ in listed if _is_own_object(key.removeprefix(folder), context.generation)]
            if keys and folder[len(prefix) : -1].isdigit():
                await _fence_manifest(context, folder)
                await context.store.delete(keys)
                found = True
        if len(page) < stores.PAGE_MAX:
            break
        after = page[-1].key
    return found


def _is_own_object(name: str, generation: int) -> bool:
    stem = names.parse_stem(name)
    return name == names.MANIFEST if stem is None else stem.generation <= generation


async def _fence_manifest(context: Context, prefix: str) -> None:
    """Empty a partition's manifest, so that no leader extends it and no restore reads half of it."""
    if (found := await _read_own_manifest(context, prefix)) is None or found[0].removed:
        return
    (manifest, version), key = found, prefix + names.MANIFEST
    empty = replace(manifest, revision=manifest.revision + 1, spans=[], set_aside=[], removed=True)
    try:
        await context.store.put_if_version(key, objects.encode_object(empty), version)
    except StoreError:
        # A full store takes no write. A missing manifest fences as well, but it cannot be deleted under a condition.
        if await _read_own_manifest(context, prefix) != found:
            raise
        await context.store.delete([key])


async def _read_own_manifest(context: Context, prefix: str) -> tuple[Manifest, str] | None:
    try:
        manifest, version = await context.remote_log(prefix).read_manifest()
    except MissingObjectError:
        return None
    except DamagedObjectError as error:
        # It may be that of a newer generation.
        raise StoreError(f"{error}, or delete it") from None
    if manifest.generation > context.generation:
        raise StoreError(f"generation {manifest.generation} of this cluster uses them: see `logeion recover rejoin`")
    return manifest, version
