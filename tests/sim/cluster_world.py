"""The whole cluster in one thread: Raft, controllers, nodes, leaders, followers and clients on failing machines.

A world is a seed. Everything that decides is the real thing (machines, log, epochs, producers' state); what it runs on
is simulated: time, processes, lanes, Raft's network, disks, power. The judge (``judges.cluster``) looks at every step.
After the faults comes a calm in which all must come to one end: each partition led, all replicas equal and in sync,
everything acknowledged readable.

    python -m tests.sim.cluster_world --seeds 1000 --start 0 [--jobs 2]
    python -m tests.sim.cluster_world --seeds 1000 --start 15 --step 16      (those in which clients talk to gateways)
    python -m tests.sim.cluster_world --seeds 1000 --start 11 --step 16                 (those with consumer groups)
    python -m tests.sim.cluster_world --seeds 1000 --start 52 --step 64           (those in which processes lack CPU)
    python -m tests.sim.cluster_world --seeds 1000 --start 18 --step 32      (those that copy a compacted log anew)
    python -m tests.sim.cluster_world --seeds 1000 --start 10 --step 32        (those in which a port stays closed)
    python -m tests.sim.cluster_world --seeds 1000 --start 24 --step 32        (disks that fill, and old records)
    python -m tests.sim.cluster_world --seeds 1000 --start 26 --step 32        (planned moves)
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import hashlib
import logging
import multiprocessing.pool
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from unittest import mock

import msgspec

from bench.harness import results
from logeion.actors.gateway.records import sources
from logeion.actors.group_index import actor as index_actor
from logeion.actors.kinds import BY_NODE
from logeion.actors.partition import publisher
from logeion.log.disk import journal
from logeion.log.log import Log
from logeion.log.writer import journal_links
from tests.sim.clients.population import PopulatedWorld
from tests.sim.faults import compacted, filling, firewalls, hangs, planned_moves, starvation, unclean
from tests.sim.faults.faults import Faults
from tests.sim.faults.unclean import CLASS, UNCLEAN
from tests.sim.world import power_judge
from tests.sim.world.cluster_judge import Key, Truth
from tests.sim.world.compacted_judge import CompactedJudge
from tests.sim.world.configs import differing_files
from tests.sim.world.engine import Violated
from tests.sim.world.hosts import Host
from tests.sim.world.network import Port
from tests.sim.world.replicas import LogProcess, PartitionProcess, ReplicaProcess
from tests.sim.world.storage import BUSY_S, constants_of, with_shared_writes, with_storage
from tests.sim.world.world import Settings

# A shorter run is a trial, and is not published.
PUBLISHED_SEEDS = 500
# A seed that has not come to rest by then, after all was healed, never will.
CALM_S = 40.0
# Busy workers get this long before the first fault, so that it finds their logs in the journal.
WARM_UP_S = 0.3
CHUNK = 25
# The maximum number of seeds that a test searches for a rare event.
SEARCHED_MAX = 300
# The timeout of a test of many seeds. It allows for a busy machine: `STEPS_MAX` ends a world that is stuck.
SEEDS_TIMEOUT_S = 900
# One seed in ``SEESAW`` is a seesaw: what only a truncation before another election shows, the others hardly see.
SEESAW = 8
# One seed in ``HUNTED`` is hunted.
HUNTED = 32
# In one seed of ``MOVING``, the quorum's voters come and go. Once all is whole nobody may stand for ``QUIET_S``.
MOVING = 16
QUIET_S = 4.0
# In one seed of ``GATEWAYS``, clients talk to gateways.
GATEWAYS = 16
# One seed in ``GROUPS`` has consumer groups.
GROUPS = 16
# In one seed of ``COMPACTED``, a compacted log is copied anew while another replica is away.
COMPACTED = 32
# In one seed of ``BAD_DISK``, a disk comes back damaged or rolled back.
BAD_DISK = 8
# In one seed of ``HANGS``, a host, a disk or a process hangs for long.
HANGS = 16
# In one seed of ``STARVES``, workers and Nodes get little CPU.
STARVES = 64
# In one seed of ``FIREWALLS``, the other hosts can open no connection to one host for long.
FIREWALLS = 32
# In one seed of ``PLANNED``, leaders move as planned, and nothing fails.
PLANNED = 32
# In one seed of ``FILLING``, small disks fill with old records.
FILLING = 32
# Nodes and voters. The nodes with the highest numbers have no vote.
SHAPES = ((3, 1), (3, 1), (3, 3), (3, 3), (3, 3), (4, 1), (4, 3), (4, 3), (5, 3), (5, 5), (6, 5))

# A seed fills several journals, and has appends that are too large for them.
SIZES = ((journal, "FULL_BYTES", 4096), (journal, "STEP_BYTES", 1024), (journal_links, "ENTRY_BYTES", 1024))
# The number of notices after which watches end and are renewed, where clients talk to gateways.
NOTICES = 4
# What takes longer in real life than a seed has.
TIMES = ((BY_NODE, "offline_s", 3.0), (index_actor, "FIRST_UPKEEP_S", 0.7))


class Crashed(AssertionError):
    """A process of the product ended of an exception. In ``planted``, also: a scenario's own assertion failed."""


