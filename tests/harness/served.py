"""Nodes of ``logeion serve`` on this machine, each a command of its own: killed, one stays away until it is started."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from logeion.launcher import PROGRAM
from tests.harness.cluster import Partition, View, view_at
from tests.harness.command import READY_S, Command, run_logeion
from tests.harness.ports import free_ports
from tests.harness.tools import ROOT
from tests.harness.wire_client import ask

# This release as one that knows no level of metadata.version but the first.
OLDER = (
    "from logeion import builds; builds.load(); "
    "from logeion.actors.controller.features import SUPPORTED; SUPPORTED['metadata.version'][1] = 1; "
    "from logeion.cli.main import main; main()"
)
PLAIN = {"LOGEION_BUILD": "plain"}


def check_out(commit: str, folder: Path) -> Path:
    """The files of this commit. A Python that starts in their folder imports them, not the installed package."""
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", commit, "logeion", "actors", "client"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    where = "import logeion.actors as it; print(it.__file__)"
    imported = subprocess.check_output([sys.executable, "-c", where], cwd=folder, text=True)
    assert imported.startswith(str(folder)), f"the earlier release would import {imported}"
    return folder


def new_secret(path: Path) -> Path:
    """A file with a new cluster secret."""
    path.touch(0o600)
    path.write_text(secrets.token_hex(32))
    return path


class Served:
    """The first ``voters`` nodes vote, by default node 1 alone. ``racks`` are theirs in order; those in ``older``
    run the older release whenever they are started. With ``commit``, the nodes start from that commit at first."""

    def __init__(
        self,
        folder: Path,
        racks: Sequence[str],
        settings: str = "",
        *,
        older: bool = False,
        voters: int = 1,
        commit: str = "",
    ) -> None:
        self.folder = folder
        self.nodes = list(range(1, len(racks) + 1))
        self.older: set[int] = set(self.nodes) if older else set()
        ports = free_ports(2 * len(racks))
        self.ports = dict(zip(self.nodes, ports[: len(racks)], strict=True))
        self.commands = {node: Command(folder, log=f"log-{node}", ready=f"ready-{node}") for node in self.nodes}
        self._running: list[int] = []
        # The checkout from which a node starts, if not from this one.
        self.sources = dict.fromkeys(self.nodes, check_out(commit, folder / "earlier")) if commit else {}
        quorum = [f"{node}@{self.address(node)}:{ports[len(racks) + node - 1]}" for node in self.nodes[:voters]]
        secret = new_secret(folder / "secret")
        for node, rack, port in zip(self.nodes, racks, ports[len(racks) :], strict=True):
            self.config(node).write_text(
                f'[node]\nid = {node}\nrack = "{rack}"\ndata_dir = "{self.folder_of(node)}"\n'
                f'[listeners]\nbind = ["{self.address(node)}"]\nport = {self.ports[node]}\n[http]\nport = 0\n'
                f'[cluster]\nvoters = {json.dumps(quorum)}\nport = {port}\nsecret_file = "{secret}"\n'
                f"{settings}"
            )

    def config(self, node: int) -> Path:
        return self.folder / f"node-{node}.toml"

    def edit(self, node: int, old: str, new: str) -> None:
        """Changes the node's settings, for its next start."""
        self.config(node).write_text(self.config(node).read_text().replace(old, new))

    def folder_of(self, node: int, key: str = "") -> Path:
        """The node's data directory, or that of its replica of a partition."""
        return self.folder / f"data-{node}" / key

    def address(self, node: int) -> str:
        return "127.0.0.1"

    def listener(self, node: int) -> str:
        """``host:port`` of the node's Kafka listener."""
        return f"{self.address(node)}:{self.ports[node]}"

    @property
    def bootstrap(self) -> str:
        """The Kafka listeners of the nodes that run."""
        return ",".join(map(self.listener, self._running))

    def program(self, node: int) -> Sequence[str]:
        """What stands for ``logeion`` in the node's command line."""
        return (sys.executable, "-c", OLDER) if node in self.older else PROGRAM

    def start(self, *nodes: int) -> None:
        """Start these, and return when they are ready."""
        for node in nodes:
            self.launch(node)
        for node in nodes:
            self.commands[node].must_get_ready()

    def launch(self, node: int, *flags: str) -> None:
        """Start it, whatever becomes of it."""
        command = self.commands[node]
        command.program = self.program(node)
        # An earlier commit has no compiled modules.
        earlier = {"cwd": self.sources[node], "env": os.environ | PLAIN} if node in self.sources else {}
        command.launch(command.build_serve_command(self.config(node), *flags), **earlier)
        if node not in self._running:
            self._running.append(node)

    def kill(self, node: int, *, lose: bool = False) -> None:
        """kill -9 of the whole tree; ``lose`` its disk, too."""
        self._running.remove(node)
        self.commands[node].destroy()
        if lose:
            shutil.rmtree(self.folder_of(node))

    def stop(self, *nodes: int) -> None:
        """In order, as an operator would."""
        for node in nodes:
            self.commands[node].send_signal(signal.SIGTERM)
        self.ended(*nodes)

    def ended(self, *nodes: int, code: int = 0) -> None:
        """Wait until these nodes have ended with this exit code."""
        for node in nodes:
            assert self.commands[node].wait() == code, self.tail(node)
            self._running.remove(node)

    def destroy(self) -> None:
        """kill -9 of all that is left."""
        for node in list(self._running):
            self.kill(node)

    def tail(self, node: int) -> str:
        """The end of what this node wrote."""
        return self.commands[node].log_tail()

    # What the cluster says

    def attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """``logeion`` as a client of these nodes."""
        return run_logeion(*arguments, "-b", self.bootstrap)

    def ask(self, *arguments: str, code: int = 0) -> str:
        """The output of ``logeion``, with its error where it must fail."""
        done = self.attempt(*arguments)
        assert done.returncode == code, (arguments, done.returncode, done.stdout, done.stderr)
        return done.stdout if code == 0 else done.stdout + done.stderr

    def json(self, *arguments: str) -> Any:
        """The same, parsed."""
        return json.loads(self.ask(*arguments, "-o", "json"))

    def request(self, key: int, version: int, request: Any, node: int = 1) -> Any:
        """One request at a node's Kafka port."""
        return ask(self.listener(node), key, version, request, READY_S)

    def view(self, node: int) -> View:
        """The cluster as this node's gateway shows it now."""
        return view_at(self.listener(node), READY_S)

    def partition(self, topic: str, number: int = 0, node: int = 1) -> Partition:
        """One partition as this node sees it."""
        return self.view(node).partitions[f"{topic}-{number}"]

    def wait_healthy(self, seconds: float = 30.0) -> None:
        """Return once ``cluster health`` says so."""
        self.ask("cluster", "health", "--wait", str(seconds))


@contextlib.contextmanager
def served(folder: Path, racks: Sequence[str], settings: str = "", **options: Any) -> Iterator[Served]:
    """All nodes started; nothing of them is left at the end."""
    cluster = Served(folder, racks, settings, **options)
    try:
        cluster.start(*cluster.nodes)
        yield cluster
        cluster.stop(*[node for node in reversed(cluster.nodes) if node in cluster._running])
    finally:
        cluster.destroy()
