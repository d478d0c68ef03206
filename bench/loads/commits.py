"""The load of `bench.transactions` with confluent-kafka: `python -m bench.loads.commits BOOTSTRAP TOPIC PRODUCERS`.

Each line of the input names the records of a transaction, the partitions, and the milliseconds to run. The answer is a
line with the number of transactions and the median milliseconds of a commit. A commit includes sending the records.
"""

from __future__ import annotations

import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

VALUE = bytes(100)


def commit(producer: Producer, topic: str, records: int, partitions: int, until: float) -> list[float]:
    """Commits one transaction after another. Returns the milliseconds of each commit."""
    times: list[float] = []
    while not times or time.monotonic() < until:
        producer.begin_transaction()
        for number in range(records):
            producer.produce(topic, VALUE, partition=(len(times) + number) % partitions)
        began = time.monotonic()
        producer.commit_transaction(60)
        times.append((time.monotonic() - began) * 1000)
    return times


def main(bootstrap: str, topic: str, count: str) -> None:
    names = [f"confluent-{number}" for number in range(int(count))]
    producers = [Producer({"bootstrap.servers": bootstrap, "transactional.id": name}) for name in names]
    with ThreadPoolExecutor(len(producers)) as pool:
        list(pool.map(lambda producer: producer.init_transactions(60), producers))
        for line in sys.stdin:
            records, partitions, run_ms = map(int, line.split())
            until = time.monotonic() + run_ms / 1000
            runs = [pool.submit(commit, producer, topic, records, partitions, until) for producer in producers]
            times = [seconds for run in runs for seconds in run.result()]
            print(len(times), statistics.median(times), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
