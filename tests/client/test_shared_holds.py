"""The sends of a quick loop share one hold. The loop still goes back to the very record whose send has failed."""

from __future__ import annotations

import contextvars
import itertools
import random
import uuid

import pytest

import logeion
import logeion.testing
from logeion.client import work
from logeion.client.blocking import producer as blocking_producer
from logeion.client.blocking.shared_hold import SharedHold
from logeion.client.producer import failures
from logeion.errors import MessageTooLargeError
from tests.harness.polling import until

PARTITIONS, EACH, WAIT_S = 3, 200, 60
LARGE = b"x" * 5000
# The broker refuses the first, after the producer has cut its batch. The second gets into no batch.
BAD = {"cut": {"value": LARGE}, "refused": {"key": b"bad"}}


def pick_partition(key, partitions):
    if key == b"bad":
        raise MessageTooLargeError("no partition takes this key")
    return int(key) % PARTITIONS


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as connected:
        yield connected


def new_topic(client, **settings):
    client.admin.create_topic(name := f"holds-{uuid.uuid4().hex[:8]}", partitions=PARTITIONS, **settings)
    return name


@pytest.fixture(scope="module")
def source(client):
    name = new_topic(client)
    with client.producer() as producer:
        for number in range(PARTITIONS * EACH):
            producer.send(name, b"in", partition=number % PARTITIONS)
    return name


@pytest.fixture(scope="module")
def small(client):
    return new_topic(client, configs={"max.message.bytes": "1000"})


@pytest.fixture
def group():
    return uuid.uuid4().hex


@pytest.fixture(autouse=True)
def shared_sends(monkeypatch):
    """The sends that have shared a hold. The stage keeps its records until something waits for them."""
    sends, follow = [], SharedHold.follow_batches
    monkeypatch.setattr(SharedHold, "follow_batches", lambda hold: (sends.extend(hold.sends), follow(hold)))
    monkeypatch.setattr(blocking_producer, "STAGE_S", WAIT_S)
    return sends


def committed(client, group):
    offsets = {tp.partition: offset for tp, offset in client.admin.group_offsets(group).items()}
    return [offsets.get(partition, 0) for partition in range(PARTITIONS)]


@pytest.mark.second_tier
@pytest.mark.parametrize("kind", BAD)
@pytest.mark.parametrize("batch_size", [0, 70])
@pytest.mark.parametrize("seed", range(2))
def test_a_commit_ends_before_the_first_failed_send(client, source, small, group, shared_sends, kind, batch_size, seed):
    chance, taken, bad_sends = random.Random(seed), [0] * PARTITIONS, []
    bad = {(chance.randrange(PARTITIONS), chance.randrange(2, EACH)) for _ in range(3)}
    expected = [EACH] * PARTITIONS
    with client.producer(partitioner=pick_partition) as producer, pytest.raises(MessageTooLargeError):
        with client.consume(source, group=group, auto_commit_interval_ms=WAIT_S * 1000) as records:
            for step in records.batches(max_records=batch_size) if batch_size else ([record] for record in records):
                before = taken.copy()
                for record in step:
                    taken[record.partition] += 1
                    if (record.partition, record.offset) not in bad:
                        producer.send(small, b"fits", key=b"%d" % record.offset)
                        continue
                    # The errback of a failed send before it must not hide it.
                    producer.send(small, LARGE).add_errback(lambda error: None)
                    bad_sends.append(producer.send(small, **BAD[kind]))
                    for partition in {other.partition for other in step}:
                        expected[partition] = min(expected[partition], before[partition])
                if sum(taken) == PARTITIONS * EACH:
                    records.commit()
    assert committed(client, group) == list(map(min, expected, taken, strict=False))
    assert any(send in shared_sends for send in bad_sends)


def test_an_errback_handles_the_failure_of_a_shared_send(client, source, small, group, shared_sends):
    errors = []
    with client.producer() as producer, client.consume(source, group=group, until="end") as records:
        for record in records:
            producer.send(small, LARGE if record.offset == 50 else b"fits").add_errback(errors.append)
    assert committed(client, group) == [EACH] * PARTITIONS and len(errors) == PARTITIONS
    assert sum(send.peek() is not None for send in shared_sends) == PARTITIONS


@pytest.mark.second_tier
def test_a_loop_raises_a_refused_send_while_a_later_one_waits_for_room(client, source, group, shared_sends):
    with logeion.testing.broker() as far, logeion.connect(far.bootstrap) as other:
        output = new_topic(other)
        with other.producer(buffer_memory=80_000, partitioner=pick_partition) as producer:
            with client.consume(source, group=group) as records:
                loop = iter(records)
                next(loop)
                far.faults.error("Produce", "NOT_ENOUGH_REPLICAS")
                producer.send(output, b"x" * 55_000)
                for sent in ({}, {}, {}, BAD["refused"], {"value": b"x" * 10_000}):
                    next(loop)
                    last = producer.send(output, **sent)
                producer.hurry()
                until(lambda: records.subscriber._life.hands_out_until < 0, WAIT_S, "the news of the failure")
                with pytest.raises(MessageTooLargeError):
                    next(loop)
                assert last in shared_sends and producer._stage
                far.faults.clear()
    assert sum(committed(client, group)) == 4


def test_errbacks_handle_all_staged_sends_that_a_close_fails(client, source, small, group, monkeypatch):
    monkeypatch.setattr(failures, "KEPT", 10)
    producer, errors = client.producer(), []
    monkeypatch.setattr(producer, "_wait_for_acks", lambda timeout: None)  # as if its timeout had passed
    with client.consume(source, group=group) as records:
        for _ in itertools.islice(records, 100):
            producer.send(small, b"fits").add_errback(errors.append)
        producer.close()
    until(lambda: len(errors) == 100, WAIT_S, "the errbacks")


def test_the_send_of_a_job_in_a_loop_shares_no_hold(client, source, small, group):
    with client.producer() as producer, client.consume(source, group=group) as records:
        with client.queue(source, group=f"queue-{group}") as queue:
            job = contextvars.Context().run(queue.poll, WAIT_S)
            records.poll(WAIT_S)
            for _ in range(5):
                producer.send(small, b"fits")
            with job:
                producer.send(small, LARGE)
            with pytest.raises(MessageTooLargeError):
                job.accept().result()
        records.commit()
    assert sum(committed(client, group)) == 1


def test_a_send_forgets_the_loops_that_are_closed(client, source, small, group):
    with client.producer() as producer:
        with client.consume(source, group=group) as records:
            records.poll(WAIT_S)
        producer.send(small, b"fits")
        assert work.works.get() == ()


def test_an_automatic_commit_ends_before_the_first_send_that_lingers(client, source, group, shared_sends):
    output = new_topic(client)
    with client.producer(batch_size=8000, linger_ms=WAIT_S * 1000) as producer:
        with client.consume(source, group=group, auto_commit_interval_ms=10) as records:
            sends = [producer.send(output, b"x" * 100, partition=0) for _ in itertools.islice(records, 100)]
            producer.background.loop.call_soon_threadsafe(producer._drain_staged_records)
            until(sends[0].done, WAIT_S, "the batch that is full")
            stored = sum(send.succeeded() for send in sends)
            until(lambda: sum(committed(client, group)) >= stored, WAIT_S, "an automatic commit")
            assert sum(committed(client, group)) == stored
            assert sends[stored - 1] in shared_sends and sends[stored] in shared_sends
