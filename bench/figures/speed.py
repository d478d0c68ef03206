"""The tables of `make bench`: those of performance.md, and the README's."""

from __future__ import annotations

import math
import statistics
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from bench.figures.text import Results, caption, describe_machines, distinct, number, table
from bench.harness.highest_rate import P99_MS
from bench.harness.results import STEPS, Result
from bench.perf_tools import LOADS as PERF_LOADS

SYSTEMS = {
    "plain-ack": "Logeion, plain (default)",
    "logeion-ack": "Logeion, compiled",
    "logeion-os": "Logeion, compiled, not synced",
    "kafka": "Kafka, not synced (default)",
    "kafka-sync": "Kafka, synced",
}
CASES = SYSTEMS | {
    "actor": "a partition's leader crashes",
    "move": "a leader moves to another worker process",
    "worker": "`kill -9` of the only worker process, with 100 leaders",
    "old-logs": "local disk",
    "old-logs-cloud": "cloud disk, with syncs of 2 ms",
    "mirror": "Logeion's mirror",
    "mirrormaker": "MirrorMaker 2",
    "short-history": "short history",
    "long-history": "ten times as long",
    "run-tasks": "`run`, tasks",
    "run-threads": "`run`, threads",
    "recipe": "the recipe",
    "leader alone": "the leader alone (0.6.0)",
    "all in sync": "all in-sync replicas",
    "untraced": "off",
    "traced": "on, all traces",
}
OVERLOADED = "overloaded"
CLOUD_LOAD = "500+1000+aged"
# From this share of its JIT compiler on, the README says that Kafka was not warm.
COLD_JIT_PERCENT = 10


class Figure(NamedTuple):
    """One figure of one step. ``load`` is that of `bench.ordinary`; ``title`` may name the step's parameters."""

    step: str
    name: str
    title: str = ""
    load: str = ""
    # Whether a cell also has the 90th percentile and the highest value.
    spread: bool = False

    def label(self, found: Results) -> str:
        return self.title.format(**found[self.step].parameters) or self.name

    def rounds(self, found: Results, case: str) -> list[dict[str, Any]]:
        figures = found[self.step].figures
        rounds = (figures.get(self.load, {}) if self.load else figures).get(case, [])
        return rounds if any(self.name in turn or turn.get("flaw") for turn in rounds) else []

    def values(self, found: Results, case: str) -> list[float]:
        """The values of the rounds that count. There are none unless most rounds count."""
        rounds = self.rounds(found, case)
        if self.spread:
            # Not each fault lasts until the slowest client has resumed.
            return [figures[self.name] for figures in rounds if self.name in figures]
        values = [figures[self.name] for figures in rounds if not figures.get("flaw")]
        return values if 2 * len(values) > len(rounds) else []

    def cell(self, found: Results, case: str) -> str:
        """The median. It says so if a round is left out."""
        rounds, values = self.rounds(found, case), self.values(found, case)
        if not rounds:
            return "-"
        if not values:
            return OVERLOADED if all("acked" in figures for figures in rounds) else "failed"
        some = f" ({len(values)} of {len(rounds)} rounds)" if len(values) < len(rounds) else ""
        if self.spread:
            ninetieth = sorted(values)[math.ceil(0.9 * len(values)) - 1]
            return " / ".join(map(number, (statistics.median(values), ninetieth, max(values)))) + some
        return number(statistics.median(values)) + some


# The plot's figures.
MAIN = [
    Figure("ordinary-1", "p50 ms", "2,000 records/s: median latency, ms", "2000"),
    Figure("ordinary-1", "p50 ms", "10,000 records/s: median latency, ms", "10000"),
    Figure("ordinary-3", "p50 ms", "three nodes, 2,000 records/s: median latency, ms", "2000"),
    Figure("cloud-disk", "p50 ms", "simulated cloud disk, 500 records/s: median latency, ms", CLOUD_LOAD),
    Figure("cloud-disk", "IOPS", "simulated cloud disk, 500 records/s: IOPS", CLOUD_LOAD),
    Figure("ordinary-1", "records/s", "64 producers of single records: records/s", "waiting"),
    Figure("ordinary-1", "CPU µs a record", "CPU for a single record, µs", "waiting"),
    Figure("batches", "produce MB/s", "batches of 1 MB: MB/s produced"),
    Figure("start", "idle MiB", "memory of an idle node, MiB"),
    Figure("start", "first ack s", "start to first acknowledgement, s"),
    Figure("failover", "confluent-kafka producer", "confluent-kafka's pause after `kill -9` of a node, s", "kill"),
    Figure("partitions", "kill -9: all s", "restart after `kill -9` with {partitions:,} partitions, s"),
]


