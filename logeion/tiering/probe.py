"""Tries on one small object whether a store does all that tiered storage needs."""

from __future__ import annotations

import contextlib
import uuid

from .stores import ConflictError, MissingObjectError, ObjectStore, StoreError

PROBES = "logeion-check/"


async def probe(store: ObjectStore) -> None:
    """Raises ``StoreError``. The object is deleted again."""
    folder = f"{PROBES}{uuid.uuid4().hex}/"
    key = folder + "probe"
    first = await store.put_if(key, b"first", None)
    try:
        second = await store.put_if(key, b"second", first)
        for stale in (None, first):
            with contextlib.suppress(ConflictError):
                await store.put_if(key, b"stale", stale)
                raise StoreError(
                    f"{store.url} ignores If-Match or If-None-Match, so an old leader could overwrite a manifest; "
                    "use a store with conditional writes"
                )
        try:
            listed = [found.key for found in await store.list(folder)]
        except MissingObjectError as error:
            raise StoreError(f"{error}; leave the bucket's name out of tiering.endpoint") from None
        if await store.get(key) != (b"second", second) or listed != [key]:
            raise StoreError(f"{store.url} does not show what was just written; use a strongly consistent store")
    except StoreError:
        with contextlib.suppress(StoreError):
            await store.delete([key])
        raise
    await store.delete([key])
