"""Measures the memory of a processor that counts one million keys, and ten million: `python -m bench.streams`.

Then the job starts with an empty folder, restores its table, and must give the right count for a sample of the keys.
The run fails if its process reaches 200 MiB.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import time
import uuid
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import confluent_kafka

import logeion
from bench.harness import report
from bench.harness.systems import SYSTEMS
from bench.loads import stream_jobs

PARTITIONS, KEYS = 4, 1000
MEMORY_MAX_MIB = 200
PATIENCE_S = 1800.0
# How often each pair of a key and a count is in a job's output.
Results = Counter[tuple[bytes, int]]


class Bench:
    """A broker, and the jobs of bench/loads/stream_jobs.py that run against it."""

    def __init__(self, client: logeion.Client, bootstrap: str) -> None:
        self.client, self.bootstrap = client, bootstrap

    def new_topic(self, prefix: str) -> str:
        name = f"{prefix}-{uuid.uuid4().hex[:8]}"
        self.client.admin.create_topic(name, partitions=PARTITIONS)
        return name

    @contextlib.contextmanager
    def job(
        self, kind: str, source: str, name: str, python: Sequence[str] = (sys.executable,)
    ) -> Iterator[subprocess.Popen[bytes]]:
        """A job's process with an empty state folder."""
        with tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder:
            command = [*python, "-P", stream_jobs.__file__, kind, self.bootstrap, source, name, folder]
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

    def memory(self, keys: int) -> dict[str, float]:
        source, name = self.new_topic("keys"), self.new_topic("repeated")
        sample, found = range(0, keys, max(keys // KEYS, 1)), {}
        for step, numbers in ("counting", range(keys)), ("restoring", sample):
            with self.client.producer() as producer:
                for number in numbers:
                    producer.send(source, b"", b"user-%09d" % number)
            began = time.monotonic()
            with self.job("keys", source, name) as process:
                said = process.communicate(timeout=PATIENCE_S)[0].splitlines()
            if process.returncode or (done := json.loads(said[-1]))["records"] != len(numbers):
                sys.exit(f"{step} {keys} keys: the job has exited with {process.returncode}, and said {said}")
            found |= {f"{step}, peak MiB": done["peak MiB"], f"{step}, s": time.monotonic() - began}
            print(f"{keys} keys: {found}", file=sys.stderr, flush=True)
        self.check_output(name, Counter((b"user-%09d" % number, 2) for number in sample), process)
        if done["restored"] < keys:
            sys.exit(f"the job has restored only {done['restored']} of {keys} keys")
        return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", nargs="+", type=int, default=[10**6, 10**7])
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as folder,
        SYSTEMS["logeion-ack"](Path(folder)) as peer,
        logeion.connect(peer.bootstrap) as client,
    ):
        found = {keys: Bench(client, peer.bootstrap).memory(keys) for keys in options.keys}
    rows = [[keys, *figures.values()] for keys, figures in found.items()]
    print(report.heading("Streams"))
    print(report.table(["keys", *found[options.keys[0]]], rows))
    if missed := [
        f"{keys} keys, {name}: {figure:.0f}"
        for keys, figures in found.items()
        for name, figure in figures.items()
        if name.endswith("MiB") and figure >= MEMORY_MAX_MIB
    ]:
        sys.exit(f"missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