def at_rates(step: str, *rates: int) -> list[Figure]:
    names = {"p50 ms": "p50 ms", "p99 ms": "p99 ms", "CPU µs a record": "CPU µs a record", "MiB": "memory, MiB"}
    return [
        Figure(step, name, f"{rate:,} records/s: {title}", str(rate)) for rate in rates for name, title in names.items()
    ]


def highest(step: str) -> Figure:
    return Figure(step, "records/s", f"highest rate with a p99 under {P99_MS} ms: records/s", "highest")


def fault_pauses(*clients: str) -> list[Figure]:
    return [
        Figure("failover", f"{client} {role}", f"{title}: pause of {client}'s {role}, s", fault, spread=True)
        for fault, title in (("kill", "`kill -9` of a node"), ("silence", "a silent node"))
        for client in clients
        for role in ("producer", "consumer")
    ]


# The README's rows. Its columns are the default settings of each system, and Kafka with our guarantee.
HEADLINE = [
    *MAIN[:2],
    highest("ordinary-1"),
    *(figure for figure in MAIN if figure.step == "start"),
    *fault_pauses("confluent-kafka"),
]
BY_KEY_LOADS = {
    "uniform": "all alike",
    "slow": "one in 200 takes 1 s",
    "bad": "one in 1,000 is bad",
    "sending": "each sends a record",
}
HEADLINE_SYSTEMS = {system: SYSTEMS[system] for system in ("plain-ack", "logeion-ack", "kafka-sync", "kafka")}
FIGURES = [
    *at_rates("ordinary-1", 2000, 10000),
    *(Figure("ordinary-1", name, f"waiting: {name}", "waiting") for name in ("records/s", "CPU µs a record")),
    highest("ordinary-1"),
    *at_rates("ordinary-3", 500, 2000),
    highest("ordinary-3"),
    *(Figure("acks", name, f"one record at a time: {name}") for name in ("p50 ms", "p99 ms")),
    Figure("acks", "records/s", "batches of 1 MB: records/s"),
    *(Figure("cloud-disk", name, load=CLOUD_LOAD) for name in ("IOPS", "p50 ms", "p99 ms", "CPU µs a record")),
    Figure("cloud-disk", "MiB", "memory, MiB", CLOUD_LOAD),
    *(Figure("batches", f"{what} {unit}") for what in ("produce", "consume") for unit in ("MB/s", "CPU-s/GB")),
    *(
        Figure("perf-tools", f"{name} {unit}", f"{load.title}: {unit}")
        for unit in ("records/s", "CPU µs a record")
        for name, load in PERF_LOADS.items()
    ),
    Figure("compaction", "produce µs", "producing to a compacted topic: CPU µs a record"),
    Figure("compaction", "compaction µs", "compaction of {records:,} records: CPU µs a record"),
    *(figure for figure in MAIN if figure.step == "start"),
    *fault_pauses("confluent-kafka", "Java", "Logeion"),
    Figure("partitions", "created s", "creation of {partitions:,} partitions, s"),
    Figure("partitions", "MiB", "idle: memory, MiB"),
    Figure("partitions", "idle CPU %", "idle: % of a core"),
    Figure("partitions", "kill -9: first s", "restart after `kill -9`, until one partition works, s"),
    Figure("partitions", "kill -9: all s", "the same, until all work, s"),
    Figure("pauses", "p50 ms", "median pause, ms"),
    Figure("pauses", "longest ms", "longest of a round's {count} pauses, ms"),
    Figure("old-pauses", "p50 ms", "median pause, ms"),
    Figure("old-pauses", "longest ms", "longest of a round's {count} pauses, ms"),
    *(
        Figure("mirror", f"{load} {unit}", f"{title}: {unit}")
        for load, title in (("small", "records of 100 bytes"), ("long", "records of 1 KB"))
        for unit in ("MB/s", "CPU-s/GB")
    ),
    Figure("mirror", "short MiB", "peak memory with a backlog of {mb:,} MB, MiB"),
    Figure("mirror", "long MiB", "peak memory with ten times that backlog, MiB"),
    Figure("tiering", "remote MB", "records that are only in the store, MB"),
    Figure("tiering", "download MB/s", "plain download, MB/s"),
    Figure("tiering", "cold MB/s", "cold read, MB/s"),
    Figure("tiering", "ratio", "cold read divided by plain download"),
    Figure("tiering", "MiB", "memory of the three nodes after the read, MiB"),
    Figure("tiering", "tiering MiB", "peak memory of the leader's Tiering process, MiB"),
    Figure("tiering", "in sync s", "until a new replica is in sync, s"),
    *(
        Figure("by-key", f"{load} {unit}", f"{title}: {unit}")
        for unit in ("records/s", "CPU µs a record")
        for load, title in BY_KEY_LOADS.items()
    ),
    Figure("tracing", "rate", "records a CPU second"),
    Figure("tracing", "µs", "CPU time for a record, µs"),
    Figure("tracing", "spans %", "spans that had arrived at the last commit, %"),
]


