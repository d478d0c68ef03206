"""A real cluster for tests: ``logeion up -n 3`` as a child process. Tests can kill or pause its nodes and actors."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple, cast

from logeion.actors.kinds import EACH_NODE, ROOT, WHILE_NEEDED, kinds_with_placement
from logeion.actors.runtime import signals
from logeion.actors.settings.config import OF_EACH_NODE
from logeion.admin_api.steering import LASTING, HostVerb, NetworkVerb, Order
from logeion.client import clock
from logeion.client.admin.admin import Configs
from logeion.client.arguments import with_argument_checks
from logeion.client.blocking.background import get_background_loop
from logeion.client.errors import ClientError
from logeion.client.net.addresses import parse_bootstrap
from logeion.client.net.connection import Connection
from logeion.client.net.metadata import Metadata, PartitionInfo
from logeion.client.topics import TopicName, topic_name_of
from logeion.host import pids_with_descendants, running_pids
from logeion.testing.inject import SHARED, How, inject_actor_fault, send_chaos_command
from logeion.wire.apis import MetadataRequest, MetadataResponse
from logeion.wire.errors import KafkaError

from .kafka import CLIENT_ID
from .running import BrokerError, Running, fetch_actors, temporary_folder

NODES = 3
METADATA = 3
# The kinds of actors that every node has, whatever topics and groups exist.
OF_A_NODE = kinds_with_placement(ROOT, EACH_NODE, WHILE_NEEDED)
WITHIN_S = 10.0
HEALTHY_S = 30.0
# How long to wait for one node's answer. A node that was paused never answers.
ASK_S = 1.0
POLL_S = 0.01
# The longest time that a node lets a fault last.
LASTING_S = 3600.0


class Actor(NamedTuple):
    """One actor of a node."""

    node: int
    """The id of its node."""
    id: str
    """Its name, such as "partition/orders-0", "gateway/2" or "controller/2"."""
    pid: int
    """The process that it runs in, which it may share with other actors."""


class Cluster(Running):
    """A cluster of ``nodes`` nodes on this machine, numbered from 1. The nodes communicate only over TCP.

    ``bootstrap`` lists all of them. A topic has three replicas by default.
    """

    title = "cluster"

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None, *, nodes: int = NODES) -> None:
        super().__init__(folder, settings)
        self.count = nodes
        for setting in OF_EACH_NODE if nodes > 1 else ():
            self._ignore_setting(setting, "the cluster chooses it for each node")
        self._killed: set[int] = set()
        self._paused: dict[int, int] = {}  # pid -> node
        self._held: list[Actor] = []
        self._touched = self._faults_last = False

    def start(self) -> None:
        """Starts the cluster. Returns when every node serves clients. Raises BrokerError."""
        try:
            self._launch_server_process("-n", str(self.count), "--no-restart", *self._port_flags(self.count))
            self._await_ready()
        except BaseException:
            self.stop()
            raise
        self.bootstrap: str = ",".join(self.address(node) for node in self.nodes)

    def stop(self) -> None:
        """Shuts the cluster down; kills it if that takes 5 s. Returns when all its processes have ended."""
        self._resume_paused_processes(None)
        super().stop()

    # Nodes, actors and leaders

    @property
    def nodes(self) -> list[int]:
        """The numbers of all nodes, whether they run or not."""
        return sorted(int(node["node"]) for node in self.details["nodes"])

    def address(self, node: int) -> str:
        """``host:port`` where clients reach this node."""
        return str(self._node_details(node)["listeners"][0])

    def actors(self) -> list[dict[str, Any]]:
        """The actors of all running nodes, as the admin HTTP API lists them: node, id, kind, pid, state, restarts, …

        A node that does not answer has one row, with the error in place of an id.
        """
        found: list[dict[str, Any]] = []
        for node in self._running_nodes():
            try:
                found += [
                    {"node": node, **actor}
                    for actor in fetch_actors(
                        str(self._node_details(node)["admin"][0]), WITHIN_S, self._node_details(node)["token_file"]
                    )
                ]
            except OSError as error:
                found.append({"node": node, "id": f"(the actors are not available: {error})"})
        return found

    def actor(self, name: str, node: int | None = None, *, timeout_s: float = WITHIN_S) -> Actor:
        """The actor with this id, such as "partition/orders-0" (that partition's leader), "replica/orders-0" or
        "gateway/2", on ``node`` or else on the first node that has one.

        "gateway/0" is a node's first gateway. "controller" is the node's controller, or without ``node`` the
        controller that leads the cluster. Waits for the actor; raises AssertionError after ``timeout_s``.
        """

        def find_actor() -> Actor | None:
            at = self._find_controller_node() if name == "controller" and node is None else node
            if name == "controller" and at is None:
                return None
            rows = [row for row in self.actors() if at in (None, row["node"]) and row.get("pid")]
            alive = running_pids({int(row["pid"]) for row in rows})
            rows = [row for row in rows if int(row["pid"]) in alive]  # a node may still list a dead process
            for row in [*(row for row in rows if row["id"] == name), *_actors_matching_name(rows, name)]:
                return Actor(int(row["node"]), str(row["id"]), int(row["pid"]))
            return None

        where = "" if node is None else f" at node {node}"
        return _poll_until(
            find_actor, timeout_s, lambda: f"an actor {name!r}{where}; there are: {self._format_actor_ids()}"
        )

    @with_argument_checks
    def leader(self, topic: TopicName, partition: int = 0, *, timeout_s: float = WITHIN_S) -> int:
        """The node that leads the partition.

        Waits for a leader that was neither killed nor paused; raises AssertionError after ``timeout_s``.
        """
        topic = topic_name_of(topic)

        def running_leader() -> int | None:
            found = self._newest_partition_info(topic, partition)
            return found.leader if found is not None and found.leader in self._running_nodes() else None

        return _poll_until(
            running_leader,
            timeout_s,
            lambda: f"a leader of {topic}[{partition}]; {self._newest_partition_info(topic, partition)}",
        )

    @with_argument_checks
    def isr(self, topic: TopicName, partition: int = 0) -> set[int]:
        """The nodes in the partition's ISR now; empty if no node answers or knows the partition."""
        found = self._newest_partition_info(topic_name_of(topic), partition)
        return set() if found is None else set(found.in_sync)

    # Faults

    def kill(self, target: int | Actor) -> None:
        """Kills a node or one actor, as SIGKILL does. Returns when it has ended.

        A node stays down until ``restart``. An actor is started again by its node.
        """
        self._touched = True
        if isinstance(target, Actor):
            if self._inject_actor_fault(target, "kill"):
                return
            signals.send_signal([target.pid], signal.SIGKILL)
            _poll_until(lambda: not running_pids([target.pid]), WITHIN_S, lambda: f"the end of {target}")
            return
        command = int(self._node_details(target)["pid"])
        tree = pids_with_descendants([command])
        for pid in tree:
            self._paused.pop(pid, None)
        signals.send_signal(tree, signal.SIGKILL)
        self._killed.add(target)
        _poll_until(lambda: not running_pids(tree), WITHIN_S, lambda: f"the end of node {target}")

    def pause(self, target: int | Actor) -> None:
        """Suspends a node or one actor with SIGSTOP until ``resume``. Its connections stay open.

        If only an actor is paused, its node kills and replaces it, for most kinds after a second.
        """
        self._touched = True
        if isinstance(target, Actor):
            if self._inject_actor_fault(target, "pause"):
                self._held.append(target)
            else:
                signals.send_signal([target.pid], signal.SIGSTOP)
                self._paused[target.pid] = target.node
            return
        self._paused |= dict.fromkeys(signals.freeze_process_tree(int(self._node_details(target)["pid"])), target)

    def crash(self, target: Actor) -> None:
        """Raises an exception in the actor, as a defect would. Its node starts the actor again."""
        self._send_chaos_command(Order(verb="crash", targets=[_format_target(target)]))

    def disconnect(self, target: int | Actor) -> None:
        """Closes the connections of a node or an actor, once. A node or a gateway also loses those of its clients."""
        self._send_chaos_command(Order(verb="disconnect", targets=[_format_target(target)]))

    def delay(self, target: int | Actor, seconds: float) -> None:
        """Delays messages to the target by ``seconds``, until ``heal``. For a node: the messages of other nodes."""
        self._send_chaos_command(
            Order(verb="delay", targets=[_format_target(target)], delay_ms=round(seconds * 1000), seconds=LASTING_S)
        )

    def partition(self, target: int | Actor, *more: int | Actor) -> None:
        """Cuts these nodes or actors off from the other nodes, until ``heal``. Clients still reach all nodes."""
        self._send_chaos_command(
            Order(
                verb="partition",
                targets=[_format_target(each_target) for each_target in (target, *more)],
                seconds=LASTING_S,
            )
        )

    def inject(self, fault: HostVerb | NetworkVerb, node: int, *more: int, **amounts: Any) -> None:
        """Gives these nodes a fault of disk, clock, processor or network, until ``heal``.

        ``fault`` is a verb of ``logeion chaos``, such as "disk-full". ``amounts`` are ``delay_ms``, ``jump_ms``,
        ``factor``, ``percent`` and ``seconds``. Raises AssertionError if the last copy of a partition is in danger.
        """
        self._send_chaos_command(
            Order(verb=fault, targets=[str(number) for number in (node, *more)], **{"seconds": LASTING_S, **amounts})
        )

    def flip(self, target: Actor) -> None:
        """Flips a bit in the log of this leader or follower, which its node then repairs from the other replicas.

        Raises AssertionError if no other replica has a sound copy.
        """
        self._send_chaos_command(Order(verb="flip", targets=[_format_target(target)]))

    def resume(self, target: int | Actor | None = None) -> None:
        """Continues a paused node or actor; without ``target``, all of them."""
        self._resume_paused_processes(target)

    def restart(self, node: int, *more: int, timeout_s: float = HEALTHY_S) -> None:
        """Starts a node that was killed. A running node is first shut down. Returns when the node serves clients.

        No node serves clients without a majority of nodes. If more than one is missing for that, name them in one
        call, which starts them together. Raises AssertionError after ``timeout_s``.
        """
        self._touched = True
        before = {number: int(self._node_details(number)["pid"]) for number in (node, *more)}
        for number, pid in before.items():
            self._resume_paused_processes(number)
            # A single node gets its signal from ``_restart_single_node``. A second one would kill it.
            if number not in self._killed and self.count > 1:
                os.kill(pid, signal.SIGTERM)
        if self.count == 1:
            self._restart_single_node(timeout_s)
            return
        for number, pid in before.items():
            # The parent process starts a node again only after it has collected the old process.
            _poll_until(
                lambda pid=pid: not _process_exists(pid),  # type: ignore[misc]
                timeout_s,
                lambda number=number: f"the end of node {number}",  # type: ignore[misc]
            )
            os.write(self._tie, bytes([number]))

        def nodes_not_restarted() -> list[int]:
            self.details = self._launcher.read_node_details()
            return [number for number, pid in before.items() if int(self._node_details(number)["pid"]) == pid]

        _poll_until(
            lambda: not nodes_not_restarted(),
            timeout_s,
            lambda: f"nodes {nodes_not_restarted()} to start again; the log:\n{self.log_text()}",
        )
        self._killed -= before.keys()

    def _restart_single_node(self, timeout_s: float) -> None:
        """Restarts a cluster of one node, which is the ``logeion up`` process itself, on the same ports."""
        ports = [str(self._node_details(1)[kind][0]).rpartition(":")[2] for kind in ("listeners", "admin")]
        self._stop_broker_process()
        self._launch_server_process("--port", ports[0], "--admin-port", ports[1])
        try:
            self._await_ready(timeout_s)
        except BrokerError as error:
            raise AssertionError(str(error)) from error
        self._killed.clear()

    def wait_healthy(self, timeout: float = HEALTHY_S) -> None:
        """Returns once every node sees all nodes, and sees all replicas of all partitions in sync.

        Raises AssertionError, which says what is missing, after ``timeout`` seconds.
        """
        _poll_until(
            lambda: not self._health_problems(),
            timeout,
            lambda: "a healthy cluster: " + "; ".join(self._health_problems()),
        )

    def heal(self) -> None:
        """Ends the test's faults, starts the nodes that it killed, and waits until the cluster is healthy.

        Does nothing if the test has caused no fault and restarted nothing.
        """
        if not self._touched:
            return
        self._resume_paused_processes(None)
        if self._faults_last and self._running_nodes():
            self._send_chaos_command(Order(verb="heal"))
        if self._killed:
            self.restart(*sorted(self._killed))
        self.wait_healthy()
        self._touched = False

    @with_argument_checks
    def topic(
        self,
        partitions: int = 1,
        *,
        configs: Configs | None = None,
        name: TopicName = "",
        replication_factor: int = -1,
    ) -> str:
        """Creates a topic and returns its name: ``name``, or a unique one. Every running node can use it by then."""
        made = super().topic(partitions, configs=configs, name=name, replication_factor=replication_factor)
        missing: list[int] = []

        def topic_has_leaders(seen: Metadata | None) -> bool:
            return (
                seen is not None
                and made in seen.topics
                and all(partition.leader >= 0 for partition in seen.topics[made].partitions)
            )

        def all_nodes_know_topic() -> bool:
            missing[:] = [node for node, seen in self._fetch_metadata_by_node().items() if not topic_has_leaders(seen)]
            return not missing

        _poll_until(all_nodes_know_topic, WITHIN_S, lambda: f"nodes {missing} to see topic {made!r}")
        return made

    # Internals

    def _node_details(self, node: int) -> dict[str, Any]:
        for each in self.details.get("nodes", ()):
            if each["node"] == node:
                return cast(dict[str, Any], each)
        raise ValueError(f"there is no node {node}: the nodes are numbered from 1 to {self.count}")

    def _running_nodes(self) -> list[int]:
        """The nodes that were neither killed nor paused. Single actors of them may be paused."""
        paused = {node for pid, node in self._paused.items() if pid == int(self._node_details(node)["pid"])}
        return [node for node in self.nodes if node not in self._killed and node not in paused]

    def _send_chaos_command(self, order: Order) -> None:
        self._touched = True
        if not self._running_nodes():
            raise AssertionError(f"cannot {order.verb}: no node runs")
        if refusal := send_chaos_command(self._data_directory(self._running_nodes()[0]), order, HEALTHY_S):
            raise AssertionError(refusal)
        self._faults_last = order.verb in LASTING or (self._faults_last and order.verb != "heal")

    def _inject_actor_fault(self, target: Actor, how: How) -> bool:
        """Have its node do this to one actor. Returns False for an actor that is a process, and gets a signal."""
        if target.id.partition("/")[0] not in SHARED:
            return False
        refusal = inject_actor_fault(self._data_directory(target.node), target.id, how, WITHIN_S)
        if refusal and how != "resume":  # the node may be gone by then, and the actor with it
            raise AssertionError(f"{target}: {refusal}")
        return True

    def _data_directory(self, node: int) -> Path:
        """The data directory of a node."""
        data = self.folder / "data"
        return data / f"node-{node}" if self.count > 1 else data

    def _resume_paused_processes(self, target: int | Actor | None) -> None:
        for actor in [hold for hold in self._held if target is None or target in (hold, hold.node)]:
            self._held.remove(actor)
            self._inject_actor_fault(actor, "resume")
        for pid, node in list(self._paused.items()):
            if target is None or (target.pid == pid if isinstance(target, Actor) else target == node):
                del self._paused[pid]
                signals.send_signal([pid], signal.SIGCONT)

    def _fetch_metadata_by_node(self) -> dict[int, Metadata | None]:
        """The metadata that each running node returns; None for a node that does not answer in time."""
        nodes = self._running_nodes()

        async def fetch_all_metadata() -> list[Metadata | None]:
            return await asyncio.gather(*(_fetch_metadata(self.address(node)) for node in nodes))

        return dict(zip(nodes, get_background_loop().run_and_wait(fetch_all_metadata(), 2 * ASK_S + 5.0), strict=True))

    def _find_controller_node(self) -> int | None:
        """The node of the leading controller, according to most of the running nodes."""
        controllers = Counter(
            seen.controller_id for seen in self._fetch_metadata_by_node().values() if seen is not None
        )
        running = self._running_nodes()
        return next((node for node, _ in controllers.most_common() if node in running), None)

    def _format_actor_ids(self) -> str:
        return ", ".join(str(row["id"]) for row in self.actors())

    def _newest_partition_info(self, topic: str, partition: int) -> PartitionInfo | None:
        """The partition's metadata from the node that knows the highest leader epoch."""
        found = [
            listed
            for seen in self._fetch_metadata_by_node().values()
            if seen is not None and topic in seen.topics
            for listed in seen.topics[topic].partitions
            if listed.index == partition
        ]
        return max(found, key=lambda row: row.epoch, default=None)

    def _health_problems(self) -> list[str]:
        found = [f"node {node} was killed" for node in sorted(self._killed)]
        found += [f"node {node} or one of its actors is paused" for node in sorted(set(self._paused.values()))]
        views = self._fetch_metadata_by_node()
        for node, seen in views.items():
            if seen is None:
                found.append(f"node {node} does not answer")
                continue
            away = sorted(set(self.nodes) - set(seen.brokers))
            if away:
                found.append(f"node {node} does not see nodes {away}")
            for topic in seen.topics.values():
                found += [
                    f"node {node} sees {topic.name}[{partition.index}] led by {partition.leader}, "
                    f"in sync {sorted(partition.in_sync)} of {sorted(partition.replicas)}"
                    for partition in topic.partitions
                    if partition.leader < 0 or set(partition.in_sync) != set(partition.replicas)
                ]
        return found


def _format_target(target: int | Actor) -> str:
    return f"{target.id}@{target.node}" if isinstance(target, Actor) else str(target)


def _actors_matching_name(rows: list[dict[str, Any]], name: str) -> list[dict[str, Any]]:
    """The actors that ``name`` means if it is not an id: a kind ("node"), or a kind and its index in the node."""
    kind, slash, number = name.partition("/")
    found = [row for row in rows if row.get("kind") == kind in OF_A_NODE]
    if not slash:
        return found
    by_node: dict[int, list[dict[str, Any]]] = {}
    for row in found:
        by_node.setdefault(int(row["node"]), []).append(row)
    at = int(number) if number.isdecimal() else -1
    return [some[at] for some in by_node.values() if 0 <= at < len(some)]


async def _fetch_metadata(address: str) -> Metadata | None:
    seen = Metadata()
    (where,) = parse_bootstrap(address)
    try:
        async with clock.timeout(ASK_S):
            connection = await Connection.open(
                where, client_id=CLIENT_ID, timeout_s=ASK_S, learned_from="the cluster's command"
            )
            try:
                answer = await connection.request(METADATA, MetadataRequest(topics=None), timeout_s=ASK_S)
            finally:
                connection.close()
    except ClientError, KafkaError, TimeoutError:
        return None
    seen.apply_response(cast(MetadataResponse, answer), everything=True)
    return seen


def _poll_until[T](attempt: Callable[[], T | None], timeout_s: float, wanted: Callable[[], str]) -> T:
    deadline = clock.now() + timeout_s
    while not (found := attempt()):
        if clock.now() > deadline:
            raise AssertionError(f"waited {timeout_s:g} s for {wanted()}")
        time.sleep(POLL_S)
    return found


def _process_exists(pid: int) -> bool:
    """Whether the process runs, or has ended and its parent has not collected it."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


@contextlib.contextmanager
def cluster(n: int = NODES, settings: Mapping[str, object] | None = None) -> Iterator[Cluster]:
    """A running cluster of ``n`` nodes for unittest and scripts; its data is deleted afterwards. Raises BrokerError."""
    with temporary_folder() as folder:
        running = Cluster(folder, settings, nodes=n)
        try:
            running.start()
            yield running
        finally:
            running.stop()
