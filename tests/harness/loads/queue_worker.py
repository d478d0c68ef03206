"""A worker of a queue, with our client, as a process. Its history has what it has sent to brokers and got from them.

A job's number says what the worker does with it. Any line on the input stops the worker. Workers with an odd number
use the blocking client.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import logeion.aio
from logeion.client.queues import worker
from logeion.client.queues.locks import Lock
from logeion.client.queues.machine import WorkerMachine
from logeion.client.queues.session import Flight
from logeion.wire import apis, errors
from tests.harness.loads.common import History, Told, say

LOCK_S = 1.0
MAX_JOBS, THREADS = 8, 2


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
        def build_due_requests(self, now: float) -> list[Flight]:
            flights = super().build_due_requests(now)
            for flight in flights:
                if flight.request.share_session_epoch == apis.CLOSE_SHARE_SESSION:
                    history.write("disconnect", "ok", proc, now, None, node=flight.node)
                if flight.acknowledged:
                    history.write("acknowledging", "info", proc, now, _acknowledgements(flight))
            return flights

        def take_job_in_burst(self, now: float) -> Lock | None:
            if (lock := super().take_job_in_burst(now)) is not None:
                history.write("taken_in_burst", "ok", proc, now, None)
            return lock

        def on_response(self, flight: Flight, answer: Any, now: float) -> None:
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
            super().on_response(flight, answer, now)

        def on_request_failed(self, flight: Flight, error: errors.LogeionError, now: float) -> None:
            history.write("disconnect", "ok", proc, time.monotonic(), None, node=flight.node)
            super().on_request_failed(flight, error, now)

    worker.WorkerMachine = Observed  # type: ignore[misc]


def duration_s(job: logeion.Job[bytes, bytes], usual_s: float) -> float:
    """A long job outlives its first lock."""
    return 1.5 * LOCK_S if int(job.value) % 50 == 3 else usual_s


def end(job: logeion.Job[bytes, bytes]) -> None:
    number = int(job.value)
    if number % 20 == 0:
        job.reject()
    elif number % 20 == 1 or (number % 10 == 2 and job.delivery_count == 1):
        job.release()
    else:
        job.accept()


async def work_in_tasks(options: dict[str, Any], history: History, told: Told) -> None:
    chance = random.Random(options["first"])

    async def do(job: logeion.Job[bytes, bytes]) -> None:
        await asyncio.sleep(duration_s(job, chance.uniform(0.0, 0.1)))
        end(job)

    async with (
        logeion.aio.connect(options["bootstrap"]) as client,
        client.queue(options["topic"], group=options["group"], max_jobs=MAX_JOBS, safe=False) as queue,
        asyncio.TaskGroup() as tasks,
    ):
        while not told.stop.is_set():
            # A busy machine may pause this process for longer than the short lock.
            with contextlib.suppress(logeion.LockLostError):
                if (job := await queue.poll(0.1)) is not None:
                    tasks.create_task(do(job))
            say("counts", **history.counts)


def work_in_threads(options: dict[str, Any], history: History, told: Told) -> None:
    """Most jobs take no time, so they come in bursts."""

    def do(job: logeion.Job[bytes, bytes]) -> None:
        time.sleep(duration_s(job, 0.0))
        end(job)

    with (
        logeion.connect(options["bootstrap"]) as client,
        client.queue(options["topic"], group=options["group"], max_jobs=MAX_JOBS, safe=False) as queue,
        ThreadPoolExecutor(THREADS) as pool,
    ):
        loops = [pool.submit(queue.run, do) for _ in range(THREADS)]
        try:
            while not told.stop.wait(0.05) and not any(loop.done() for loop in loops):
                say("counts", **history.counts)
        finally:
            queue.stop()
        for loop in loops:
            loop.result()


def main(options: dict[str, Any]) -> None:
    history, told = History(Path(options["history"]), options["first"]), Told()
    observe(history, options["first"])
    if options["first"] % 2:
        work_in_threads(options, history, told)
    else:
        asyncio.run(work_in_tasks(options, history, told))
    say("ended", **history.counts)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
