"""Tries on one small object whether a store does all that tiered storage needs."""

from __future__ import annotations

import contextlib
import uuid

from .stores import ConflictError, MissingObjectError, ObjectStore, StoreError

PROBES = "logeion-check/"
# No object has this version.
NO_VERSION = f'"{"0" * 32}"'


async def probe(store: ObjectStore) -> None:
    """Raises ``StoreError``. The object is deleted again."""
    folder = f"{PROBES}{uuid.uuid4().hex}/"
    key = folder + "probe"
    first = await store.put_if_version(key, b"first", None)
    try:
        second = await store.put_if_version(key, b"second", first)
        for stale in (None, first):
            await expect_write_conflict(store, key, stale)
        try:
            listed = [found.key for found in await store.list(folder)]
        except MissingObjectError as error:
            raise StoreError(f"{error}; leave the bucket's name out of tiering.endpoint") from None
        if await store.get(key) != (b"second", second) or listed != [key]:
            raise StoreError(f"{store.url} does not show what was just written; use a strongly consistent store")
        await _check_object_is_missing(store, folder + "absent")
    except StoreError:
        with contextlib.suppress(StoreError):
            await store.delete([key])
        raise
    await store.delete([key])


class UnconditionalError(StoreError):
    """The store has taken a write whose condition does not hold."""


async def expect_write_conflict(store: ObjectStore, key: str, version: str | None) -> None:
    """Try a write whose condition does not hold. Raises ``StoreError`` unless the store refuses it for that reason."""
    with contextlib.suppress(ConflictError):
        await store.put_if_version(key, b"stale", version)
        raise UnconditionalError(
            f"{store.url} ignores If-Match or If-None-Match, so an old leader could overwrite a manifest; "
            "use a store with conditional writes"
        )


async def _check_object_is_missing(store: ObjectStore, key: str) -> None:
    """A partition begins only when the store says that it has no manifest."""
    try:
        await store.get(key)
    except MissingObjectError:
        return
    except StoreError as error:
        raise StoreError(f"{error}. The store must answer NoSuchKey for an object that does not exist") from None
    raise StoreError(f"{store.url} returns an object that was never written; check tiering.endpoint")
