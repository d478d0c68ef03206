"""The programs of test_sigterm.py: ``terminated.py BOOTSTRAP TOPIC WAY [OPTION…]``.

Each prints what happens. A handler ends only once the file ``go`` exists. SQLite's file and ``go`` are in the working
directory.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import itertools
import multiprocessing
import os
import signal
import sqlite3
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import logeion
from logeion import aio, database, streams
from logeion.client import sigterm_watch

bootstrap, topic, way, *options = sys.argv[1:]
HOUR_MS = 3_600_000
GROUP = {"group": topic, "auto_offset_reset": "earliest", "auto_commit_interval_ms": HOUR_MS}
QUEUE = {"group": topic, "auto_offset_reset": "earliest", "safe": False}
if "default-limits" not in options:
    sigterm_watch.HANDLERS_S = 0.5 if "impatient" in options else 3600.0
    sigterm_watch.PROCESS_S = 1.5 if "mortal" in options else 7200.0
    sigterm_watch.THREADS_S = 3600.0


def say(*words):
    os.write(1, " ".join(map(str, words)).encode() + b"\n")


def report_stop(owner, name="stop"):
    """Prints when the signal has led to a call of this method."""
    stop = getattr(owner, name)
    setattr(owner, name, lambda: (stop(), say("stopped")))
    return owner


def report_signal():
    """Prints once the signal has stopped all work."""
    while sigterm_watch.signalled_watch() is None:
        time.sleep(0.01)
    time.sleep(0.1)  # nothing may happen
    say("stopped")


@contextlib.contextmanager
def block():
    try:
        yield
    finally:
        say("left")


def look_up():
    with logeion.connect(bootstrap) as client:
        say("found", len(list(client.consume(topic, until="end"))))


def wait_for_reply():
    with logeion.connect(bootstrap) as client:
        for reply in client.consume(f"{topic}-sent"):
            return reply


def look_up_slowly(client):
    """Its first record lasts until the loop is stopped."""
    with block(), client.consume(topic, until="end") as records:
        for _ in records:
            say("looks")
            while not records._core.closing.refuses_reads:
                time.sleep(0.01)
        say("found all")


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
    if "other-greenlet" in options and sigterm_watch.is_main_thread():
        other_greenlet.join()
    if "needs-greenlet" in options:
        sys.modules["gevent"].spawn(wait_for_reply).get()
    if "looks-up" in options:
        look_up()
    if "looks-up-in-thread" in options:
        (thread := threading.Thread(target=look_up)).start()
        thread.join()
    if "fails" in options:
        raise ValueError("the handler's error")
    say("ended", record.offset)


def connect_database():
    return sqlite3.connect("db")


def loop_over(client, way, group):
    if way == "loop-queue":
        with client.queue(topic, **QUEUE | {"group": group}) as jobs:
            for job in jobs:
                with job:
                    handle(job)
        return
    settings = {"auto_offset_reset": "earliest"} if way == "loop-groupless" else GROUP | {"group": group}
    with client.consume(topic, **settings) as records:
        if way == "loop-batches":
            for batch in records.batches(max_records=1):
                handle(*batch)
        elif way == "loop-polls":
            for record in records:
                handle(record)
                say("polled", records.poll(3600))
        elif way == "loop-pages":
            while True:
                for record in itertools.islice(records, 1):
                    handle(record)
        else:
            for record in records:
                handle(record)


def leave_loop(client):
    """Waits for ever after a loop that has had one record."""
    with client.consume(topic, **GROUP) as records:
        kept = iter(records) if "kept" in options else records
        with contextlib.suppress(ValueError):
            for _ in kept:
                if "fails" in options:
                    raise ValueError
                break
        if "closes" in options:
            records.close()
        say("waits")
        time.sleep(3600)


def work_in_threads(client):
    """The other threads' jobs end last."""

    def handle_slowly(job):
        handle(job)
        if threading.current_thread() is not threading.main_thread():
            time.sleep(0.5)  # nothing may happen

    with client.queue(topic, **QUEUE, max_jobs=3) as jobs:
        for _ in range(2):
            threading.Thread(target=jobs.run, args=[handle_slowly]).start()
        jobs.run(handle_slowly)


