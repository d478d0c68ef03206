"""One consumer of bench/by_key.py: `python -m bench.loads.by_key WAY BOOTSTRAP TOPIC SLOW_S BAD_EVERY OUTPUT SECONDS`.

It prints its figures as JSON after that many seconds of handling, and goes on until it is killed. Unless
BAD_EVERY is 0, each call for one record in that many fails. Unless OUTPUT is empty, each call sends one
record there, and does not wait for it.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import sys
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

import logeion
import logeion.aio

AT_ONCE, WAIT_S, SLOW_EVERY = 200, 0.01, 200
# How many batches the recipe reads ahead of its commits.
BATCHES_MAX = 20


class Work:
    """The handlers. A record's value has its own number, and that of its key's previous record."""

    def __init__(self, slow_s: float, bad_every: int, output: str) -> None:
        self.slow_s, self.bad_every, self.output = slow_s, bad_every, output
        self.send: Callable[[str, bytes], object] | None = None
        self.failed: set[int] = set()
        self.begun = threading.Event()
        self.finished: set[int] = set()
        self.early: list[int] = []

    def begin(self, value: dict[str, Any]) -> float:
        """How long this record takes."""
        if not self.finished:
            self.begun.set()
        if value["after"] >= 0 and value["after"] not in self.finished and value["after"] not in self.failed:
            self.early.append(value["id"])
        return self.slow_s if value["id"] % SLOW_EVERY == SLOW_EVERY - 1 else WAIT_S

    def end(self, number: int) -> None:
        if self.bad_every and number % self.bad_every == self.bad_every // 2:
            self.failed.add(number)
            raise ValueError(f"record {number} is bad")
        if self.send is not None:
            self.send(self.output, b"%100d" % number)
        self.finished.add(number)

    async def prepare_sends(self, client: Any) -> None:
        if self.output:
            await (producer := client.producer()).prepare(self.output)
            self.send = producer.send_nowait

    async def handle(self, record: Any) -> None:
        await asyncio.sleep(self.begin(record.value))
        self.end(record.value["id"])

    def handle_blocking(self, record: Any) -> None:
        time.sleep(self.begin(record.value))
        self.end(record.value["id"])

    def report(self, seconds: float) -> None:
        self.begun.wait()
        began, cpu_s = time.monotonic(), time.process_time()
        time.sleep(seconds)
        count, seconds, cpu_s = len(self.finished), time.monotonic() - began, time.process_time() - cpu_s
        print(json.dumps({"count": count, "seconds": seconds, "cpu_s": cpu_s, "early": len(self.early)}), flush=True)


async def run_tasks(work: Work, bootstrap: str, topic: Any, **settings: Any) -> None:
    async with logeion.aio.connect(bootstrap) as client, client.consume(topic, **settings) as records:
        await work.prepare_sends(client)
        await records.run(work.handle, concurrency=AT_ONCE)


def run_threads(work: Work, bootstrap: str, topic: Any, **settings: Any) -> None:
    with logeion.connect(bootstrap) as client, client.consume(topic, **settings) as records:
        work.send = client.producer().send if work.output else None
        records.run(work.handle_blocking, concurrency=AT_ONCE)


async def follow_recipe(work: Work, bootstrap: str, topic: Any, **settings: Any) -> None:
    """Without ``run``: each record's task waits for that of its key's previous one. Batches are committed in order."""
    places = asyncio.Semaphore(AT_ONCE)
    newest: dict[str, asyncio.Task[None]] = {}
    unfinished: asyncio.Queue[tuple[Any, list[asyncio.Task[None]]]] = asyncio.Queue(BATCHES_MAX)

    async def handle_after(previous: asyncio.Task[None] | None, record: Any) -> None:
        if previous is not None:
            await previous
        async with places:
            await work.handle(record)
        if newest[record.key] is asyncio.current_task():
            del newest[record.key]

    async def commit_in_order() -> None:
        while True:
            batch, handlers = await unfinished.get()
            await asyncio.gather(*handlers)
            await batch.commit()
            unfinished.task_done()

    settings |= {"enable_auto_commit": False, "on_revoked": lambda _: unfinished.join()}
    async with (
        logeion.aio.connect(bootstrap) as client,
        client.consume(topic, **settings) as records,
        asyncio.TaskGroup() as tasks,
    ):
        await work.prepare_sends(client)
        tasks.create_task(commit_in_order())
        async for batch in records.batches():
            handlers = []
            for record in batch:
                newest[record.key] = tasks.create_task(handle_after(newest.get(record.key), record))
                handlers.append(newest[record.key])
            await unfinished.put((batch, handlers))


WAYS: dict[str, Any] = {"run-tasks": run_tasks, "run-threads": run_threads, "recipe": follow_recipe}


def main(way: str, bootstrap: str, name: str, slow_s: str, bad_every: str, output: str, seconds: str) -> None:
    work, topic = Work(float(slow_s), int(bad_every), output), logeion.Topic(name, key=str, value=dict)
    threading.Thread(target=work.report, args=(float(seconds),), daemon=True).start()
    logging.getLogger("logeion.client").addHandler(logging.FileHandler(os.devnull))
    settings = {"group": uuid.uuid4().hex}
    if coroutine := WAYS[way](work, bootstrap, topic, **settings):
        asyncio.run(coroutine)


if __name__ == "__main__":
    main(*sys.argv[1:])
