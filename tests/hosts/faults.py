"""The faults of hosts. Each is over when its method returns, except that a clock stays false."""

from __future__ import annotations

import contextlib
import itertools
import math
import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path

from tests.harness.faults import Faults, Injected
from tests.harness.hosts import sandbox
from tests.harness.hosts.clock import NOTICED_S
from tests.harness.hosts.disk import cut_short, flip_bit
from tests.harness.polling import until
from tests.hosts import copies
from tests.hosts.cluster import CLUSTER_PORT, HostCluster
from tests.hosts.host import Host
from tests.hosts.load import HostRun
from tests.hosts.network import Link, between
from tests.hosts.progress import stalled_clients

# How long a fault lasts: longer than a node's session, so that the cluster must act.
LASTS_S = (1.2, 2.4)
# How long a lost host stays away if the others do not take over.
TAKEN_OVER_S = 15.0
JUMP_S = (1.0, 12 * 3600.0)
SLOW_S, SLOWER = 5.0, 5
DAMAGED_AT_ONCE, MENDED_S = 48, 60.0
# Two faults at once: one of SECOND begins while one of FIRST lasts. No pair breaks two disks.
HOST_IS_LOST = ("power_one", "unplug", "disk_read_only", "disk_write_error", "disk_sync_error")
FIRST = (*HOST_IS_LOST, "split_halves", "split_bridge", "split_one_way", "packet_loss", "disk_full", "disk_slow")
SECOND = ("power_one", "unplug", "split_halves", "disk_full", "disk_slow", "no_files", "process_kill")
# How much later a late host returns: the others have time to elect leaders without it.
LATE_S = (3.0, 6.0)
# Writing must go on so soon after a host or its disk has begun to hang.
HANG_S = 10.0
# Clients must go on so soon after a host was cut off. Before that, they get some time to recover from earlier faults.
CUT_OFF_S, RECOVER_S = 30.0, 15.0
# How long aiokafka's consumer waits for a fetch that a host has lost. Meanwhile it sends that host no other.
LOST_FETCH_S = 40.0
HANGS = ("voter_hangs", "voter_disk_hangs", "broker_hangs", "broker_disk_hangs")
BAD_COPIES = tuple(f"power_all_{harm}" for harm in ("cut_short", "flipped", "emptied", "rolled_back"))
# The faults that need three replicas. With two and min.insync.replicas=1, a lost copy may be the only one in sync.
LOSE_A_COPY = (*BAD_COPIES, "damage", "two_at_once", "disk_read_only", "disk_write_error", "disk_sync_error")


