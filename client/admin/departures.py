"""Repeats work when a broker leaves the cluster."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

from logeion.wire.errors import LogeionError

from .. import clock
from ..errors import ConnectError, ConnectionLostError
from ..net.cluster import PATIENCE_S, Cluster


async def retry_if_broker_leaves[T](cluster: Cluster, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """The result of ``work``, which must be safe to repeat.

    Metadata lists a dead broker until it is fenced. Work that chose this broker fails, or keeps retrying.
    So it begins again after a connection error and when a broker leaves, until the cluster's deadline has passed.
    """
    until = clock.now() + cluster.deadline_s
    while clock.now() < until:
        departure = asyncio.create_task(_wait_for_broker_to_leave(cluster, set(cluster.metadata.brokers)))
        attempt = asyncio.create_task(work())
        try:
            await asyncio.wait([attempt, departure], return_when=asyncio.FIRST_COMPLETED)
            if attempt.done():
                return attempt.result()
            departure.result()
        except ConnectError, ConnectionLostError:
            if clock.now() + PATIENCE_S >= until:
                raise
            await clock.wait_first_done([departure], PATIENCE_S)
        finally:
            attempt.cancel()
            departure.cancel()
            await asyncio.gather(attempt, departure, return_exceptions=True)
    return await work()


async def _wait_for_broker_to_leave(cluster: Cluster, brokers: set[int]) -> None:
    while brokers <= cluster.metadata.brokers.keys():
        await clock.sleep(PATIENCE_S / 2)
        with contextlib.suppress(LogeionError):
            await cluster.refresh(())