def drawn(seed: int) -> Settings:
    """What this seed's cluster is like."""
    return with_shared_writes(seed, with_storage(seed, _cluster_of(seed)))


def _cluster_of(seed: int) -> Settings:
    if seed % UNCLEAN == CLASS:
        return Settings(**unclean.drawn(seed))  # type: ignore[arg-type]
    chance = random.Random(seed * 7919 + 1)
    if seed % HANGS == 12:
        return hangs.drawn(chance)
    if seed % STARVES == 52:
        return starvation.drawn(chance)
    if seed % COMPACTED == 18:
        return compacted.drawn(chance)
    if seed % FIREWALLS == 10:
        return firewalls.drawn(chance)
    if seed % PLANNED == 26:
        return planned_moves.drawn(chance)
    if seed % FILLING == 24:
        return filling.drawn(chance)
    if seed % SEESAW == 5:
        return Settings(
            voters=1,
            segment_bytes=chance.choice((1_048_576, 1024)),
            rebalance_s=chance.choice((0.0, 0.2)),
            fetch_bytes=chance.choice((16_384, 256)),
            slow_disk=chance.choice((0.002, 0.05)),
            partitions=chance.choice((1, 2, 2)),
            seesaw=True,
            late_s=chance.choice((0.0, 1.0)),
        )
    if seed % BAD_DISK == 6:
        return Settings(
            voters=chance.choice((1, 3, 3)),
            partitions=chance.choice((1, 2, 2)),
            segment_bytes=chance.choice((1_048_576, 1024)),
            fetch_bytes=chance.choice((16_384, 256)),
            slow_disk=chance.choice((0.002, 0.05)),
            snapshot_bytes=chance.choice((1_048_576, 1_500)),
            heartbeat_s=0.2,
            session_s=0.6,
            election_s=0.5,
            bad_disk=True,
        )
    if seed % HUNTED == 9:
        # The quorum stays: it is to name other leaders.
        return Settings(
            nodes=4,
            voters=1,
            assigned=chance.sample((2, 3, 4), 3),
            fetch_bytes=256,
            slow_disk=chance.choice((0.002, 0.05)),
            # As in real life: who is gone is fenced, and may register anew, before it counts as lagging.
            heartbeat_s=0.2,
            session_s=0.6,
            lag_time_max_s=1.5,
            hunted=True,
        )
    if seed % MOVING == 3:
        return Settings(
            nodes=chance.choice((4, 4, 5)),
            voters=chance.choice((1, 3, 3, 3, 3, 3)),
            fetch_bytes=chance.choice((16_384, 256)),
            slow_disk=chance.choice((0.002, 0.004, 0.05)),
            # One that is far behind gets a snapshot, which says who votes, in pieces.
            snapshot_bytes=chance.choice((1_048_576, 1_500)),
            rest_s=0.0 if seed % 3 else 0.1,
            raft_bytes=chance.choice((1_048_576, 400)),
            # Voters whose patience is nearly the same stand soon, and against each other.
            patience=chance.choice((2.0, 1.05)),
            partitions=chance.choice((1, 2)),
            moves_voters=True,
        )
    if seed % GROUPS == 11:
        return Settings(
            nodes=chance.choice((3, 3, 3, 4)),
            voters=chance.choice((1, 3, 3)),
            partitions=3,
            groups=chance.choice((1, 2, 3)),
            gateways=1,
            offsets_partitions=chance.choice((1, 1, 2)),
            segment_bytes=chance.choice((1_048_576, 1_048_576, 2048)),
            rebalance_s=chance.choice((0.0, 2.0)),
            fetch_bytes=chance.choice((16_384, 256)),
            slow_disk=chance.choice((0.002, 0.004, 0.05)),
            snapshot_bytes=chance.choice((1_048_576, 1_500)),
        )
    nodes, voters = chance.choice(SHAPES)
    min_isr = chance.choice((2, 2, 2, 1))
    settings = Settings(
        nodes=nodes,
        voters=voters,
        replicas=chance.choice((3, 3, 3, 2)),
        partitions=chance.choice((1, 2, 2, 2, 2, 3)),
        min_isr=min_isr,
        flush=chance.choice(("ack", "ack", "ack", "os")),
        segment_bytes=chance.choice((1_048_576, 1_048_576, 1024)),
        rebalance_s=chance.choice((0.0, 2.0)),
        wait_ms=chance.choice((30_000, 500)),
        fetch_bytes=chance.choice((16_384, 256)),
        slow_disk=chance.choice((0.002, 0.004, 0.05)),
        late_s=chance.choice((0.0, 0.0, 0.0, 1.0)),
        # Metadata snapshots, and pieces of them: who is far behind gets one instead of the log.
        snapshot_bytes=chance.choice((1_048_576, 1_048_576, 1_048_576, 1_500)),
        raft_bytes=chance.choice((1_048_576, 1_048_576, 400)),
        moves_min_isr=chance.random() < 0.15,
    )
    if seed % GATEWAYS == 15:
        settings.gateways = chance.choice((1, 1, 2))
        settings.failover_wait_ms = chance.choice((3000, 300))
        settings.stranded = chance.random() < 0.4
        if settings.stranded:
            # Who is cut off is soon replaced.
            settings.heartbeat_s, settings.session_s, settings.election_s = 0.2, 0.6, 0.4
    if min_isr > 1 and chance.random() < 0.4:
        settings.files = differing_files(chance, nodes)
    return settings


