"""The shapes with confluent-kafka."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator
from queue import SimpleQueue

from confluent_kafka import Consumer, Producer

from bench.micro.clients.run import Run
from bench.micro.clients.shapes import BATCH, OUTPUT, Row, decode_event


@contextlib.contextmanager
def measured_consumer(run: Run) -> Iterator[Consumer]:
    settings = {"bootstrap.servers": run.bootstrap, "group.id": run.group, "auto.offset.reset": "earliest"}
    run.start()
    # By default it fetches nothing for a second once its buffer is full.
    with contextlib.closing(Consumer(settings | {"fetch.queue.backoff.ms": 10})) as consumer:
        consumer.subscribe([run.shape.topic])
        yield consumer
        run.stop()


def read_each(run: Run) -> int:
    total, left, typed = 0, run.shape.records, run.shape.typed
    with measured_consumer(run) as consumer:
        while left:
            if (record := consumer.poll(1.0)) is not None and not record.error():
                if typed:
                    total += len(record.key().decode()) * len(decode_event(record.value()).page)
                else:
                    total += len(record.key()) * len(record.value())
                left -= 1
    return total


read_by_poll = read_each


def read_batches(run: Run) -> int:
    total, left = 0, run.shape.records
    with measured_consumer(run) as consumer:
        while left:
            batch = consumer.consume(min(BATCH, left), 1.0)
            total += sum(len(record.key()) * len(record.value()) for record in batch if not record.error())
            if run.shape.data.headers:
                total += sum(len(record.headers()) for record in batch)
            if run.shape.pause_s:
                time.sleep(run.shape.pause_s)
            left -= len(batch)
    return total


def connected_producer(run: Run, *, only_errors: bool = False) -> Producer:
    producer = Producer(
        {"bootstrap.servers": run.bootstrap, "enable.idempotence": True, "delivery.report.only.error": only_errors}
    )
    producer.list_topics(OUTPUT)
    producer.produce(OUTPUT, b"", b"")
    producer.flush()
    return producer


def send(run: Run) -> None:
    rows, producer = run.shape.rows(), connected_producer(run, only_errors=True)
    run.start()
    for value, key in rows:
        producer.produce(OUTPUT, value, key)
    producer.flush()
    run.stop()


def send_with_callbacks(run: Run) -> None:
    rows, producer, offsets = run.shape.rows(), connected_producer(run), []
    run.start()
    for value, key in rows:
        producer.produce(OUTPUT, value, key, on_delivery=lambda _, record: offsets.append(record.offset()))
        producer.poll(0)
    producer.flush()
    run.stop()
    assert len(offsets) == len(rows)


def send_and_wait(run: Run) -> None:
    """``flush`` waits for the records of all threads, so several threads wait for callbacks instead."""
    producer = connected_producer(run)

    def flush_each(rows: list[Row]) -> None:
        for value, key in rows:
            producer.produce(OUTPUT, value, key)
            producer.flush()

    def wait_for_each(rows: list[Row]) -> None:
        errors: SimpleQueue[object] = SimpleQueue()
        for value, key in rows:
            producer.produce(OUTPUT, value, key, on_delivery=lambda error, _: errors.put(error))
            assert errors.get() is None

    def call_back() -> None:
        while not run.figures:
            producer.poll(0.05)

    if run.shape.threads == 1:
        run.measure_threads(flush_each)
    else:
        polling = threading.Thread(target=call_back, daemon=True)
        polling.start()
        run.measure_threads(wait_for_each)
        polling.join()
