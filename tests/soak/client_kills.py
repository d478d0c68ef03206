"""Each client, at its defaults and with busy consumers, goes through a node's kill, its return and an election.

    python -m tests.soak.client_kills [--kills 6] [--clients kafka-python java]

The three nodes are killed in turn. The run fails if a client reports an error, if a partition stalls for a producer or
a group, or if a group misses an acknowledged record. tests/interop/clients/busy.py describes the clients' programs.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from bench.loads.ordinary_load import go_program
from logeion.wire import apis
from tests.harness.peers import NODE_MODULES, java_program
from tests.harness.polling import until
from tests.harness.raw_client import RawClient
from tests.harness.served import Served, served
from tests.harness.soak import Workload, run_folder, soak
from tests.harness.tools import ROOT
from tests.interop.clients import busy

# Leaders return only by the election.
SETTINGS = "[controller]\nrebalance_ms = 0\n"
STALL_S = 60.0
# The time in which the clients learn that a node is gone.
AWAY_S = 3.0
# kcat ends when it has lost a connection to each node, even to nodes that are back. It does so on Apache Kafka too.
KCAT_KILLS_MAX = 2
COMMANDS: dict[str, Callable[[], list[str]]] = {
    **{name: partial(list, [sys.executable, "-m", busy.__name__, name]) for name in busy.CLIENTS},
    "java": partial(java_program, "Busy"),
    "kafkajs": lambda: ["node", str(ROOT / "tests/interop/kafkajs/busy.js")],
    "franz-go": lambda: [str(go_program(ROOT / "tests/interop/busy_go"))],
}
# A group and a partition.
PATHS = list(itertools.product(range(busy.GROUPS), range(busy.PARTITIONS)))


class Program:
    """One client's process, and what it has printed. Its topic has the client's name."""

    def __init__(self, name: str, bootstrap: str, folder: Path) -> None:
        self.name = name
        self.errors: list[str] = []
        # The values by partition, and by group and partition.
        self.acked: dict[int, set[int]] = defaultdict(set)
        self.read: dict[tuple[int, int], set[int]] = defaultdict(set)
        command, environment = [*COMMANDS[name](), bootstrap, name], os.environ | {"NODE_PATH": str(NODE_MODULES)}
        with (folder / f"{name}.out").open("wb") as out, (folder / f"{name}.log").open("wb") as log:
            self._process = subprocess.Popen(
                command, stdout=out, stderr=log, cwd=ROOT, env=environment, start_new_session=True
            )
        self._output, self._rest = (folder / f"{name}.out").open("rb"), b""

    def update(self) -> None:
        """Takes the new lines. Raises if the client has reported an error, or has ended."""
        *lines, self._rest = (self._rest + self._output.read()).split(b"\n")
        for line in lines:
            match line.split():
                case [b"acked", partition, value]:
                    self.acked[int(partition)].add(int(value))
                case [b"read", group, partition, value]:
                    self.read[int(group), int(partition)].add(int(value))
                case _:
                    self.errors.append(line.decode())
        assert not self.errors, f"{self.name} reports: {self.errors}"
        assert self._process.poll() is None, f"{self.name} has ended with {self._process.returncode}"

    def newest(self) -> int:
        """The highest value that was acknowledged."""
        return max(itertools.chain([-1], *self.acked.values()))

    def stalled(self, since: int) -> list[str]:
        """Where no value above this one was acknowledged and read."""
        return [
            f"group {group} of {self.name} in partition {partition}"
            for group, partition in PATHS
            if max(self.read[group, partition] & self.acked[partition], default=-1) <= since
        ]

    def missed(self, upto: int) -> list[str]:
        """The acknowledged values that a group has not read, from its first one on: most clients begin at the end."""
        return [
            f"group {group} of {self.name} lacks {sorted(values)}"
            for group, partition in PATHS
            if (read := self.read[group, partition])
            and (values := self.acked[partition].intersection(range(min(read), upto + 1)) - read)
        ]

    def end(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._output.close()


class Clients(Workload):
    """All clients at once, each with a topic of its own."""

    def __init__(self, cluster: Served, names: Sequence[str]) -> None:
        self._cluster, self._names = cluster, names
        self._programs: list[Program] = []

    def start(self) -> None:
        with RawClient(self._cluster.listener(1)) as client:
            for name in self._names:
                client.create_topic(name, busy.PARTITIONS, {}, factor=3)
        for name in self._names:
            self._programs.append(Program(name, self._cluster.bootstrap, self._cluster.folder))
        self.wait_for_new_records("the start")
        # A group without a committed offset may begin at the end again.
        self._wait("no commit", lambda program: [f"{program.name}-{group}" for group in self._uncommitted(program)])

    def _uncommitted(self, program: Program) -> list[int]:
        def has_committed(group: str) -> bool:
            node = self._cluster.request(10, 2, apis.FindCoordinatorRequest(group, 0)).node_id
            answer = self._cluster.request(9, 5, apis.OffsetFetchRequest(group_id=group, topics=None), node)
            rows = [row for topic in answer.topics for row in topic.partitions if row.committed_offset >= 0]
            return len(rows) == busy.PARTITIONS

        return [group for group in range(busy.GROUPS) if not has_committed(f"{program.name}-{group}")]

    def _wait(self, what: str, find_faults: Callable[[Program], list[str]]) -> None:
        def faults() -> list[str]:
            for program in self._programs:
                program.update()
            return [fault for program in self._programs for fault in find_faults(program)]

        until(lambda: not faults(), STALL_S, lambda: f"{what}: {faults()}", pause_s=0.1)

    def _newest_values(self) -> dict[Program, int]:
        for program in self._programs:
            program.update()
        return {program: program.newest() for program in self._programs}

    def wait_for_new_records(self, after: str) -> None:
        began, newest = time.monotonic(), self._newest_values()
        took: dict[str, float] = {}

        def find_stalls(program: Program) -> list[str]:
            if not (stalls := program.stalled(newest[program])):
                took.setdefault(program.name, round(time.monotonic() - began, 1))
            return stalls

        self._wait(f"stalled after {after}", find_stalls)
        print(f"seconds until new records after {after}: {took}", flush=True)

    def kill_return_and_elect(self, node: int) -> None:
        cluster, other = self._cluster, node % 3 + 1

        def is_led_as_preferred() -> bool:
            cluster.request(43, 1, apis.ElectLeadersRequest(0, None, 9000), other)
            return all(state.leader == state.replicas[0] for state in cluster.view(other).partitions.values())

        cluster.kill(node)
        until(lambda: node not in cluster.view(other).brokers, STALL_S, f"the fencing of node {node}")
        self.wait_for_new_records(f"the kill of node {node}")
        time.sleep(AWAY_S)  # nothing may happen
        cluster.start(node)
        until(lambda: cluster.view(other).whole(3), STALL_S, "a whole cluster")
        self.wait_for_new_records("its return")
        until(is_led_as_preferred, STALL_S, "the election")
        self.wait_for_new_records("the election")

    def finish(self) -> None:
        newest = self._newest_values()
        self.wait_for_new_records("the last fault")
        self._wait("lost records", lambda program: program.missed(newest[program]))

    def end(self) -> None:
        for program in self._programs:
            program.end()

    def judge(self) -> dict[str, int]:
        """How many records each client was told are stored."""
        return {program.name: sum(map(len, program.acked.values())) for program in self._programs}


def run(folder: Path, names: Sequence[str], kills: int) -> dict[str, int]:
    """Raises AssertionError at the first fault."""
    with served(folder, "abc", SETTINGS, voters=3) as cluster:
        clients = Clients(cluster, names)
        return soak(clients, [partial(clients.kill_return_and_elect, 3 - number % 3) for number in range(kills)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=6)
    parser.add_argument("--clients", nargs="+", choices=COMMANDS, default=list(COMMANDS))
    wanted = parser.parse_args()
    runs = [(wanted.clients, min(wanted.kills, KCAT_KILLS_MAX))] if "kcat" in wanted.clients else []
    others = [name for name in wanted.clients if name != "kcat"]
    if others and (not runs or wanted.kills > KCAT_KILLS_MAX):
        runs.append((others, wanted.kills))
    for names, kills in runs:
        with run_folder() as folder:
            print(f"acknowledged and read in {kills} kills:", run(folder, names, kills))


if __name__ == "__main__":
    main()
