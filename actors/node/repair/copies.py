"""The logs of this host as the scrubber and the repairs reach them: in a thread, in small steps."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from typing import NamedTuple

from logeion.log.checks.scrub import Scrub
from logeion.log.checks.survey import Survey
from logeion.log.config import LogConfig
from logeion.log.disk.store import Store

from ...metadata.image import Key
from ...runtime.system import System
from ..machine.state import NodeState


class Copy(NamedTuple):
    """This host's log of one partition. ``peers`` have the other replicas."""

    key: Key
    name: str
    store: Store
    config: LogConfig
    peers: list[int]


class Copies:
    """``bytes`` counts what the scrubs have read."""

    def __init__(self, system: System, data_dir: str, node_state: NodeState) -> None:
        self.system: System = system
        self.node_state: NodeState = node_state
        self.bytes: int = 0
        self._data_dir = data_dir
        self._threads: Executor | None = None

    def find_local_replica(self, key: Key) -> Copy | None:
        """None if this host has no replica of the partition."""
        node_state = self.node_state
        local, state = node_state.locals.get(key), node_state.image.partition(*key)
        if local is None or state is None or local.role is None:
            return None
        store = Store(self.system.files, f"{self._data_dir}/{local.directory}")
        config = LogConfig.from_topic(node_state.image.effective_topic_configs(local.topic))
        peers = sorted(set(state.replicas) - {node_state.node}, key=lambda node: (node not in state.isr, node))
        return Copy(key, local.directory, store, config, peers)

    async def run_in_thread[T](self, work: Callable[..., T], *arguments: object) -> T:
        """The result of a call that blocks."""
        self._threads = self._threads or self.system.create_executor(3, "scrub")
        return await self.system.loop.run_in_executor(self._threads, work, *arguments)

    async def survey_log(self, copy: Copy) -> Survey:
        """Raises ``StorageError``."""
        return await self.run_in_thread(Survey, copy.store, copy.config)

    async def scan_log_for_damage(self, copy: Copy, survey: Survey, rate: int = 0, offset: int | None = None) -> Scrub:
        """Read the log at ``rate`` bytes a second, or at full speed. Raises ``StorageError``."""
        scrub = Scrub(survey, replicated=bool(copy.peers))
        steps = scrub.scan_in_steps(offset)
        while (cost := await self.run_in_thread(lambda: next(steps, None))) is not None:
            if rate:
                await asyncio.sleep(cost / rate)
        self.bytes += scrub.bytes
        return scrub
