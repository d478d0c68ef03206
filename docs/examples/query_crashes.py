"""Queries that crash their server, found in the log.

A server publishes "submitted" before it runs a query, and waits until that is acknowledged: whatever happens next, the
log knows that the query was begun. It publishes "finished" afterwards. The processor keeps each server's running query.
A query that is still running when its server starts again has taken that server down.

    python docs/examples/query_crashes.py [--bootstrap HOST:PORT]
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import tempfile
from typing import Literal

import msgspec

import logeion
import logeion.testing
from logeion import streams

# The queries for each start of the server.
STARTS = [["select 1", "select name from users", "select crash()"], ["select 2", "select crash()"], ["select 3"]]


class Event(msgspec.Struct):
    kind: Literal["started", "submitted", "finished"]
    sql: str = ""


# The key is the server, so one server's events are in one partition and in order.
EVENTS = logeion.Topic("query-events", key=str, value=Event)
detector = streams.Processor("detector")
running = detector.table("running", key=str, value=str)
crashes = detector.table("crashes", key=str, value=list[str])


@detector.on(EVENTS)
def detect(event: streams.Record[str, Event], task: streams.Task) -> None:
    unfinished = running.pop(event.key, None)
    if event.value.kind == "submitted":
        running[event.key] = event.value.sql
    elif event.value.kind == "started" and unfinished is not None:
        crashes[event.key] = [*crashes.get(event.key, []), unfinished]


def serve(bootstrap: str, server: str, queries: list[str]) -> None:
    """One start of the server: it runs one query after the other, until a query takes it down."""
    with logeion.connect(bootstrap) as client, client.producer(linger_ms=0, raise_on_failure=True) as producer:
        producer.send(EVENTS, Event("started"), server)
        for sql in queries:
            producer.send(EVENTS, Event("submitted", sql), server).result(10)
            if "crash" in sql:
                os.kill(os.getpid(), 9)
            producer.send(EVENTS, Event("finished", sql), server)


def main() -> None:
    options = argparse.ArgumentParser(description="Find the queries that crashed their server.")
    options.add_argument("--bootstrap", help="a Kafka; by default one is started for this run")
    with contextlib.ExitStack() as stack:
        bootstrap = options.parse_args().bootstrap or stack.enter_context(logeion.testing.broker()).bootstrap
        server = f"db-{os.getpid()}"
        for queries in STARTS:
            process = multiprocessing.get_context("spawn").Process(target=serve, args=(bootstrap, server, queries))
            process.start()
            process.join()
            print(f"{server} ended with {process.exitcode}")

        streams.run(detector, bootstrap, until="end", state_dir=stack.enter_context(tempfile.TemporaryDirectory()))
        with logeion.connect(bootstrap) as client, streams.view(client, crashes) as view:
            for sql in view[server]:
                print(f"crashed {server}: {sql!r}")


if __name__ == "__main__":
    main()
