"""The relay and the consumer of `logeion.database`, and loops that neither lock keys nor drop repeated events."""

import itertools
from functools import partial

import psycopg

from bench.width.programs.timing import timed

TAKE = """
DELETE FROM plain_outbox WHERE id IN (SELECT id FROM plain_outbox ORDER BY id LIMIT 500) RETURNING topic, key, value
"""
INSERT = "INSERT INTO handled VALUES (%s)"
# The default of ``run_consumer``.
TRANSACTION_RECORDS = 100


def relay(bootstrap: str, url: str) -> None:
    from logeion import connect
    from logeion.database import run_relay

    with connect(bootstrap) as client, timed():
        run_relay(client, partial(psycopg.connect, url), until="end")


def relay_by_hand(bootstrap: str, url: str) -> None:
    from bench.width.programs.confluent import new_producer

    producer = new_producer(bootstrap)
    with psycopg.connect(url) as connection, timed():
        while events := connection.execute(TAKE).fetchall():
            for topic, key, value in events:
                producer.produce(topic, value, key)
            producer.flush()
            connection.commit()


def handle(_: object, connection: psycopg.Connection) -> None:
    connection.execute(INSERT, [1])


def apply(bootstrap: str, url: str, topic: str, group: str) -> None:
    from logeion import connect
    from logeion.database import run_consumer

    with connect(bootstrap) as client, timed():
        run_consumer(client, partial(psycopg.connect, url), topic, group=group, handler=handle, until="end")


def apply_by_hand(bootstrap: str, url: str, topic: str, count: int) -> None:
    from bench.width.programs.confluent import read_batches

    with psycopg.connect(url) as connection, timed():
        for batch in read_batches(bootstrap, topic, count):
            for records in itertools.batched(batch, TRANSACTION_RECORDS, strict=False):
                for record in records:
                    handle(record, connection)
                # This stands for the statement that would store the offsets.
                connection.execute(INSERT, [0])
                connection.commit()
