"""The programs of test_sigterm.py: ``terminated.py BOOTSTRAP TOPIC WAY [OPTION…]``.

Each prints what happens. A handler ends only once the file ``go`` exists. SQLite's file and ``go`` are in the working
directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import multiprocessing
import os
import signal
import sqlite3
import sys
import threading
import time

import logeion
from logeion import aio, database
from logeion.client import stop_signals

bootstrap, topic, way, *options = sys.argv[1:]
HOUR_MS = 3_600_000
GROUP = {"group": topic, "auto_offset_reset": "earliest", "auto_commit_interval_ms": HOUR_MS}
QUEUE = {"group": topic, "auto_offset_reset": "earliest", "safe": False}
if "default-limits" not in options:
    stop_signals.HANDLERS_S = 0.5 if "impatient" in options else 3600.0
    stop_signals.PROCESS_S = 1.5 if "mortal" in options else 7200.0


def say(*words):
    os.write(1, " ".join(map(str, words)).encode() + b"\n")


def report_stop(owner, name="stop"):
    """Prints when the signal has led to a call of this method."""
    stop = getattr(owner, name)
    setattr(owner, name, lambda: (stop(), say("stopped")))
    return owner


@contextlib.contextmanager
def block():
    try:
        yield
    finally:
        say("left")


def handle(record, connection=None):
    if "forks" in options:
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[3600])
        child.start()
        child.terminate()
        child.join()
        say("child", child.exitcode)
    if "in-c" in options:  # SQLite calls no signal handler
        count = "WITH RECURSIVE n(i) AS (SELECT began() UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"
        endless = sqlite3.connect(":memory:")
        endless.create_function("began", 0, lambda: say("began", record.offset) or 0)
        endless.execute(count)
    say("began", record.offset)
    while not os.path.exists("go"):
        time.sleep(0.01)
    if "fails" in options:
        raise ValueError("the handler's error")
    say("ended", record.offset)


def connect_database():
    return sqlite3.connect("db")


def run_blocking():
    with logeion.connect(bootstrap) as client, block():
        if way == "group":
            with client.consume(topic, **GROUP) as records:
                report_stop(records).run(handle, concurrency=4)
        elif way == "queue":
            with client.queue(topic, **QUEUE) as jobs:
                report_stop(jobs).run(handle)
        else:
            with contextlib.closing(connect_database()) as connection, connection:
                database.create_tables(connection)
                database.save_event(connection, topic, b"saved")
            stop = report_stop(threading.Event(), "set")
            if way == "run_relay":
                database.run_relay(client, connect_database, stop=stop)
            else:
                database.run_consumer(
                    client, connect_database, topic, group=topic, handler=handle, stop=stop, max_poll_records=1
                )


async def serve(kind, group=topic):
    async def handle_later(record):
        say("began", record.offset)
        while not os.path.exists("go"):
            await asyncio.sleep(0.01)
        await producer.prepare(f"{topic}-sent")
        producer.send_nowait(f"{topic}-sent", b"")
        say("ended", record.offset)

    async with aio.connect(bootstrap) as client, client.producer(linger_ms=100_000) as producer:
        try:
            if kind == "group":
                async with client.consume(topic, **GROUP | {"group": group}) as records:
                    await report_stop(records).run(handle_later, concurrency=4)
            else:
                async with client.queue(topic, **QUEUE | {"group": group}) as jobs:
                    await report_stop(jobs).run(handle_later)
        finally:
            await client.admin.topics()
            say("left")


async def serve_two():
    if way == "aio-gather":
        await asyncio.gather(serve("group"), serve("queue", f"{topic}-2"))
    elif way == "aio-task-group":
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(serve("group"))
            tasks.create_task(serve("queue", f"{topic}-2"))
    else:
        other = asyncio.create_task(serve("queue", f"{topic}-2"))
        await serve("group")
        await other


async def serve_with_uvicorn():
    import uvicorn

    async def app(scope, receive, send):
        await receive()
        task = asyncio.create_task(serve("group"))
        await send({"type": "lifespan.startup.complete"})
        await receive()
        task.cancel()
        await asyncio.wait([task])
        say("shut down")
        await send({"type": "lifespan.shutdown.complete"})

    await uvicorn.Server(uvicorn.Config(app, uds="web", lifespan="on", log_level="warning")).serve()


if "own-handler" in options:
    signal.signal(signal.SIGTERM, lambda *_: (say("own handler"), os._exit(7)))
if "other-thread" in options:
    threading.Thread(target=threading.Event().wait).start()
if "in-thread" in options:
    threading.Thread(target=run_blocking).start()
elif way == "uvicorn":
    asyncio.run(serve_with_uvicorn())
elif way in ("aio-group", "aio-queue"):
    asyncio.run(serve(way.removeprefix("aio-")))
elif way.startswith("aio-"):
    asyncio.run(serve_two())
else:
    run_blocking()
say("returned")
