"""``RetryLaterError`` in a queue, against a real broker: Logeion, or Apache Kafka with `make client-peer`.

Logeion's broker holds the delays. A worker that is told otherwise holds the jobs, as it does on Apache Kafka.
"""

from __future__ import annotations

import asyncio
import logging
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

import pytest

import logeion
import logeion.aio
from logeion.client import telemetry
from logeion.client.queues.machine import WorkerMachine
from tests.client.queues import PATIENCE_S, jobs, lags, next_job, wait_until_finished
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
ON_KAFKA = "KAFKA_BOOTSTRAP" in os.environ
Job = logeion.Job[bytes, bytes]


@pytest.fixture(scope="module")
def client(bootstrap: str) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture(params=["worker"] if ON_KAFKA else ["broker", "worker"])
def holder(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "worker" and not ON_KAFKA:
        monkeypatch.setattr(WorkerMachine, "on_connected", lambda *_, **__: None)


def run_to_end(bootstrap: str, name: str, handle: Callable[[Job], None], *, max_jobs: int) -> None:
    """One job at a time with the blocking client, or several with asyncio."""

    async def handle_in_task(job: Job) -> None:
        await asyncio.sleep(0)
        handle(job)

    async def main() -> None:
        async with logeion.aio.connect(bootstrap) as aio:
            await aio.queue(name, group=name, until="end", max_jobs=max_jobs).run(handle_in_task)

    if max_jobs > 1:
        asyncio.run(main())
    else:
        with logeion.connect(bootstrap) as client:
            client.queue(name, group=name, until="end").run(handle)


def test_a_postponed_job_waits_uses_no_attempt_and_is_no_failure(
    client: logeion.Client, holder: None, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, calls, failed = jobs(client, [b"limited", b"healthy"], {"share.delivery.count.limit": "2"}), [], []
    monkeypatch.setattr(type(telemetry.FAILED), "add", lambda self, *_: failed.append(self is telemetry.FAILED))

    def handle(job: Job) -> None:
        calls.append((job.value, job.delivery_count, time.monotonic()))
        if len(calls) == 7:
            queue.stop()
        elif job.value == b"limited":
            raise logeion.RetryLaterError("429", after=0.1)

    with client.queue(name, group=name) as queue:
        queue.run(handle)
    assert sorted(call[:2] for call in calls) == [(b"healthy", 1), *[(b"limited", 1)] * 6]
    assert min(b - a for a, b in pairwise(at for value, _, at in calls if value == b"limited")) > 0.095
    assert failed and not any(failed) and not [row for row in caplog.records if row.levelno >= logging.ERROR]
    wait_until_finished(client, name)


def test_a_block_raises_the_error_on_and_a_release_takes_it_as_its_reason(client: logeion.Client, holder: None) -> None:
    name = jobs(client, [b"a"])
    with client.queue(name, group=name) as queue:
        with pytest.raises(logeion.RetryLaterError), next_job(queue):
            raise logeion.RetryLaterError(after=0)
        next_job(queue).release(logeion.RetryLaterError(after=0)).result(PATIENCE_S)
        with next_job(queue) as job:
            assert job.delivery_count == 1
    wait_until_finished(client, name)


@pytest.mark.parametrize(("after", "max_jobs"), [(3600, 1), (0, 1), (0, 4)])
def test_a_run_to_the_end_does_the_other_jobs_and_raises_for_the_postponed_ones(
    bootstrap: str, client: logeion.Client, holder: None, after: float, max_jobs: int
) -> None:
    name, done = jobs(client, [b"up", b"down", b"up"] * 20), []

    def handle(job: Job) -> None:
        if job.value == b"down":
            ends_at = time.monotonic() + 0.005  # a slow call, so that one of these jobs is always due
            while time.monotonic() < ends_at:
                time.sleep(0.001)
            raise logeion.RetryLaterError(f"job {job.offset}", after=after)
        done.append(job.offset)

    with pytest.raises(logeion.RetryLaterError, match="job 1\n") as raised:
        run_to_end(bootstrap, name, handle, max_jobs=max_jobs)
    assert raised.value.__notes__ == [f"20 jobs stay unfinished; the first is {name}[0] offset 1"]
    assert sorted(done) == [offset for offset in range(60) if offset % 3 != 1]
    until(lambda: lags(client, name) == {20}, PATIENCE_S)


def test_a_run_to_the_end_raises_a_failure_first(bootstrap: str, client: logeion.Client) -> None:
    def handle(job: Job) -> None:
        raise logeion.RetryLaterError(after=3600) if job.value == b"down" else ValueError("a bug")

    with pytest.raises(ValueError, match="a bug"):
        run_to_end(bootstrap, jobs(client, [b"down", b"bad"]), handle, max_jobs=1)


@pytest.mark.release
@pytest.mark.parametrize("overtakes", [False] if ON_KAFKA else [True, False])
def test_a_run_to_the_end_does_not_wait_for_a_postponed_job_that_stalls_its_partition(
    bootstrap: str, client: logeion.Client, overtakes: bool, caplog: pytest.LogCaptureFixture
) -> None:
    settings = {"share.partition.max.record.locks": "100"}
    if not ON_KAFKA and not overtakes:
        settings["share.retry.delay.ms"] = "0"
    name, done = jobs(client, [b"down"], settings), []
    with client.producer() as producer:
        for offset in range(1, 301):
            producer.send(name, b"up")
            if offset % 50 == 49:
                producer.flush()  # Kafka's limit takes effect at the end of a batch

    def handle(job: Job) -> None:
        if job.value == b"down":
            raise logeion.RetryLaterError(after=3600)
        done.append(job.offset)

    with pytest.raises(logeion.RetryLaterError):
        run_to_end(bootstrap, name, handle, max_jobs=1)
    assert len(done) == (300 if overtakes else 99)
    if not ON_KAFKA:
        run_to_end(bootstrap, name, handle, max_jobs=1)
        assert caplog.text.count("behind postponed ones are left for the next run: 201") == (0 if overtakes else 2)


KILLED = """
import os, signal, sys, logeion
with logeion.connect(sys.argv[1]) as client:
    for job in client.queue(sys.argv[2], group=sys.argv[2]):
        job.release(logeion.RetryLaterError(after=3600)).result()
        os.kill(os.getpid(), signal.SIGKILL)
"""


def test_the_delay_outlives_a_killed_worker_but_not_on_apache_kafka(bootstrap: str, client: logeion.Client) -> None:
    name = jobs(client, [b"down", b"up"])
    assert subprocess.run([sys.executable, "-c", KILLED, bootstrap, name], timeout=PATIENCE_S).returncode == -9
    with client.queue(name, group=name) as queue:
        seen: list[tuple[Any, int]] = []
        for _ in range(2 if ON_KAFKA else 1):
            with next_job(queue) as job:
                seen.append((job.value, job.delivery_count))
    if ON_KAFKA:
        assert sorted(seen) == [(b"down", 2), (b"up", 1)]
    else:
        assert seen == [(b"up", 1)] and [row.delayed for row in client.admin.queue_backlog(name).values()] == [1]
