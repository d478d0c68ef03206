"""Sends single small records over many connections: `python -m bench.loads.small_load …` prints the latencies as JSON.

One thread serves all connections, so that the client takes little of the machine it shares with the broker. The moments
of sending are drawn from one seed: every broker gets the same load, which does not wait for answers.
"""

from __future__ import annotations

import argparse
import json
import random
import select
import statistics
import subprocess
import sys
import time
from collections import deque
from typing import Any

from bench.loads.load import quantile
from tests.harness.raw_client import RawClient, batch

TOPIC = "small"
SEED = 20


class Producer:
    """One connection, and when each request without an answer was sent."""

    def __init__(self, bootstrap: str) -> None:
        self.client = RawClient(bootstrap)
        self.sent: deque[float] = deque()

    def fileno(self) -> int:
        return self.client.socket.fileno()

    def send(self, partition: int, record: bytes) -> None:
        self.sent.append(time.monotonic())
        self.client.produce(TOPIC, partition, record)

    def receive(self) -> float:
        """Takes the next answer. Returns its latency in milliseconds."""
        self.client.must_be_acked(TOPIC)
        return (time.monotonic() - self.sent.popleft()) * 1000


def drive(bootstrap: str, partitions: int, producers: int, rate: float, seconds: float, size: int) -> dict[str, Any]:
    """Sends `rate` records a second for so many seconds, with acks=all. Raises RuntimeError if any record fails."""
    chance = random.Random(SEED)
    record = batch(1, bytes(size))
    everyone = [Producer(bootstrap) for _ in range(producers)]
    took: list[float] = []
    due = time.monotonic()
    records = left = round(rate * seconds)
    while len(took) < records:
        wait = max(0.0, due - time.monotonic()) if left else 30.0
        ready = select.select(everyone, [], [], wait)[0]
        if not ready and not left:
            raise RuntimeError("no answer in 30 s")
        took.extend(producer.receive() for producer in ready)
        if left and time.monotonic() >= due:
            chance.choice(everyone).send(chance.randrange(partitions), record)
            due += chance.expovariate(rate)
            left -= 1
    for producer in everyone:
        producer.client.socket.close()
    return {
        "p50_ms": statistics.median(took),
        "p99_ms": quantile(took, 0.99),
        "client_s": time.process_time(),
    }


def run(bootstrap: str, partitions: int, producers: int, rate: float, seconds: float, size: int) -> dict[str, Any]:
    """Runs `drive` in a new process."""
    arguments = [bootstrap, *map(str, (partitions, producers, rate, seconds, size))]
    done = subprocess.run([sys.executable, "-m", "bench.loads.small_load", *arguments], capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(arguments)}: {done.stderr[-2000:]}")
    result: dict[str, Any] = json.loads(done.stdout)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bootstrap")
    parser.add_argument("partitions", type=int)
    parser.add_argument("producers", type=int)
    parser.add_argument("rate", type=float)
    parser.add_argument("seconds", type=float)
    parser.add_argument("size", type=int)
    options = parser.parse_args()
    print(json.dumps(drive(**vars(options))))


if __name__ == "__main__":
    main()