def measured(figures: Sequence[Figure], found: Results) -> list[Figure]:
    return [figure for figure in figures if figure.step in found]


def medians(figures: Sequence[Figure], cases: dict[str, str], found: Results) -> str:
    """A row for each figure, and a column for each case that has one."""
    shown = [case for case in cases if any(figure.rounds(found, case) for figure in figures)]
    rows = [[figure.label(found), *(figure.cell(found, case) for case in shown)] for figure in figures]
    return table(["", *(cases[case] for case in shown)], rows)


def describe_faults(parameters: dict[str, Any]) -> str:
    kafka = "; for Kafka, of {kafka_kills} (kill) and {kafka_silences} (silent)" if "kafka" in parameters else ""
    return f"Pauses are the median / 90th percentile / longest of {{rounds}} faults{kafka}.".format(**parameters)


def method(*results: Result) -> str:
    faults = [result.parameters for result in results if "kafka_kills" in result.parameters]
    rounds = distinct(str(result.parameters["rounds"]) for result in results if result.parameters not in faults)
    kafka = distinct(result.parameters["kafka"] for result in results if "kafka" in result.parameters)
    beside = f", beside Apache Kafka {kafka}" if kafka else ""
    first = [f"Medians of {rounds} rounds{beside}."] if rounds else [f"Beside Apache Kafka {kafka}."] * bool(kafka)
    return " ".join([*first, *map(describe_faults, faults[:1])])


def jit_shares(figures: Iterable[Figure], found: Results) -> list[float]:
    """The median share of Kafka's JIT compiler, for each figure that has one."""
    jit = ([turn["JIT %"] for turn in figure.rounds(found, "kafka") if "JIT %" in turn] for figure in figures)
    return [statistics.median(shares) for shares in jit if shares]


def disturbances(figures: Sequence[Figure], found: Results) -> Iterator[str]:
    """How warm Kafka was, and how idle the machine."""
    by_load = {figure.load: figure for figure in figures}.values()

    def of_all_rounds(name: str, *cases: str) -> list[float]:
        turns = (turn for figure in by_load for case in cases for turn in figure.rounds(found, case))
        return [turn[name] for turn in turns if name in turn]

    if shares := jit_shares(by_load, found):
        where = " at the load where it worked most" if len(shares) > 1 else ""
        yield f"Kafka's JIT compiler took {max(shares):.0f} % of its CPU time{where}."
    if shares := of_all_rounds("long JIT %", "mirrormaker"):
        yield f"MirrorMaker's JIT compiler took {statistics.median(shares):.0f} % of its CPU time."
    if cores := of_all_rounds("others' cores", *CASES):
        yield f"Other work on the machine took {number(statistics.median(cores))} cores."


def of_step(step: str, found: Results) -> list[str]:
    if step not in found:
        return []
    figures, result = [figure for figure in FIGURES if figure.step == step], found[step]
    figures = [figure for figure in figures if any(figure.rounds(found, case) for case in CASES)]
    both_builds = any(figure.rounds(found, "plain-ack") for figure in figures)
    notes = [method(result), *disturbances(figures, found)]
    return [medians(figures, CASES, found), caption([result], *notes, name_build=not both_builds)]


def headline(found: Results) -> list[str]:
    if not (figures := measured(HEADLINE, found)):
        return []
    results, shown = [found[figure.step] for figure in figures], medians(figures, HEADLINE_SYSTEMS, found)
    notes = [method(*results), *describe_machines(results)]
    notes += [f'"{OVERLOADED.title()}": the system did not carry the whole load.'] * (OVERLOADED in shown)
    if (share := max(jit_shares(figures, found), default=0)) >= COLD_JIT_PERCENT:
        notes.append(f"Kafka's JIT compiler still took up to {share:.0f} % of its CPU time, which favours Logeion.")
    notes.append("[Performance](docs/internals/performance.md) has the method, and more figures.")
    return [shown, caption(results, *notes, command="make bench", name_build=False)]


def plot(found: Results) -> list[str]:
    return ["![The main figures, with each round](../images/beside-kafka.svg)"] if measured(MAIN, found) else []


def list_machines(found: Results) -> list[str]:
    return describe_machines(found[step] for step in STEPS if step in found)


TABLES = {"headline": headline, "plot": plot, "bench-machines": list_machines}
TABLES |= {figure.step: partial(of_step, figure.step) for figure in FIGURES}
