"""A real node for tests: ``logeion up`` in a process of its own, with everything that is below it in view."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from logeion.actors.runtime import signals
from logeion.console import tokens
from tests.harness.command import ANSWER_S, READY_S, STOP_S, Command
from tests.harness.polling import until
from tests.harness.raw_client import serves

# What every node runs, whatever it holds.
FIXED = ("admin", "logger", "supervisor", "controller", "node", "gateway")


def reader_headers(node: dict[str, Any]) -> dict[str, str]:
    """What a secured node, given by its entry in FILE.json, needs to answer. Early releases have no token."""
    token = "token_file" in node and tokens.read_token_file(Path(node["token_file"]).with_name(tokens.READ))
    return {"Authorization": f"Bearer {token}"} if token else {}


class Broker(Command):
    """One ``logeion up``, as a rule with one node."""

    @property
    def details(self) -> Any:
        """What FILE.json says."""
        return self.read_node_details()

    @property
    def bootstrap(self) -> str:
        """``host:port`` of the first Kafka listener."""
        return self.read_listener_addresses()[0]

    @property
    def admin(self) -> str:
        """``host:port`` of the admin HTTP."""
        return str(self.details["nodes"][0]["admin"][0])

    def pids(self, name: str) -> list[int]:
        """The processes below the command whose title contains ``name``."""
        return [pid for pid, title in self.processes().items() if name in title and pid != self.pid]

    def pid_of(self, name: str) -> int:
        """The one process of this name, once there is exactly one."""
        return int(until(lambda: len(found := self.pids(name)) == 1 and found, READY_S, name)[0])

    def actors(self) -> dict[str, dict[str, Any]]:
        """The actors as the admin HTTP lists them, by id."""
        node = self.details["nodes"][0]
        request = urllib.request.Request(f"http://{self.admin}/api/actors", headers=reader_headers(node))
        with urllib.request.urlopen(request, timeout=READY_S) as answer:
            return {row["id"]: row for row in json.load(answer)}

    def process_of(self, actor: str) -> int:
        """The process in which an actor such as ``partition/orders-0`` runs, once it does. Others may share it."""

        def running() -> int | None:
            with contextlib.suppress(OSError, KeyError):
                row = self.actors()[actor]
                if row["state"] == "running" and row["pid"] in self.processes():
                    return int(row["pid"])
            return None

        return int(until(running, READY_S, f"{actor} runs"))

    def kill(self, actor: str) -> None:
        """``kill -9`` of the process in which this actor runs; returns when that process is gone."""
        pid = self.process_of(actor)
        os.kill(pid, signal.SIGKILL)
        until(lambda: pid not in self.processes(), STOP_S, f"the process of {actor} ends")

    def serves(self) -> bool:
        """Whether the Kafka port answers a request now."""
        return serves(self.bootstrap, ANSWER_S)

    def kill_processes(self, *names: str) -> dict[int, str]:
        """kill -9, at once, of the processes whose titles contain these names. Returns their pids and titles."""
        processes = self.processes()
        del processes[self.pid]
        victims = {pid: title for pid, title in processes.items() if any(name in title for name in names)}
        assert len(victims) >= len(names), processes
        signals.send_signal(victims, signal.SIGKILL)
        return victims

    def whole(self) -> bool:
        """Whether every fixed process is there, once."""
        titles = [title for pid, title in self.processes().items() if pid != self.pid]
        return all(sum(f"logeion[1] {name}" in title for title in titles) == 1 for name in FIXED)


@contextlib.contextmanager
def running_broker(folder: Path, *flags: str) -> Iterator[Broker]:
    """A broker that serves; stopped at the end, with the proof that no process is left."""
    broker = Broker(folder, *flags)
    try:
        broker.start()
        yield broker
    finally:
        try:
            if broker.process is not None:
                broker.stop()
        finally:
            broker.destroy()
