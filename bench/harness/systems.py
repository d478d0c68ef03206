"""The systems that the benchmarks compare. Each is started in a folder of its own."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

from logeion.actors.runtime import signals
from logeion.host import living
from logeion.launcher import Launcher
from tests.harness.peers import Peer, Ready, kafka_broker, running, tansu_broker, wait_ready
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.tools import ROOT


@dataclass(frozen=True)
class System:
    """A broker or a cluster with one durability setting. ``rival_of`` is the Logeion that it is compared with."""

    key: str
    title: str
    # Starts the system with its data in the given folder. Yields a ``Peer``, or a ``Trio`` in bench/replicated.py.
    start: Callable[..., AbstractContextManager[Any]]
    rival_of: str | None = None


@contextlib.contextmanager
def logeion(folder: Path, *, flush: str, code: Path = ROOT, ready: Ready = wait_ready) -> Iterator[Peer]:
    """`logeion up` on loopback with its data in the folder. ``code`` is the checkout that runs."""
    port, admin_port = free_ports(2)
    folder.mkdir(parents=True, exist_ok=True)
    command = ["env", f"LOGEION_STORAGE__FLUSH={flush}", f"PYTHONPATH={code}", "PYTHONSAFEPATH=1"]
    command += Launcher(folder).up("--port", str(port), "--admin-port", str(admin_port))
    with running("Logeion", version("logeion"), command, port, folder / "logeion.log", ready) as peer:
        yield peer


SYNC_EACH = {"log.flush.interval.messages": "1"}

SYSTEMS = {
    system.key: system
    for system in (
        System("logeion-os", "Logeion, flush=os", partial(logeion, flush="os")),
        System("kafka", "Apache Kafka, default", kafka_broker, rival_of="logeion-os"),
        System("tansu", "Tansu, memory", tansu_broker, rival_of="logeion-os"),
        System("logeion-ack", "Logeion, flush=ack", partial(logeion, flush="ack")),
        System(
            "kafka-sync",
            "Apache Kafka, log.flush.interval.messages=1",
            partial(kafka_broker, overrides=SYNC_EACH),
            rival_of="logeion-ack",
        ),
    )
}


def other_checkout(code: Path) -> list[System]:
    """Logeion as another checkout has it."""
    start = partial(logeion, code=code.resolve())
    return [
        System(f"before-{flush}", f"before, flush={flush}", partial(start, flush=flush), rival_of=f"logeion-{flush}")
        for flush in ("os", "ack")
    ]


def kill_tree(pids: set[int]) -> None:
    """Kills processes that this benchmark started with SIGKILL. Returns when all have ended."""
    signals.send(pids, signal.SIGKILL)
    until(lambda: not living(pids), 10.0, lambda: f"the end of {living(pids)}")


def warm_volume(folder: Path, size: int) -> None:
    """Writes and deletes a file, because the first write to a page that the host took back costs ten times more."""
    path = folder / "warm"
    block = bytes(1 << 20)
    with path.open("wb", buffering=0) as file:
        for _ in range(max(1, size >> 20)):
            file.write(block)
    path.unlink()