class ClusterWorld(PopulatedWorld):
    """One seed's life: boot, faults, calm."""

    kind = "cluster"
    # The product's constants that have other values while the world lives.
    constants: tuple[tuple[object, str, object], ...] = (*TIMES, *SIZES)

    def __init__(self, seed: int, settings: Settings | None = None) -> None:
        super().__init__(seed, settings or drawn(seed))
        chance = self.engine.random
        self.faulty_s = chance.choice((1.0, 2.0, 3.5))
        self.pace = chance.choice((0.08, 0.2, 0.4)) if not self.settings.seesaw else 0.08
        if self.settings.hunted:
            # A leader that is gone is missed after a while only.
            self.faulty_s, self.pace = 3.0, 0.5
        if self.settings.unclean:
            # Long enough for somebody to be left behind, missed and succeeded, twice.
            self.faulty_s, self.pace = chance.choice((4.0, 6.0)), chance.choice((0.3, 0.6))
        if self.settings.gateways and not self.settings.groups:
            # A host that is cut off is replaced after a session only; what it tells its clients then is what matters.
            self.faulty_s += 1.0
        if self.settings.compaction:
            self.faulty_s, self.pace = compacted.OVER_S, 0.25
        if self.settings.bad_disk:
            self.faulty_s, self.pace = chance.choice((5.0, 9.0)), 0.25
        if self.settings.stranded:
            self.faulty_s, self.pace = 4.5, 0.3
        if self.settings.groups:
            self.faulty_s, self.pace = chance.choice((3.0, 6.0)), chance.choice((0.1, 0.2, 0.5))
        if self.settings.hangs:
            self.faulty_s = hangs.OVER_S
        if self.settings.starves:
            self.faulty_s = starvation.OVER_S
        if self.settings.firewall:
            self.faulty_s, self.pace = firewalls.OVER_S, chance.choice((0.7, 2.0))
        if self.settings.planned_moves:
            self.faulty_s = planned_moves.OVER_S
        if self.settings.disk_bytes:
            self.faulty_s, self.pace = filling.OVER_S, chance.choice((0.2, 0.5))
        self.faults: Faults | None = None

    def live(self) -> None:
        """From the first process to the last judgement."""
        self.power_judge.rate = 0.0 if self.settings.bad_disk else power_judge.RATE
        with self.patched(), contextlib.ExitStack() as stack:
            for constant in constants_of(self.settings):
                stack.enter_context(mock.patch.object(*constant))
            if self._tries_reads:
                stack.enter_context(mock.patch.object(publisher, "NOTICES", NOTICES))
                stack.enter_context(mock.patch.object(sources, "WATCH_NOTICES", NOTICES))
            self._live()

    @property
    def _tries_reads(self) -> bool:
        settings = self.settings
        return self.kind == "cluster" and settings.gateways > 0 and not (settings.groups or settings.planned_moves)

    @classmethod
    @contextlib.contextmanager
    def patched(cls) -> Iterator[None]:
        """The product has the world's ``constants``, and logs nothing."""
        disabled = logging.root.manager.disable
        logging.disable(logging.CRITICAL)
        try:
            with contextlib.ExitStack() as stack:
                for module, name, value in cls.constants:
                    stack.enter_context(mock.patch.object(module, name, value))
                yield
        finally:
            logging.disable(disabled)

    def _live(self) -> None:
        self.boot()
        chance = self.engine.random
        until = self.engine.time + self.faulty_s
        if self.settings.disk_bytes:
            self.age_ms = partial(filling.draw_age_ms, self.engine, until)
        if self.groups is not None:
            self.groups.begin(until)
        for number, key in enumerate(self.keys() if self.groups is None else ()):
            if self.settings.hangs or self.settings.starves or self.settings.firewall:
                # These worlds are long, so they have few records. Some partitions are idle when the hang begins.
                self.add_producer(key, pace=chance.choice((0.4, 3.0)), until=until)
                continue
            if self.settings.planned_moves:
                self.add_careless(key, pace=0.005, until=until)
            if self.settings.disk_bytes:
                self.add_producer(key, pace=0.03, until=until)
            if number:
                # Further partitions share journals and syncs with the first. Fewer clients are enough for that.
                self.add_producer(key, pace=self._draw_pace(), until=until)
                if not self.settings.busy_workers:
                    self.add_consumer(key)
                continue
            if self.settings.compaction:
                self.add_producer(key, pace=0.1, until=until)
                self.add_producer(key, pace=0.1, until=chance.uniform(self.engine.time, until))
                self.add_careless(key, pace=0.05, until=until)
                self.add_consumer(key)
                continue
            if self.settings.seesaw or self.settings.hunted:
                for _ in range(3 if self.settings.seesaw else 1):
                    self.add_producer(key, pace=0.02, until=until)
                self.add_careless(key, pace=0.02, until=until)
            for _ in range(1 if self.settings.busy_workers else chance.choice((1, 2))):
                self.add_producer(key, pace=self._draw_pace(), until=until)
            if chance.random() < 0.7:
                self.add_careless(key, pace=chance.choice((0.05, 0.3)), until=until)
            for _ in range(3 if self.settings.stranded else 1):
                self.add_consumer(key)
        if self.settings.busy_workers:
            self.run(self.engine.time + WARM_UP_S)
        faults = hangs.Hangs if self.settings.hangs else starvation.Starvation if self.settings.starves else Faults
        faults = compacted.Copies if self.settings.compaction else faults
        faults = firewalls.Firewalls if self.settings.firewall else faults
        faults = planned_moves.PlannedMoves if self.settings.planned_moves else faults
        faults = filling.Filling if self.settings.disk_bytes else faults
        self.faults = faults(self, until, self.pace)
        self.faults.ambushes.tries_reads = self._tries_reads
        self.faults.begin()
        self.run(until + 1e-6)
        self.run(max(until, self.faults.stops_until) + 1e-6)
        self.run_until(self.settled, CALM_S, "without faults, and not settled")
        self.check_equal()
        if self.settings.moves_voters:
            term = self.quorum.term()
            self.run(self.engine.time + QUIET_S)
            self.quorum.check_quiet(term)
            if len(self.quorum.voters) == 3 and chance.random() < 0.5:
                self.faults.voter_faults.empty_majority(chance.choice((0.0, 0.5, 5.0)))
                self.run_until(self.settled, CALM_S, "two voters were emptied, and the cluster has not healed")
                self.check_equal()
        if self.settings.gateways:
            self.run_until(self.inspect_gateways, 10.0, "a gateway does not tell who leads", every=1)
        for truth in self.judge.truths.values():
            self.gateway_judge.nothing_twice(truth)
        self.gateway_judge.heard.judge()
        if self.crashes:
            raise Crashed(self.crashes[0])

    def _draw_pace(self) -> float:
        """The mean time between a producer's sends. In a busy worker, a log has an append in most turns."""
        return BUSY_S if self.settings.busy_workers else self.engine.random.choice((0.03, 0.1, 0.3))

    def diverged(self, leader: PartitionProcess, lane: Port) -> None:
        if self.faults is not None:
            self.faults.ambushes.diverged(leader, lane)

    def elected(self, truth: Truth) -> None:
        if self.faults is not None:
            self.faults.ambushes.elected(truth)
        if self.groups is not None:
            self.groups.elected(truth)

    def drained(self, host: Host) -> None:
        super().drained(host)
        if isinstance(self.faults, planned_moves.PlannedMoves):
            self.faults.drained(host)

    def committed(self, truth: Truth, host: int) -> None:
        self.moves_judge.committed(truth)
        if self.faults is not None:
            self.faults.ambushes.committed(truth, host)
        if self.groups is not None:
            self.groups.judge.committed(truth)

    def quorum_led(self, host: int) -> None:
        if self.faults is not None:
            self.faults.voter_faults.leads(host)

    def keys(self) -> list[Key]:
        """The partitions."""
        return list(self.judge.truths)

    def settled(self) -> bool:
        """Everybody agrees, and nobody waits."""
        if self.faults is not None and (self.faults.recreation.busy or self.faults.voter_faults.asking):
            return False
        if self.groups is not None and not self.groups.settled():
            return False
        for client in self.clients:
            if client.alive and not client.done:  # type: ignore[attr-defined]
                return False
        if self.settings.moves_voters and not self.quorum.is_whole():
            return False
        if self.settings.gateways and not self.gateway_judge.agrees():
            return False
        return all(self._is_whole(truth) for truth in self.judge.truths.values())

    def _is_whole(self, truth: Truth) -> bool:
        newest = truth.newest
        if newest is None or newest.leader < 0 or len(newest.isr) < len(newest.replicas) or newest.adding:
            return False
        leader = self.hosts[newest.leader].processes.get(f"partition/{truth.directory}")
        if not isinstance(leader, PartitionProcess) or leader.log is None or not leader.serves:
            return False
        if leader.spec.epoch != newest.leader_epoch or leader.machine.progress.resigned:
            return False
        end = leader.log.end_offset
        if leader.log.high_watermark != end or (truth.end != end and truth.end):
            return False
        followers = [self.hosts[node].processes.get(f"replica/{truth.directory}") for node in newest.replicas]
        return all(
            isinstance(process, ReplicaProcess)
            and process.serves
            and process.log is not None
            # One that has not heard of a new leader may still hold more than that has.
            and process.log.high_watermark == process.log.end_offset == end
            for node, process in zip(newest.replicas, followers, strict=True)
            if node != newest.leader
        )

    def logs_of(self, truth: Truth) -> dict[int, Log]:
        """The open logs of this partition's replicas, by node."""
        assert truth.newest is not None
        return {
            node: process.log
            for node in truth.newest.replicas
            for process in self.hosts[node].processes.values()
            if isinstance(process, LogProcess) and process.key == truth.key and process.log is not None
        }

    def check_equal(self, truths: Sequence[Truth] = ()) -> None:
        """All replicas of these partitions, or of all, hold the same bytes, and those are the truth."""
        for truth in truths or self.judge.truths.values():
            assert truth.newest is not None
            self.moves_judge.committed(truth, final=True)
            if isinstance(self.judge, CompactedJudge):
                self.judge.check_replicas(truth, self.logs_of(truth))
                continue
            for node in truth.newest.replicas:
                replica = self.judge.replica(node, truth)
                view = replica.here
                view.refresh()
                # What a leader of a history that is over was told to delete, only some have deleted.
                start = max(truth.start, replica.log_start)
                held = [batch for batch in view.batches if batch.next > start]
                true = [batch for batch in truth.batches.values() if batch.next > start]
                mine = (
                    [(batch.base, batch.epoch, batch.body) for batch in held if batch.base >= true[0].base]
                    if true
                    else []
                )
                if mine != [(batch.base, batch.epoch, batch.body) for batch in true]:
                    raise Violated(f"split replica: {truth.describe()} on {node} holds other batches at the end")

    def digest(self) -> str:
        """Of all that was ever noted and of all disks."""
        found = hashlib.sha256("\n".join(self.engine.trace).encode())
        for host in self.hosts.values():
            for path, names in host.disk.names.items():
                for name, inode in names.items():
                    found.update(f"{host.number}{path}/{name}".encode() + inode.data)
        return found.hexdigest()


