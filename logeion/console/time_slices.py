"""How requests share Node's event loop: all of them together do one small piece of work in each turn of the loop."""

from __future__ import annotations

import asyncio
import functools
import math
from collections.abc import Awaitable, Callable, Iterable

# The rows that are made in one turn.
PIECE = 250
# A result is used again for REST times as long as it took, within these bounds.
REST, REST_MIN_S, REST_MAX_S = 4, 0.2, 2.0
# A caller waits this long for a new result, if the last one is younger than STALE_S.
PATIENCE_S, STALE_S = 0.2, 6.0


@functools.lru_cache(maxsize=1)
def _time_slice_lock(loop: asyncio.AbstractEventLoop) -> asyncio.Lock:
    return asyncio.Lock()


async def wait_for_time_slice() -> None:
    """Wait for a turn of the loop in which no other request works."""
    async with _time_slice_lock(asyncio.get_running_loop()):
        await asyncio.sleep(0)


async def map_in_time_slices[Item, Result](
    make: Callable[[Item], Result], items: Iterable[Item], piece: int = PIECE
) -> list[Result]:
    """``make`` of each item, piece by piece. The items are listed first, so their container may change meanwhile."""
    listed, results = list(items), list[Result]()
    for at in range(0, len(listed), piece):
        await wait_for_time_slice()
        results += map(make, listed[at : at + piece])
    return results


class Recent[Result]:
    """The recent result of a question to the cluster. Open consoles share one question, for at least ``kept_s``."""

    def __init__(self, ask: Callable[[], Awaitable[Result]], kept_s: float = 0.0) -> None:
        self._ask, self._kept_s = ask, kept_s
        self._asking: asyncio.Task[Result] | None = None
        self._last: Result | None = None
        self._good_until = -math.inf
        self._expiry: asyncio.TimerHandle | None = None

    async def get_or_refresh(self) -> Result:
        """A new result; the last one if that is recent, or if a silent node delays the new one."""
        loop, last = asyncio.get_running_loop(), self._last
        if last is not None and loop.time() < self._good_until:
            return last
        if self._asking is None or self._asking.done():
            self._asking = loop.create_task(self._refresh(loop))
            self._asking.add_done_callback(retrieve_exception)
        asking = self._asking
        await asyncio.wait([asking], timeout=None if last is None else PATIENCE_S)
        return asking.result() if last is None or asking.done() else last

    async def _refresh(self, loop: asyncio.AbstractEventLoop) -> Result:
        began = loop.time()
        result = self._last = await self._ask()
        rest_s = min(max(REST * (loop.time() - began), REST_MIN_S), REST_MAX_S)
        self._good_until = loop.time() + max(rest_s, self._kept_s)
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = loop.call_later(STALE_S, self._clear_cached_result)
        return result

    def _clear_cached_result(self) -> None:
        self._last = None


def retrieve_exception[Result](task: asyncio.Task[Result]) -> None:
    """Take the error of a shared task, whose callers may all have left. An error that is never taken would end Node."""
    if not task.cancelled():
        task.exception()
