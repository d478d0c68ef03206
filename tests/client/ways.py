"""One program in each way to handle records, with the defaults that users get.

``python -m tests.client.ways BOOTSTRAP NAME FOLDER WAY`` runs one that gets SIGTERM in its handler.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import signal
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import logeion
from logeion import aio, database, streams

BAD = b"3"
SIZE_LIMIT = 1000


class Program:
    """Reads the topic ``name`` as the group of that name. The handler meets ``fault`` at the record ``BAD``.

    In each way the handler sends its record to ``<name>-sent`` with its own producer, and does not look at the result.
    ``run_consumer`` also inserts a row, and a processor also has the output ``<name>-output``.
    """

    def __init__(self, bootstrap: str, name: str, folder: Path, fault: str = "", **options: object) -> None:
        self.bootstrap, self.name, self.folder, self.fault, self.options = bootstrap, name, folder, fault, options
        self.calls: list[bytes] = []
        self.stop: Callable[[], object] = lambda: None

    def handle(self, record, send) -> None:
        self.calls.append(record.value)
        fault = self.fault if record.value == BAD else ""
        if fault == "handler's error":
            raise ValueError("the handler has a bug")
        if fault == "RejectError":
            raise logeion.RejectError("no price")
        if fault == "SIGTERM":
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(0.2)  # nothing may happen
        send(f"{self.name}-sent", self.make_output(record, "failed send"))

    def make_output(self, record, fault: str) -> bytes:
        """The record's value, or one that the topic refuses."""
        return b"x" * 2 * SIZE_LIMIT if (record.value, fault) == (BAD, self.fault) else record.value

    def connect_database(self) -> sqlite3.Connection:
        return sqlite3.connect(self.folder / "shop.sqlite")


def serve_loop(program, client, send):
    with client.consume(program.name, group=program.name, **program.options) as records:
        program.stop = records.close
        for record in records:
            program.handle(record, send)


def serve_run(program, client, send):
    with client.consume(program.name, group=program.name, **program.options) as records:
        program.stop = records.stop
        records.run(lambda record: program.handle(record, send), concurrency=4)


def serve_queue(program, client, send):
    with client.queue(program.name, group=program.name, **program.options) as jobs:
        program.stop = jobs.stop
        jobs.run(lambda job: program.handle(job, send))


def serve_run_consumer(program, client, send):
    def apply(record, connection):
        connection.execute("INSERT INTO outputs VALUES (?)", [record.value])
        program.handle(record, send)

    name, stop = program.name, threading.Event()
    program.stop = stop.set
    database.run_consumer(
        client, program.connect_database, name, group=name, handler=apply, stop=stop, **program.options
    )


def serve_processor(program, client, send):
    processor, stop = streams.Processor(program.name), threading.Event()
    program.stop = stop.set

    @processor.on(logeion.Topic(program.name))
    def process(record, task):
        task.send(logeion.Topic(f"{program.name}-output"), program.make_output(record, "refused output"))
        program.handle(record, send)

    streams.run(processor, program.bootstrap, state_dir=program.folder, stop=stop, **program.options)


async def serve_aio_loop(program, client, handle):
    async with client.consume(program.name, group=program.name, **program.options) as records:
        loop = asyncio.get_running_loop()
        program.stop = lambda: asyncio.run_coroutine_threadsafe(records.close(), loop)
        async for record in records:
            await handle(record)


async def serve_aio_run(program, client, handle):
    async with client.consume(program.name, group=program.name, **program.options) as records:
        program.stop = records.stop
        await records.run(handle, concurrency=4)


async def serve_aio_queue(program, client, handle):
    async with client.queue(program.name, group=program.name, **program.options) as jobs:
        loop = asyncio.get_running_loop()
        program.stop = lambda: loop.call_soon_threadsafe(jobs.stop)
        await jobs.run(handle)


async def serve_with_asyncio(program, serve):
    async def handle(record):
        program.handle(record, producer.send_nowait)

    async with aio.connect(program.bootstrap) as client, client.producer() as producer:
        await producer.prepare(f"{program.name}-sent")
        await serve(program, client, handle)


class Way(NamedTuple):
    """``kind`` is one of the five ways. asyncio must give the same results as the blocking client."""

    kind: str
    serve: Callable[..., object]

    def run(self, program: Program) -> None:
        if inspect.iscoroutinefunction(self.serve):
            asyncio.run(serve_with_asyncio(program, self.serve))
            return
        with logeion.connect(program.bootstrap) as client, client.producer() as producer:
            self.serve(program, client, producer.send)


WAYS = {
    "loop": Way("loop", serve_loop),
    "run": Way("run", serve_run),
    "queue": Way("queue", serve_queue),
    "run_consumer": Way("run_consumer", serve_run_consumer),
    "processor": Way("processor", serve_processor),
    "aio-loop": Way("loop", serve_aio_loop),
    "aio-run": Way("run", serve_aio_run),
    "aio-queue": Way("queue", serve_aio_queue),
}

if __name__ == "__main__":
    WAYS[sys.argv[4]].run(Program(sys.argv[1], sys.argv[2], Path(sys.argv[3]), "SIGTERM"))