def halves(order: Sequence[int]) -> set[Link]:
    return between(order[: len(order) // 2], order[len(order) // 2 :])


def bridge(order: Sequence[int]) -> set[Link]:
    """Two halves, and one host that reaches both."""
    return halves(order[:-1])


def ring(order: Sequence[int]) -> set[Link]:
    """Each host reaches only its two neighbours. Three hosts are all neighbours, so there each reaches the next."""
    kept = set(itertools.pairwise([*order, order[0]]))
    if len(order) > 3:
        kept |= {(target, source) for source, target in kept}
    return between(order, order) - kept


def mute(order: Sequence[int]) -> set[Link]:
    return {(order[0], other) for other in order[1:]}


def deaf(order: Sequence[int]) -> set[Link]:
    return {(other, order[0]) for other in order[1:]}


class HostFaults(Faults):
    """``effects`` counts what the faults did, and ``broken`` the promises that the cluster did not keep."""

    cluster: HostCluster

    def __init__(self, cluster: HostCluster, run: HostRun, chance: random.Random) -> None:
        super().__init__(cluster, run.keys, chance, run.crash)
        self.rack = cluster.rack
        self.network = cluster.rack.network
        self.run = run
        self.effects: Counter[str] = Counter()
        self.broken: Counter[str] = Counter()
        # For each kind of hang, the seconds until every partition had acknowledged a new record.
        self.hangs: dict[str, list[float]] = {}
        # In turn, so that a hang soon meets the quorum's leader, and the voter that a broker follows.
        self._voters = itertools.cycle(chance.sample(cluster.voters, len(cluster.voters)))
        # The two faults that come at once, and whether the second has begun.
        self._pair: tuple[str, str] | None = None
        self._second = False
        self._order_of_first: list[int] = []

    # Two at once

    def two_at_once(self) -> Injected:
        first = self.chance.choice(FIRST)
        # The end of the second fault must not end the first.
        same = "split_halves" if first.startswith(("split", "packet")) else first
        second = self.chance.choice([name for name in SECOND if name != same or name in HOST_IS_LOST])
        self._pair, self._second = (first, second), False
        try:
            injected = getattr(self, first)()
            assert self._second, f"{first} has ended before a second fault"
        finally:
            self._pair, self._second = None, False
        return injected._replace(majority=False, note=f"{first} {injected.note}, and {second}")

    def _lasts(self) -> None:
        """Let a fault last. The second fault of a pair comes before, during or after the failover."""
        if self._pair is None or self._second:
            self._wait(*LASTS_S)
            return
        self._wait(0.0, LASTS_S[1])
        self._second = True
        self.cluster.note(f"during {self._pair[0]} {self._order_of_first}: {self._pair[1]}")
        getattr(self, self._pair[1])()
        self._wait(0.0, LASTS_S[1])

    def process_kill(self) -> Injected:
        """kill -9 of any process of a host. The cluster is not asked for the process, so it need not answer."""
        host, injected = self._victim()
        self.cluster.signal(self.chance.choice(until(host.pids, MENDED_S, "a process")), signal.SIGKILL)
        return injected

    # A power cut of all hosts, after which the copies of one host are bad

    def power_all_cut_short(self) -> Injected:
        return self._bad_copy(self._victim()[0], lambda data: copies.cut_short(data, self.chance))

    def power_all_flipped(self) -> Injected:
        return self._bad_copy(self._victim()[0], lambda data: copies.flip_last_batch(data, self.chance))

    def power_all_emptied(self) -> Injected:
        return self._bad_copy(self._victim()[0], lambda data: copies.empty(data, self.chance))

    def power_all_rolled_back(self) -> Injected:
        host, injected = self._victim()
        snapshot = host.snapshot(self.cluster.folder_of(host.number))
        self._taken_over("a snapshot")
        self._wait(*LASTS_S)
        # Both other voters get the newest metadata. Otherwise the stated exception for rolled-back voters could apply.
        self.cluster.wait_healthy(MENDED_S)
        return self._bad_copy(host, lambda data: copies.roll_back(data, snapshot))._replace(began=injected.began)

    def _bad_copy(self, victim: Host, harm: Callable[[Path], int]) -> Injected:
        """The hosts return in any order. Each comes at once or late."""
        order, began = self.chance.sample(self.cluster.nodes, self.cluster.count), time.monotonic()
        self._power_off(*order)
        self.effects["torn writes"] += sum(host.disk.power_on() for host in self.rack.hosts.values())
        with victim.disk.in_use:
            harmed = harm(self.cluster.folder_of(victim.number))
        assert harmed >= len(self.keys) or self.cluster.count > 3, "the fault has missed a log"
        sandbox.run("sync", "-f", victim.disk.path)
        self.effects["bad copies after a power cut"] += harmed
        for place, number in enumerate(order):
            if self.chance.random() < place / len(order):
                self._wait(*LATE_S)
            self.cluster.note(f"host {number} returns; the copies of host {victim.number} are bad")
            self.rack.hosts[number].boot()
        return Injected(began, majority=False, note=f"host {victim.number}, back in the order {order}")

    # Power

    def power_one(self) -> Injected:
        host, injected = self._victim()
        self._power_off(host.number)
        self._taken_over("power_one")
        self._power_on(host.number)
        return injected

    def power_all(self) -> Injected:
        order, began = self._shuffled(), time.monotonic()
        self._power_off(*order)
        self._power_on(*order)
        return Injected(began, majority=False)

    def _power_off(self, *numbers: int) -> None:
        # The drives falter first. Otherwise few cuts would meet a write that is not synced yet.
        for number in numbers:
            self.rack.hosts[number].disk.slow(0.05)
        self._wait(0.0, 0.1)
        self.rack.power_off(*numbers)

    def _power_on(self, *numbers: int) -> None:
        self.effects["torn writes"] += self.rack.power_on(*numbers)

    # Hangs: the connections stay open, and the hang lasts until the others have gone on

    def voter_hangs(self) -> Injected:
        return self._hang("voter_hangs", next(self._voters), disk=False)

    def voter_disk_hangs(self) -> Injected:
        return self._hang("voter_disk_hangs", next(self._voters), disk=True)

    def broker_hangs(self) -> Injected:
        return self._hang("broker_hangs", self._broker(), disk=False)

    def broker_disk_hangs(self) -> Injected:
        return self._hang("broker_disk_hangs", self._broker(), disk=True)

    def process_hangs(self) -> Injected:
        """One process of any host. Its own host must replace it, if clients need it."""
        victim = self._any(self.chance.choice(("supervisor", "node", "controller", "gateway", "worker")))
        began = time.monotonic()
        self.cluster.pause(victim)
        self._lasts()
        self._taken_over("process_hangs")
        self.cluster.resume_all()
        return Injected(began, note=str(victim))

    def _broker(self) -> int:
        """A host without a vote. If all hosts vote, one that leads a partition."""
        return min(self._shuffled(), key=lambda node: node in self.cluster.voters)

    def _hang(self, name: str, number: int, *, disk: bool) -> Injected:
        host = self.rack.hosts[number]
        self.cluster.note(f"{name}: host {number}")
        began = time.monotonic()
        with host.disk.hung() if disk else host.hung():
            self.run.goes_on(2 * HANG_S)
            took = time.monotonic() - began
            self.hangs.setdefault(name, []).append(round(took, 2))
            self.broken[f"no writes within {HANG_S:.0f} s of {name}"] += took > HANG_S
            # A node that gets no metadata may happen to lead nothing under load.
            until(lambda: self._all_miss(number), TAKEN_OVER_S, f"all other nodes know that node {number} is fenced")
            self._taken_over(name)
            if disk:
                until(lambda: not self._is_listed_by_itself(number), TAKEN_OVER_S, "clients get no old metadata")
        return Injected(began, note=f"host {number}")

    def _is_listed_by_itself(self, number: int) -> bool:
        try:
            return number in self.cluster.view(number).brokers
        except OSError:
            return False

    def _all_miss(self, number: int) -> bool:
        try:
            return all(number not in self.cluster.view(node).brokers for node in self.cluster.nodes if node != number)
        except OSError:
            return False

    # Network

    def unplug(self) -> Injected:
        host, injected = self._victim()
        self.network.unplug(host.number)
        self._taken_over("unplug")
        self.network.plug(host.number)
        return injected

    def split_halves(self) -> Injected:
        return self._split(halves)

    def split_bridge(self) -> Injected:
        return self._split(bridge)

    def split_ring(self) -> Injected:
        return self._split(ring)

    def split_one_way(self) -> Injected:
        return self._split(self.chance.choice((mute, deaf)))

    def split_cut_off(self) -> Injected:
        """One host loses all others, until it sends clients away and every producer and group has gone on."""
        histories = {load.name: load.history for load in self.run.loads}
        # A lost fetch shows only when its host leads again. It must time out early enough for the group to recover.
        earliest = self.network.unplugged_at + LOST_FETCH_S + RECOVER_S - CUT_OFF_S
        time.sleep(max(0.0, earliest - time.monotonic()))
        excused = stalled_clients(histories, self.keys, RECOVER_S)
        self.effects["clients that were stalled before a host was cut off"] += len(excused)
        self.cluster.wait_healthy(MENDED_S)
        host, injected = self._victim()
        self.network.cut(between([host.number], self.cluster.nodes))
        stalled = stalled_clients(histories, self.keys, CUT_OFF_S, excused)
        self.cluster.note(f"host {host.number} is cut off for {time.monotonic() - injected.began:.1f} s: {stalled=}")
        self.broken.update(f"no progress of {client} while a host is cut off" for client in stalled)
        self.effects["clients that went on while a host was cut off"] += 2 * len(histories) - len(excused | stalled)
        until(lambda: not self._is_listed_by_itself(host.number), CUT_OFF_S, "clients get no old metadata")
        self.network.heal()
        return injected

    def split_closed_port(self) -> Injected:
        """One host can open connections, but its cluster port takes none. Every second time it restarts that way."""
        host, injected = self._victim()
        others = [self.rack.hosts[node] for node in self.cluster.nodes if node != host.number]
        logged = [other.log.stat().st_size for other in others]
        silent, restarts = self.chance.random() < 0.5, self.chance.random() < 0.5
        self.network.close_port([(other.number, host.number) for other in others], CLUSTER_PORT, silent=silent)
        if restarts:
            self._power_off(host.number)
            self._power_on(host.number)
        warning = f"cannot connect to node {host.number} at {host.address}:{CLUSTER_PORT}".encode()
        until(
            lambda: all(warning in other.log.read_bytes()[size:] for other, size in zip(others, logged, strict=True)),
            MENDED_S,
            "the other nodes log the address that fails",
        )
        self._taken_over("split_closed_port")
        self.network.heal()
        return injected._replace(note=f"{injected.note}, {silent=}, {restarts=}")

    def split_flapping(self) -> Injected:
        order, began = self._shuffled(), time.monotonic()
        for _ in range(3):
            self._wait(0.02, 0.2)
            self.network.cut(halves(order))
            self._wait(0.1, 1.2)
            self.network.heal()
        return Injected(began, note=str(order))

    def _split(self, shape: Callable[[Sequence[int]], set[Link]]) -> Injected:
        order, began = self._shuffled(), time.monotonic()
        self.network.cut(shape(order))
        self._lasts()
        # Of more hosts, the smaller side may have two replicas of a partition. In a ring of three, no two can talk.
        if len(order) == 3 and shape is not ring and self._pair is None:
            self._taken_over(shape.__name__)
        self.effects["splits that changed an ISR"] += self._pair is None and not self.cluster.healthy()
        self.network.heal()
        return Injected(began, note=f"{shape.__name__} {order}")

    def packet_delay(self) -> Injected:
        return self._worsen(delay_s=self.chance.uniform(0.02, 0.4))

    def packet_loss(self) -> Injected:
        return self._worsen(loss=self.chance.uniform(0.05, 0.4))

    def _worsen(self, **how: float) -> Injected:
        host, injected = self._victim()
        self.network.worsen(between([host.number], self.cluster.nodes), **how)
        self._lasts()
        self.network.heal()
        return injected

    # Disk

    def disk_full(self) -> Injected:
        host, injected = self._victim()
        host.disk.fill()
        self._lasts()
        host.disk.make_room()
        return injected

    def disk_slow(self) -> Injected:
        host, injected = self._victim()
        host.disk.slow(self.chance.uniform(0.05, 1.0))
        self._lasts()
        host.disk.slow(0.0)
        return injected

    def disk_read_only(self) -> Injected:
        return self._break_disk("disk_read_only", lambda host: host.disk.make_read_only())

    def disk_write_error(self) -> Injected:
        return self._break_disk("disk_write_error", lambda host: host.disk.fail("write"))

    def disk_sync_error(self) -> Injected:
        return self._break_disk("disk_sync_error", lambda host: host.disk.fail("sync"))

    def _break_disk(self, name: str, how: Callable[[Host], None]) -> Injected:
        """ext4 does not recover from these faults while it is mounted, so the host is reset in the end."""
        host, injected = self._victim()
        how(host)
        self._taken_over(name)
        self.rack.power_off(host.number)
        self._power_on(host.number)
        return injected

    def damage(self) -> Injected:
        """Closed segments of one running host get a flipped bit or are cut short. The cluster must mend them."""
        host, injected = self._victim()
        closed = until(lambda: list(self._closed_segments(host)), MENDED_S, "a closed segment")
        chosen = self.chance.sample(closed, min(len(closed), DAMAGED_AT_ONCE))
        good = {path: path.read_bytes() for path in chosen}
        for path in chosen:
            name, how = self.chance.choice((("flipped bits", flip_bit), ("cut segments", cut_short)))
            # The node may have found the first damage already, and put the replica aside.
            with contextlib.suppress(FileNotFoundError):
                how(path, self.chance)
                self.effects[name] += 1
        for path, data in good.items():
            until(lambda path=path, data=data: _has(path, data), MENDED_S, f"{path} is mended")
        return injected

    def _closed_segments(self, host: Host) -> Iterator[Path]:
        """Those that consumers have passed. A leader sends old bytes unchecked, and librdkafka can abort on them."""
        for key, read in self.run.read_by_all().items():
            segments = sorted(self.cluster.folder_of(host.number, key).glob("*.log"))
            passed = (path for path, following in pairwise(segments[:-1]) if int(following.stem) <= read)
            yield from (path for path in passed if path.stat().st_size)

    # Clock, processor and open files

    def clock_jump(self) -> Injected:
        host, injected = self._victim()
        host.clock.set(self.chance.choice((-1, 1)) * math.exp(self.chance.uniform(*map(math.log, JUMP_S))))
        self._wait(NOTICED_S, NOTICED_S)
        return injected._replace(note=f"{injected.note} to {host.clock.offset_s:+.0f} s")

    def clock_drift(self) -> Injected:
        host, injected = self._victim()
        host.clock.drift(self.chance.uniform(-0.5, 0.5), 3)
        return injected

    def slow_processor(self) -> Injected:
        host, injected = self._victim()
        witness = next(node for node in self.cluster.nodes if node != host.number)
        replaced = False
        with host.slowed(SLOWER):
            while time.monotonic() < injected.began + SLOW_S:
                time.sleep(0.05)
                replaced |= host.number not in self.cluster.view(witness).brokers
        self.broken["slow host replaced"] += replaced
        return injected

    def no_files(self) -> Injected:
        host, injected = self._victim()
        with host.out_of_files():
            self._lasts()
        return injected

    # How

    def _shuffled(self) -> list[int]:
        """All hosts in a random order. The first leads a partition under load; for a second fault it is not lost."""
        order = self.chance.sample(self.cluster.nodes, self.cluster.count)
        if self._pair is not None and self._second:
            lost = self._order_of_first[0] if self._pair[0] in HOST_IS_LOST else None
            return sorted(order, key=lambda node: node == lost)
        partition = self.cluster.partition(self.chance.choice(self.keys))
        self._order_of_first = sorted(order, key=lambda node: partition is None or node != partition.leader)
        return self._order_of_first

    def _victim(self) -> tuple[Host, Injected]:
        number = self._shuffled()[0]
        return self.rack.hosts[number], Injected(time.monotonic(), note=f"host {number}")

    def _wait(self, least_s: float, most_s: float) -> None:
        end = time.monotonic() + self.chance.uniform(least_s, most_s)
        while (left := end - time.monotonic()) > 0:
            time.sleep(left)

    def _taken_over(self, name: str) -> None:
        if self._pair is not None:
            self._lasts()  # two faults may leave no majority
            return
        self.broken[f"no failover at {name}"] += not self.run.goes_on(TAKEN_OVER_S)


def _has(segment: Path, data: bytes) -> bool:
    """Whether the segment's replica has these bytes. A restored replica may begin its segments at other offsets."""
    with contextlib.suppress(FileNotFoundError):
        paths = sorted(segment.parent.glob("*.log"))
        first = max(0, sum(path <= segment for path in paths) - 1)
        return data in b"".join(path.read_bytes() for path in paths[first : first + 10])
    return False


# How many cards each fault has in the deck from which a run draws. A fault of processes has one.
CARDS = {
    "power_one": 24,
    "power_all": 12,
    "two_at_once": 24,
    **dict.fromkeys(BAD_COPIES, 4),
    **dict.fromkeys(("voter_hangs", "voter_disk_hangs"), 9),
    **dict.fromkeys(("broker_hangs", "broker_disk_hangs", "process_hangs"), 4),
    **dict.fromkeys(("split_halves", "split_bridge", "split_ring", "split_one_way", "split_flapping"), 6),
    "split_cut_off": 6,
    "split_closed_port": 6,
    "clock_jump": 8,
    "damage": 4,
    **dict.fromkeys(("unplug", "packet_delay", "packet_loss", "clock_drift", "slow_processor", "no_files"), 2),
    **dict.fromkeys(("disk_full", "disk_slow", "disk_read_only", "disk_write_error", "disk_sync_error"), 1),
    **dict.fromkeys(("leader_kill", "worker_kill"), 8),
}
