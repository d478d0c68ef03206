"""Checks the limits on time that acceptance.md promises. The tests check the same events without a clock.

`python -m bench.limits` needs an idle machine, and ends with 1 if a limit is passed. Single parts run by name:
`python -m bench.limits node commands`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.harness import report
from tests.harness import group_kills
from tests.harness.broker import FIXED, running_broker
from tests.harness.chaos import SLICES, under_faults
from tests.harness.cluster import running_cluster
from tests.harness.command import gone
from tests.harness.histories import create_replicated, create_topic
from tests.harness.hung_follower import HELD_MAX_S, hang
from tests.harness.members.driver import MemberProcess, until_owned, until_told
from tests.harness.polling import until
from tests.harness.tools import ROOT

# What was measured, its seconds, and its limit.
Figures = Iterator[tuple[str, float, float]]
PATIENCE_S = 30.0
SESSION_S = 6
# For how many seconds a fault may pause a producer, where that is not 5.
PAUSES = {
    "leader_kill": 2,
    "controller_kill": 2,
    "replica_kill": 3,
    "coordinator_kill": 3,
    "gateway_kill": 3,
    "all_kill": 30,
}


def node(folder: Path) -> Figures:
    for what, names in {**{name: (name,) for name in FIXED}, "all processes": FIXED}.items():
        with running_broker(folder / what) as broker:
            gone(broker.kill_processes(*(f"logeion[1] {name}" for name in names)))
            began = time.monotonic()
            until(lambda: broker.serves() and broker.whole(), PATIENCE_S)
            yield f"a node serves after kill -9 of: {what}", time.monotonic() - began, 1
    with running_broker(folder / "command") as broker:
        first, before, began = broker.took, broker.processes(), time.monotonic()
        os.kill(broker.pid, signal.SIGKILL)
        gone(before)
        yield "all processes end after kill -9 of the command", time.monotonic() - began, 1
        broker.start()
        yield "the next start", broker.took, first + 1
        os.kill(broker.pid_of("logeion[1] node"), signal.SIGSTOP)
        began = time.monotonic()
        broker.stop()
        yield "a stop while a process hangs", time.monotonic() - began, 6
        broker.start()
        os.kill(broker.pid_of("logeion[1] controller"), signal.SIGSTOP)
        os.kill(broker.pid, signal.SIGTERM)
        until(lambda: not broker.pids("gateway"), PATIENCE_S)
        began = time.monotonic()
        broker.stop()
        yield "a second signal ends such a stop", time.monotonic() - began, 1
    results = folder / "fuzz.jsonl"
    fuzz = [sys.executable, "-m", "tests.soak.fuzz_live", "--frames=6000", "--seed=2", f"--results={results}"]
    subprocess.run(fuzz, cwd=ROOT, check=True, stdout=subprocess.DEVNULL)
    yield "p99 of a client beside damaged frames", json.loads(results.read_text())["bystanders"]["p99_ms"] / 1000, 2


def cluster(folder: Path) -> Figures:
    with running_cluster(folder) as running:
        create_replicated(running, "hung", 1)
        waits = hang(running, "hung-0")
        yield "acks=all while a follower hangs", waits.acks_all_ms / 1000, HELD_MAX_S
        yield "p99 of fetches meanwhile", waits.fetch_p99_ms / 1000, 0.5
        for name, faults in SLICES.items():
            (folder / name).mkdir()
            gaps = under_faults(running, folder / name, f"faults-of-{name}", faults, len(name), per_second=500).gaps
            for fault in faults:
                yield f"a producer's pause at {fault}", max(gaps[fault]) / 1000, PAUSES.get(fault, 5)
        began = time.monotonic()
        running.stop()
        yield "a stop of three nodes", time.monotonic() - began, 6


def groups(folder: Path) -> Figures:
    with group_kills.group_broker(folder) as broker:
        yield (
            "commits go on after kill -9 of their worker",
            group_kills.run(broker, folder, kills=10, seed=1).longest_s,
            5,
        )
        create_topic(broker.bootstrap, "t", 2, 1)
        _command("produce", "t", "-b", broker.bootstrap, given=b"one\n")
        both = {("t", 0), ("t", 1)}
        for client in ("aiokafka_", "confluent"):
            with _member(folder, client, broker.bootstrap, group=f"new-{client}", heartbeat_ms=0) as new:
                until_told(lambda: new.records, PATIENCE_S, [new])
                yield f"a new group's first record, {client}", new.records[0]["t"] - new.of("subscribing")[0]["t"], 1
            options = {"group": client, "session_ms": SESSION_S * 1000}
            with (
                _member(folder, client, broker.bootstrap, **options) as survivor,
                _member(folder, client, broker.bootstrap, **options) as victim,
            ):
                until_owned([survivor, victim], both)
                began = time.monotonic()
                victim.kill()
                until_owned([survivor], both)
                yield f"a dead member's partition has an owner, {client}", time.monotonic() - began, SESSION_S + 1


@contextlib.contextmanager
def _member(folder: Path, client: str, bootstrap: str, **options: object) -> Iterator[MemberProcess]:
    member = MemberProcess.python(client, folder / "members.err", bootstrap=bootstrap, topics=["t"], **options)
    try:
        yield member
    finally:
        member.end()


def commands(folder: Path) -> Figures:
    yield "logeion --help", _command("--help"), 0.4
    with running_broker(folder) as broker:
        create_topic(broker.bootstrap, "orders", 1, 1)
        for line in (
            "consume ordres",
            "consume --follow ordres",
            "topic describe ordres",
            "topic config ordres",
            "group reset g -t orders:7 --to-earliest",
        ):
            yield f"logeion {line} is refused", _command(*line.split(), "-b", broker.bootstrap, code=3), 10


def _command(*words: str, given: bytes = b"", code: int = 0) -> float:
    began = time.monotonic()
    done = subprocess.run([sys.executable, "-m", "logeion", *words], input=given, capture_output=True, timeout=90)
    if done.returncode != code:
        raise RuntimeError(done)
    return time.monotonic() - began


PARTS = {part.__name__: part for part in (node, cluster, groups, commands)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", choices=[[], *PARTS], help="default: all")
    rows = []
    for name in parser.parse_args().parts or PARTS:
        with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
            rows += [
                [what, took, limit, "ok" if took < limit else "TOO SLOW"]
                for what, took, limit in PARTS[name](Path(folder))
            ]
    print(report.heading("Limits on time"))
    print(report.table(["what", "seconds", "limit", "verdict"], rows))
    return int(any(row[-1] != "ok" for row in rows))


if __name__ == "__main__":
    sys.exit(main())
