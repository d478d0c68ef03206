"""The queries that a server's crash has taken with it, found in the log.

A server publishes "submitted" before it runs a query, and waits until that is acknowledged: whatever happens next, the
log knows that the query was begun. It publishes "finished" afterwards. The processor keeps a timer for each query. A
query that has not finished in time is a victim, whether its server returns or not. One of a crash's victims is its
likely cause.

    python docs/examples/query_crashes.py [--bootstrap HOST:PORT]
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import secrets
import tempfile
import time
from typing import Literal

import msgspec

import logeion
import logeion.testing
from logeion import streams

# Set this above the time of your longest query.
LONGEST_MS = 2 * streams.SECOND
# For each start of a server: its name, and the queries that run side by side. db-2 never returns.
STARTS = [
    ("db-1", ["select slow(1)", "select 1", "select slow(2)", "select 2", "select crash(1)"]),
    ("db-1", ["select 3", "select slow(3)"]),
    ("db-2", ["select slow(4)", "select 4", "select crash(2)"]),
]


class Event(msgspec.Struct):
    kind: Literal["submitted", "finished"]
    server: str
    sql: str


# The key is the query's id, so one query's events are in one partition and in order.
EVENTS = logeion.Topic("query-log", key=str, value=Event)
detector = streams.Processor("query-detector", on_error="dead-letter:query-log-unreadable")
running = detector.table("running", key=str, value=Event)
victims = detector.table("victims", key=str, value=Event, ttl=30 * streams.DAY)


@detector.on(EVENTS)
def detect(event: streams.Record[str, Event], task: streams.Task) -> None:
    if event.value.kind == "submitted":
        running[event.key] = event.value
        overdue.set(event.key, event.timestamp_ms + LONGEST_MS)
    else:
        overdue.cancel(event.key)
        running.pop(event.key, None)
        victims.pop(event.key, None)  # the query was only slow, or the processor was behind


# A dead server writes nothing more, so only the wall clock can end the wait.
@detector.timer("overdue", key=str, clock="wall")
def overdue(query: str, task: streams.Task) -> None:
    victims[query] = running.pop(query)


def serve(bootstrap: str, server: str, queries: list[str]) -> None:
    """One start of a server. Its slow queries go on while it runs the later ones."""
    with logeion.connect(bootstrap) as client, client.producer(linger_ms=0) as producer:
        slow = []
        for sql in queries:
            query = secrets.token_hex(16)
            producer.send(EVENTS, Event("submitted", server, sql), query).result(10)
            if "crash" in sql:
                os.kill(os.getpid(), 9)
            if "slow" in sql:
                slow.append((query, sql))
            else:
                producer.send(EVENTS, Event("finished", server, sql), query).result(10)
        for query, sql in slow:
            producer.send(EVENTS, Event("finished", server, sql), query).result(10)


def main() -> None:
    options = argparse.ArgumentParser(description="Find the queries that a server's crash has taken with it.")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    with contextlib.ExitStack() as stack:
        bootstrap = options.parse_args().bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        for server, queries in STARTS:
            process = multiprocessing.get_context("spawn").Process(target=serve, args=(bootstrap, server, queries))
            process.start()
            process.join()
            print(f"{server} ended with {process.exitcode}")

        time.sleep(LONGEST_MS / 1000)  # a service runs all the time instead, without `until`
        streams.run(detector, bootstrap, until="end", state_dir=stack.enter_context(tempfile.TemporaryDirectory()))
        with logeion.connect(bootstrap) as client, streams.view(client, victims) as view:
            for server, sql in sorted((event.server, event.sql) for _, event in view.items()):
                print(f"victim on {server}: {sql}")


if __name__ == "__main__":
    main()
