"""Measures what idle groups of eight offsets cost Kafka's tool for groups, a backup and a mirror.

`python -m bench.idle_group_tools` fails if the tool times out, if a live group's commit reaches the mirror late, or if
a cost grows faster than the groups. The logs are written directly. The standby has all groups but the last 1,000, which
the mirror must copy. It needs Kafka's tools.
"""

from __future__ import annotations

import argparse
import itertools
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import logeion
from bench.harness import report
from bench.harness.processes import cpu_seconds
from logeion.actors.coordinator.stored import Stored
from logeion.launcher import PROGRAM
from tests.harness.broker import Broker
from tests.harness.group_offsets import commit
from tests.harness.peers import java
from tests.harness.polling import until
from tests.harness.stored_groups import append_batches, batch_of, days_ago, group_records
from tests.harness.wire_client import WireClient

TOOL = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
WITHIN_S = 600.0
# Each further group may cost this much more than the first ones, because measurements vary. So may a commit's delay.
SPREAD = 1.5
COMMITS = 3
UNCOPIED, FEW = 1_000, 10_000
FIRST = logeion.TopicPartition("orders", 0)
COLUMNS = ["idle groups", "describe all, s", "its CPU at the node, ms a group", "backup's CPU, ms a group"]
COLUMNS += ["commit without them, s", "commit while they are compared and copied, s", "commit afterwards, s"]


class Figures(NamedTuple):
    describe_s: float
    describe_ms: float
    backup_ms: float
    usual_s: float
    during_s: float
    after_s: float


def store_groups(broker: Broker, names: Sequence[str], days: float) -> None:
    """Stops the node, and writes the groups into its log. The node's next start has the same port."""
    with logeion.connect(broker.bootstrap) as client:
        topic_id = client.admin.topic("orders").topic_id
    broker.flags = ("--port", broker.bootstrap.rpartition(":")[2])
    broker.stop()
    model = str(uuid.uuid4())
    records = group_records(model, "orders", topic_id, days_ago(days))
    groups = (
        [Stored(r.key.replace(model.encode(), name.encode()), r.value, r.extra) for r in records] for name in names
    )
    append_batches(broker.data, map(batch_of, groups))


def start_and_settle(broker: Broker) -> None:
    """Starts the node, and waits until it has read all groups and has ended its first upkeep."""

    def is_at_rest() -> bool:
        before = cpu_seconds(broker.pid)
        time.sleep(6)
        return cpu_seconds(broker.pid) - before < 0.3

    broker.start(WITHIN_S)
    until(is_at_rest, WITHIN_S, "the node's rest")


def backup_cpu_s(broker: Broker, groups: int) -> float:
    """The CPU time of the node and of the command. A backup of few groups is short, so the median of three counts."""
    return statistics.median(one_backup_cpu_s(broker) for _ in range(3 if groups <= FEW else 1))


def one_backup_cpu_s(broker: Broker) -> float:
    def cpu_s() -> float:
        return cpu_seconds(broker.pid) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
        command, before = [*broker.program, "backup", "create", f"{folder}/backup", "-b", broker.bootstrap], cpu_s()
        subprocess.run(command, check=True, capture_output=True)
        return cpu_s() - before


def describe_all(broker: Broker, groups: int) -> tuple[float, float]:
    """The tool's time with its start, and the node's CPU time."""
    command = java(TOOL, "--bootstrap-server", broker.bootstrap, "--describe", "--all-groups", "--state")
    began, before = time.monotonic(), cpu_seconds(broker.pid)
    done = subprocess.run(command, capture_output=True, text=True)
    if done.stdout.count(" Empty ") != groups + 1:
        sys.exit(f"the tool has not described all groups: {done.stdout[-500:]}{done.stderr[-500:]}")
    return time.monotonic() - began, cpu_seconds(broker.pid) - before


def measure(groups: int, baseline: str | None) -> tuple[Figures, float | None]:
    """The figures, and the baseline's CPU time for the backup of a group."""
    offsets = itertools.cycle(range(2, 10))

    def offset_at_standby(group: str) -> int | None:
        with logeion.connect(standby.bootstrap) as client:
            return client.admin.group_offsets(group).get(FIRST)

    def commit_delay_s() -> float:
        """The worst case: the commit comes right after the round that has copied the last one."""
        commit(source.bootstrap, [("live", "orders", offset := next(offsets))])
        began = time.monotonic()
        until(lambda: offset_at_standby("live") == offset, WITHIN_S, "the commit", pause_s=0.1)
        return time.monotonic() - began

    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-")))
        source, standby, other = Broker(folder / "source"), Broker(folder / "standby"), Broker(folder / "baseline")
        for broker in (source, standby, other):
            stack.callback(broker.destroy)
        source.start()
        standby.start()
        with WireClient(source.bootstrap) as wire:
            wire.create("orders", 8)
        with logeion.connect(source.bootstrap) as client, client.producer() as producer:
            for number in range(80):
                producer.send("orders", b"{}", partition=number % 8)
        commit(source.bootstrap, [("live", "orders", 1)])
        empty_s = backup_cpu_s(source, 0)
        mirror = [*PROGRAM, "mirror", "create", "main", "--from", source.bootstrap, "-b", standby.bootstrap]
        subprocess.run(mirror, check=True, capture_output=True)
        commit_delay_s()
        usual_s = max(commit_delay_s() for _ in range(COMMITS))

        # The mirror compares the groups by name. So the copy of the last one shows that it has compared all.
        names = sorted(str(uuid.uuid4()) for _ in range(groups))
        store_groups(standby, names[:-UNCOPIED], days=0)
        store_groups(source, names, days=30)
        baseline_ms = None
        if baseline:
            shutil.copytree(source.data, other.data)
            other.program = [baseline]
            start_and_settle(other)
            baseline_ms = 1000 * (backup_cpu_s(other, groups) - empty_s) / groups
            other.stop()
        start_and_settle(source)
        describe_s, node_s = describe_all(source, groups)
        backup_s = backup_cpu_s(source, groups) - empty_s
        standby.start(WITHIN_S)
        commit_delay_s()
        during = [commit_delay_s()]
        while offset_at_standby(names[-1]) is None:
            during.append(commit_delay_s())
        after_s = max(commit_delay_s() for _ in range(COMMITS))
        for broker in (source, standby):
            broker.must_have_no_traceback()
    costs = 1000 * node_s / groups, 1000 * backup_s / groups
    return Figures(describe_s, *costs, usual_s, max(during), after_s), baseline_ms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--groups", type=int, nargs="+", default=[5_000, 50_000])
    parser.add_argument("--baseline", help="the `logeion` command of other code, for a backup of the fewest groups")
    options = parser.parse_args()
    fewest, *more = sorted(options.groups)
    few, baseline_ms = measure(fewest, options.baseline)
    found = {fewest: few} | {groups: measure(groups, None)[0] for groups in more}
    print(report.heading("Tools, backups and mirrors beside idle groups"))
    print(report.table(COLUMNS, [[groups, *figures] for groups, figures in found.items()]))
    if baseline_ms is not None:
        factor = baseline_ms / few.backup_ms
        print(f"\nThe baseline's backup takes {baseline_ms:.2f} ms a group, {factor:.1f} times as much.")
    for figures in found.values():
        if figures.describe_ms > SPREAD * few.describe_ms or figures.backup_ms > SPREAD * few.backup_ms:
            sys.exit("a cost grows faster than the number of groups")
        if max(figures.during_s, figures.after_s) > SPREAD * figures.usual_s:
            sys.exit("the idle groups delay the commit of the live group")


if __name__ == "__main__":
    main()
