"""Worlds in which leaders move as planned, under producers without idempotence. Nothing fails."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from logeion.actors import messages as m
from tests.sim.faults.faults import Faults
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS
from tests.sim.world.replicas import ReplicaProcess
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.hosts import Host

OVER_S = 3.0
LOOK_S = 0.01


def drawn(chance: random.Random) -> Settings:
    """A cluster with the default timeouts. Slow disks make the followers lag.

    A fetch is large enough for them to keep up. A successor that lags for seconds doubles records (H4).
    """
    return Settings(
        nodes=chance.choice((3, 4)),
        voters=chance.choice((1, 3)),
        replicas=chance.choice((3, 3, 2)),
        partitions=chance.choice((1, 2)),
        min_isr=chance.choice((2, 2, 1)),
        flush=chance.choice(("ack", "ack", "os")),
        fetch_bytes=chance.choice((16_384, 2048)),
        slow_disk=chance.choice((0.002, 0.02)),
        gateways=chance.choice((0, 0, 1)),
        planned_moves=True,
        **DEFAULT_TIMEOUTS,
    )


class PlannedMoves(Faults):
    """One move after the other. The next one comes as soon as all replicas are in the newest leader epoch."""

    def begin(self) -> None:
        # The hosts that were asked to stop, and have not started again.
        self._stopping: set[int] = set()
        self._asked = 0
        self.engine.after(self.engine.random.uniform(0.05, 0.2), self.next)
        self.engine.at(self.until, self.heal)

    def next(self) -> None:
        if self.engine.time >= self.until:
            return
        chance = self.engine.random
        if self._stopping or self._asked or not all(map(self._is_followed, self.world.judge.truths.values())):
            self.engine.after(LOOK_S, self.next)
            return
        kinds = (self.reassign, self.elect, self.stop_leader, self.stop_cluster, self.move_leader)
        kind = chance.choices(kinds, (8, 8, 2, 0.5, 1))[0]
        self.counts[kind.__name__] = self.counts.get(kind.__name__, 0) + 1
        kind()
        self.engine.after(chance.choice((LOOK_S, 0.1)), self.next)

    def ask_controller(self, message: m.Message) -> None:
        """The next move waits for the answer."""
        host = self.a_host()
        assert host is not None
        self._asked += 1

        def answered(reply: object = None) -> None:
            self._asked -= 1

        self.world.network.dial(
            self.world.admin,
            lambda: host.processes.get("controller"),
            lambda lane: lane.call(message, answered, 5.0),
            answered,
            host.number,
        )

    def _is_followed(self, truth: Truth) -> bool:
        newest = truth.newest
        if newest is None or newest.adding or len(newest.isr) < len(newest.replicas) or not self.world.leader_of(truth):
            return False
        name = f"replica/{truth.directory}"
        followers = [self.world.hosts[node].processes.get(name) for node in newest.replicas if node != newest.leader]
        return all(
            isinstance(process, ReplicaProcess) and process.serves and process.reign == newest.leader_epoch
            for process in followers
        )

    def stop_leader(self) -> None:
        """The node of a leader is stopped in order, and started again."""
        if (leader := self.leader()) is not None:
            self._stop(self.world.hosts[leader.host])

    def stop_cluster(self) -> None:
        for host in self.world.hosts.values():
            self._stop(host)

    def _stop(self, host: Host) -> None:
        self.world.note(f"host {host.number} is to be stopped")
        self._stopping.add(host.number)
        self.stops_until = self.engine.time + 1.5
        host.processes["node"].drain(10.0)

    def drained(self, host: Host) -> None:
        """The tree ends. Like ``ReplicaShell.stop``, this waits for the followers' handovers."""
        followers = [process for process in host.processes.values() if isinstance(process, ReplicaProcess)]
        if any(process.serves and process.machine.next_slice is not None for process in followers):
            self.engine.after(LOOK_S, self.drained, host)
        else:
            # The gateways stop first, and that takes a moment.
            self.engine.after(0.02, self._restart, host)

    def _restart(self, host: Host) -> None:
        host.stop_tree()
        self.engine.after(self.engine.random.uniform(0.05, 0.3), self._start, host)

    def _start(self, host: Host) -> None:
        host.start()
        self._stopping.discard(host.number)