def run_blocking(way=way, group=topic):
    with logeion.connect(bootstrap) as client, block():
        if way == "group":
            with client.consume(topic, **GROUP | {"group": group}) as records:
                report_stop(records).run(handle, concurrency=4)
        elif way.startswith("loop"):
            loop_over(client, way, group)
        elif way == "left-loop":
            leave_loop(client)
        elif way == "queue-threads":
            work_in_threads(client)
        elif way == "processor":
            processor = streams.Processor(topic)
            processor.on(logeion.Topic(topic))(handle)
            say("processed", streams.run(processor, bootstrap).records > 0)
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


def loop_beside_lookup():
    with logeion.connect(bootstrap) as client, ThreadPoolExecutor() as pool:
        if "joined" in options:
            pool.submit(look_up_slowly, client)
        else:
            threading.Thread(target=look_up_slowly, args=[client]).start()
        loop_over(client, "loop", topic)


async def serve(kind, group=topic):
    async def count_records():
        return len([record async for record in client.consume(topic, until="end")])

    async def handle_later(record):
        say("began", record.offset)
        while not os.path.exists("go"):
            await asyncio.sleep(0.01)
        if "looks-up" in options:
            say("found", *await asyncio.gather(count_records()))  # in a task of its own
        await producer.prepare(f"{topic}-sent")
        producer.send_nowait(f"{topic}-sent", b"")
        say("ended", record.offset)

    async with aio.connect(bootstrap) as client, client.producer(linger_ms=100_000) as producer:
        try:
            if kind == "group":
                async with client.consume(topic, **GROUP | {"group": group}) as records:
                    await report_stop(records).run(handle_later, concurrency=4)
            elif kind == "loop":
                async for record in client.consume(topic, **GROUP | {"group": group}):
                    await handle_later(record)
            elif kind == "loop-batches":
                async for batch in client.consume(topic, **GROUP).batches(max_records=1):
                    await handle_later(*batch)
            elif kind == "loop-queue":
                async for job in client.queue(topic, **QUEUE):
                    with job:
                        await handle_later(job)
            elif kind == "left-loop":
                async for _ in client.consume(topic, **GROUP):
                    break
                say("waits")
                time.sleep(3600)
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


def run_in_child():
    """Passes the signal on to a child, and prints how that has ended."""
    child = multiprocessing.get_context("fork").Process(target=serve_beside_thread)
    child.start()
    signal.signal(signal.SIGTERM, lambda *_: child.terminate())
    child.join()
    say("child", child.exitcode)


def serve_beside_thread():
    threading.Thread(target=threading.Event().wait).start()
    threading.Thread(target=report_signal, daemon=True).start()
    run_blocking("loop")


if "loop" in way or way in ("queue-threads", "processor"):
    threading.Thread(target=report_signal, daemon=True).start()
if "leaves-open" in options:
    atexit.register(print, "exit handler")
    unclosed = open("unclosed", "w")  # noqa: SIM115
    unclosed.write("written")
if "other-pool" in options:
    ThreadPoolExecutor().submit(threading.Event().wait)
if "other-consumers" in options:
    threading.Thread(target=run_blocking, args=["group", f"{topic}-2"]).start()
    ThreadPoolExecutor().submit(run_blocking, "loop", f"{topic}-3")
    threading.Thread(target=asyncio.run, args=[serve("loop", f"{topic}-4")]).start()
    endless = asyncio.new_event_loop()
    threading.Thread(target=endless.run_forever, daemon=True).start()
    asyncio.run_coroutine_threadsafe(serve("loop", f"{topic}-5"), endless)
if "other-greenlet" in options:
    other_greenlet = sys.modules["gevent"].spawn(run_blocking, "loop", f"{topic}-2")
if "own-handler" in options:
    signal.signal(signal.SIGTERM, lambda *_: (say("own handler"), os._exit(7)))
if "other-thread" in options:
    threading.Thread(target=threading.Event().wait).start()
if "in-thread" in options:
    threading.Thread(target=run_blocking).start()
elif way == "uvicorn":
    asyncio.run(serve_with_uvicorn())
elif way == "loop-beside-lookup":
    loop_beside_lookup()
elif way == "child":
    run_in_child()
elif "catches" in options:
    with contextlib.suppress(SystemExit):
        run_blocking()
    time.sleep(3600 if "mortal" in options else 0)
    sys.exit(0)
elif way in ("aio-group", "aio-queue") or (way.startswith("aio-") and "loop" in way):
    asyncio.run(serve(way.removeprefix("aio-")))
elif way.startswith("aio-"):
    asyncio.run(serve_two())
else:
    run_blocking()
say("returned")