def run_seed(seed: int, *, settings: Settings | None = None) -> ClusterWorld:
    """Run one world to its end; raises ``Violated`` or ``Crashed`` with the seed and the command that repeats it."""
    world = ClusterWorld(seed, settings)
    tell(world)
    return world


def trace_of(seed: int, *, hash_seed: int) -> str:
    """The history of this world, as another process with this PYTHONHASHSEED prints it."""
    words = [sys.executable, "-m", "tests.sim.cluster_world", "--seeds", "1", "--start", str(seed), "--trace"]
    environment = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
    return subprocess.run(words, env=environment, capture_output=True, text=True, check=True).stdout


def worlds_with(
    events: Sequence[str], *, first: int, step: int, least: int, until: Callable[[list[ClusterWorld]], object] = bool
) -> Iterator[ClusterWorld]:
    """Yield ``least`` worlds of a class, and more until their stories have all these events and ``until`` holds.

    Any change of timing gives each seed another story, so no fixed range of seeds is sure to have a rare event.
    """
    worlds: list[ClusterWorld] = []
    while events or len(worlds) < least or not until(worlds):
        assert len(worlds) < 10 * least, f"{len(worlds)} worlds are not enough for {events or 'the condition `until`'}"
        worlds.append(run_seed(first + step * len(worlds)))
        story = "\n".join(worlds[-1].engine.trace)
        events = [event for event in events if not re.search(event, story)]
        yield worlds[-1]


