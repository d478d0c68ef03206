"""Real clusters for tests: ``logeion up -n N`` in processes of its own, every actor in view, and faults on purpose."""

from __future__ import annotations

import contextlib
import json
import signal
import socket
import urllib.request
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from logeion.actors.runtime import signals
from logeion.testing.inject import SHARED, inject_actor_fault
from logeion.wire.apis import MetadataRequest
from tests.harness.actors import Actor, Processes, lives
from tests.harness.broker import FIXED, reader_headers
from tests.harness.command import ANSWER_S, READY_S, STOP_S, Command
from tests.harness.polling import until
from tests.harness.wire_client import ask

# How long a node may take to answer a question of the tests; a stopped one never does.
ASK_S = 2.0
METADATA, METADATA_VERSION = 3, 12
# For tests that are not about these time-outs: a node or a follower that a busy machine holds up stays where it is.
LONG_SESSION = {"LOGEION_CONTROLLER__SESSION_MS": "4000"}
PATIENT = LONG_SESSION | {"LOGEION_REPLICA__LAG_TIME_MAX_MS": "600000"}


class Partition(NamedTuple):
    """One partition as a node's gateway shows it."""

    topic: str
    number: int
    leader: int
    epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    offline: tuple[int, ...]
    error: int

    @property
    def key(self) -> str:
        """``topic-number``, as its folder is called."""
        return f"{self.topic}-{self.number}"


class View(NamedTuple):
    """The cluster as one node's gateway shows it."""

    brokers: dict[int, str]
    controller: int
    partitions: dict[str, Partition]

    def whole(self, nodes: int) -> bool:
        """All nodes are there, and each partition has a leader and all its replicas in the ISR."""
        return len(self.brokers) == nodes and all(
            partition.error == 0 and partition.leader >= 0 and sorted(partition.isr) == sorted(partition.replicas)
            for partition in self.partitions.values()
        )


def view_at(address: str, timeout_s: float = ASK_S) -> View:
    """The cluster as the gateway at this address shows it now. Raises OSError if it does not answer."""
    answer = ask(address, METADATA, METADATA_VERSION, MetadataRequest(topics=None), timeout_s)
    partitions = {}
    for topic in answer.topics:
        for each in topic.partitions:
            partition = Partition(
                topic.name,
                each.partition_index,
                each.leader_id,
                each.leader_epoch,
                tuple(each.replica_nodes),
                tuple(each.isr_nodes),
                tuple(each.offline_replicas),
                each.error_code,
            )
            partitions[partition.key] = partition
    brokers = {each.node_id: f"{each.host}:{each.port}" for each in answer.brokers}
    return View(brokers, answer.controller_id, partitions)


def _refuses(address: str) -> bool:
    host, _, port = address.rpartition(":")
    with socket.socket(socket.AF_INET6 if "[" in host else socket.AF_INET) as sock:
        return bool(sock.connect_ex((host.strip("[]"), int(port))))


