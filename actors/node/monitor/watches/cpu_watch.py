"""Warns when a node of the plain build is short of CPU, in the log and in health."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from logeion import builds, host
from logeion.builds import support

from .cpu_shortage import PERIOD_S, CpuShortage

log: logging.Logger = logging.getLogger(__name__)


class CpuWatch:
    """``serving_pids`` gives the workers and Gateways, but none until the node is ready: a start is always busy."""

    def __init__(self, node: int, serving_pids: Callable[[], list[int]]) -> None:
        self.warnings: list[str] = []
        self._node, self._serving_pids = node, serving_pids

    async def watch(self, loop: asyncio.AbstractEventLoop) -> None:
        """Take samples until the node stops. A compiled node takes none."""
        build, shortage = builds.describe_build(), CpuShortage()
        while build.startswith("plain"):
            await asyncio.sleep(PERIOD_S)
            times = await asyncio.to_thread(_read_cpu_times, self._serving_pids())
            shortage.add_sample(loop.time(), times)
            if not shortage.present:
                self.warnings = []
            elif not self.warnings:
                advice = await asyncio.to_thread(support.format_shortage_advice, build)
                self.warnings = [f"node {self._node} is short of CPU, and runs the plain build: {advice}"]
                log.warning("%s", *self.warnings)


def _read_cpu_times(pids: list[int]) -> dict[int, tuple[float, float]]:
    """Blocking."""
    return {thread: times for pid in pids for thread, times in host.run_and_wait_seconds(pid).items()}
