"""A simulated object store. A request travels, takes effect in one step, and its answer travels back.

So a write outlives its sender, and may take effect long after it has failed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from logeion.tiering.stores import (
    OBJECT_BYTES_MAX,
    PAGE_MAX,
    ConflictError,
    Listed,
    MissingObjectError,
    Stored,
    StoreError,
    validate_object_key,
)

if TYPE_CHECKING:
    from tests.sim.world.engine import Engine
    from tests.sim.world.virtual_loop import AsyncProcess

# What can happen to one request.
REFUSED, SLOW, ANSWER_LOST, LATE = "store refuses", "store is slow", "store's answer is lost", "late write"
REPEATED, DAMAGED = "repeated write", "store damages"
FULL, THROTTLED = "store is full", "store is throttled"
READ_FAULTS = (REFUSED, SLOW, DAMAGED)
WRITE_FAULTS = (*READ_FAULTS, ANSWER_LOST, LATE, REPEATED)


class Watcher(Protocol):
    def writing(self, key: str, data: bytes) -> None: ...

    def deleting(self, key: str) -> None: ...


class Bucket:
    """``fate`` gets a request's process, verb and key, and returns its fault or ""."""

    def __init__(self, engine: Engine, watcher: Watcher) -> None:
        self.engine = engine
        self.objects: dict[str, bytes] = {}
        self.fate: Callable[[AsyncProcess, str, str], str] = lambda *_: ""
        self.damages: Sequence[str] = ("cut", "offset", "epoch", "anywhere")
        # The shortest and the longest delay of a late write, and when the last one arrives.
        self.late_s = (0.05, 1.2)
        self.busy_until = 0.0
        # Until then it takes no write, because it is full. It still reads, lists and deletes.
        self.full_until = 0.0
        # The bytes after which it refuses writes, and the seconds for which it does.
        self.throttle: tuple[int, float] | None = None
        self._taken, self._throttled_until = 0, 0.0
        self._watcher = watcher
        self._modified_ms: dict[str, int] = {}

    def get(self, key: str) -> Stored:
        if key not in self.objects:
            raise MissingObjectError(f"there is no object {key}")
        return Stored(self.objects[key], hashlib.sha256(self.objects[key]).hexdigest())

    def refuses(self, size: int) -> str:
        """Why it does not take a write of ``size`` bytes now; "" if it does."""
        now = self.engine.time
        if now < self.full_until:
            return FULL
        if self.throttle is not None:
            if now < self._throttled_until:
                return THROTTLED
            self._taken += size
            if self._taken >= self.throttle[0]:
                self._taken, self._throttled_until = 0, now + self.throttle[1]
        return ""

    def put(self, key: str, data: bytes) -> None:
        self._watcher.writing(key, data)
        self.objects[key], self._modified_ms[key] = data, 1_700_000_000_000 + int(self.engine.time * 1000)

    def put_if(self, key: str, data: bytes, version: str | None) -> str:
        if version != (self.get(key).version if key in self.objects else None):
            raise ConflictError(f"{key} has another version")
        self.put(key, data)
        return self.get(key).version

    def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            if key in self.objects:
                self._watcher.deleting(key)
                del self.objects[key]

    def list(self, prefix: str, after: str, limit: int) -> Sequence[Listed]:
        keys = sorted(key for key in self.objects if key.startswith(prefix) and key > after)
        return [Listed(key, len(self.objects[key]), self._modified_ms[key]) for key in keys[:limit]]


class SimStore:
    """One process's ``ObjectStore``."""

    url = "s3://simulated"

    def __init__(self, bucket: Bucket, process: AsyncProcess) -> None:
        self._bucket, self._process, self._chance = bucket, process, bucket.engine.random

    async def get(self, key: str, *, bytes_max: int = OBJECT_BYTES_MAX) -> Stored:
        fate = self._fate("get", validate_object_key(key))
        data, version = await self._request(fate, partial(self._bucket.get, key))
        if len(data) > bytes_max:
            raise StoreError(f"{key} has more than {bytes_max} bytes")
        return Stored(self._damaged(data) if fate == DAMAGED and data else data, version)

    async def put(self, key: str, data: bytes) -> None:
        fate = self._bucket.refuses(len(data)) or self._fate("put", validate_object_key(key))
        data = self._damaged(data) if fate == DAMAGED else bytes(data)
        await self._request(fate, partial(self._bucket.put, key, data))

    async def put_if_version(self, key: str, data: bytes, version: str | None) -> str:
        work = partial(self._bucket.put_if, validate_object_key(key), data, version)
        return str(await self._request(self._bucket.refuses(len(data)) or self._fate("put_if", key), work))

    async def delete(self, keys: Sequence[str]) -> None:
        assert len(keys) <= PAGE_MAX
        fate, keys = self._fate("delete", keys[0] if keys else ""), list(map(validate_object_key, keys))
        if fate == ANSWER_LOST:
            keys = self._chance.sample(keys, self._chance.randint(0, len(keys)))
        await self._request(fate, partial(self._bucket.delete, keys))

    async def list(self, prefix: str, *, after: str = "", limit: int = PAGE_MAX) -> Sequence[Listed]:
        assert prefix[-1:] in ("", "/")
        return list(await self._request(self._fate("list", prefix), partial(self._bucket.list, prefix, after, limit)))

    def _fate(self, verb: str, key: str) -> str:
        return self._bucket.fate(self._process, verb, key) if self._process.alive else REFUSED

    def _damaged(self, data: bytes) -> bytes:
        """Cut short, or with a wrong byte. The CRC of a batch does not cover its offset and its epoch."""
        at, how = self._chance.randrange(len(data)), self._chance.choice(self._bucket.damages)
        if how == "cut":
            return data[:at]
        at = {"offset": 7, "epoch": 15}.get(how, at) % len(data)
        # A flipped bit would not do: the damage of a read could undo that of a write.
        return data[:at] + bytes([(data[at] + 1) % 256]) + data[at + 1 :]

    async def _request(self, fate: str, work: Callable[[], Any]) -> Any:
        bucket, process, answered = self._bucket, self._process, self._process.loop.create_future()
        there_s, back_s = (self._chance.uniform(0.0005, 0.3 if fate == SLOW else 0.003) for _ in range(2))

        def answer(result: object) -> None:
            if not answered.done():
                answered.set_result(result)

        def arrive() -> None:
            try:
                result = work()
                if fate == REPEATED:
                    result = work()
            except StoreError as error:
                result = error
            process.later(back_s, answer, StoreError(fate) if fate == ANSWER_LOST else result)

        is_refused = fate in (REFUSED, FULL, THROTTLED)
        if is_refused or fate == LATE:
            process.later(back_s, answer, StoreError(fate))
        if fate == LATE:
            there_s = self._chance.uniform(*bucket.late_s)
            bucket.busy_until = max(bucket.busy_until, bucket.engine.time + there_s)
        if not is_refused:
            bucket.engine.after(there_s, arrive)
        if isinstance(result := await answered, StoreError):
            raise result
        return result
