"""The shapes with Logeion's blocking client."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from itertools import islice
from typing import Any

import logeion
from bench.micro.clients.run import Run
from bench.micro.clients.shapes import BATCH, OUTPUT, Event, Row


@contextlib.contextmanager
def measured_consumer(run: Run) -> Iterator[logeion.Consumer[Any, Any]]:
    topic = logeion.Topic(run.shape.topic, key=str, value=Event) if run.shape.typed else run.shape.topic
    run.start()
    with logeion.Consumer(
        topic, bootstrap_servers=run.bootstrap, group_id=run.group, auto_offset_reset="earliest"
    ) as consumer:
        yield consumer
        run.stop()


def read_each(run: Run) -> int:
    with measured_consumer(run) as consumer:
        records = islice(consumer, run.shape.records)
        if run.shape.typed:
            return sum(len(record.key) * len(record.value.page) for record in records)
        return run.checksum(records)


def read_by_poll(run: Run) -> int:
    total, left = 0, run.shape.records
    with measured_consumer(run) as consumer:
        while left:
            if (record := consumer.poll(1.0)) is not None:
                total += len(record.key) * len(record.value)
                left -= 1
    return total


def read_batches(run: Run) -> int:
    total, left = 0, run.shape.records
    with measured_consumer(run) as consumer:
        for batch in consumer.batches(max_records=BATCH):
            total += run.checksum(batch)
            if run.shape.pause_s:
                time.sleep(run.shape.pause_s)
            if not (left := left - len(batch)):
                break
    return total


@contextlib.contextmanager
def connected_producer(run: Run) -> Iterator[logeion.Producer]:
    with logeion.Producer(bootstrap_servers=run.bootstrap) as producer:
        producer.send(OUTPUT, b"", b"").result()
        yield producer


def send(run: Run) -> None:
    rows = run.shape.rows()
    with connected_producer(run) as producer:
        run.start()
        for value, key in rows:
            producer.send(OUTPUT, value, key)
        producer.flush()
        run.stop()


def send_with_callbacks(run: Run) -> None:
    rows, offsets = run.shape.rows(), []
    with connected_producer(run) as producer:
        run.start()
        for value, key in rows:
            producer.send(OUTPUT, value, key).add_callback(lambda stored: offsets.append(stored.offset))
        producer.flush()
        run.stop()
        assert len(offsets) == len(rows)


def send_and_wait(run: Run) -> None:
    def send_share(rows: list[Row]) -> None:
        for value, key in rows:
            producer.send(OUTPUT, value, key).result()

    with connected_producer(run) as producer:
        run.measure_threads(send_share)


def work(run: Run, producer: logeion.Producer | None = None) -> int:
    total, shape = 0, run.shape
    run.start()
    with logeion.connect(run.bootstrap) as client:
        for job in islice(
            client.queue(shape.topic, group=run.group, max_jobs=shape.max_jobs, safe=False), shape.records
        ):
            with job:
                total += len(job.key) * len(job.value)
                if producer is not None:
                    producer.send(OUTPUT, job.value, job.key)
        job.accept().result()
        if producer is not None:
            producer.flush()
        run.stop()
    return total


def relay(run: Run) -> int:
    total = 0
    with connected_producer(run) as producer, measured_consumer(run) as consumer:
        for record in islice(consumer, run.shape.records):
            producer.send(OUTPUT, record.value, record.key)
            total += len(record.key) * len(record.value)
        producer.flush()
    return total


def relay_jobs(run: Run) -> int:
    with connected_producer(run) as producer:
        return work(run, producer)


def relay_in_handlers(run: Run) -> int:
    sizes = []

    def handle(record: logeion.Record[bytes, bytes]) -> None:
        producer.send(OUTPUT, record.value, record.key)
        sizes.append(len(record.key) * len(record.value))
        if len(sizes) == run.shape.records:
            consumer.stop()

    with connected_producer(run) as producer, measured_consumer(run) as consumer:
        consumer.run(handle, concurrency=32)
        producer.flush()
    return sum(sizes)
