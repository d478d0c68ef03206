"""Faults of hosts and of processes on test hosts under load, judged by the strict checker. Needs root.

    python -m tests.hosts.chaos --minutes 60 --seed 7                     all faults on three hosts
    python -m tests.hosts.chaos --hosts 5 --faults split_ring --count 20  twenty of one (or of several, by commas)
    python -m tests.hosts.chaos --hosts 4 --voters 3                      with a broker that has no vote

A run has one cluster and several rounds. Each round loads topics of its own, and is judged when it ends.
A run of `make chaos` for at least ten minutes replaces bench/results/chaos.json, also if it fails.
Exits with 1 if anything was found or left behind.

The seed chooses the host whose settings file differs, and the rounds whose topic has only two replicas. Every
second round has cloud disks. Beside the load lies a quiet topic with old logs, which roll together as faults begin.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgspec
from confluent_kafka.admin import AdminClient

from bench.harness.report import commit
from bench.harness.results import Result, begin, save
from logeion import builds
from tests.checker.history import Fault
from tests.checker.judge import judge_files
from tests.checker.report import report
from tests.harness.aged import AgedTopic
from tests.harness.chaos import HEAL_S, Chaos
from tests.harness.faults import FAULTS
from tests.harness.histories import create_topic
from tests.harness.hosts import sandbox
from tests.harness.loads.transaction_load import INPUT, OUTPUT
from tests.harness.soak import soak
from tests.harness.tools import ROOT
from tests.hosts import results
from tests.hosts.cluster import HostCluster
from tests.hosts.faults import CARDS, LOSE_A_COPY, HostFaults
from tests.hosts.host import Rack
from tests.hosts.load import OPTIONS, HostRun

DECK = dict.fromkeys(FAULTS, 1) | CARDS
PARTITIONS = 3
# Hosts and voters, for the seed to choose from.
SHAPES = ((4, 3), (3, 3), (5, 5), (5, 3))
# One round in ``TWO_REPLICAS`` has two replicas.
TWO_REPLICAS = 4
# The milliseconds of a sync, for the rounds in turn. 0 is a quick disk.
SYNC_MS = (0, 2, 0, 10)
AGED_PARTITIONS, AGED_ROLLS = 6, 2_000
ROUND_S, SAMPLE_S = 300.0, 10.0
# A false clock must neither delete records nor refuse them, as it would by Kafka's defaults.
ANY_CLOCK = {"retention.ms": "-1", "message.timestamp.after.max.ms": str(2**63 - 1)}
TOPIC = {"segment.ms": "4000"} | ANY_CLOCK
# The sandbox reports each round in this file of its folder.
ROUNDS_FILE = "rounds.jsonl"
# The minimum length of a published run, and the options that may differ from their defaults.
PUBLISHED_MINUTES, MAY_DIFFER = 10, ("minutes", "seed", "hosts", "voters", "keep", "or_processes")


class Round(Chaos):
    """One topic under load and faults. Each fault begins when the cluster is whole and acknowledges records."""

    cluster: HostCluster
    run: HostRun
    faults: HostFaults

    def __init__(self, cluster: HostCluster, number: int, seed: int, replicas: int) -> None:
        self.replicas = replicas
        folder = cluster.folder / f"round-{number}"
        folder.mkdir()
        run = HostRun(cluster, folder, f"load{number}", PARTITIONS)
        super().__init__(cluster, run, seed * results.ROUNDS_MAX + number)
        self.faults = HostFaults(cluster, self.run, self.chance)
        self.aged = AgedTopic(cluster.bootstrap, f"aged{number}", AGED_PARTITIONS, AGED_ROLLS)
        self.samples: list[results.Sample] = []
        self.interrupted = False

    def play(self, names: Iterator[str], seconds: float, per_second: float) -> None:
        """Inject these faults for at most ``seconds``, and judge. The result is ``outcome``."""
        try:
            configs = TOPIC | ({"min.insync.replicas": "1"} if self.replicas == 2 else {})
            create_topic(self.cluster.bootstrap, self.run.topic, PARTITIONS, self.replicas, configs)
            create_topic(self.cluster.bootstrap, self.aged.topic, AGED_PARTITIONS, 3, ANY_CLOCK)
            steps = [
                self.aged.age,
                partial(self.run.start_transactions, self.outcome.seed, ANY_CLOCK),
                partial(self.cluster.wait_healthy, HEAL_S),
                partial(self._inject, names, seconds),
            ]
            judgement = soak(self.run, steps, per_second=per_second, members=1, followers=0, ends=1.0, **OPTIONS)
            verdict = report(judgement, self.run.paths, self.sum_up(judgement).seconds)
            (self.run.folder / "verdict.json").write_bytes(msgspec.json.encode(verdict))
            self.outcome.notes.clear()
            self._judge_transactions(judgement.faults)
            self.faults.broken["lost records of old logs"] += self.aged.lost(HEAL_S)
        except (Exception, KeyboardInterrupt) as error:
            self.interrupted = isinstance(error, KeyboardInterrupt)
            del self.failed(error).notes[1:]
        for host in self.cluster.rack.hosts.values():
            if found := host.type_errors.news():
                print(found[0], file=sys.stderr)
                self.faults.broken["TypeError in a log"] += len(found)
        if broken := +self.faults.broken:
            self.outcome.anomalies |= broken
            self.outcome.valid = False

    def _judge_transactions(self, faults: list[Fault]) -> None:
        load = self.run.transactions
        assert load is not None
        judgement = judge_files([load.history], faults=faults)
        self.faults.broken.update({f"transactions: {name}": n for name, n in judgement.findings.strict.items()})
        self.faults.broken["transactions: no verdict"] += judgement.valid is None
        self.faults.effects.update({f"transactions, {name}": count for name, count in load.counts.items()})

    def _inject(self, names: Iterator[str], seconds: float) -> None:
        began = time.monotonic()
        for name in names:
            if self.replicas == 2 and name in LOSE_A_COPY:
                continue
            self.cluster.note(name)
            self.aged.send(roll=self.chance.random() < 0.5)
            self.inject_one(name)
            # The pause is the longest of all partitions, also of those that the victim only followed.
            self.keys[-1] = (name, None)
            if time.monotonic() > began + seconds:
                break
        self.outcome.seconds = round(time.monotonic() - began, 1)
        self._doing = "the end"

    def rest(self) -> None:
        assert self.run.goes_on(HEAL_S), "the cluster is whole, but acknowledges nothing"
        # The nodes may have noticed the fault only now.
        self.cluster.wait_healthy(HEAL_S)
        if not self.samples or time.monotonic() > self.samples[-1].at_s + SAMPLE_S:
            memory = sum(host.memory() for host in self.cluster.rack.hosts.values()) // self.cluster.count
            self.samples.append(results.Sample(round(time.monotonic()), memory, round(os.getloadavg()[0], 1)))

    def clear(self) -> None:
        """Make room for the next round. After a failure that takes a reset of all hosts, and the histories stay."""
        if self.outcome.valid is True:
            shutil.rmtree(self.run.folder)
        elif self.outcome.notes:
            rack = self.cluster.rack
            rack.network.heal()
            rack.power_off(*rack.running())
            rack.power_on(*rack.hosts)
            for host in rack.hosts.values():
                host.disk.make_room()
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0})
        topics = [self.aged.topic, self.run.topic, f"{self.run.topic}.{OUTPUT}", f"{self.run.topic}.{INPUT}"]
        for deleted in admin.delete_topics(topics).values():
            deleted.exception(2 * HEAL_S)
        self.cluster.wait_healthy(HEAL_S)
        # A node keeps each copy that it has replaced, until an operator deletes the copy.
        for node in self.cluster.nodes:
            for replaced in self.cluster.folder_of(node).glob("*.failed"):
                shutil.rmtree(replaced, ignore_errors=True)


def drawn(chosen: list[str], seed: int) -> Iterator[str]:
    """The chosen faults in turn. Without a choice, the whole deck in a new order each time."""
    yield from itertools.cycle(chosen)
    chance = random.Random(seed)
    while True:
        yield from chance.sample(list(DECK), sum(DECK.values()), counts=DECK.values())


def replicas_in(number: int, wanted: argparse.Namespace) -> int:
    """The replicas of this round's topic. A run of chosen or counted faults draws none."""
    draws = not wanted.faults and not wanted.count
    return wanted.replicas or (2 if draws and (wanted.seed + number) % TWO_REPLICAS == 2 else 3)


