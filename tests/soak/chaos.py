"""Faults on a real cluster under load, judged by the strict checker.

    python -m tests.soak.chaos --minutes 10 --seed 7              all faults in turn, some on top of each other
    python -m tests.soak.chaos --faults leader_kill --count 100   a hundred of one (or several, by commas)

confluent-kafka (acks=all) and aiokafka (acks=1), idempotent and with a group each, write and read a topic of RF 3 with
min.insync.replicas=2. Between faults there are quiet periods, and most begin when the cluster is whole again. In the
end everything is read back through every node, and every replica's bytes are compared. Prints: seed,
faults, operations, anomalies, and for each fault how long its partitions gave no acknowledgement. A run that does not
come to its end is printed too. Ends with 1 if anything was found, or nothing could be judged.
"""

from __future__ import annotations

import argparse
import sys
import time
from functools import partial
from pathlib import Path

import msgspec

from tests.checker.gaps import percentiles
from tests.checker.report import report
from tests.harness.chaos import Chaos, Outcome
from tests.harness.cluster import running_cluster
from tests.harness.faults import FAULTS
from tests.harness.histories import Run, create_replicated
from tests.harness.soak import run_folder, soak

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
    wanted = parser.parse_args()
    names = wanted.faults.split(",")
    if unknown := set(names) - FAULTS.keys():
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    minutes = wanted.minutes or (0.0 if wanted.count else 10.0)
    seed = int(time.time()) if wanted.seed is None else wanted.seed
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
            raise
        print(shown(outcome))
        (folder / "verdict.json").write_bytes(
            msgspec.json.format(msgspec.json.encode(report(judgement, chaos.run.paths, outcome.seconds)), indent=1)
        )
        if outcome.valid is not True:
            sys.exit(1)


if __name__ == "__main__":
    main()
