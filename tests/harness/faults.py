"""What is done to a cluster on purpose. Each fault says when it began and which partitions it can have held up."""

from __future__ import annotations

import contextlib
import math
import random
import signal
import time
from collections.abc import Callable
from typing import NamedTuple

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

from logeion.admin_api.steering import Order, Verb
from logeion.testing.inject import inject_actor_fault, send_chaos_command
from tests.harness.actors import Actor
from tests.harness.cluster import Cluster
from tests.harness.polling import until

# How long something is stopped, in seconds: from shorter than anything notices to longer than any session.
STOP_MIN_S, STOP_MAX_S = 0.05, 10.0
FOUND_S = 20.0


class Injected(NamedTuple):
    """What was done: ``keys`` are the partitions whose pauses it explains (None: any), ``majority`` whether a majority
    lived on, ``control_s`` how long the control path was away where that was measured."""

    began: float
    keys: list[str] | None = None
    majority: bool = True
    note: str = ""
    control_s: float | None = None


class Faults:
    """The faults of one cluster and topic, chosen by a seeded generator."""

    def __init__(
        self, cluster: Cluster, keys: list[str], chance: random.Random, crash: Callable[[int], str] | None = None
    ) -> None:
        self.cluster = cluster
        self._crash = crash
        self.keys = keys
        self.chance = chance
        self._probes = 0

    # Of one process

    def leader_kill(self) -> Injected:
        return self._kill(self.cluster.leader(key := self.chance.choice(self.keys)), [key])

    def leader_move(self) -> Injected:
        """A leader moves to another worker, as a busy one does."""
        key = self.chance.choice(self.keys)
        leader, began = self.cluster.leader(key), time.monotonic()
        refusal = inject_actor_fault(self.cluster.folder_of(leader.node), f"partition/{key}", "move", FOUND_S)
        return Injected(began, [key], note=refusal or str(leader))

    def worker_kill(self) -> Injected:
        """kill -9 of a process that many actors share."""
        victim = self._any("worker")
        return self._kill(victim, self._led_by(victim.node))

    def worker_stop(self) -> Injected:
        victim = self._any("worker")
        return self._stop(victim, self._led_by(victim.node))

    def replica_kill(self) -> Injected:
        key = self.chance.choice(self.keys)
        return self._kill(self._any("replica", name=key), [key])

    def coordinator_kill(self) -> Injected:
        return self._kill(self._any("coordinator"), [])

    def gateway_kill(self) -> Injected:
        victim = self._any("gateway")
        return self._kill(victim, self._led_by(victim.node))

    def node_actor_kill(self) -> Injected:
        victim = self._any("node")
        return self._kill(victim, self._led_by(victim.node))

    def supervisor_kill(self) -> Injected:
        victim = self._any("supervisor")
        return self._kill(victim, self._led_by(victim.node))

    def admin_kill(self) -> Injected:
        return self._kill(self._any("admin"), [])

    def controller_kill(self) -> Injected:
        """The leading controller; then a topic is created, which needs the next one."""
        injected = self._kill(self.cluster.actor("controller", node=self._controller()), None)
        return injected._replace(control_s=self._control_back(injected.began))

    def leader_stop(self) -> Injected:
        return self._stop(self.cluster.leader(key := self.chance.choice(self.keys)), [key])

    def replica_stop(self) -> Injected:
        key = self.chance.choice(self.keys)
        return self._stop(self._any("replica", name=key), [key])

    def controller_stop(self) -> Injected:
        return self._stop(self.cluster.actor("controller", node=self._controller()), None)

    def gateway_stop(self) -> Injected:
        victim = self._any("gateway")
        return self._stop(victim, self._led_by(victim.node))

    def actor_term(self) -> Injected:
        """SIGTERM of one actor: it ends as it would when its node stops, and its supervisor starts it again."""
        kind = self.chance.choice(("partition", "replica", "coordinator", "gateway", "controller"))
        victim = self._any(kind)
        keys = {"gateway": self._led_by(victim.node), "coordinator": []}.get(kind, [victim.name])
        return self._end(victim, None if kind == "controller" else keys, signal.SIGTERM, FOUND_S)

    # Of clients

    def client_crash(self) -> Injected:
        """kill -9 of all clients of one load, idempotent producers and members among them."""
        began = time.monotonic()
        assert self._crash is not None, "nobody to kill"
        return Injected(began, [], note=self._crash(self.chance.randrange(2)))

    # Of a whole node

    def node_kill(self) -> Injected:
        node = self.chance.choice(self.cluster.nodes)
        keys, began = self._led_by(node), time.monotonic()
        self.cluster.kill_node(node)
        return Injected(began, keys, note=f"node {node}")

    def node_stop(self) -> Injected:
        node = self.chance.choice(self.cluster.nodes)
        keys, began = self._led_by(node), time.monotonic()
        self.cluster.pause_node(node)
        return self._resumed(Injected(began, keys, note=f"node {node}"))

    def node_restart(self) -> Injected:
        """A controlled shutdown, and the start after it."""
        node = self.chance.choice(self.cluster.nodes)
        keys, began, before = self._led_by(node), time.monotonic(), self.cluster.command(node)
        self.cluster.signal(before, signal.SIGTERM)
        until(lambda: self.cluster.command(node) != before, FOUND_S, f"node {node} again\n{self.cluster.log_tail()}")
        return Injected(began, keys, note=f"node {node}")

    def node_partition(self) -> Injected:
        """A node is cut off from the others, while clients still reach it."""
        return self._of_network("partition")

    def node_delay(self) -> Injected:
        return self._of_network("delay")

    def node_disconnect(self) -> Injected:
        return self._order(Order(verb="disconnect", targets=[str(self.chance.choice(self.cluster.nodes))]))

    def all_kill(self) -> Injected:
        began = time.monotonic()
        self.cluster.kill_node(*self.cluster.nodes)
        return Injected(began, None, majority=False)

    def nothing(self) -> Injected:
        """To see what pauses there are without a fault."""
        began = time.monotonic()
        time.sleep(0.2)
        return Injected(began, None)

    # How

    def _order(self, order: Order) -> Injected:
        """As ``logeion chaos`` does it."""
        began = time.monotonic()
        folder = self.cluster.folder_of(self.chance.choice(self.cluster.nodes))
        # This node, or the target, may still be starting after the fault before.
        while (refusal := send_chaos_command(folder, order, FOUND_S)) and time.monotonic() < began + FOUND_S:
            time.sleep(0.1)
        assert not refusal, refusal
        return Injected(began, None, note=f"node {' '.join(order.targets)}")

    def _of_network(self, verb: Verb) -> Injected:
        node = self.chance.choice(self.cluster.nodes)
        injected = self._resumed(self._order(Order(verb=verb, targets=[str(node)], seconds=2 * STOP_MAX_S)))
        self._order(Order(verb="heal"))
        return injected

    def _any(self, kind: str, name: str = "") -> Actor:
        def some() -> list[Actor]:
            return sorted(self.cluster.actors(kind, name=name))

        found: list[Actor] = until(some, FOUND_S, f"a {kind} {name}\n{self.cluster.log_tail()}")
        return self.chance.choice(found)

    def _led_by(self, node: int) -> list[str]:
        return sorted({actor.name for actor in self.cluster.actors("partition", node=node)} & set(self.keys))

    def _controller(self) -> int:
        def leading() -> int | None:
            for node in self.cluster.nodes:
                with contextlib.suppress(OSError):
                    if (controller := self.cluster.view(node).controller) >= 0:
                        return controller
            return None

        found: int = until(leading, FOUND_S, f"a leading controller\n{self.cluster.log_tail()}")
        return found

    def _kill(self, victim: Actor, keys: list[str] | None) -> Injected:
        return self._end(victim, keys, signal.SIGKILL, FOUND_S)

    def _end(self, victim: Actor, keys: list[str] | None, number: int, seconds: float) -> Injected:
        began = time.monotonic()
        if victim.shared:
            # Its neighbours live on. Their common end is ``worker_kill``.
            self.cluster.kill(victim)
            return Injected(began, keys, note=str(victim))
        self.cluster.signal(victim.pid, number)
        until(lambda: not victim.alive(), seconds, f"{victim} is dead")
        return Injected(began, keys, note=str(victim))

    def _stop(self, victim: Actor, keys: list[str] | None) -> Injected:
        began = time.monotonic()
        self.cluster.pause(victim)
        return self._resumed(Injected(began, keys, note=str(victim)))

    def _resumed(self, injected: Injected) -> Injected:
        seconds = math.exp(self.chance.uniform(math.log(STOP_MIN_S), math.log(STOP_MAX_S)))
        time.sleep(max(0.0, injected.began + seconds - time.monotonic()))
        self.cluster.resume_all()
        return injected._replace(note=f"{injected.note} {seconds:.2f} s".strip())

    def _control_back(self, began: float) -> float:
        """Seconds from ``began`` until a topic has been created, which is then deleted."""
        self._probes += 1
        name = f"probe-{self._probes}"
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 3})
        while True:
            try:
                admin.create_topics([NewTopic(name, 1, 1)], operation_timeout=5, request_timeout=2)[name].result(5)
                break
            except KafkaException as error:
                if error.args[0].name() == "TOPIC_ALREADY_EXISTS":
                    break
            assert time.monotonic() < began + 30, f"no topic can be created\n{self.cluster.log_tail()}"
        took = time.monotonic() - began
        with contextlib.suppress(KafkaException):
            admin.delete_topics([name], operation_timeout=5)[name].result(10)
        return took


FAULTS: dict[str, Callable[[Faults], Injected]] = {
    name: getattr(Faults, name)
    for name in (
        *(
            "worker_kill",
            "worker_stop",
            "leader_kill",
            "leader_move",
            "replica_kill",
            "coordinator_kill",
            "gateway_kill",
            "node_actor_kill",
            "supervisor_kill",
        ),
        *("admin_kill", "controller_kill", "leader_stop", "replica_stop", "controller_stop", "gateway_stop"),
        *("node_partition", "node_delay", "node_disconnect"),
        *("actor_term", "client_crash", "node_kill", "node_stop", "node_restart", "all_kill", "nothing"),
    )
}
# How often each is taken when all of them rotate.
WEIGHTS = {
    "leader_kill": 4,
    "worker_kill": 4,
    "actor_term": 3,
    "node_kill": 2,
    "leader_stop": 2,
    "node_stop": 2,
    "all_kill": 1,
}