def tell(world: ClusterWorld) -> None:
    """Run this world to its end; raises as ``run_seed`` does."""
    seed = world.seed
    repeat = f"repeat: python -m tests.sim.{world.kind}_world --seeds 1 --start {seed} --trace"
    try:
        world.live()
    except Violated as violation:
        raise type(violation)(f"seed {seed} at {world.engine.time:.4f} s: {violation}\n{repeat}") from violation
    except Crashed as crash:
        raise Crashed(f"seed {seed}: {crash}\n{repeat}") from crash


# Many seeds -----------------------------------------------------------------------------------------------------------


class Report(msgspec.Struct):
    """What a run of seeds came to."""

    start: int
    seeds: int
    failed: list[str] = []
    seconds: float = 0.0
    cpu_s: float = 0.0
    seeds_per_s: float = 0.0
    steps: int = 0
    acks: int = 0
    group_acks: int = 0
    elections: int = 0
    faults: dict[str, int] = {}
    gateways: dict[str, int] = {}
    excuses: dict[str, int] = {}


def run_chunk(bounds: tuple[int, int, int], worlds: type[ClusterWorld] = ClusterWorld) -> Report:
    """Some seeds, one after the other; the failing ones are named."""
    began = time.process_time()
    report = Report(bounds[0], 0)
    gc.disable()
    gc.collect()
    gc.freeze()
    # What ``close`` leaves behind is collected with the next chunk: some hundred kilobytes a seed.
    for seed in range(*bounds):
        report.seeds += 1
        world = worlds(seed)
        try:
            tell(world)
        except (Violated, Crashed) as failure:
            report.failed.append(str(failure))
            continue
        finally:
            world.close()
        report.steps += world.engine.steps
        report.acks += world.judge.acks
        report.group_acks += world.groups.judge.acks if world.groups is not None else 0
        report.elections += world.judge.elections
        for name, count in world.faults.counts.items() if world.faults is not None else ():
            report.faults[name] = report.faults.get(name, 0) + count
        for name, count in world.gateway_judge.counts.items():
            report.gateways[name] = report.gateways.get(name, 0) + count
        for name, count in world.engine.excuses.items():
            report.excuses[name] = report.excuses.get(name, 0) + count
    report.cpu_s = time.process_time() - began
    return report


