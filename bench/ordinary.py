"""The main benchmark: an ordinary load on Logeion and on a warm Apache Kafka, in one run.

16 producers send keyed records of 1 KB to 48 partitions, and two groups of four consumers read them at the tail. A load
is named by its records a second. In `waiting`, 64 producers of 200 bytes each wait for their acknowledgement. Variants
follow a plus: `waiting+librdkafka`, `waiting+tls+acls`, `2000+480` (partitions). bench/loads/ordinary_load.py has the
details. With `acls` the nodes authorize each request, and ACLs allow the anonymous clients their topic and groups. That
holds for a whole run, so all its loads must have the variant. It is not offered for Kafka.

`--cloud-disk 2` runs `500+1000+aged` in rounds of 30 s: old logs on a disk with syncs of 2 ms and 3,000 IOPS. It needs
root. The nodes of a system share its disk. The IOPS include what a round has left in the page cache.

In `transactions`, 8 producers of librdkafka commit transactions of three records. Each counts as one record.

`highest` searches for the highest rate with a p99 under 100 ms. It bisects rates that are 15 % apart: from
1,000 to 64,000 records a second, with three nodes from 250 to 16,000. A rate must pass most of its `--rounds`. The row
has the figures at the rate that was found, so only its records/s compare like with like.

Each system starts once, and they carry the load in turn. An idle Kafka would take much of a core from the others, so it
is suspended between its turns, and its nodes wait an hour for each other. Its groups form without the initial delay.
Its other settings are the defaults.

A round counts only if no record failed or stayed unread, at 95 % of the offered rate. The tables have the medians of
the rounds that count. "Others' cores" is what neither this system nor the clients have used: idle nodes of Logeion, the
kernel's threads and any neighbour.

To compare two states of the code, keep the first with its compiled modules: `mkdir /tmp/old; cp -rL logeion /tmp/old`.
Then edit, `make compile`, and run with `--trees /tmp/old --systems logeion-ack,old-ack`.

Needs Go. For a short run:
`--nodes 1 --systems logeion-os --loads 2000 --rounds 1 --seconds 3 --warm-seconds 0`.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from bench.harness import highest_rate, report, results
from bench.harness.cloud_disks import cloud_disks
from bench.harness.clusters import Trio, kafka_trio, logeion_trio
from bench.harness.processes import Meter, cpu_seconds, machine_seconds
from bench.harness.systems import SYNC_EACH, kill_tree, source_tree
from bench.loads.ordinary_load import ClientError, Load, flaw, go_program, load_named, ready_clients
from logeion.actors.runtime import signals
from tests.harness.cluster import view_at
from tests.harness.command import ANSWER_S, READY_S
from tests.harness.hosts.disk import Disk
from tests.harness.peers import KAFKA_JVM, kafka_version
from tests.harness.polling import until
from tests.harness.secured import Secrets
from tests.harness.served import check_out

Start = Callable[..., AbstractContextManager[Trio]]
Round = dict[str, Any]
# By load and system.
Rounds = dict[str, dict[str, list[Round]]]
# By the number of nodes: the published loads and systems, and the seconds in which Kafka's JVMs compile what they run.
LOADS = {1: "2000,10000,waiting,highest", 3: "500,2000,highest"}
PUBLISHED = {1: "logeion-ack,logeion-os,kafka,kafka-sync,plain-ack", 3: "logeion-ack,logeion-os,kafka,plain-ack"}
WARM_S = {1: 80.0, 3: 220.0}
# The wait for the last answers counts against a round's rate, and three nodes answer later.
ROUND_S = {1: 4.0, 3: 6.0}
# The defaults with a cloud disk. The kernel writes dirty pages every 30 s, so a shorter round counts too many IOPS.
CLOUD_LOAD, CLOUD_SYSTEMS, CLOUD_ROUND_S = "500+1000+aged", "logeion-ack,kafka,plain-ack", 30.0
# Where the search for the highest rate ends.
LOWEST_RATE = {1: 1000, 3: 250}
# Kafka is warm for a load once its JIT compiler takes less than this share, as the median of three rounds in a row.
WARM_JIT_PERCENT = 5.0
# By the number of nodes: the time limit of those rounds, for each load and each Kafka.
WARM_ROUNDS_S = {1: 60.0, 3: 240.0}
WARMING = load_named("2000")
COMPARED = ("p50 ms", "p99 ms", "records/s", "CPU µs a record")
FIGURES = (*COMPARED, "MiB", "JIT %", "clients' cores", "others' cores")
RIVALS = {
    "logeion-os": ("kafka", "earlier-os"),
    "logeion-ack": ("kafka", "kafka-sync", "earlier-ack"),
    **dict.fromkeys(("kafka", "kafka-sync", "earlier-os", "earlier-ack"), ()),
}
TIMEOUTS = ("broker.session.timeout.ms", "controller.quorum.fetch.timeout.ms", "replica.lag.time.max.ms")
PATIENT_KAFKA = dict.fromkeys(TIMEOUTS, "3600000") | {"group.initial.rebalance.delay.ms": "0"}
SYSTEMS: dict[str, Start] = {
    "logeion-os": partial(logeion_trio, flush="os"),
    "kafka": partial(kafka_trio, overrides=PATIENT_KAFKA),
    "logeion-ack": partial(logeion_trio, flush="ack"),
    "kafka-sync": partial(kafka_trio, overrides=PATIENT_KAFKA | SYNC_EACH),
}


def synced_operations(disk: Disk) -> int:
    os.sync()
    return disk.operations()


def one_round(cluster: Trio, load: Load, seconds: float, authority: Path, disk: Disk | None = None) -> Round:
    """The figures of one load on one system, and under "flaw" why they do not count."""
    nodes = cluster.bootstrap.split(",")
    until(lambda: view_at(nodes[0], ANSWER_S).whole(len(nodes)), READY_S, "all replicas are in sync")
    # What the system before has left in the page cache would be written during this round.
    os.sync()
    bootstrap, trusted = (cluster.tls_bootstrap, authority) if load.tls else (cluster.bootstrap, None)
    try:
        with ready_clients(load, bootstrap, seconds, trusted) as clients:
            meter = Meter(*cluster.roots)

            def clocks() -> tuple[float, ...]:
                return meter.seconds(), cpu_seconds(clients.process.pid), machine_seconds(), time.monotonic()

            operations = synced_operations(disk) if disk else 0
            before = clocks()
            result = clients.run()
            broker, client, machine, elapsed = (end - begin for begin, end in zip(before, clocks(), strict=True))
            result |= {"JIT %": meter.jit_percent(), "MiB": cluster.pss_bytes() / 2**20}
            if disk:
                result["IOPS"] = (synced_operations(disk) - operations) / elapsed
    except ClientError as error:
        return {"flaw": str(error)}
    return result | {
        "records/s": result["acked"] / result["seconds"],
        "CPU µs a record": broker / max(1, result["acked"]) * 1e6,
        "clients' cores": client / elapsed,
        "others' cores": max(0.0, (machine - broker - client) / elapsed),
        "flaw": flaw(load, result),
    }


class Rivals:
    """Running systems of equal size. They end with ``stack``. With ``sync_ms`` each has a cloud disk."""

    def __init__(
        self,
        stack: contextlib.ExitStack,
        folder: Path,
        systems: dict[str, Start],
        nodes: int,
        tls: bool,
        sync_ms: float = 0,
    ) -> None:
        folder.mkdir()
        files = Secrets(folder)
        self.nodes, self.authority = nodes, files.authority.cert_file
        self.clusters: dict[str, Trio] = {}
        self.topics: set[tuple[str, str]] = set()
        self.disks = stack.enter_context(cloud_disks(folder, systems, sync_ms)) if sync_ms else {}
        for key, start in systems.items():
            home = (self.disks[key].path if sync_ms else folder) / key
            self.clusters[key] = stack.enter_context(start(home, nodes=nodes, tls=files if tls else None))
            if key.startswith("kafka"):
                stack.callback(kill_tree, set(self.clusters[key].roots))
            with self.turn(key, WARMING):
                print(f"{nodes} node(s), {key} runs {self.clusters[key].build}".rstrip(), file=sys.stderr)

    @contextlib.contextmanager
    def turn(self, key: str, load: Load) -> Iterator[Trio]:
        """This system, awake and with the topic of the load."""
        cluster = self.clusters[key]
        suspended = cluster.roots if key.startswith("kafka") else []
        signals.send_signal(suspended, signal.SIGCONT)
        if (key, load.topic) not in self.topics:
            self.topics.add((key, load.topic))
            cluster.create_topic(load.topic, load.partitions, aged=load.aged)
        yield cluster
        signals.send_signal(suspended, signal.SIGSTOP)

    def run(self, key: str, load: Load, seconds: float, what: str) -> Round:
        """One turn of a system, told on standard error."""
        with self.turn(key, load) as cluster:
            figures = one_round(cluster, load, seconds, self.authority, self.disks.get(key))
        shown = [f"{report.show(figures[name])} {name}" for name in ("IOPS", *FIGURES) if name in figures]
        shown += [f"does not count: {figures['flaw']}"] if figures["flaw"] else []
        print(f"{self.nodes} node(s), {load.name}, {what}, {key}: {', '.join(shown)}", file=sys.stderr)
        return figures

    def warm(self, load: Load, seconds: float) -> None:
        for key in self.clusters if seconds else ():
            self.run(key, load, seconds if key.startswith("kafka") else min(seconds, 2.0), "warm-up")

    def warm_by_rounds(self, load: Load, seconds: float) -> None:
        """Unmeasured rounds until each Kafka is warm. A JVM compiles again when clients or their rate change."""
        for key in [key for key in self.clusters if key.startswith("kafka")]:
            shares: list[float] = []
            last_start = time.monotonic() + WARM_ROUNDS_S[self.nodes] - seconds
            while not shares or time.monotonic() < last_start:
                shares.append(self.run(key, load, seconds, "warm-up").get("JIT %", 100.0))
                if len(shares) >= 3 and statistics.median(shares[-3:]) < WARM_JIT_PERCENT:
                    break


def search(rivals: Rivals, load: Load, seconds: float, rounds: int) -> dict[str, list[Round]]:
    """One search for the highest rate of each system. The systems alternate."""
    searches = {key: highest_rate.Search(LOWEST_RATE[rivals.nodes], rounds) for key in rivals.clusters}
    while unfinished := {key: each for key, each in searches.items() if each.untried}:
        for key, each in unfinished.items():
            each.note(rivals.run(key, replace(load, rate=each.rate), seconds, f"search at {each.rate}/s"))
    return {key: [each.result()] for key, each in searches.items()}


def measure(rivals: Rivals, loads: list[Load], options: argparse.Namespace) -> Rounds:
    """All rounds of all loads."""
    warm_s = WARM_S[rivals.nodes] if options.warm_seconds is None else options.warm_seconds
    rivals.warm(WARMING, warm_s)
    rounds: Rounds = {}
    # A large topic costs something while it is idle, so it comes last. A search overloads, so it follows the others.
    for load in sorted(loads, key=lambda load: (load.partitions, load.searched)):
        if load.searched:
            load = replace(load, rate=highest_rate.Search(LOWEST_RATE[rivals.nodes]).rate)
        if not load.name.isdigit() and load.name != "highest":
            # Another kind of load runs other code of a JVM.
            rivals.warm(load, warm_s / 5)
        if warm_s:
            rivals.warm_by_rounds(load, options.seconds)
        if load.searched:
            rounds[load.name] = search(rivals, load, options.seconds, options.rounds)
            continue
        rounds[load.name] = {key: [] for key in rivals.clusters}
        for number in range(1, options.rounds + 1):
            for key, found in rounds[load.name].items():
                found.append(rivals.run(key, load, options.seconds, f"round {number}"))
    return rounds


def rivals_of(key: str) -> tuple[str, ...]:
    """A variant of Logeion is compared with this checkout and with the earlier commit, at the same flush."""
    flush = key.rpartition("-")[2]
    return RIVALS.get(key, (f"logeion-{flush}", f"earlier-{flush}"))


def tables(rounds: Rounds) -> str:
    """The medians, Logeion's divided by those of the others, and the rounds that do not count."""
    rows, ratios, flaws = [], [], []
    on_cloud = any("IOPS" in figures for systems in rounds.values() for found in systems.values() for figures in found)
    names, compared = (("IOPS", *FIGURES), ("IOPS", *COMPARED)) if on_cloud else (FIGURES, COMPARED)
    for load, systems in rounds.items():
        medians = {}
        for key, found in systems.items():
            counted = [figures for figures in found if not figures["flaw"]]
            medians[key] = [report.median([figures[name] for figures in counted]) for name in names]
            rows.append([key, load, *medians[key], f"{len(counted)} of {len(found)}"])
            flaws += [
                f"Round {number} of {key} at {load} does not count: {figures['flaw']}."
                for number, figures in enumerate(found, 1)
                if figures["flaw"]
            ]
        ratios += [
            [
                f"{ours} / {theirs}",
                load,
                *map(report.ratio, medians[ours][: len(compared)], medians[theirs], strict=False),
            ]
            for ours in medians
            for theirs in rivals_of(ours)
            if theirs in medians
        ]
    parts = [report.table(["medians", "load", *names, "rounds"], rows)]
    parts += [report.table(["ours / theirs", "load", *compared], ratios)] if ratios else []
    if any(load_named(load).searched for load in rounds):
        parts.append(
            f"highest: the highest offered rate with a p99 under {highest_rate.P99_MS} ms, "
            f"in steps of {100 * (highest_rate.FACTOR - 1):.0f} %."
        )
    return "\n\n".join(filter(None, [*parts, "\n".join(flaws)])) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, choices=LOADS, default=1)
    parser.add_argument(
        "--systems",
        help=f"of {', '.join(SYSTEMS)}; also plain (the plain build), gateways, earlier, and workers1 to workers4 "
        "(node.workers), each with -os or -ack. "
        "Default: those of the published table; with --earlier or --trees, these and logeion-ack",
    )
    parser.add_argument("--gateways", type=int, default=2, help="of gateways-os and gateways-ack (default 2)")
    parser.add_argument("--earlier", metavar="COMMIT", help="what earlier-os and earlier-ack run")
    parser.add_argument(
        "--trees",
        type=source_tree,
        nargs="+",
        default=[],
        metavar="FOLDER",
        help="adds the systems FOLDER-os and FOLDER-ack",
    )
    parser.add_argument("--loads", help=f"default for one node: {LOADS[1]}; for three: {LOADS[3]}")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, help="of one round (default 4, with three nodes 6)")
    parser.add_argument(
        "--warm-seconds",
        type=float,
        help="of unmeasured load for each Kafka (default 80, with three nodes 220), and a fifth of that before "
        "`waiting` and each variant; Logeion gets at most 2. Unless it is 0, unmeasured rounds follow",
    )
    parser.add_argument("--folder", type=Path, default=None, help="where the nodes keep their data (default: TMPDIR)")
    parser.add_argument("--cloud-disk", type=float, default=0, metavar="SYNC_MS", help="gives each system a cloud disk")
    if parser.parse_args().cloud_disk:
        parser.set_defaults(loads=CLOUD_LOAD, seconds=CLOUD_ROUND_S)
    options, origin = parser.parse_args(), results.begin()
    nodes = options.nodes
    options.seconds = options.seconds or ROUND_S[nodes]
    try:
        loads = list(map(load_named, (options.loads or LOADS[nodes]).split(",")))
    except ValueError as error:
        parser.error(f"--loads: {error}")
    acls = loads[0].acls
    if any(load.acls != acls for load in loads):
        parser.error("--loads: ACLs are on for a whole run, so measure the loads with +acls in a run of their own")
    go_program()
    with tempfile.TemporaryDirectory(dir=options.folder, prefix="logeion-bench-") as scratch:
        known = dict(SYSTEMS)
        trees = {tree.name: tree for tree in options.trees}
        if options.earlier:
            trees["earlier"] = check_out(options.earlier, Path(scratch) / "earlier")
        for name, code in trees.items():
            known |= {f"{name}-{flush}": partial(logeion_trio, flush=flush, code=code) for flush in ("os", "ack")}
        published = CLOUD_SYSTEMS if options.cloud_disk else PUBLISHED[nodes]
        default = ",".join(f"{name}-ack" for name in ("logeion", *trees)) if trees else published
        keys = (options.systems or default).split(",")
        for flush in ("os", "ack"):
            ours = SYSTEMS[f"logeion-{flush}"]
            known[f"plain-{flush}"] = partial(ours, LOGEION_BUILD="plain")
            known[f"gateways-{flush}"] = partial(ours, LOGEION_NODE__GATEWAYS=str(options.gateways))
            known |= {f"workers{count}-{flush}": partial(ours, LOGEION_NODE__WORKERS=count) for count in "1234"}
        if not set(keys) <= known.keys():
            parser.error(f"--systems: there are {', '.join(known)}; the earlier ones need --earlier")
        if acls and any(key.startswith("kafka") for key in keys):
            parser.error("--loads: +acls is not offered for Kafka; name only systems of Logeion with --systems")
        systems = {key: partial(known[key], allowed="ordinary-") if acls else known[key] for key in keys}
        parameters = {name: value for name, value in vars(options).items() if name != "folder"}
        parameters |= {"systems": keys, "trees": list(trees), "kafka": kafka_version(), "kafka_jvm": KAFKA_JVM}
        with contextlib.ExitStack() as stack:
            tls = acls or any(load.tls for load in loads)
            rivals = Rivals(stack, Path(scratch) / str(nodes), systems, nodes, tls, options.cloud_disk)
            rounds = measure(rivals, loads, options)
            results.save_step("cloud-disk" if options.cloud_disk else f"ordinary-{nodes}", origin, parameters, rounds)
            print(report.heading(f"An ordinary load, {nodes} node(s)"))
            print(tables(rounds), flush=True)


if __name__ == "__main__":
    main()
