"""Measures how soon all partitions are read again after kill -9 of one instance of `logeion run`.

Two instances copy a topic of 4 partitions, under a steady load. Right after each kill a marker goes to every partition.
The time ends when the last marker's copy can be read with read_committed. `plain` is a consumer and a producer with
their defaults, and `slow` the same with a start that takes 3 s. `processor` uses `logeion.streams`, with a table of
`--keys` keys. Ends with 1 if a time is above 2 s.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import sys
import tempfile
import threading
import time
from pathlib import Path

import logeion
from bench.harness import report
from tests.harness.broker import running_broker
from tests.harness.jobs import python, running_job
from tests.harness.polling import until

PARTITIONS, LIMIT_S, PATIENCE_S = 4, 2.0, 120.0
# How many keys one record adds to the table.
FILL = 1_000
PLAIN = """
import os, logeion
name = os.environ["LOGEION_JOB"]
with logeion.connect() as client, client.producer() as producer:
    for record in client.consume(name, group=name):
        producer.send(f"{name}-out", record.value)
"""
PROCESSOR = f"""
from logeion import Topic, streams
processor, out = streams.Processor("processor"), Topic("processor-out", key=str, value=str)
counts = processor.table("counts", key=str, value=int)

@processor.on(Topic("processor", key=str, value=str))
def copy(record, task):
    for number in range({FILL} if record.value.startswith("fill") else 1):
        key = f"{{record.value}} {{number}}"
        counts[key] = counts.get(key, 0) + 1
    task.send(out, record.value)

streams.run(processor)
"""
PROGRAMS = {"plain": PLAIN, "slow": f"import time; time.sleep(3){PLAIN}", "processor": PROCESSOR}


def measure(folder: Path, bootstrap: str, name: str, kills: int, keys: int) -> list[float]:
    """The seconds after each kill."""
    with logeion.connect(bootstrap) as client, client.producer(linger_ms=0) as producer:
        for topic in (name, f"{name}-out"):
            client.admin.create_topic(topic, partitions=PARTITIONS)
        copies = client.consume(f"{name}-out", auto_offset_reset="earliest")
        done = threading.Event()

        def load() -> None:
            while not done.wait(0.02):
                for partition in range(PARTITIONS):
                    producer.send(name, b"load", partition=partition)

        def passes(marker: str) -> None:
            left = {f"{marker} {partition}".encode(): partition for partition in range(PARTITIONS)}
            for value, partition in left.items():
                producer.send(name, value, partition=partition)
            deadline = time.monotonic() + PATIENCE_S
            while left:
                assert time.monotonic() < deadline, runner.log_tail()
                if (record := copies.poll(0.1)) is not None:
                    left.pop(record.value or b"", None)

        def balanced() -> bool:
            group = client.admin.group(name)
            return group.state == "Stable" and [bool(member.partitions) for member in group.members] == [True, True]

        # The instances load bytecode as an installed program does, also where Python is told to keep none.
        cached = {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(folder.parent / "bytecode")}
        loader, times = threading.Thread(target=load), []
        with (
            copies,
            running_job(
                folder, bootstrap, name, python(PROGRAMS[name]), "-n2", "--max-restarts=1000", environment=cached
            ) as runner,
        ):
            passes("first")
            until(balanced, PATIENCE_S, runner.log_tail, pause_s=0.1)
            for number in range(keys // FILL if name == "processor" else 0):
                producer.send(name, f"fill {number}".encode(), partition=number % PARTITIONS)
            passes("filled")
            loader.start()
            try:
                for kill in range(kills):
                    victim = runner.instance(kill % 2, "running", restarts=kill // 2)
                    until(balanced, PATIENCE_S, runner.log_tail, pause_s=0.1)
                    passes(f"before {kill}")
                    began = time.monotonic()
                    os.kill(victim.pid, signal.SIGKILL)
                    passes(f"after {kill}")
                    times.append(time.monotonic() - began)
            finally:
                done.set()
                loader.join()
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS, default=list(PROGRAMS))
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--keys", type=int, default=1_000_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, running_broker(Path(scratch)) as broker:
        times = {
            name: measure(Path(scratch, name), broker.bootstrap, name, options.kills, options.keys)
            for name in options.programs
        }
    print(report.heading("Seconds from kill -9 of an instance until all partitions are read again"))
    rows = [[name, len(seconds), statistics.median(seconds), max(seconds)] for name, seconds in times.items()]
    print(report.table(["program", "kills", "median", "most"], rows))
    sys.exit(any(max(seconds) > LIMIT_S for seconds in times.values()))


if __name__ == "__main__":
    main()