def spawn_pool(size: int) -> multiprocessing.pool.Pool:
    """Start new interpreters. A fork of pytest would inherit the locks and the native clients of earlier tests."""
    return multiprocessing.get_context("spawn").Pool(size, initializer=logging.disable)


def run_until_reached(worlds: type[ClusterWorld], least: int, events: set[str]) -> Report:
    """Run ``least`` seeds in another process, and more until all these events and faults have come, or a seed fails.

    As for ``worlds_with``, no fixed range of seeds is sure to have a rare event.
    """
    with spawn_pool(1) as pool:
        total = pool.apply(run_chunk, ((0, least, 1), worlds))
        while events - {*total.gateways, *total.faults} and not total.failed and total.seeds < SEARCHED_MAX:
            add(total, pool.apply(run_chunk, ((total.seeds, total.seeds + 5, 1), worlds)))
    return total


def chunks(start: int, seeds: int, step: int = 1) -> list[tuple[int, int, int]]:
    end = start + seeds * step
    return [(at, min(at + CHUNK * step, end), step) for at in range(start, end, CHUNK * step)]


@contextlib.contextmanager
def workers(jobs: int) -> Iterator[object]:
    """``map`` over ``jobs`` processes. They are replaced now and then, because each world leaves memory behind."""
    with multiprocessing.get_context("fork").Pool(jobs, maxtasksperchild=8) as pool:
        yield pool.imap


