"""A spare: a process that is forked ahead, and becomes an actor when one has to start.

A fork takes most of the time between a leader's death and its successor's first acknowledgement. The system call is
quick, but a fresh Python process copies two thousand pages of memory as soon as it touches their reference counts. A
spare has copied them before any client waits for it. The Supervisor tells the spare once, by an inherited pipe, which
worker it becomes. If the Supervisor ends first, the spare ends, too.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from pathlib import Path
from typing import Any

from logeion.log.config import LogConfig
from logeion.log.log import Log
from logeion.wire.batch import check_produced
from logeion.wire.errors import StorageError
from logeion.wire.records import Record, build_batch

from ..lanes.lane import socket_path
from ..messages import Hello
from ..partition.leader import LeaderService
from ..runtime.shell import ActorProcess
from ..runtime.specs import ActorSpec
from ..runtime.system import System

KIND = "spare"


def rehearse(run_dir: Path) -> None:
    """Lead a temporary log, twice, so that the process copies the pages that leading needs: these are half of all."""
    batch = build_batch([Record(0, 0, None, b"")])
    hello = Hello(
        actor="partition/rehearsal-0", kind="partition", node=0, pid=0, incarnation=0, epoch=0, topic_id="0" * 32
    )
    with (
        contextlib.closing(asyncio.new_event_loop()) as loop,
        tempfile.TemporaryDirectory(dir=run_dir, prefix=f"{KIND}-", ignore_cleanup_errors=True) as folder,
    ):
        for _ in range(2):
            opened = Log.open(Path(folder) / "log", LogConfig(flush="os"), now_ms=0, topic_id=hello.topic_id)
            path = socket_path(run_dir, f"{KIND}-{os.getpid()}")
            leadership = LeaderService(System(loop), log=opened, hello=hello, path=path, fatal=_fatal)
            leadership.log.append(memoryview(batch), check_produced(batch, len(batch)), epoch=0, now_ms=0)
            loop.run_until_complete(asyncio.sleep(0))
            leadership.close(clean=False)


def _fatal(error: StorageError) -> None:
    raise error


class Spare(ActorProcess):
    """The Thespian actor; ``orders`` in its requirements is the pipe from which it reads its later ``ActorSpec``."""

    _orders: int = -1

    def __init__(self, capabilities: object = None, requirements: dict[str, Any] | None = None) -> None:
        assert requirements is not None
        self._orders = requirements["orders"]
        super().__init__(capabilities, requirements)

    def _on_sigterm(self) -> None:
        if self._spec.kind == KIND:
            os._exit(0)
        super()._on_sigterm()

    def _await_role(self) -> None:
        # The rehearsal can fail, for example on a full disk. Then this spare only takes longer to become an actor.
        with contextlib.suppress(StorageError, OSError):
            rehearse(self._spec.run_dir)
        with open(self._orders, "rb") as orders:
            order = orders.read()
        if not order:
            os._exit(0)
        self._spec = ActorSpec.decode(order)
        self._become()
