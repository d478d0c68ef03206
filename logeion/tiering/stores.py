"""What tiered storage needs from an object store.

StoreError               the request failed. After a write, its outcome is unknown: it may even take effect later
├── MissingObjectError   the store answered, and has no such object
└── ConflictError        a conditional write found another version

No message has a secret in it. Each call has a deadline.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple, Protocol

from logeion.wire.errors import LogeionError

PAGE_MAX = 1000
OBJECT_BYTES_MAX = 2**30
_PART = re.compile(r"(?!\.\.?\Z)[A-Za-z0-9._=-]{1,255}")


class StoreError(LogeionError):
    """A request to the object store failed."""


class MissingObjectError(StoreError):
    """The object does not exist. A missing bucket or root directory is a plain ``StoreError``."""


class ConflictError(StoreError):
    """The object has another version. That may be the caller's own, from an attempt whose answer was lost."""


class Stored(NamedTuple):
    """An object's content, and its version tag. Equal contents may have equal tags."""

    data: bytes | memoryview
    version: str


class Listed(NamedTuple):
    """An object in a listing. The time is by the store's clock."""

    key: str
    size: int
    modified_ms: int


class ObjectStore(Protocol):
    """Objects by key. A write is atomic, and durable once it returns. All methods raise ``StoreError``."""

    @property
    def url(self) -> str:
        """The store's name, for messages."""

    async def get(self, key: str, *, bytes_max: int = OBJECT_BYTES_MAX) -> Stored:
        """The whole object; a larger one than ``bytes_max`` is an error. Raises ``MissingObjectError``."""

    async def put(self, key: str, data: bytes) -> None:
        """Write an object."""

    async def put_if_version(self, key: str, data: bytes, version: str | None) -> str:
        """Write an object if it has this version, or with None if it does not exist.

        Returns the new version. Raises ``ConflictError``. The object must not be empty. On MinIO, a write succeeds
        if the object is deleted while the write is under way.
        """

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete those of the objects that exist, in any order. Pass at most ``PAGE_MAX`` keys."""

    async def list(self, prefix: str, *, after: str = "", limit: int = PAGE_MAX) -> Sequence[Listed]:
        """The first objects below ``prefix`` whose keys are greater than ``after``, in the order of their keys.

        ``prefix`` is empty or ends with a slash. A page of fewer than ``limit`` objects is the last. Do not
        wait for an empty one: a folder's object is listed without its slash, and so comes again after its own key.
        """


async def iter_objects(store: ObjectStore, prefix: str) -> AsyncIterator[Listed]:
    """All objects below ``prefix``, in the order of their keys."""
    after = ""
    while True:
        page = await store.list(prefix, after=after)
        for listed in page:
            yield listed
        if len(page) < PAGE_MAX:
            return
        after = page[-1].key


def validate_object_key(key: str) -> str:
    """The key, if all stores take it as it is. Keys from a damaged manifest must not lead out of the store."""
    if not all(_PART.fullmatch(part) for part in key.split("/")):
        raise StoreError(f"{key[:300]!r} is not a valid name of an object")
    return key