def add(total: Report, part: Report) -> None:
    total.seeds += part.seeds
    total.failed += part.failed
    total.cpu_s += part.cpu_s
    total.steps += part.steps
    total.acks += part.acks
    total.group_acks += part.group_acks
    total.elections += part.elections
    for name, count in part.faults.items():
        total.faults[name] = total.faults.get(name, 0) + count
    for name, count in part.gateways.items():
        total.gateways[name] = total.gateways.get(name, 0) + count
    for name, count in part.excuses.items():
        total.excuses[name] = total.excuses.get(name, 0) + count


def main(arguments: Sequence[str] | None = None, worlds: type[ClusterWorld] = ClusterWorld) -> int:
    """See the module of these worlds."""
    about = sys.modules[worlds.__module__].__doc__
    parser = argparse.ArgumentParser(description=about, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    parser.add_argument("--step", type=int, default=1, help="the distance between seeds, to run only one class")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--keep", action="store_true", help="publish the result in bench/results")
    parser.add_argument("--go-on", action="store_true", help="do not stop at the first seed that fails")
    parser.add_argument("--trace", action="store_true", help="tell each seed's story")
    options = parser.parse_args(arguments)
    if options.keep and options.step != 1:
        parser.error("only seeds without a gap are kept")
    if options.trace:
        return trace(options.start, options.seeds, worlds)
    origin = results.begin(build="plain") if options.keep else None
    began, total = time.monotonic(), Report(options.start, 0)
    with workers(options.jobs) as spread:
        for part in spread(partial(run_chunk, worlds=worlds), chunks(options.start, options.seeds, options.step)):  # type: ignore[operator]
            add(total, part)
            for failure in part.failed:
                print(failure, flush=True)
            if total.failed and not options.go_on:
                break
    finish(total, time.monotonic() - began)
    print(msgspec.json.encode(total).decode())
    if origin:
        figures = {"seeds": total.seeds, "faults": sum(total.faults.values()), "failed": total.failed}
        figures["excuses"] = total.excuses
        trial = f"the run has fewer than {PUBLISHED_SEEDS} seeds" if options.seeds < PUBLISHED_SEEDS else None
        results.save(f"sim-{worlds.kind}", results.Result(origin, vars(options), figures), trial)
    return 1 if total.failed else 0


def finish(report: Report, seconds: float) -> None:
    report.seconds, report.cpu_s = round(seconds, 1), round(report.cpu_s, 1)
    report.seeds_per_s = round(report.seeds / max(seconds, 0.001), 1)


def trace(start: int, seeds: int, worlds: type[ClusterWorld]) -> int:
    """Tell the story of these seeds, and how each ends."""
    status = 0
    for seed in range(start, start + seeds):
        world = worlds(seed)
        try:
            world.live()
        except (Violated, Crashed) as failure:
            status = 1
            world.note(f"{type(failure).__name__}: {failure}")
        print(f"seed {seed}: {world.settings}")
        print("\n".join(world.engine.trace))
        print(f"steps {world.engine.steps}, acks {world.judge.acks}, digest {world.digest()[:16]}")
        world.close()
    return status


if __name__ == "__main__":
    sys.exit(main())
