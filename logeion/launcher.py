"""Starts ``logeion up`` or ``logeion serve`` as a child process, waits until it is ready, and ends it.

The demo, the fixtures, our own tests and the benchmarks start their nodes this way.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from logeion.client import clock
from logeion.host import pids_with_descendants, running_pids

PROGRAM = (sys.executable, "-m", "logeion")
POLL_S = 0.003
# How long a killed process may take to finish the write that it is in.
KILLED_S = 30.0


class Launcher:
    """One command, with its data, its log and its ready file in ``folder``. The command can be launched again."""

    def __init__(self, folder: Path, *, log: str = "log", ready: str = "ready") -> None:
        self.folder = folder
        self.data: Path = folder / "data"
        self.log: Path = folder / log
        self.ready_file: Path = folder / ready
        self.program: Sequence[str] = PROGRAM
        self.process: subprocess.Popen[bytes] | None = None

    def build_up_command(self, *flags: str) -> list[str]:
        """The command line of ``logeion up``. The ports are free ones, unless the flags name others."""
        files = ["--data", str(self.data), "--ready-file", str(self.ready_file)]
        return [*self.program, "up", "--port", "0", "--admin-port", "0", *files, *flags]

    def build_serve_command(self, config: Path, *flags: str) -> list[str]:
        """The command line of ``logeion serve``."""
        return [*self.program, "serve", "--config", str(config), "--ready-file", str(self.ready_file), *flags]

    def launch(self, command: Sequence[str], **options: Any) -> None:
        """Starts the command, and does not wait. ``options`` are those of ``subprocess.Popen``."""
        self.folder.mkdir(parents=True, exist_ok=True)
        self.ready_file.unlink(missing_ok=True)
        self.process = spawn_logged_process(command, self.log, **options)

    def await_ready(self, seconds: float) -> bool:
        """Waits until the nodes serve clients. Returns False if the command ends first, or after ``seconds``."""
        assert self.process is not None
        deadline = clock.now() + seconds
        while not self.ready_file.exists():
            if self.process.poll() is not None or clock.now() > deadline:
                return False
            time.sleep(POLL_S)
        return True

    def read_listener_addresses(self) -> list[str]:
        """``host:port`` of each Kafka listener."""
        return self.ready_file.read_text().split()

    def read_node_details(self) -> dict[str, Any]:
        """The nodes' addresses and pids. The command writes them again when a node has come back."""
        details: dict[str, Any] = json.loads(Path(f"{self.ready_file}.json").read_text())
        return details

    def log_tail(self, lines: int = 60) -> str:
        """The end of the log."""
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def terminate(self) -> set[int]:
        """Sends SIGTERM, and does not wait. Returns the processes that must end now, for ``wait_or_kill``."""
        tree = _process_tree_pids(self.process)
        if self.process is not None:
            self.process.terminate()
        return tree


def spawn_logged_process(command: Sequence[str], log: Path, **options: Any) -> subprocess.Popen[bytes]:
    """A child process without input, which appends its output to the log. ``options`` may name other streams."""
    with log.open("ab") as output:
        streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, **streams | options)


def wait_or_kill(process: subprocess.Popen[bytes] | None, seconds: float, tree: Iterable[int] = ()) -> None:
    """Waits for the end of this process and of those in ``tree``. Kills what still runs after ``seconds``."""
    if process is None:
        return
    left, kill_at = set(tree), clock.now() + seconds
    try:
        process.wait(seconds)
    except subprocess.TimeoutExpired:
        left |= _process_tree_pids(process)
        process.kill()
        process.wait()
    while (left := running_pids(left)) and clock.now() < kill_at + KILLED_S:
        if clock.now() >= kill_at:
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        time.sleep(POLL_S)


def _process_tree_pids(process: subprocess.Popen[bytes] | None) -> set[int]:
    """This process and all below it. They can only be found while it runs."""
    return set() if process is None or process.poll() is not None else set(pids_with_descendants([process.pid]))
