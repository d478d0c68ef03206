"""``client.queue`` against a real broker: Logeion, or Apache Kafka with `make client-peer`."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

import logeion
import logeion.aio
from logeion.client import telemetry
from logeion.client.queues import worker
from logeion.client.queues.worker import Worker
from tests.client.queues import (
    LOCK,
    PATIENCE_S,
    configure,
    jobs,
    keep_dead_letters,
    lags,
    next_job,
    records,
    wait_until_finished,
)
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


class Order(msgspec.Struct):
    number: int


@pytest.fixture(scope="module")
def client(bootstrap: str) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap) as connected:
        yield connected


def test_an_outcome_shares_the_request_for_the_next_job(client: logeion.Client, monkeypatch) -> None:
    name, sent, send = jobs(client, [b""] * 5), [], Worker._send_request
    monkeypatch.setattr(worker, "OUTCOME_S", PATIENCE_S)
    with client.queue(name, group=name) as queue:
        job = next_job(queue)
        monkeypatch.setattr(Worker, "_send_request", lambda self, flight: sent.append(flight) or send(self, flight))
        for _ in range(4):
            job.accept()
            job = next_job(queue)
        assert [type(flight.request).__name__ for flight in sent if flight.acknowledged] == ["ShareFetchRequest"] * 4
        monkeypatch.undo()
        job.accept()
        wait_until_finished(client, name)  # though the program asks for no further job


def test_a_first_worker_gets_the_typed_jobs_that_were_sent_before_it(client: logeion.Client) -> None:
    name = jobs(client, [b'{"number":%d}' % number for number in range(30)], partitions=3)
    done = []
    with client.queue(logeion.Topic(name, key=str, value=Order), group=name) as queue:
        for job in queue:
            with job:
                done.append(job.value.number)
                assert job.delivery_count == 1 and job.key == f'key of {{"number":{job.value.number}}}'
                if len(done) == 30:
                    queue.stop()
    assert sorted(done) == list(range(30))
    wait_until_finished(client, name)
    assert client.admin.queue(name).members == []


def test_one_short_poll_gets_a_job_that_is_there(client: logeion.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logeion.client.queues.machine.OVERDUE_S", 3600.0)
    name = jobs(client, [b"a", b"b"])
    with client.queue(name, group=name) as queue:
        next_job(queue).accept().result(PATIENCE_S)
        job = queue.poll()
        assert job is not None and job.value == b"b"


def test_until_the_end_threads_run_each_job_and_its_retry_and_a_second_run_none(client: logeion.Client) -> None:
    name, done = jobs(client, [b"%d" % number for number in range(20)], partitions=3), []

    def work(job: logeion.Job[bytes, bytes]) -> None:
        job.release() if job.delivery_count == 1 else done.append(int(job.value))

    with client.queue(name, group=name, until="end", max_jobs=4, safe=False) as queue:
        other = threading.Thread(target=queue.run, args=[work])
        other.start()
        queue.run(work)
        other.join()
    assert sorted(done) == list(range(20))
    with client.queue(name, group=name, until="end") as queue:
        assert list(queue) == []


def test_until_the_end_retries_an_older_job_that_fails_after_a_newer_one_came(
    client: logeion.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.client.queues.ending.CHECK_S", 0.0)
    name = jobs(client, [b"old"])
    with client.queue(name, group=name, until="end", max_jobs=2, safe=False) as queue, client.producer() as producer:
        with next_job(queue) as old:
            producer.send(name, b"new").result()
            next_job(queue).accept().result()
            old.release().result()
        assert next_job(queue).value == b"old"


def test_until_the_end_stops_if_the_topic_is_deleted(client: logeion.Client) -> None:
    name = jobs(client, [b"a"])
    with client.queue(name, group=name, until="end") as queue:
        next_job(queue).accept().result()
        client.admin.delete_topic(name)
        assert list(queue) == []


def test_until_the_end_waits_for_the_jobs_in_and_behind_an_open_transaction(client: logeion.Client) -> None:
    name = jobs(client, [b"a"])
    with client.queue(name, group=name, until="end") as queue, client.producer() as plain:
        with client.producer(transactional_id=name) as producer, producer.transaction():
            producer.send(name, b"in").result()
            plain.send(name, b"behind").result()
            next_job(queue).accept().result()
            assert queue.poll(1) is None
        seen = []
        queue.run(lambda job: seen.append(job.value))
    assert seen == [b"in", b"behind"]


def test_until_the_end_stops_although_new_jobs_keep_coming(client: logeion.Client) -> None:
    name, done = jobs(client, [b"a", b"b"]), []
    with client.queue(name, group=name, until="end") as queue, client.producer() as producer:
        queue.run(lambda job: (done.append(job.value), producer.send(name, b"new").result()))
    assert done[:2] == [b"a", b"b"]


@pytest.mark.skipif("KAFKA_BOOTSTRAP" in os.environ, reason="Apache Kafka has no retry delays")
@pytest.mark.parametrize("max_jobs", [1, 2])
def test_until_the_end_runs_all_due_retries_although_newer_jobs_take_turns_with_them(client, monkeypatch, max_jobs):
    monkeypatch.setattr("logeion.client.queues.ending.CHECK_S", 0.0)
    old, done = [b"%d" % number for number in range(8)], []
    name = jobs(client, old, {"share.retry.delay.ms": "1"})
    with client.queue(name, group=name, max_jobs=8) as queue:
        for _ in range(2):
            for job in [next_job(queue) for _ in old]:
                job.release().result(PATIENCE_S)
    with client.queue(name, group=name, until="end", max_jobs=max_jobs) as queue, client.producer() as producer:
        queue.run(lambda job: (done.append(job.value), producer.send(name, b"new").result()))
    assert sorted(value for value in done if value != b"new") == old


@pytest.mark.skipif("KAFKA_BOOTSTRAP" in os.environ, reason="Apache Kafka has no retry delays")
def test_until_the_end_leaves_delayed_jobs_and_those_of_other_workers(
    client: logeion.Client, caplog: pytest.LogCaptureFixture
) -> None:
    name, seen = jobs(client, [b"held"], {"share.retry.delay.ms": "300000"}), []
    with client.producer(transactional_id=name) as producer, producer.transaction():
        producer.send(name, b"fails")
    with client.queue(name, group=name) as other, next_job(other):
        with client.queue(name, group=name, until="end") as queue:
            queue.run(lambda job: (seen.append(job.value), job.release()))
        assert seen == [b"fails"] and "left for the next run: 1" in caplog.text


def test_a_group_keeps_its_own_start(client: logeion.Client) -> None:
    name = jobs(client, [b"old"], {"share.auto.offset.reset": "latest"})
    with client.queue(name, group=name) as queue, client.producer() as producer:
        job = until(lambda: producer.send(name, b"new") and queue.poll(0.2), PATIENCE_S, "a job")
        assert job.value == b"new"


def test_an_exception_releases_and_a_rejected_job_becomes_a_dead_letter(client: logeion.Client) -> None:
    name = jobs(client, [b"bad"])
    letters = keep_dead_letters(client, name, copies=True)
    with client.queue(name, group=name) as queue:
        with pytest.raises(KeyError), next_job(queue):
            raise KeyError
        with next_job(queue) as job:
            assert (job.value, job.delivery_count) == (b"bad", 2)
            job.reject().result(PATIENCE_S)
        with pytest.raises(logeion.ClientError, match="already rejected"):
            job.accept()
    assert records(client, letters, 1)[0].value == b"bad"
    wait_until_finished(client, name)


def test_a_handler_of_run_rejects_its_job_with_an_error(client: logeion.Client, caplog) -> None:
    name, attempts = jobs(client, [b"bad"]), []
    letters = keep_dead_letters(client, name, copies=True)

    def reject(job):
        attempts.append(job.delivery_count)
        raise logeion.RejectError("no such image")

    with client.queue(name, group=name, until="end") as queue:
        queue.run(reject)
    assert records(client, letters, 1)[0].value == b"bad"
    assert attempts == [1] and "has failed: logeion.client.errors.RejectError: no such image" in caplog.text
    assert "retries a job" not in caplog.text


@pytest.mark.release
def test_a_slow_job_keeps_its_lock_and_holds_back_no_other_job(client: logeion.Client) -> None:
    name = jobs(client, [b"%d" % number for number in range(10)], {LOCK: "8000"})
    with client.queue(name, group=name) as slow, client.queue(name, group=name) as quick:
        held, began = next_job(slow), time.monotonic()
        for number in range(1, 10):
            with next_job(quick) as job:
                assert (job.value, job.delivery_count) == (b"%d" % number, 1)
        assert quick.poll(max(began + 12 - time.monotonic(), 0.0)) is None
        held.accept().result(PATIENCE_S)


def test_a_job_that_runs_too_long_goes_to_another_worker(
    client: logeion.Client, caplog: pytest.LogCaptureFixture
) -> None:
    name = jobs(client, [b"hangs"], {LOCK: "3000"})
    with client.queue(name, group=name, job_timeout_ms=1) as hung, client.queue(name, group=name) as other:
        job = next_job(hung)
        assert next_job(other).delivery_count == 2 and job.lost
        with pytest.raises(logeion.LockLostError, match="job_timeout_ms"):
            job.accept().result(PATIENCE_S)
    assert "may not be accepted" in caplog.text


def test_a_hanging_task_is_not_cancelled_and_stops_no_other_job(client: logeion.Client, bootstrap: str) -> None:
    name, ended = jobs(client, [b"hangs", b"healthy"], {LOCK: "3000"}), []

    async def work() -> None:
        async def handle(job: logeion.Job[bytes, bytes]) -> None:
            if job.value == b"healthy":
                queue.stop()
                answered.set()
            elif job.delivery_count == 1:
                await answered.wait()
                ended.append(job.lost)

        async with asyncio.timeout(PATIENCE_S), logeion.aio.connect(bootstrap) as connected:
            queue, answered = connected.queue(name, group=name, job_timeout_ms=1), asyncio.Event()
            await queue.run(handle)

    asyncio.run(work())
    assert ended == [True]


def test_a_lock_that_has_run_out_is_reported(client: logeion.Client, caplog: pytest.LogCaptureFixture) -> None:
    name = jobs(client, [b"late"], {LOCK: "1000", "share.renew.acknowledge.enable": "false"})
    with client.queue(name, group=name) as late, client.queue(name, group=name) as other:
        with next_job(late):
            assert next_job(other).delivery_count == 2
        until(lambda: "may not be accepted" in caplog.text, PATIENCE_S, caplog.text)
    assert LOCK in caplog.text


def test_closing_sends_the_outcomes_and_releases_the_other_jobs(client: logeion.Client) -> None:
    name = jobs(client, [b"a", b"b", b"c"], {LOCK: "60000"})
    with client.queue(name, group=name, max_jobs=3) as queue:
        first, second = next_job(queue), next_job(queue)
        receipt = first.accept()
    receipt.result(PATIENCE_S)
    with pytest.raises(logeion.LockLostError, match="closed"):
        second.accept().result(PATIENCE_S)
    with pytest.raises(logeion.ClosedError):
        queue.poll()
    with client.queue(name, group=name, max_jobs=3) as queue:
        assert {next_job(queue).value, next_job(queue).value} == {b"b", b"c"}


def test_a_job_that_was_only_fetched_ahead_keeps_its_attempts(client: logeion.Client) -> None:
    name, seen = jobs(client, [b"a", b"b", b"c"]), []
    for _ in range(3):
        with client.queue(name, group=name, max_jobs=10) as queue:
            queue.run(lambda job, queue=queue: (seen.append((job.value, job.delivery_count)), queue.stop()))
    assert [value for value, _ in seen] == [b"a", b"b", b"c"]
    assert "KAFKA_BOOTSTRAP" in os.environ or [count for _, count in seen] == [1, 1, 1]


def test_a_burst_needs_no_other_thread_and_obeys_decode_policy_receipts_and_stop(
    client: logeion.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.client.queues.machine.BURST_S", 3600.0)
    name = jobs(
        client, [b"junk" if number == 5 else b'{"number":%d}' % number for number in range(20)], {LOCK: "60000"}
    )
    decoded_in, done = {}, []

    class Noted(Order):
        def __post_init__(self) -> None:
            decoded_in[self.number] = threading.current_thread()

    def work(job: logeion.Job[bytes, Noted]) -> None:
        done.append(job.value.number)
        if job.offset == 8:
            job.accept().result(PATIENCE_S)
        elif job.offset == 12:
            queue.stop()

    with client.queue(logeion.Topic(name, value=Noted, on_decode_error="skip"), group=name, max_jobs=20) as queue:
        queue.run(work)
    assert done == [*range(5), *range(6, 13)] and telemetry.CONSUMED.read_samples()[name, name] == 13
    with client.queue(name, group=name, max_jobs=20) as queue:
        rest = [next_job(queue) for _ in range(7)]
    assert [job.offset for job in rest] == list(range(13, 20))
    if "KAFKA_BOOTSTRAP" not in os.environ:
        assert [number for number in done if decoded_in[number] is not threading.current_thread()] == [0, 6, 9]
        assert {job.delivery_count for job in rest} == {1}


def test_the_outcomes_of_a_burst_leave_without_a_further_call(
    client: logeion.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.client.queues.machine.BURST_S", 0.2)
    name = jobs(client, [b"a", b"b", b"c"])
    with client.queue(name, group=name, max_jobs=3) as queue:
        for _ in range(3):
            next_job(queue).accept()
        wait_until_finished(client, name)


def test_threads_that_are_stopped_amid_short_jobs_run_each_job_once(client: logeion.Client) -> None:
    name, done = jobs(client, [b"%d" % number for number in range(2000)]), []

    def work(job: logeion.Job[bytes, bytes]) -> None:
        done.append((job.offset, job.delivery_count))
        os.sched_yield()
        if job.offset % 450 == 449 or len(done) >= 2000:
            queue.stop()

    while len(done) < 2000:
        with ThreadPoolExecutor(4) as pool, client.queue(name, group=name, max_jobs=200) as queue:
            list(pool.map(queue.run, [work] * 4, timeout=PATIENCE_S))
    assert sorted(offset for offset, _ in done) == list(range(2000))
    assert "KAFKA_BOOTSTRAP" in os.environ or {count for _, count in done} == {1}
    wait_until_finished(client, name)


@pytest.mark.parametrize("max_jobs", [1, 5])
def test_a_queue_that_runs_at_the_end_of_asyncio_run_sends_its_last_outcome(
    client: logeion.Client, bootstrap: str, max_jobs: int, caplog: pytest.LogCaptureFixture
) -> None:
    name = jobs(client, [b"a"])

    async def serve(finished: asyncio.Event) -> None:
        async def handle(job: logeion.aio.Job) -> None:
            for _ in range(10):  # with room for more jobs, the next fetch leaves in these turns of the loop
                await asyncio.sleep(0)
            finished.set()

        async with logeion.aio.connect(bootstrap) as own:
            await own.queue(name, group=name, max_jobs=max_jobs, safe=False).run(handle)

    async def main() -> asyncio.Task[None]:
        task = asyncio.create_task(serve(finished := asyncio.Event()))
        await finished.wait()
        return task

    assert asyncio.run(main()).cancelled()
    assert "may run again" not in caplog.text
    wait_until_finished(client, name)


def test_the_last_outcome_of_a_program_that_never_closes_counts(client: logeion.Client, bootstrap: str) -> None:
    name = jobs(client, [b"only"])
    program = (
        f"import logeion\nfor job in logeion.connect({bootstrap!r}).queue({name!r}, group={name!r}, safe=False):\n"
    )
    program += "    with job:\n        break"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=PATIENCE_S)
    assert (done.returncode, done.stderr) == (0, "")
    wait_until_finished(client, name)


def test_records_that_cannot_be_decoded_follow_the_topics_policy(client: logeion.Client) -> None:
    name, unreadable = jobs(client, [b"junk", b'{"number":1}']), jobs(client, [])
    with client.queue(logeion.Topic(name, value=Order), group=name) as queue:
        with pytest.raises(logeion.DecodeError, match="offset 0"):
            next_job(queue)
    for group, policy in ((name, "skip"), (f"{name}-2", f"dead-letter:{unreadable}")):
        with client.queue(logeion.Topic(name, value=Order, on_decode_error=policy), group=group) as queue:
            with next_job(queue) as job:
                assert job.value == Order(1)
            until(lambda g=group: not queue.poll() and lags(client, g) == {0}, PATIENCE_S)
    assert records(client, unreadable, 1)[0].value == b"junk"


def test_markers_and_aborted_records_are_no_jobs(client: logeion.Client) -> None:
    name = jobs(client, [], {"share.isolation.level": "read_committed"})
    with client.producer(transactional_id=name) as producer:
        for value, end in ((b"a", producer.commit_transaction), (b"x", producer.abort_transaction)) * 2:
            producer.begin_transaction()
            producer.send(name, value)
            producer.flush()
            end()
        with producer.transaction():
            producer.send(name, b"last")
    with client.queue(name, group=name) as queue:
        for value in (b"a", b"a", b"last"):
            with next_job(queue) as job:
                assert job.value == value
        until(lambda: not queue.poll() and lags(client, name) == {0}, PATIENCE_S)


def test_threads_share_a_queue(client: logeion.Client) -> None:
    name = jobs(client, [b"%d" % number for number in range(40)])
    together, done = threading.Barrier(4), []
    with client.queue(name, group=name, max_jobs=4) as queue:

        def work() -> None:
            for job in queue:
                with job:
                    together.wait(PATIENCE_S)
                    done.append(int(job.value))

        threads = [threading.Thread(target=work) for _ in range(4)]
        for thread in threads:
            thread.start()
        until(lambda: len(done) == 40, PATIENCE_S, done)
        queue.stop()
        for thread in threads:
            thread.join(PATIENCE_S)
        assert not any(thread.is_alive() for thread in threads)
    assert sorted(done) == list(range(40))


def test_asyncio_runs_up_to_max_jobs_at_a_time(client: logeion.Client, bootstrap: str) -> None:
    name = jobs(client, [b"%d" % number for number in range(20)])
    running: set[int] = set()
    done: list[int] = []

    async def main() -> None:
        together = asyncio.Barrier(5)
        async with logeion.aio.connect(bootstrap) as aio, asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as tasks:
            queue = aio.queue(name, group=name, max_jobs=5)

            async def work(job: logeion.Job[bytes, bytes]) -> None:
                async with job:
                    await together.wait()
                    running.remove(job.offset)
                    await job.accept()
                done.append(int(job.value))
                if len(done) == 20:
                    queue.stop()

            async for job in queue:
                running.add(job.offset)
                assert len(running) <= 5
                tasks.create_task(work(job))

    asyncio.run(main())
    assert sorted(done) == list(range(20))
    wait_until_finished(client, name)


def test_a_worker_waits_for_its_topic_and_says_so(client: logeion.Client, caplog: pytest.LogCaptureFixture) -> None:
    name = f"later-{jobs(client, [])}"
    with client.queue(name, group=name) as queue:
        until(lambda: f"no topic {name!r} yet" in caplog.text, PATIENCE_S)
        client.admin.create_topic(name, partitions=1)
        with client.producer() as producer:
            producer.send(name, b"at last")
        assert next_job(queue).value == b"at last"


def test_a_loop_that_never_ends_its_job_is_told_why_it_waits(
    client: logeion.Client, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.client.aio.queue.FULL_S", 0.0)
    name = jobs(client, [b"a", b"b", b"c"])
    with client.queue(name, group=name) as queue:
        with next_job(queue):
            assert queue.poll(0.1) is None and "not ended" not in caplog.text
        next_job(queue)
        until(lambda: not queue.poll(0.1) and f"not ended, such as {name}[0] offset 1" in caplog.text, PATIENCE_S)


def test_wrong_arguments_get_clear_errors(client: logeion.Client) -> None:
    name = jobs(client, [b"a"])
    with pytest.raises(logeion.ConfigError, match="max_jobs=0"):
        client.queue(name, group=name, max_jobs=0)
    with pytest.raises(logeion.ConfigError, match="at least one topic"):
        client.queue(group=name)
    client.admin.commit_group_offsets(name, {logeion.TopicPartition(name, 0): 0})
    with client.queue(name, group=name) as queue, pytest.raises(logeion.KafkaError, match="is a consumer group"):
        next_job(queue)
    with pytest.raises(logeion.KafkaError, match="no queue"):
        client.admin.delete_queue(name)
    with pytest.raises(logeion.errors.InvalidConfigError):
        configure(client, name, {LOCK: "soon"})
