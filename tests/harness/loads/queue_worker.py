"""A worker of a queue, with our client, as a process. Its history has what it has sent to brokers and got from them.

A job's number says what the worker does with it. Any line on the input stops the worker.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import sys
import time
from pathlib import Path
from typing import Any

import logeion.aio
from logeion.client.queues import worker
from logeion.client.queues.machine import WorkerMachine
from logeion.client.queues.session import Flight
from logeion.wire import apis, errors
from tests.harness.loads.common import History, Told, say

LOCK_S = 1.0


def _acknowledgements(flight: Flight, partition: int | None = None) -> list[tuple[int, int, int]]:
    return [
        (source.partition, offset, kind)
        for source, kinds in flight.acknowledged.items()
        if partition in (None, source.partition)
        for lock, kind in kinds.items()
        for offset in range(lock.first, lock.last + 1)
    ]


def observe(history: History, proc: int) -> None:
    """Write each request and answer down before the client acts on it. Only these tell when a lock began."""

    class Observed(WorkerMachine):
        def requests(self, now: float) -> list[Flight]:
            flights = super().requests(now)
            for flight in flights:
                if flight.request.share_session_epoch == apis.CLOSE_SHARE_SESSION:
                    history.write("disconnect", "ok", proc, now, None, node=flight.node)
                if flight.acknowledged:
                    history.write("acknowledging", "info", proc, now, _acknowledgements(flight))
            return flights

        def answered(self, flight: Flight, answer: Any, now: float) -> None:
            for result in (result for topic in answer.responses for result in topic.partitions):
                code = getattr(result, "acknowledge_error_code", result.error_code)
                outcome = {0: "ok", errors.InvalidRecordStateError.code: "fail"}.get(code, "info")
                if sent := _acknowledgements(flight, result.partition_index):
                    history.write("acknowledged", outcome, proc, flight.sent_at, sent)
                acquired = [
                    (result.partition_index, offset, run.delivery_count)
                    for run in getattr(result, "acquired_records", ())
                    for offset in range(run.first_offset, run.last_offset + 1)
                ]
                if acquired:
                    history.write("acquired", "ok", proc, flight.sent_at, acquired, node=flight.node)
            super().answered(flight, answer, now)

        def failed(self, flight: Flight, error: errors.LogeionError, now: float) -> None:
            history.write("disconnect", "ok", proc, time.monotonic(), None, node=flight.node)
            super().failed(flight, error, now)

    worker.WorkerMachine = Observed  # type: ignore[misc]


async def do(job: logeion.Job[bytes, bytes], chance: random.Random) -> None:
    number = int(job.value)
    # A long job outlives its first lock.
    await asyncio.sleep(1.5 * LOCK_S if number % 50 == 3 else chance.uniform(0.0, 0.1))
    if number % 20 == 0:
        job.reject()
    elif number % 20 == 1 or (number % 10 == 2 and job.delivery_count == 1):
        job.release()
    else:
        job.accept()


async def work(options: dict[str, Any]) -> None:
    history, told = History(Path(options["history"]), options["first"]), Told()
    chance = random.Random(options["first"])
    observe(history, options["first"])
    async with (
        logeion.aio.connect(options["bootstrap"]) as client,
        client.queue(options["topic"], group=options["group"], max_jobs=8) as queue,
        asyncio.TaskGroup() as tasks,
    ):
        while not told.stop.is_set():
            # A busy machine may pause this process for longer than the short lock.
            with contextlib.suppress(logeion.LockLostError):
                if (job := await queue.poll(0.1)) is not None:
                    tasks.create_task(do(job, chance))
            say("counts", **history.counts)
    say("ended", **history.counts)


if __name__ == "__main__":
    asyncio.run(work(json.loads(sys.argv[1])))