class Cluster(Command):
    """``logeion up -n nodes``."""

    def __init__(self, folder: Path, nodes: int, *flags: str, environment: dict[str, str] | None = None) -> None:
        super().__init__(folder, "-n", str(nodes), *flags, environment=environment)
        self.count = nodes
        self.details: dict[int, dict[str, Any]] = {}
        self._stopped: dict[int, int] = {}
        # Actors that stand still while others of their process run.
        self._held: list[Actor] = []

    # The command

    def start(self, seconds: float = READY_S, **options: Any) -> None:
        super().start(seconds, **options)
        self.details = self._details_now()
        assert len(self.details) == self.count, self.details

    def _details_now(self) -> dict[int, dict[str, Any]]:
        return {each["node"]: each for each in self.read_node_details()["nodes"]}

    def stop(self, number: int = signal.SIGTERM) -> int:
        self.resume_all()
        return super().stop(number)

    def must_be_gone(self, seconds: float = ANSWER_S) -> None:
        """Fails unless all that ever ran here has ended, and nobody listens where it did."""
        super().must_be_gone(seconds)
        for node, details in self.details.items():
            for address in (*details["listeners"], *details["admin"]):
                # A process is a zombie once its first thread has ended. Its sockets close with its last thread.
                until(partial(_refuses, address), seconds, f"node {node} no longer listens at {address}")

    # What runs

    @property
    def nodes(self) -> list[int]:
        """The numbers of the nodes."""
        return sorted(self.details)

    def listener(self, node: int) -> str:
        """``host:port`` of the node's first Kafka listener."""
        return str(self.details[node]["listeners"][0])

    @property
    def bootstrap(self) -> str:
        """The first Kafka listener of every node."""
        return ",".join(self.listener(node) for node in self.nodes)

    def admin(self, node: int) -> str:
        """``host:port`` of the node's admin HTTP."""
        return str(self.details[node]["admin"][0])

    def ask_s(self) -> float:
        """How long an answer may take. Unless a process was stopped on purpose, a silent node is only slow."""
        return ASK_S if self._stopped else ANSWER_S

    def rows(self, node: int) -> list[dict[str, Any]]:
        """The actors of a node as its admin HTTP lists them."""
        request = urllib.request.Request(
            f"http://{self.admin(node)}/api/actors", headers=reader_headers(self.details[node])
        )
        with urllib.request.urlopen(request, timeout=self.ask_s()) as answer:
            found: list[dict[str, Any]] = json.load(answer)
            return found

    def folder_of(self, node: int, key: str = "") -> Path:
        """The node's data directory, or that of its replica of a partition."""
        root = self.data / f"node-{node}" if (self.data / f"node-{node}").is_dir() else self.data
        return root / key if key else root

    def root(self) -> int:
        """The process of which all nodes are descendants."""
        return self.pid

    def actors(self, kind: str = "", *, node: int = 0, name: str = "") -> list[Actor]:
        """The actors that live now, of this kind, node and name where given."""
        processes = Processes()
        found = processes.actors(set(self.below(self.root(), processes)))
        if kind in ("", *SHARED):
            for worker in [actor for actor in found if actor.kind == "worker" and node in (0, actor.node)]:
                found += self._residents(worker)
        return [
            actor
            for actor in found
            if (not kind or actor.kind == kind)
            and (not node or actor.node == node)
            and (not name or actor.name == name)
        ]

    def _residents(self, worker: Actor) -> list[Actor]:
        """The actors that share this process, as its node tells; none if the node does not answer."""
        with contextlib.suppress(OSError):
            return [
                Actor(
                    worker.pid,
                    worker.node,
                    row["kind"],
                    row["id"].partition("/")[2],
                    -1 if row["epoch"] is None else row["epoch"],
                    worker.started,
                    row["id"],
                )
                for row in self.rows(worker.node)
                if row["pid"] == worker.pid and row["kind"] in SHARED and row["state"] == "running"
            ]
        return []

    def actor(self, kind: str, *, node: int = 0, name: str = "", seconds: float = READY_S) -> Actor:
        """The one such actor, once there is exactly one."""

        def only_actor() -> Actor | None:
            found = self.actors(kind, node=node, name=name)
            return found[0] if len(found) == 1 else None

        wanted = f"one {kind} {name} of node {node or 'any'}"
        found: Actor = until(only_actor, seconds, wanted)
        return found

    def command(self, node: int) -> int:
        """The pid of the node's own command, of which all its processes are descendants."""
        return int(self._details_now()[node]["pid"])

    def tree(self, node: int) -> dict[int, int]:
        """The node's command and all below it: pid and when it started."""
        return self.below(self.command(node), Processes())

    def leader(self, key: str, seconds: float = READY_S) -> Actor:
        """The Partition process of the newest epoch of ``topic-number``."""

        def newest() -> Actor | None:
            return max(self.actors("partition", name=key), key=lambda actor: actor.epoch, default=None)

        found: Actor = until(newest, seconds, f"a leader of {key}\n{self.log_tail()}")
        return found

    # What the cluster says

    def view(self, node: int) -> View:
        """The cluster as this node's gateway shows it now. Raises OSError if it does not answer."""
        return view_at(self.listener(node), self.ask_s())

    def partition(self, key: str, node: int = 0) -> Partition | None:
        """One partition as this node sees it, or the first that answers."""
        for each in [node] if node else self.nodes:
            with contextlib.suppress(OSError):
                return self.view(each).partitions.get(key)
        return None

    def isr(self, key: str) -> tuple[int, ...]:
        """The in-sync replicas; empty if nobody answers or knows it."""
        found = self.partition(key)
        return found.isr if found else ()

    def healthy(self) -> bool:
        """Whether every node sees all nodes and all replicas in sync, and every process is there, once."""
        try:
            views = [self.view(node) for node in self.nodes]
        except OSError:
            return False
        if not all(view.whole(self.count) and view.partitions.keys() == views[0].partitions.keys() for view in views):
            return False
        running = self.actors()
        there = {(actor.node, actor.kind) for actor in running}
        if not all((node, kind) in there for node in self.nodes for kind in FIXED):
            return False
        led = sorted(actor.name for actor in running if actor.kind == "partition")
        followed = sum(1 for actor in running if actor.kind == "replica")
        partitions = views[0].partitions.values()
        return led == sorted(partition.key for partition in partitions) and followed == sum(
            len(partition.replicas) - 1 for partition in partitions
        )

    def wait_healthy(self, seconds: float = READY_S) -> None:
        """Return once ``healthy``."""
        until(self.healthy, seconds, lambda: f"healthy:\n{self.complaint()}\n{self.log_tail()}", pause_s=0.05)

    def complaint(self) -> str:
        """What is not as it should be, by node."""
        found = []
        for node in self.nodes:
            try:
                view = self.view(node)
            except OSError as error:
                found.append(f"node {node}: {error!r}")
                continue
            if not view.whole(self.count):
                found.append(f"node {node} sees {sorted(view.brokers)}")
                found.extend(
                    f"  {partition}"
                    for partition in view.partitions.values()
                    if sorted(partition.isr) != sorted(partition.replicas)
                )
        found.append(", ".join(sorted(map(str, self.actors()))))
        return "\n".join(found)

    # Faults

    def kill(self, *actors: Actor) -> None:
        """kill -9 of these, at once; those that share a process crash alone."""
        for actor in actors:
            if actor.shared:
                inject_actor_fault(self.folder_of(actor.node), actor.shared, "kill", ANSWER_S)
                continue
            signals.send_signal([actor.pid], signal.SIGKILL)

    def signal(self, pid: int, number: int) -> None:
        """Any signal, to a process that may be gone."""
        signals.send_signal([pid], number)

    def kill_node(self, *nodes: int) -> None:
        """kill -9 of the whole trees of these nodes; returns when nothing of them is left. The command above them
        starts them again by itself."""
        victims = {pid: started for node in nodes for pid, started in self.tree(node).items()}
        for pid in victims:
            self._stopped.pop(pid, None)
            signals.send_signal([pid], signal.SIGKILL)
        until(lambda: not any(lives(*victim) for victim in victims.items()), STOP_S, "the killed nodes are gone")

    def pause(self, *actors: Actor) -> None:
        """SIGSTOP of these; those that share a process stand still alone."""
        self._pause({actor.pid: actor.started for actor in actors if not actor.shared})
        for actor in actors:
            if actor.shared:
                inject_actor_fault(self.folder_of(actor.node), actor.shared, "pause", ANSWER_S)
                self._held.append(actor)

    def pause_node(self, node: int) -> None:
        """SIGSTOP of the whole tree, until nothing of it runs."""
        signals.freeze_process_tree(self.command(node))
        self._stopped |= self.tree(node)

    def _pause(self, processes: dict[int, int]) -> None:
        for pid, started in processes.items():
            signals.send_signal([pid], signal.SIGSTOP)
            self._stopped[pid] = started

    def resume_all(self) -> None:
        """Let whatever was stopped here go on."""
        for pid, started in self._stopped.items():
            if lives(pid, started):
                signals.send_signal([pid], signal.SIGCONT)
        self._stopped.clear()
        for actor in self._held:
            inject_actor_fault(self.folder_of(actor.node), actor.shared, "resume", ANSWER_S)
        self._held.clear()


@contextlib.contextmanager
def running_cluster(
    folder: Path, n: int = 3, *flags: str, environment: dict[str, str] | None = None
) -> Iterator[Cluster]:
    """A cluster that serves; stopped at the end, with the proof that nothing of it is left."""
    cluster = Cluster(folder, n, *flags, environment=environment)
    try:
        cluster.start()
        yield cluster
        cluster.stop()
    finally:
        cluster.destroy()