def play(wanted: argparse.Namespace) -> bool:
    """All rounds, inside the sandbox. Returns whether all were clean."""
    running, odd = commit(), random.Random(wanted.seed).randint(1, wanted.hosts)
    rack = Rack(sandbox.prepare(), wanted.hosts, wanted.seed)
    for host in rack.hosts.values():
        host.source = wanted.source
    cluster = HostCluster(rack, voters=wanted.voters, odd=odd, plain=wanted.plain)
    cluster.start()
    gateways = sum(row["kind"] == "gateway" for row in cluster.rows(1))
    print(f"build: {builds.choose_build()}; gateways of a node: {gateways}", flush=True)
    names = itertools.islice(drawn(wanted.faults, wanted.seed), wanted.count or None)
    end, clean = time.monotonic() + wanted.minutes * 60, True
    for number in itertools.count(1):
        sync_ms = SYNC_MS[(number - 1) % len(SYNC_MS)] if wanted.cloud_disk is None else wanted.cloud_disk
        for host in rack.hosts.values():
            host.disk.cloud(sync_ms)
        chaos_round = Round(cluster, number, wanted.seed, replicas_in(number, wanted))
        seconds = float("inf") if wanted.count else min(wanted.round_seconds, end - time.monotonic())
        chaos_round.play(names, seconds, wanted.per_second)
        entry = results.Round(
            rack.folder.name,
            wanted.hosts,
            chaos_round.outcome,
            +chaos_round.faults.effects,
            chaos_round.samples,
            voters=wanted.voters,
            replicas=chaos_round.replicas,
            odd=odd,
            hangs=chaos_round.faults.hangs,
            commit=running,
            gateways=gateways,
        )
        results.append(rack.folder / ROUNDS_FILE, entry)
        print(
            f"round {number}, {entry.replicas} replicas, {f'syncs of {sync_ms:g} ms' if sync_ms else 'quick disks'}: "
            + results.headline([entry]),
            *chaos_round.outcome.notes,
            sep="\n",
        )
        clean &= chaos_round.outcome.valid is True
        if wanted.count or chaos_round.interrupted or time.monotonic() > end:
            break
        chaos_round.clear()
    rack.close()
    return clean


