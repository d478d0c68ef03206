"""A record or a job is finished only with its sends: in loops, in ``run`` and in queues."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import threading
import uuid
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import logeion
import logeion.aio
import logeion.testing
from logeion.client.aio.subscriber import Subscriber, to_topic_objects
from logeion.client.consumer import member
from logeion.client.handlers import sends as handler_sends
from logeion.client.queues import job_sends
from logeion.compat.kafka import KafkaConsumer, KafkaProducer
from logeion.errors import MessageTooLargeError
from tests.client.fakes import FakeCluster
from tests.client.queues import jobs, lags
from tests.harness.polling import until

LARGE = b"x" * 5000
BAD = 3
WAIT_S = 60


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture(scope="module")
def small(client):
    """A topic that refuses LARGE."""
    name = f"small-{uuid.uuid4().hex[:8]}"
    client.admin.create_topic(name, partitions=1, configs={"max.message.bytes": "1000"})
    return name


@pytest.fixture
def name(client):
    """A topic with eight records, and a group of the same name."""
    return jobs(client, (b"%d" % number for number in range(8)))


@pytest.fixture(scope="module")
def far():
    """Another cluster, whose writes a test can stop."""
    with logeion.testing.broker() as broker:
        with logeion.connect(broker.bootstrap) as other:
            other.admin.create_topic("out", partitions=1)
        yield broker


@pytest.fixture
def stuck(far):
    """A producer with its own connection. Its records are retried until ``far.faults.clear()``."""
    with logeion.Producer(bootstrap_servers=far.bootstrap) as producer:
        far.faults.error("Produce", "NOT_ENOUGH_REPLICAS")
        yield producer
        far.faults.clear()


@pytest.fixture
def short_waits(monkeypatch):
    for module in (member, handler_sends, logeion.client.aio.queue):
        monkeypatch.setattr(module, "SENDS_S", 0.2)


def output(record):
    return LARGE if record.offset == BAD else b"fits"


def committed(client, name):
    return sum(client.admin.group_offsets(name).values())


# Loops


@pytest.mark.parametrize("producer_ends_first", [False, True])
def test_a_loop_raises_a_failed_send_once_and_commits_what_came_before(client, name, small, producer_ends_first):
    producer, records = client.producer(), client.consume(name, group=name, until="end")
    outer, inner = (records, producer) if producer_ends_first else (producer, records)
    with outer, inner, pytest.raises(MessageTooLargeError) as raised:
        for record in records:
            producer.send(small, output(record))
    assert f"{name}[0] offset {BAD}" in raised.value.__notes__[0]
    assert committed(client, name) == BAD


def test_a_loop_raises_at_its_next_step_and_the_next_loop_begins_with_that_record(client, name, small):
    seen = []
    with client.producer() as producer, client.consume(name, group=name) as records:
        with pytest.raises(MessageTooLargeError):
            for record in records:
                seen.append(record.offset)
                sent = producer.send(small, output(record))
                until(sent.done, WAIT_S, "the answer")
                records.committed()  # a turn of the client's thread
        assert seen == [0, 1, 2, BAD] and next(iter(records)).offset == BAD


def test_a_loop_that_waits_for_records_raises_too(client, name, small):
    with client.producer() as producer, client.consume(name, group=name) as records:
        with pytest.raises(MessageTooLargeError):
            for batch in records.batches():
                producer.send(small, LARGE if batch[-1].offset == 7 else b"fits")
        first = batch[0].offset
        assert records.poll(WAIT_S).offset == first


@pytest.mark.second_tier
@pytest.mark.parametrize("look", ["exception", "errback", "flush"])
def test_a_failure_that_the_program_has_looked_at_is_handled(client, name, small, look):
    def handle(record):
        sent = producer.send(small, output(record))
        if look == "flush":
            with contextlib.suppress(MessageTooLargeError):
                producer.flush()
        else:
            sent.exception() if look == "exception" else sent.add_errback(lambda error: None)

    with client.producer() as producer:
        with client.consume(name, group=name, until="end") as records:
            for record in records:
                handle(record)
        with client.consume(name, group=f"run-{name}", until="end") as records:
            records.run(handle, concurrency=4)
        with client.queue(name, group=f"queue-{name}", until="end") as queue:
            queue.run(handle)
    assert committed(client, name) == committed(client, f"run-{name}") == 8
    assert lags(client, f"queue-{name}") == {0}


def test_an_error_that_ends_the_block_of_a_producer_is_not_handled(client, name, small):
    with client.consume(name, group=name) as records:
        with pytest.raises(MessageTooLargeError), client.producer(linger_ms=60_000) as producer:
            for record in itertools.islice(records, 6):
                producer.send(small, output(record))
    assert committed(client, name) == BAD


@pytest.mark.parametrize("is_automatic", [False, True])
def test_commit_waits_for_the_sends_and_raises_their_error(client, name, small, is_automatic):
    with (
        client.producer(linger_ms=60_000) as producer,
        client.consume(name, group=name, enable_auto_commit=is_automatic) as records,
        pytest.raises(MessageTooLargeError),
    ):
        for record in records:
            sent = producer.send(small, output(record))
            records.commit()
            assert sent.succeeded() and committed(client, name) == record.offset + 1
    assert committed(client, name) == BAD


@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_seek_past_a_later_record_does_not_finish_one_whose_send_fails(client, name, small, is_automatic):
    with client.producer(linger_ms=60_000) as producer:
        with client.consume(name, group=name, enable_auto_commit=is_automatic) as records:
            for record in records:
                if record.offset > BAD:
                    break
                producer.send(small, output(record))
            records.seek(records.assignment[0], BAD + 2)
            with pytest.raises(MessageTooLargeError):
                records.commit()
            first = records.poll(WAIT_S).offset
    assert committed(client, name) == first == (BAD if is_automatic else 0)


def test_a_close_by_another_task_waits_for_a_commit_that_waits_for_sends(bootstrap, client, name, small):
    async def main():
        async with logeion.aio.connect(bootstrap) as aio, aio.producer() as producer:
            records = aio.consume(name, group=name, enable_auto_commit=False)
            await records.batch(1)
            # The send first has to find its topic.
            await asyncio.gather(producer.send(small, b"fits"), records.commit(), records.close())

    asyncio.run(main())
    assert committed(client, name) == 1


def test_a_send_in_an_except_block_keeps_no_consumer_alive(client, name, small):
    def read(producer):
        records = client.consume(name, group=name)
        try:
            raise ValueError(records.poll(WAIT_S))
        except ValueError:
            producer.send(small, b"a report")
        return weakref.ref(records)

    with client.producer() as producer:
        left = read(producer)
        gc.collect()
        assert left() is None


def test_a_consumer_is_freed_after_its_event_loop_has_ended_without_a_close():
    async def main():
        cluster = FakeCluster(a=1)
        cluster.write("a", 0, [b"1"])
        records = Subscriber(cluster, to_topic_objects(["a"]), group_id="g")
        await records.batch(1)
        return weakref.ref(records.reader)

    left = asyncio.run(main())
    gc.collect()
    assert left() is None


def test_a_flush_hides_no_error_that_was_reported_by_a_send_and_raised_again(client, small):
    def work():
        try:
            raise KeyError("the cause")
        except KeyError:
            producer.send(small, LARGE)
            raise

    producer = client.producer()
    with pytest.raises(KeyError), contextlib.closing(producer):
        work()


def test_a_loop_answers_for_the_threads_that_use_its_producer(client, name, small):
    with client.producer() as producer, client.consume(name, group=name, until="end") as records:
        with ThreadPoolExecutor(2) as pool, pytest.raises(MessageTooLargeError):
            for batch in records.batches(max_records=2):
                list(pool.map(lambda record: producer.send(small, output(record)), batch))
    assert committed(client, name) == 2


def test_the_failure_of_another_threads_producer_ends_no_loop(client, name, small):
    with ThreadPoolExecutor(1) as web:
        theirs = web.submit(client.producer).result()
        with client.consume(name, group=name, until="end") as records:
            for record in records:
                web.submit(theirs.send, small, output(record)).result()
        with pytest.raises(MessageTooLargeError):
            theirs.close()
    assert committed(client, name) == 8


def test_a_transaction_commits_no_record_whose_other_send_has_failed(client, name, small):
    with (
        client.producer(transactional_id=name) as exact,
        client.producer() as plain,
        client.consume(name, group=name, enable_auto_commit=False) as records,
        pytest.raises(logeion.TransactionFailedError),
    ):
        for record in records:
            with exact.transaction(records):
                plain.send(small, output(record))
    assert committed(client, name) == BAD


def test_asyncio_loops_raise_alike(bootstrap, client, name, small):
    async def main():
        async with logeion.aio.connect(bootstrap) as aio, aio.producer() as producer:
            await producer.prepare(small)
            async with aio.consume(name, group=name, until="end") as records:
                with pytest.raises(MessageTooLargeError):
                    async for record in records:
                        producer.send_nowait(small, output(record))
                with pytest.raises(MessageTooLargeError):
                    while batch := await asyncio.wait_for(records.batch(1), WAIT_S):
                        producer.send_nowait(small, output(batch[0]))

    asyncio.run(main())
    assert committed(client, name) == BAD


def test_kafka_pythons_consumer_knows_no_sends(bootstrap, client, name, small):
    consumer = KafkaConsumer(name, bootstrap_servers=bootstrap, group_id=name, auto_offset_reset="earliest")
    with KafkaProducer(bootstrap_servers=bootstrap) as producer, contextlib.closing(consumer):
        for record in itertools.islice(consumer, 8):
            producer.send(small, output(record))
            producer.flush()
    assert committed(client, name) == 8


# A second loop


def test_a_new_loop_begins_at_the_unfinished_record_but_poll_goes_on(client, name):
    with client.consume(name, group=name) as records:
        assert [record.offset for record in itertools.islice(records, 2)] == [0, 1]
        assert [record.offset for record in next(records.batches(max_records=2, max_wait=WAIT_S))] == [1, 2]
        assert next(iter(records)).offset == 1
        assert records.poll(WAIT_S).offset == 2
        assert next(iter(records)).offset == 3
        records.commit()
        assert next(iter(records)).offset == 4
        seen = []
        records.run(lambda record: (seen.append(record.offset), records.stop()), concurrency=1)
        assert seen[0] == 4


def test_a_new_loop_without_a_group_goes_on(client, name):
    with client.consume(name, until="end") as records:
        assert [next(iter(records)).offset for _ in range(3)] == [0, 1, 2]


def test_a_new_asyncio_loop_begins_at_the_record_that_a_timeout_has_interrupted(bootstrap, name):
    async def main():
        async with logeion.aio.connect(bootstrap) as aio, aio.consume(name, group=name, until="end") as records:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None) as limit:
                    async for record in records:
                        if record.offset == BAD:
                            limit.reschedule(0)
                            await asyncio.Event().wait()
            return [record.offset async for record in records]

    assert asyncio.run(main()) == list(range(BAD, 8))


# ``run``


def test_a_failed_send_is_retried_and_becomes_the_letter_of_its_own_record(client, name, small):
    calls = []

    def handle(record):
        calls.append(record.offset)
        producer.send(small, output(record))
        if record.offset != BAD:
            producer.flush()  # must not raise the failure of another handler

    with client.producer() as producer, client.consume(name, group=name, retry_delays_ms=[1]) as records:
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(records.run, handle, concurrency=8)

            def has_letter():
                producer.send(name, b"more").result()
                has_topic = any(topic.name == f"dlq.{name}" for topic in client.admin.topics())
                return has_topic and client.admin.dead_letters(name)

            try:
                (letter,) = until(has_letter, WAIT_S, "the letter")
            finally:
                records.stop()
            running.result()
    assert letter.offset == BAD and "max.message.bytes" in letter.reason
    assert {offset for offset in calls if calls.count(offset) > 1} == {BAD}


@pytest.mark.parametrize("is_asyncio", [False, True])
def test_a_run_with_an_end_raises_a_send_that_keeps_failing(bootstrap, client, name, small, is_asyncio):
    options = {"group": name, "until": "end", "retry_delays_ms": [1]}

    async def main():
        async with logeion.aio.connect(bootstrap) as aio, aio.producer() as producer:
            await producer.prepare(small)
            async with aio.consume(name, **options) as records:
                with pytest.raises(MessageTooLargeError):
                    await records.run(lambda record: producer.send_nowait(small, output(record)).done(), concurrency=4)

    if is_asyncio:
        asyncio.run(main())
    else:
        with client.producer() as producer, client.consume(name, **options) as records:
            with pytest.raises(MessageTooLargeError):
                records.run(lambda record: producer.send(small, output(record)), concurrency=4)
    assert committed(client, name) == BAD


@pytest.mark.parametrize("look", ["never", "await", "callback"])
def test_a_send_in_a_task_is_handled_only_if_the_program_asks_that_task(bootstrap, client, name, small, look):
    async def main():
        async with logeion.aio.connect(bootstrap) as aio, aio.producer() as producer:
            tasks = []

            async def handle(record):
                tasks.append(task := asyncio.create_task(producer.send(small, output(record))))
                if look == "await":
                    await asyncio.gather(task, return_exceptions=True)
                elif look == "callback":
                    task.add_done_callback(asyncio.Task.exception)

            async with aio.consume(name, group=name, until="end", retry_delays_ms=[1]) as records:
                with pytest.raises(MessageTooLargeError) if look == "never" else contextlib.nullcontext():
                    await records.run(handle, concurrency=4)
            await asyncio.gather(*tasks, return_exceptions=True)

    asyncio.run(main())
    assert committed(client, name) == (BAD if look == "never" else 8)


# Queues


@pytest.mark.parametrize("way", ["run", "with", "accept", "thread", "asyncio"])
def test_a_job_whose_send_fails_is_released_with_that_reason(bootstrap, client, name, small, way):
    client.admin.alter_queue(name, set_values={"share.retry.delay.ms": "600000"})
    options = {"group": name, "until": "end"}

    def handle(job):
        producer.send(small, output(job))

    async def main():
        async with logeion.aio.connect(bootstrap) as aio, aio.producer() as its, aio.queue(name, **options) as queue:
            await its.prepare(small)
            await queue.run(lambda job: its.send_nowait(small, output(job)).done())

    with client.producer() as producer, ThreadPoolExecutor(1) as pool:
        if way == "asyncio":
            with pytest.raises(MessageTooLargeError):
                asyncio.run(main())
        elif way == "run":
            with client.queue(name, **options) as queue, pytest.raises(MessageTooLargeError):
                queue.run(handle)
        else:
            with client.queue(name, **options) as queue:
                for job in queue:
                    with job if way == "with" else contextlib.nullcontext():
                        pool.submit(handle, job).result() if way == "thread" else handle(job)
                    with pytest.raises(MessageTooLargeError) if job.offset == BAD else contextlib.nullcontext():
                        job.accept().result()
    (backlog,) = client.admin.queue_backlog(name).values()
    assert (backlog.start_offset, backlog.lag) == (BAD, 1)


def test_jobs_that_the_program_takes_together_answer_together(client, name, small):
    with client.producer() as producer, client.queue(name, group=name, max_jobs=2) as queue:
        for pair in range(2):
            both = [queue.poll(WAIT_S), queue.poll(WAIT_S)]
            for job in both:
                producer.send(small, output(job))
            for receipt in [job.accept() for job in both]:
                with pytest.raises(MessageTooLargeError) if pair else contextlib.nullcontext():
                    receipt.result()


def test_a_job_that_stays_open_keeps_only_the_sends_that_may_fail_it(client, name, small, monkeypatch):
    monkeypatch.setattr(job_sends, "PRUNE_STEPS", 1)
    with client.producer() as producer, client.queue(name, group=name, max_jobs=2) as queue:
        first = queue.poll(WAIT_S)
        for _ in range(7):
            job = queue.poll(WAIT_S)
            sent = producer.send(small, output(job))
            until(sent.done, WAIT_S, "the answer")
            job.reject() if job.offset == BAD else job.accept()
        gc.collect()
        steps = [found for found in gc.get_objects() if type(found) is job_sends.Step]
        assert sum(step.owner is queue._core._sends for step in steps) <= 4
        with pytest.raises(MessageTooLargeError):
            first.accept().result()


# Sends that are slow


@pytest.mark.second_tier
@pytest.mark.usefixtures("short_waits")
class TestAnOutageOfWrites:
    def test_a_loop_commits_only_what_came_before(self, client, name, stuck):
        with client.consume(name, group=name, auto_commit_interval_ms=10) as records:
            for record in itertools.islice(records, 8):
                if record.offset >= BAD:
                    stuck.send("out", b"late")
            until(lambda: committed(client, name), WAIT_S, "an automatic commit")
        assert committed(client, name) == BAD

    def test_a_commit_does_not_wait_for_later_sends_of_other_threads(self, client, name, small, stuck):
        def send_later(_):
            stuck.send("out", b"late")

        with client.producer(linger_ms=60_000) as producer, ThreadPoolExecutor(1) as other:
            with client.consume(name, group=name, enable_auto_commit=False) as records:
                for _ in itertools.islice(records, 1):
                    # The callback runs while the commit waits.
                    other.submit(lambda: producer.send(small, b"first").add_callback(send_later)).result()
                    records.commit()
        assert committed(client, name) == 1

    @pytest.mark.parametrize("has_helper", [False, True])
    def test_a_stop_of_run_leaves_the_records_unfinished(self, client, name, stuck, has_helper):
        handled = []

        def handle(record):
            if record.offset >= BAD:
                pool.submit(stuck.send, "out", b"late").result() if has_helper else stuck.send("out", b"late")
            handled.append(record)
            if len(handled) == 8:  # so a record that waits takes no place
                records.stop()

        with client.consume(name, group=name) as records, ThreadPoolExecutor(1) as pool:
            records.run(handle, concurrency=1)
        assert committed(client, name) == BAD

    def test_a_letter_that_waits_holds_up_no_other_partition(self, far):
        def handle(record):
            if record.partition == 0:
                began.wait(WAIT_S)
                raise logeion.RejectError("no such customer")
            began.set()
            until(lambda: (writer := letters._producer) and writer.unacknowledged, WAIT_S, "the letter")

        name, began = f"two-{uuid.uuid4().hex[:8]}", threading.Event()
        with logeion.connect(far.bootstrap) as client:
            client.admin.create_topic(name, partitions=2)
            with client.producer() as producer:
                for partition in range(2):
                    producer.send(name, b"1", partition=partition)
            far.faults.error("Produce", "NOT_ENOUGH_REPLICAS")
            with client.consume(name, group=name, auto_commit_interval_ms=10) as records, ThreadPoolExecutor(1) as pool:
                letters = records.subscriber._letters
                run = pool.submit(records.run, handle, concurrency=2)
                try:
                    until(lambda: committed(client, name) == 1, WAIT_S, "the commit of the other partition")
                finally:
                    far.faults.clear()
                    records.stop()
                run.result()

    def test_run_goes_on_afterwards_and_repeats_nothing(self, client, name, far, stuck):
        handled = []

        def handle(record):
            stuck.send("out", b"late")
            handled.append(record.offset)

        with client.consume(name, group=name, until="end", max_poll_interval_ms=1000) as records:
            thread = threading.Thread(target=records.run, args=[handle], kwargs={"concurrency": 1})
            thread.start()
            until(lambda: len(handled) == 8, WAIT_S, "all calls")
            thread.join(1.5)  # the wait for sends is no call that outlasts max_poll_interval_ms
            assert committed(client, name) == 0
            far.faults.clear()
            thread.join()
        assert handled == list(range(8)) and committed(client, name) == 8

    def test_a_send_in_a_task_of_its_own_counts(self, bootstrap, client, name, far, stuck):
        async def main():
            producer, tasks = logeion.aio.Producer(bootstrap_servers=far.bootstrap), []
            async with logeion.aio.connect(bootstrap) as aio, aio.consume(name, group=name) as records:

                async def handle(record):
                    tasks.append(asyncio.create_task(producer.send("out", b"late")))
                    records.stop()

                await records.run(handle, concurrency=1)
            far.faults.clear()
            await asyncio.gather(*tasks)
            await producer.close()

        asyncio.run(main())
        assert committed(client, name) == 0

    def test_a_queue_that_closes_releases_the_job(self, client, name, stuck):
        with client.queue(name, group=name) as queue:
            queue.run(lambda job: (stuck.send("out", b"late"), queue.stop()))
        assert lags(client, name) == {8}
