"""The part that the real stores share: their blocking calls run in threads, with a deadline."""

from __future__ import annotations

import asyncio
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from .stores import OBJECT_BYTES_MAX, PAGE_MAX, Listed, Stored, StoreError, validate_object_key

THREADS, BUSY_S = 32, 0.02


class ThreadedStore(ABC):
    """An ``ObjectStore``. A subclass raises ``StoreError`` with the bare cause; this class adds what and where."""

    def __init__(self, url: str, timeout_s: float) -> None:
        self.url = url
        self._timeout_s = timeout_s
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="store")
        self._idle = threading.Semaphore(THREADS)

    async def get(self, key: str, *, bytes_max: int = OBJECT_BYTES_MAX) -> Stored:
        return await self._run_in_thread("read", key, lambda: self._get(validate_object_key(key), bytes_max))

    async def put(self, key: str, data: bytes) -> None:
        await self._run_in_thread("write", key, lambda: self._put(validate_object_key(key), data))

    async def put_if_version(self, key: str, data: bytes, version: str | None) -> str:
        return await self._run_in_thread(
            "write", key, lambda: self._put_if_version(validate_object_key(key), data, version)
        )

    async def delete(self, keys: Sequence[str]) -> None:
        if checked := [validate_object_key(key) for key in keys]:
            await self._run_in_thread("delete", checked[0], lambda: self._delete(checked))

    async def list(self, prefix: str, *, after: str = "", limit: int = PAGE_MAX) -> Sequence[Listed]:
        folder = prefix and validate_object_key(prefix.removesuffix("/")) + "/"
        return await self._run_in_thread("list", folder, lambda: self._list(folder, after, limit))

    async def _run_in_thread[T](self, verb: str, key: str, call: Callable[[], T]) -> T:
        what = f"cannot {verb} {self.url}/{key[:1024]}"
        try:
            async with asyncio.timeout(self._timeout_s):
                # Calls wait here: in the queue of hung threads, they would keep their data beyond the deadline.
                while not self._idle.acquire(blocking=False):
                    await asyncio.sleep(BUSY_S)
                running = self._threads.submit(self._call_translating_errors, call)
                running.add_done_callback(lambda _: self._idle.release())
                return await asyncio.wrap_future(running)
        except TimeoutError:
            raise StoreError(f"{what}: no answer within {self._timeout_s:g} s") from None
        except StoreError as error:
            raise type(error)(f"{what}: {error}") from None

    @staticmethod
    def _check_size(size: int, bytes_max: int) -> None:
        if size > bytes_max:
            raise StoreError(f"the object has {size} bytes, but at most {bytes_max} are expected")

    @abstractmethod
    def _call_translating_errors[T](self, call: Callable[[], T]) -> T:
        """Make the call, and turn its errors into ``StoreError``."""

    @abstractmethod
    def _get(self, key: str, bytes_max: int) -> Stored: ...

    @abstractmethod
    def _put(self, key: str, data: bytes) -> None: ...

    @abstractmethod
    def _put_if_version(self, key: str, data: bytes, version: str | None) -> str: ...

    @abstractmethod
    def _delete(self, keys: Sequence[str]) -> None: ...

    @abstractmethod
    def _list(self, prefix: str, after: str, limit: int) -> Sequence[Listed]: ...