def options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--round-seconds", type=float, default=ROUND_S, help="how often the run is judged")
    parser.add_argument("--count", type=int, default=0, help="the number of faults in one round, instead of minutes")
    parser.add_argument("--faults", type=lambda text: text.split(","), default=[], help=f"of {', '.join(DECK)}")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--hosts", type=int, choices=(0, *results.HOSTS), default=3, help="0: the seed chooses")
    parser.add_argument("--voters", type=int, choices=(0, 3, 5), default=0, help="0: as many as the hosts allow")
    parser.add_argument("--replicas", type=int, choices=(2, 3), help="in all rounds")
    parser.add_argument("--cloud-disk", type=float, metavar="SYNC_MS", help="in all rounds; 0: quick disks")
    parser.add_argument("--per-second", type=float, default=700.0, help="records (default 700)")
    parser.add_argument("--plain", action="store_true", help="no TLS between the hosts, only their secret")
    parser.add_argument("--source", type=Path, default=ROOT, help="the checkout that the hosts run")
    parser.add_argument("--keep", action="store_true", help="keep the hosts' logs after a clean run too")
    parser.add_argument("--or-processes", action="store_true", help="without test hosts, run tests.soak.chaos")
    wanted = parser.parse_args(arguments)
    if unknown := set(wanted.faults) - DECK.keys():
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    if wanted.replicas == 2 and (harmful := set(wanted.faults) & set(LOSE_A_COPY)):
        parser.error(f"these faults need three replicas: {', '.join(sorted(harmful))}")
    if not wanted.hosts:
        shapes = [shape for shape in SHAPES if wanted.voters in (0, shape[1])]
        wanted.hosts, wanted.voters = shapes[wanted.seed % len(shapes)]
    wanted.voters = wanted.voters or (5 if wanted.hosts == 5 else 3)
    if wanted.voters > wanted.hosts:
        parser.error(f"{wanted.voters} voters need as many hosts")
    return wanted


def run(folder: Path, *arguments: str) -> tuple[list[results.Round], results.End]:
    """One run in a sandbox with this folder: its rounds, and how it ended."""
    began = time.monotonic()
    code = sandbox.enter(folder, "tests.hosts.chaos", *arguments)
    end = results.End(folder.name, round(time.monotonic() - began), code, sandbox.left_behind(folder))
    return results.read(folder / ROUNDS_FILE), end


def why_trial(wanted: argparse.Namespace, end: results.End) -> str | None:
    """Why this run is not published."""
    usual = vars(options([]))
    if other := [name for name, value in vars(wanted).items() if name not in MAY_DIFFER and value != usual[name]]:
        return f"`make chaos` has no --{other[0].replace('_', '-')}"
    # A run that ends early by a failure is published, or the table would keep showing an older, clean run.
    if wanted.minutes < PUBLISHED_MINUTES or (end.seconds < PUBLISHED_MINUTES * 60 and not end.code):
        return f"the run was shorter than {PUBLISHED_MINUTES} minutes"
    return None


def main() -> int:
    wanted = options(sys.argv[1:])
    if sandbox.inside():
        return 0 if play(wanted) else 1
    if obstacle := sandbox.obstacle():
        if not wanted.or_processes:
            sys.exit(obstacle)
        print(f"{obstacle}\nSo this run has only the faults of processes.", flush=True)
        same = (f"--minutes={wanted.minutes}", f"--nodes={wanted.hosts}", f"--seed={wanted.seed}")
        os.execv(sys.executable, [sys.executable, "-m", "tests.soak.chaos", *same])
    folder = Path(tempfile.mkdtemp(prefix="logeion-hosts-"))
    origin = begin()
    rounds, end = run(folder, *sys.argv[1:])
    print(results.shown([(rounds, end)]))
    shape = {"hosts": wanted.hosts, "voters": wanted.voters}
    save("chaos", Result(origin, shape, results.summary(rounds, end)), why_trial(wanted, end))
    failed = bool(end.code or end.left_behind)
    if failed or wanted.keep:
        print(f"logs and histories: {folder}")
    else:
        shutil.rmtree(folder)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
