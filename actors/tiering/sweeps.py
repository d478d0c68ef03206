"""Deletes the objects that a held manifest does not name. They are found by listing, so no crash loses track of one."""

from __future__ import annotations

from logeion.tiering import names, stores

from . import machine
from .claim import Claim


class Sweep:
    """One pass over a partition's objects: over all of them, or over those below the log start."""

    def __init__(self, *, whole: bool) -> None:
        self.whole = whole
        # Whether an object was left only because of the grace period.
        self.found_young: bool = False
        self._after = ""

    async def step(self, claim: Claim, now_ms: int) -> bool:
        """Deal with one page of the listing; returns whether the pass is over. Raises ``StoreError``."""
        remote, manifest = claim.remote, claim.manifest
        page = await remote.store.list(remote.prefix, after=self._after, limit=stores.PAGE_MAX)
        keys, over = [], len(page) < stores.PAGE_MAX
        for key, _, modified_ms in page:
            stem = names.parse(key.removeprefix(remote.prefix))
            if stem is None:
                continue
            over |= not self.whole and stem.start >= manifest.log_start
            if not machine.may_delete(manifest, stem):
                continue
            if stem.end <= manifest.log_start:
                keys.append(key)
            elif self.whole and not await remote.has(manifest.spans, stem):
                if now_ms - modified_ms >= machine.GRACE_S * 1000:
                    keys.append(key)
                else:
                    self.found_young = True
        if keys:
            await remote.store.delete(keys)
        if page:
            self._after = page[-1].key
        return over
