"""Runs one load with confluent-kafka: `python -m bench.loads.load produce|consume|acks …` prints the results as JSON.

Each load has a new process, so that no measurement depends on what the client did before.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import time
from typing import Any

import confluent_kafka
from confluent_kafka import Consumer, Producer, TopicPartition

RECORD_BYTES = 1024


def quantile(values: list[float], share: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * share))]


def produce(bootstrap: str, topic: str, partitions: int, records: int, **more: str) -> dict[str, Any]:
    """Produces 1 KB records without keys in 1 MB batches, with acks=all. Raises RuntimeError if any record fails."""
    failures: list[str] = []

    def failed(error: Any, _: Any) -> None:
        failures.append(str(error))

    producer = Producer(
        {
            "bootstrap.servers": bootstrap,
            "acks": "all",
            "batch.size": 1_000_000,
            "linger.ms": 50,
            "delivery.report.only.error": True,
            "on_delivery": failed,
            **more,
        }
    )
    producer.list_topics(topic, 30)
    value = bytes(range(256)) * (RECORD_BYTES // 256)
    send = producer.produce
    begin = time.monotonic()
    for i in range(records):
        while True:
            try:
                send(topic, value, partition=i // 1000 % partitions)
                break
            except BufferError:
                producer.poll(0.01)
    left = producer.flush(120)
    seconds = time.monotonic() - begin
    if failures or left:
        raise RuntimeError(f"{len(failures)} failed ({failures[:1]}), {left} not acknowledged")
    return {"seconds": seconds, "mb_s": records * RECORD_BYTES / 1e6 / seconds}


def consume(bootstrap: str, topic: str, partitions: int, records: int, **more: str) -> dict[str, Any]:
    """Reads all records from the start of assigned partitions."""
    # By default librdkafka stops fetching for a second once its queue is full. That strikes the faster broker.
    settings = {"group.id": "bench", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10}
    consumer = Consumer({"bootstrap.servers": bootstrap, **settings, **more})
    consumer.list_topics(topic, 30)
    begin = time.monotonic()
    consumer.assign([TopicPartition(topic, each, 0) for each in range(partitions)])
    got = size = 0
    while got < records:
        messages = consumer.consume(min(1000, records - got), 30)
        if not messages:
            raise RuntimeError(f"{got} of {records} records, then nothing for 30 s")
        for message in messages:
            if message.error():
                raise RuntimeError(str(message.error()))
            size += len(message.value())
        got += len(messages)
    seconds = time.monotonic() - begin
    consumer.close()
    if (got, size) != (records, records * RECORD_BYTES):
        raise RuntimeError(f"{got} records of {size} bytes, not {records}")
    return {"seconds": seconds, "mb_s": size / 1e6 / seconds}


def acks(bootstrap: str, topic: str, _: int, records: int, **more: str) -> dict[str, Any]:
    """Sends one record at a time and waits for its acknowledgement, with acks=all."""
    producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 0, **more})
    producer.list_topics(topic, 30)
    value = bytes(RECORD_BYTES)
    failures: list[str] = []

    def delivered(error: Any, _: Any) -> None:
        if error is not None:
            failures.append(str(error))

    took = []
    for i in range(records + 50):
        begin = time.monotonic()
        producer.produce(topic, value, partition=0, on_delivery=delivered)
        if producer.flush(30):
            raise RuntimeError("no ack in 30 s")
        if i >= 50:
            took.append((time.monotonic() - begin) * 1000)
    if failures:
        raise RuntimeError(failures[0])
    return {"p50_ms": statistics.median(took), "p99_ms": quantile(took, 0.99)}


LOADS = {"produce": produce, "consume": consume, "acks": acks}


def run(
    load: str, bootstrap: str, topic: str, partitions: int, records: int, more: dict[str, str] | None = None
) -> dict[str, Any]:
    """Runs the load in a new process. ``more`` are further settings of the client."""
    arguments = [load, bootstrap, topic, str(partitions), str(records), json.dumps(more or {})]
    done = subprocess.run([sys.executable, "-m", "bench.loads.load", *arguments], capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(arguments)}: {done.stderr[-2000:]}")
    result: dict[str, Any] = json.loads(done.stdout)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("load", choices=LOADS)
    parser.add_argument("bootstrap")
    parser.add_argument("topic")
    parser.add_argument("partitions", type=int)
    parser.add_argument("records", type=int)
    parser.add_argument("more", type=json.loads, nargs="?", default={}, help="settings of the client, as JSON")
    options = parser.parse_args()
    result = LOADS[options.load](options.bootstrap, options.topic, options.partitions, options.records, **options.more)
    print(json.dumps(result | {"client": f"confluent-kafka {confluent_kafka.__version__}"}))


if __name__ == "__main__":
    main()
