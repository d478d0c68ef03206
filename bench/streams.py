"""Compares logeion.streams with quixstreams and bytewax in one run. `python -m bench.streams` has two parts.

rates: the records for each CPU second of a job's process, with all its threads and without its imports. The input is
JSON with 1,000 keys in four partitions, over five minutes. The jobs are in bench/loads/stream_jobs.py. A figure counts
only if the whole committed output is right.

memory: the peak of our job's process while it counts one million keys, and ten million. Then the job starts with an
empty folder, restores its table, and must give the right count for a sample of the keys.

The run fails below twice the rate of quixstreams, and at 200 MiB. With `--earlier COMMIT` our jobs also run on that
commit's library, and the run fails below 0.85 of its rate, or below `--least`.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import random
import subprocess
import sys
import tempfile
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import confluent_kafka

import logeion
from bench.harness import report
from bench.harness.processes import cpu_seconds
from bench.harness.systems import SYSTEMS
from bench.loads import stream_jobs
from bench.loads.stream_jobs import ENGINES, WINDOW_MS
from tests.harness import peers
from tests.harness.served import check_out
from tests.harness.tools import TOOLS

PARTS, KINDS = ("rates", "memory"), ("count", "window")
PARTITIONS, KEYS = 4, 1000
RATIOS_MIN, MEMORY_MAX_MIB = {"quixstreams": 2.0, "earlier": 0.85}, 200
PATIENCE_S = 1800.0
# How often each pair of a key and a count is in a job's output.
Results = Counter[tuple[bytes, int]]


class Bench:
    """A broker, and the jobs that run against it. ``earlier`` has the files of the engine "earlier"."""

    def __init__(self, client: logeion.Client, bootstrap: str, earlier: Path | None = None) -> None:
        self.client, self.bootstrap = client, bootstrap
        # The engines that run our jobs.
        self.pythons = {"logeion": [sys.executable], "earlier": ["env", f"PYTHONPATH={earlier}", sys.executable]}

    def new_topic(self, prefix: str) -> str:
        name = f"{prefix}-{uuid.uuid4().hex[:8]}"
        self.client.admin.create_topic(name, partitions=PARTITIONS)
        return name

    @contextlib.contextmanager
    def job(self, engine: str, kind: str, source: str, name: str) -> Iterator[subprocess.Popen[bytes]]:
        """A job's process with an empty state folder."""
        python = [str(TOOLS / engine / "bin/python")]
        if engine in self.pythons:
            engine, python = "logeion", self.pythons[engine]
        with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
            command = [*python, "-P", stream_jobs.__file__, engine, kind, self.bootstrap, source, name, folder]
            with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
                try:
                    yield process
                finally:
                    process.kill()

    def check_output(self, name: str, right: Results, process: subprocess.Popen[bytes]) -> None:
        """Returns as soon as the job has committed all its results."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "isolation.level": "read_committed"}
        found, left, deadline = Results(), right.total(), time.monotonic() + PATIENCE_S
        with contextlib.closing(confluent_kafka.Consumer({"bootstrap.servers": self.bootstrap} | settings)) as output:
            output.assign([confluent_kafka.TopicPartition(name, index, 0) for index in range(PARTITIONS)])
            while left > 0 and time.monotonic() < deadline:
                ended = process.poll() is not None
                records = output.consume(10_000, 5.0 if ended else 0.05)
                if ended and not records:
                    break
                found.update((record.key(), int(record.value())) for record in records)
                left -= len(records)
        if found != right:
            sys.exit(f"{name}: {(right - found).total()} results are missing, and {(found - right).total()} are wrong")

    def fill_events(self, records: int) -> tuple[str, dict[str, Results]]:
        """The input, and the right output of each kind. One much later record for each key closes the last windows."""
        chance, first = random.Random(1), (int(time.time() * 1000) // WINDOW_MS - 20) * WINDOW_MS
        times = (first + number * 5 * WINDOW_MS // records for number in range(records - KEYS))
        events = [(b"user-%d" % chance.randrange(KEYS), at) for at in times]
        windows = Counter((key, at // WINDOW_MS) for key, at in events)
        events += [(b"user-%d" % number, first + 10 * WINDOW_MS) for number in range(KEYS)]
        source = self.new_topic("events")
        with self.client.producer() as producer:
            for n, (key, at) in enumerate(events):
                value = b'{"id":%d,"user":"%s","page":"/shop/item/%d","amount":9.5,"at":%d}' % (n, key, n % 977, at)
                producer.send(source, value, key, timestamp_ms=at)
        totals = Counter(key for key, _ in events)
        return source, {
            "count": Counter((key, count + 1) for key, total in totals.items() for count in range(total)),
            "window": Counter((key, count) for (key, _), count in windows.items()),
        }

    def cpu_s(self, engine: str, kind: str, source: str, right: Results) -> float:
        """Runs one job, and returns its CPU time without that of its imports."""
        name = self.new_topic(f"{engine}-{kind}")
        with self.job(engine, kind, source, name) as process:
            self.check_output(name, right, process)
            assert process.stdout is not None
            return cpu_seconds(process.pid) - float(process.stdout.readline())

    def rates(self, engines: list[str], records: int, rounds: int) -> dict[str, dict[str, list[float]]]:
        source, right = self.fill_events(records)
        found: dict[str, dict[str, list[float]]] = {kind: {engine: [] for engine in engines} for kind in KINDS}
        for _, kind, engine in itertools.product(range(rounds), KINDS, engines):
            rate = records / self.cpu_s(engine, kind, source, right[kind])
            print(f"{engine}, {kind}: {rate:.0f} records a CPU second", file=sys.stderr, flush=True)
            found[kind][engine].append(rate)
        return found

    def memory(self, keys: int) -> dict[str, float]:
        source, name = self.new_topic("keys"), self.new_topic("repeated")
        sample, found = range(0, keys, max(keys // KEYS, 1)), {}
        for step, numbers in ("counting", range(keys)), ("restoring", sample):
            with self.client.producer() as producer:
                for number in numbers:
                    producer.send(source, b"", b"user-%09d" % number)
            began = time.monotonic()
            with self.job("logeion", "keys", source, name) as process:
                said = process.communicate(timeout=PATIENCE_S)[0].splitlines()
            if process.returncode or (done := json.loads(said[-1]))["records"] != len(numbers):
                sys.exit(f"{step} {keys} keys: the job has exited with {process.returncode}, and said {said}")
            found |= {f"{step}, peak MiB": done["peak MiB"], f"{step}, s": time.monotonic() - began}
            print(f"{keys} keys: {found}", file=sys.stderr, flush=True)
        self.check_output(name, Counter((b"user-%09d" % number, 2) for number in sample), process)
        if done["restored"] < keys:
            sys.exit(f"the job has restored only {done['restored']} of {keys} keys")
        return found


def ratio_to(rival: str, rates: dict[str, list[float]]) -> float | None:
    return report.ratio(report.median(rates.get("logeion", [])), report.median(rates.get(rival, [])))


def misses(result: dict[str, Any], ratios_min: dict[str, float]) -> Iterator[str]:
    for kind, rates in result["rates"].items():
        for rival, least in ratios_min.items():
            if (found := ratio_to(rival, rates)) is not None and found < least:
                yield f"{kind}: {found:.2f} times the rate of {rival}"
    for keys, figures in result["memory"].items():
        for name, figure in figures.items():
            if name.endswith("MiB") and figure >= MEMORY_MAX_MIB:
                yield f"{keys} keys, {name}: {figure:.0f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--engines", nargs="+", choices=ENGINES, default=list(ENGINES))
    parser.add_argument("--earlier", metavar="COMMIT", help="compare the rates with those of this commit, too")
    parser.add_argument("--least", type=float, default=RATIOS_MIN["earlier"], help="of the earlier commit's rate")
    parser.add_argument("--records", type=int, default=300_000, help="for the rates")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--keys", nargs="+", type=int, default=[10**6, 10**7], help="for the memory")
    options = parser.parse_args()
    rivals = [engine for engine in options.engines if engine != "logeion" and "rates" in options.parts]
    for rival in rivals:
        peers.fetch_environment(rival)
    earlier = ["earlier"] if options.earlier else []
    result: dict[str, Any] = {part: {} for part in PARTS}
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        SYSTEMS["logeion-ack"](Path(folder)) as peer,
        logeion.connect(peer.bootstrap) as client,
    ):
        bench = Bench(client, peer.bootstrap, options.earlier and check_out(options.earlier, Path(folder, "earlier")))
        if "rates" in options.parts:
            result["rates"] = bench.rates(options.engines + earlier, options.records, options.rounds)
        if "memory" in options.parts:
            result["memory"] = {keys: bench.memory(keys) for keys in options.keys}
    print(report.heading("Streams"))
    if rows := [
        [kind, *map(report.median, rates.values()), *(ratio_to(rival, rates) for rival in rivals + earlier)]
        for kind, rates in result["rates"].items()
    ]:
        head = [
            "records a CPU second",
            *options.engines,
            *earlier,
            *(f"logeion / {rival}" for rival in rivals + earlier),
        ]
        print(report.table(head, rows), end="\n\n")
    if rows := [[keys, *figures.values()] for keys, figures in result["memory"].items()]:
        print(report.table(["keys", *result["memory"][options.keys[0]]], rows))
    if missed := list(misses(result, RATIOS_MIN | {"earlier": options.least})):
        sys.exit(f"missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
