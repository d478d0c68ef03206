"""Deletes the objects that a held manifest does not name. They are found by listing, so no crash loses track of one."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from logeion.tiering import names, stores
from logeion.tiering.manifest import SetAside
from logeion.tiering.names import Stem
from logeion.tiering.stores import ConflictError

from . import machine
from .claim import Claim


class Sweep:
    """One pass over a partition's objects: over all of them, or over those below the log start."""

    def __init__(self, *, whole: bool) -> None:
        self.whole = whole
        # Whether an object was left only because of the grace period.
        self.found_young: bool = False
        self._after = ""

    async def sweep_next_page(self, claim: Claim, now_ms: int, uploading: Stem | None) -> bool:
        """Deal with one page of the listing; returns whether the pass is over. Raises ``StoreError``."""
        remote, manifest = claim.remote, claim.manifest
        page = await remote.store.list(remote.prefix, after=self._after, limit=stores.PAGE_MAX)
        keys, over = [], len(page) < stores.PAGE_MAX
        for key, _, modified_ms in page:
            stem = names.parse_stem(key.removeprefix(remote.prefix))
            if stem is None or stem == uploading:
                continue
            over |= not self.whole and stem.start >= manifest.log_start
            if not machine.may_delete_orphan_object(manifest, stem):
                continue
            if stem.end <= manifest.log_start:
                keys.append(key)
            elif self.whole and not await remote.spans_contain_stem(manifest.spans, stem):
                if now_ms - modified_ms >= machine.GRACE_S * 1000:
                    keys.append(key)
                else:
                    self.found_young = True
        if self.whole:
            # A manifest that was built again may name other objects. This also finds a lost one within a day.
            await claim.verify_still_held()
        if keys:
            await remote.store.delete(keys)
        if page:
            self._after = page[-1].key
        return over


async def delete_chunks_below(claim: Claim, log_start: int) -> None:
    """Delete the chunks below the log start, although the store takes no manifest that says so.

    Indexes and pages stay, so that the stored manifest can still be trimmed.
    """
    stored, end = claim.stored, min(log_start, claim.cut_from)

    async def should_delete(name: str, stem: Stem) -> bool:
        return (
            name.endswith(names.CHUNK)
            and stem.end <= end
            and not any(aside.may_contain_objects_of(stem) for aside in stored.set_aside)
        )

    await _delete_matching_objects(claim, "", end, should_delete)


async def delete_set_aside_objects(claim: Claim, aside: SetAside, kept: list[SetAside], uploading: Stem | None) -> None:
    """Delete the objects that only this set-aside manifest has kept, of any generation."""

    async def should_delete(name: str, stem: Stem) -> bool:
        if (
            stem == uploading
            or not aside.may_contain_objects_of(stem)
            or any(other.may_contain_objects_of(stem) for other in kept)
        ):
            return False
        return not await claim.remote.spans_contain_stem(claim.stored.spans, stem)

    await _delete_matching_objects(claim, f"{claim.remote.prefix}{aside.start:020d}", aside.end, should_delete)


async def _delete_matching_objects(
    claim: Claim, after: str, end: int, goes: Callable[[str, Stem], Awaitable[bool]]
) -> None:
    """Delete the chosen objects that begin below ``end``."""
    store, prefix = claim.remote.store, claim.remote.prefix
    while after < f"{prefix}{end:020d}" and (page := await store.list(prefix, after=after, limit=stores.PAGE_MAX)):
        keys = []
        for key, _, _ in page:
            stem = names.parse_stem(name := key.removeprefix(prefix))
            if (
                stem is not None
                and stem.generation_and_epoch <= claim.stored.generation_and_epoch
                and await goes(name, stem)
            ):
                keys.append(key)
        if keys:
            # No write has fenced other leaders, and a newer one may need these objects.
            if (await claim.remote.read_manifest())[0] != claim.stored:
                raise ConflictError(f"{prefix}{names.MANIFEST} has changed")
            await store.delete(keys)
        if len(page) < stores.PAGE_MAX:
            break
        after = page[-1].key
