"""Faults on a real cluster under load, judged by the strict checker.

    python -m tests.soak.chaos --minutes 10 --seed 7              all faults in turn, some on top of each other
    python -m tests.soak.chaos --faults leader_kill --count 100   a hundred of one (or several, by commas)
    python -m tests.soak.chaos --summary                          all runs of bench/results/chaos.jsonl together

confluent-kafka and aiokafka (idempotent, acks=all, each with followers and a group) write and read a topic of RF 3 with
min.insync.replicas=2. Between faults there are quiet periods, and most begin when the cluster is whole again. In the
end everything is read back through every node, and every replica's bytes are compared. Prints and appends: seed,
faults, operations, anomalies, and for each fault how long its partitions gave no acknowledgement. A run that does not
come to its end is appended too, with the cause. Ends with 1 if anything was found, or nothing could be judged.
"""

from __future__ import annotations

import argparse
import datetime
import json
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from bench.harness.report import commit, machine
from tests.checker.gaps import percentiles
from tests.checker.report import report
from tests.harness.chaos import Chaos, Outcome
from tests.harness.cluster import running_cluster
from tests.harness.faults import FAULTS
from tests.harness.histories import REQUEST_MS, Run, create_replicated
from tests.harness.soak import run_folder, soak
from tests.harness.tools import ROOT

RESULTS = ROOT / "bench/results/chaos.jsonl"
TOPIC = "load"


def shown(outcome: Outcome) -> str:
    """A few lines for people."""
    lines = [
        f"seed {outcome.seed}: {sum(outcome.counts.values())} faults in {outcome.seconds:.0f} s, {outcome.acked} "
        f"records acknowledged ({outcome.unsure} left open, {outcome.refused} refused), {outcome.operations} "
        f"operations, {outcome.batches} batches of {outcome.replicas} replicas compared",
        f"leader and epoch known of {outcome.dated} acknowledgements; {outcome.gone} records stood in a log for a time",
        f"valid: {outcome.valid}, anomalies: {outcome.anomalies or 'none'}",
    ]
    for name, gaps in sorted(outcome.gaps.items()):
        lines.append(_line(name, gaps, outcome.heals.get(name, []), outcome.controls.get(name, [])))
    return "\n".join(lines)


def _line(name: str, gaps: list[float], heals: list[float], controls: list[float]) -> str:
    def of(values: list[float]) -> str:
        ranks = percentiles([value / 1000 for value in values])
        return f"p50 {ranks['p50']:.0f} p90 {ranks['p90']:.0f} p99 {ranks['p99']:.0f} most {ranks['p100']:.0f} ms"

    parts = [f"{name:18} {len(gaps):5}   no ack: {of(gaps)}"]
    if heals:
        parts.append(f"whole again: {of(heals)}")
    if controls:
        parts.append(f"topic created: {of(controls)}")
    return "   ".join(parts)


def append(path: Path, outcome: Outcome, options: dict[str, Any]) -> None:
    """One line of the results."""
    entry = {
        "date": datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        "commit": commit(),
        "command": "python -m tests.soak.chaos " + " ".join(sys.argv[1:]),
        "machine": machine(),
        "options": options,
        "outcome": msgspec.to_builtins(outcome),
    }
    with path.open("a") as file:
        file.write(json.dumps(entry) + "\n")


def summary(path: Path) -> str:
    """All runs of the file as one."""
    runs = [json.loads(line) for line in path.read_text().splitlines()]
    outcomes = [msgspec.convert(run["outcome"], Outcome) for run in runs]
    whole = Outcome(
        seed=-1,
        seconds=sum(outcome.seconds for outcome in outcomes),
        valid=all(outcome.valid is True for outcome in outcomes),
    )
    for outcome in outcomes:
        whole.operations += outcome.operations
        whole.acked += outcome.acked
        whole.unsure += outcome.unsure
        whole.refused += outcome.refused
        whole.dated += outcome.dated
        whole.gone += outcome.gone
        whole.replicas += outcome.replicas
        whole.batches += outcome.batches
        for mine, more in ((whole.counts, outcome.counts), (whole.anomalies, outcome.anomalies)):
            for name, count in more.items():
                mine[name] = mine.get(name, 0) + count
        for lists, added in (
            (whole.gaps, outcome.gaps),
            (whole.heals, outcome.heals),
            (whole.controls, outcome.controls),
        ):
            for name, values in added.items():
                lists.setdefault(name, []).extend(values)
    commits = sorted({run["commit"] for run in runs})
    return f"{len(runs)} runs of {', '.join(commits)}\n{shown(whole)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=0.0)
    parser.add_argument("--count", type=int, default=0, help="faults instead of minutes")
    parser.add_argument("--faults", default=",".join(FAULTS), help=f"of {', '.join(FAULTS)}")
    parser.add_argument("--seed", type=int, default=None, help="default: the time")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--partitions", type=int, default=4)
    parser.add_argument("--per-second", type=float, default=600.0, help="records (default 600)")
    parser.add_argument("--members", type=int, default=2, help="of each of the two groups (default 2)")
    parser.add_argument("--flush", choices=["ack", "interval", "os"], default="ack")
    parser.add_argument("--keep", type=Path, default=None, help="folder for data, logs and histories, which then stay")
    parser.add_argument("--results", type=Path, default=RESULTS)
    parser.add_argument("--summary", action="store_true", help="only add up what the results file has")
    wanted = parser.parse_args()
    if wanted.summary:
        print(summary(wanted.results))
        return
    names = wanted.faults.split(",")
    if unknown := set(names) - FAULTS.keys():
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    minutes = wanted.minutes or (0.0 if wanted.count else 10.0)
    seed = int(time.time()) if wanted.seed is None else wanted.seed
    options = {"faults": names, "nodes": wanted.nodes, "partitions": wanted.partitions, "flush": wanted.flush}
    options |= {
        "members": wanted.members,
        "per_second": wanted.per_second,
        "request_timeout_ms": REQUEST_MS,
        "minutes": minutes,
    }
    with run_folder(wanted.keep) as folder:
        environment = {"LOGEION_STORAGE__FLUSH": wanted.flush}
        chaos: Chaos | None = None
        try:
            with running_cluster(folder / "cluster", wanted.nodes, environment=environment) as cluster:
                create_replicated(cluster, TOPIC, wanted.partitions)
                chaos = Chaos(cluster, Run(cluster, folder, TOPIC, wanted.partitions), seed)
                faults = [partial(chaos.inject, names, count=wanted.count, minutes=minutes)]
                judgement = soak(chaos.run, faults, per_second=wanted.per_second, members=wanted.members)
            outcome = chaos.sum_up(judgement)
        except BaseException as error:
            if chaos is None:
                outcome = Outcome(seed=seed, seconds=0.0, notes=[f"the cluster did not start: {error}"[:2000]])
            else:
                outcome = chaos.failed(error)
            print(shown(outcome))
            append(wanted.results, outcome, options)
            raise
        print(shown(outcome))
        (folder / "verdict.json").write_bytes(
            msgspec.json.format(msgspec.json.encode(report(judgement, chaos.run.paths, outcome.seconds)), indent=1)
        )
        append(wanted.results, outcome, options)
        if outcome.valid is not True:
            sys.exit(1)


if __name__ == "__main__":
    main()
