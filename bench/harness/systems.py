"""The systems that the benchmarks compare. Each is started in a folder of its own."""

from __future__ import annotations

import argparse
import contextlib
import re
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from importlib.metadata import version
from pathlib import Path

from logeion.actors.runtime import signals
from logeion.host import running_pids
from logeion.launcher import Launcher
from tests.harness.peers import Peer, Ready, kafka_broker, running, wait_ready
from tests.harness.polling import until
from tests.harness.ports import free_ports
from tests.harness.tools import ROOT


@contextlib.contextmanager
def logeion(
    folder: Path, *, flush: str, plain: bool = False, code: Path = ROOT, ready: Ready = wait_ready
) -> Iterator[Peer]:
    """`logeion up` on loopback with its data in the folder. ``code`` is the checkout that runs."""
    port, admin_port = free_ports(2)
    folder.mkdir(parents=True, exist_ok=True)
    command = ["env", f"LOGEION_STORAGE__FLUSH={flush}", f"PYTHONPATH={code}", "PYTHONSAFEPATH=1"]
    command += ["LOGEION_BUILD=plain"] if plain else []
    command += Launcher(folder).build_up_command("--port", str(port), "--admin-port", str(admin_port))
    with running("Logeion", version("logeion"), command, port, folder / "logeion.log", ready) as peer:
        yield peer


def build_in(log: Path) -> str:
    """The build that a node has named in its log."""
    build = re.search(r"build: (.+)", log.read_text())
    return build[1] if build else "plain"


def source_tree(folder: str) -> Path:
    """An argument of ``--trees``."""
    code = Path(folder).resolve()
    if not (code / "logeion/actors").is_dir():
        raise argparse.ArgumentTypeError(f"{code} has no package logeion")
    if code.name == "logeion" or code.name.startswith("kafka"):
        raise argparse.ArgumentTypeError(f"{code} has the name of another system: rename the folder")
    return code


SYNC_EACH = {"log.flush.interval.messages": "1"}

# Each function starts one node, with its data in the given folder.
SYSTEMS: dict[str, Callable[..., AbstractContextManager[Peer]]] = {
    "plain-ack": partial(logeion, flush="ack", plain=True),
    "logeion-ack": partial(logeion, flush="ack"),
    "logeion-os": partial(logeion, flush="os"),
    "kafka": kafka_broker,
    "kafka-sync": partial(kafka_broker, overrides=SYNC_EACH),
}


def kill_tree(pids: set[int]) -> None:
    """Kills processes that this benchmark started with SIGKILL. Returns when all have ended."""
    signals.send_signal(pids, signal.SIGKILL)
    until(lambda: not running_pids(pids), 10.0, lambda: f"the end of {running_pids(pids)}")


def warm_volume(folder: Path, size: int) -> None:
    """Writes and deletes a file, because the first write to a page that the host took back costs ten times more."""
    path = folder / "warm"
    block = bytes(1 << 20)
    with path.open("wb", buffering=0) as file:
        for _ in range(max(1, size >> 20)):
            file.write(block)
    path.unlink()
