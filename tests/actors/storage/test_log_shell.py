"""What the process around a log does with what Node says, and how it ends."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from logeion.actors.messages import Configure
from logeion.actors.runtime.system import System
from logeion.actors.storage.commits import Commits
from logeion.actors.storage.shell import LogShell
from logeion.actors.storage.syncer import LogSyncer
from logeion.actors.storage.upkeep import Upkeep
from logeion.log.disk.files import Files
from tests.actors.specs import leader_spec
from tests.harness.worker_parts import shared_of
from tests.log.world import append, open_log


class Serving:
    """A log with its role."""

    def __init__(self) -> None:
        self.configured: list[dict[str, str]] = []

    def apply_topic_config(self, configs: dict[str, str]) -> None:
        self.configured.append(configs)


@pytest.mark.anyio
async def test_a_configuration_that_is_known_wakes_no_log(tmp_path: Path) -> None:
    known, other = {"retention.ms": "1000"}, {"retention.ms": "2000"}
    system = System(asyncio.get_running_loop())
    shell = LogShell[Any](replace(leader_spec(tmp_path), configs=known), system, shared_of(system))
    shell.serving = Serving()
    for configs in (known, other, other, known):
        shell.dispatch(None, 0, Configure(configs=configs))
    assert shell.serving.configured == [other, known]


@pytest.mark.anyio
async def test_the_last_sync_of_a_log_does_not_hold_up_the_neighbours(tmp_path: Path) -> None:
    neighbour = threading.Event()

    class Slow(Files):
        def fdatasync(self, fd: int) -> None:
            assert neighbour.wait(5), "the neighbour waits for the disk"

    class Closing(Serving):
        def __init__(self) -> None:
            super().__init__()
            self.log = open_log(Slow(), tmp_path / "orders-0", flush="os")
            self.syncer = LogSyncer(self.log, system, done=print, fatal=print, syncs=shell.syncs)
            self.commits = Commits(self.log, system.loop)
            self.upkeep = Upkeep(self.log, system, name="t", syncer=self.syncer, moved=print, fatal=print)
            self.stop_log_work = self.upkeep.close

    loop = asyncio.get_running_loop()
    system = System(loop)
    shell = LogShell[Any](leader_spec(tmp_path), system, shared_of(system))
    shell.serving = Closing()
    shell.serving.log.become_leader(0)
    append(shell.serving.log, b"v")
    loop.call_later(0.001, neighbour.set)
    await shell.stop()
    assert open_log(None, tmp_path / "orders-0").was_clean
