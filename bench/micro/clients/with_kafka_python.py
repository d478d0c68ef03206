"""The two basic shapes with kafka-python."""

from __future__ import annotations

from contextlib import closing
from itertools import islice

from kafka import KafkaConsumer, KafkaProducer

from bench.micro.clients.run import Run
from bench.micro.clients.shapes import OUTPUT


def read_each(run: Run) -> int:
    run.start()
    settings = {"bootstrap_servers": run.bootstrap, "group_id": run.group, "auto_offset_reset": "earliest"}
    with closing(KafkaConsumer(run.shape.topic, **settings)) as consumer:
        total = run.checksum(islice(consumer, run.shape.records))
        run.stop()
    return total


def send(run: Run) -> None:
    rows = run.shape.rows()
    with closing(KafkaProducer(bootstrap_servers=run.bootstrap, linger_ms=5, batch_size=10**6)) as producer:
        producer.send(OUTPUT, b"", b"").get()
        run.start()
        for value, key in rows:
            producer.send(OUTPUT, value, key)
        producer.flush()
        run.stop()
