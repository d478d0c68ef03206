"""Consumers get committed records only, a new group begins at the oldest, and no read to the end stops short."""

from __future__ import annotations

import asyncio
import sqlite3
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import pytest

import logeion
import logeion.aio
import logeion.database
from logeion.client.consumer import open_transactions
from logeion.client.consumer.fetch_session import FetchSession
from logeion.compat.kafka import KafkaConsumer
from tests.harness.polling import until

pytestmark = pytest.mark.not_on_tansu("it has no transactions")
WAIT_S = 30


@pytest.fixture(scope="module")
def client(bootstrap: str) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture
def hasty(bootstrap: str, held: Any) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap, default_api_timeout_ms=1500) as connected:
        yield connected


def send(client: logeion.Client, topic: str, value: bytes, partition: int = 0) -> Any:
    with client.producer() as producer:
        return producer.send(topic, value, partition=partition).result(WAIT_S)


def leave_open(client: logeion.Client, topic: str) -> Any:
    send(client, topic, b"before")
    producer = client.producer(transactional_id=topic)
    producer.begin_transaction()
    producer.send(topic, b"open", partition=0).result(WAIT_S)
    send(client, topic, b"behind")
    return producer


@pytest.fixture
def held(client: logeion.Client, topic: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A producer whose open transaction lies between two plain records."""
    monkeypatch.setattr(open_transactions, "TELL_AFTER_S", 0)
    with leave_open(client, topic) as producer:
        yield producer


def values(records: Any) -> list[bytes]:
    return [record.value for record in records]


def test_each_kind_of_consumer_leaves_out_aborted_records(client, bootstrap, topic, held):
    held.abort_transaction()

    async def read() -> list[bytes | None]:
        async with logeion.aio.connect(bootstrap) as other, other.consume(topic, until="end") as records:
            return [record.value async for record in records]

    with logeion.Consumer(topic, bootstrap_servers=bootstrap, until="end") as own:
        assert values(own) == asyncio.run(read()) == [b"before", b"behind"]
    with client.consume(topic, until="end", isolation_level="read_uncommitted") as everything:
        assert values(everything) == [b"before", b"open", b"behind"]


@pytest.mark.second_tier
def test_a_new_group_begins_at_the_oldest_record_also_in_a_topic_that_it_adds(client, topic):
    added = f"{topic}-added"
    client.admin.create_topic(added)
    send(client, topic, b"old")
    send(client, added, b"older")
    with client.consume(topic, group=topic) as records:
        assert records.poll(WAIT_S).value == b"old"
        records.commit()
    with client.consume(topic, added, group=topic) as records:
        assert records.poll(WAIT_S).value == b"older"
    with client.consume(topic) as live:
        send(client, topic, b"new")
        assert live.poll(WAIT_S).value == b"new"


@pytest.mark.second_tier
def test_kafka_pythons_consumer_keeps_its_start_and_its_isolation(bootstrap, topic, held):
    consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=topic, consumer_timeout_ms=WAIT_S * 1000)
    try:
        until(lambda: consumer.poll(50) or consumer.assignment(), WAIT_S, "the assignment")
        assert sorted(consumer.position(tp) for tp in consumer.assignment()) == [0, 3]
        held.send(topic, b"uncommitted", partition=0).result(WAIT_S)
        assert next(consumer).value == b"uncommitted"
    finally:
        consumer.close()


@pytest.mark.second_tier
@pytest.mark.parametrize("in_group", [False, True])
def test_a_read_to_the_end_waits_for_a_transaction_and_names_it(client, topic, held, caplog, in_group):
    with client.consume(topic, group=topic if in_group else None, until="end") as records:
        assert records.poll(WAIT_S).value == b"before"
        named = f"{topic}[0] has an open transaction at offset 1 (transactional id '{topic}')"
        until(lambda: records.poll(0.05) is None and named in caplog.text, WAIT_S, "the warning")
        assert not records.at_end
        held.commit_transaction()
        assert values(records) == [b"open", b"behind"]
    assert caplog.text.count(named) == 1


@pytest.mark.second_tier
def test_a_transaction_that_stays_open_is_an_error_after_all_other_records(client, hasty, topic, held):
    send(client, topic, b"beside", 1)
    seen = []
    with hasty.consume(topic, group=topic, until="end") as records:
        with pytest.raises(logeion.DeadlineError, match=f"'{topic}'.*has not ended within 1.5 s"):
            records.run(lambda record: seen.append(record.value), concurrency=2)
        assert sorted(seen) == [b"before", b"beside"]
        held.abort_transaction()
        until(lambda: records.end_offsets()[logeion.TopicPartition(topic, 0)] > 1, WAIT_S, "the marker")
        assert values(records) == [b"behind"]


@pytest.mark.second_tier
def test_run_consumer_fails_at_a_transaction_that_stays_open(hasty, topic, tmp_path):
    def connect() -> sqlite3.Connection:
        return sqlite3.connect(tmp_path / "db")

    connection = connect()
    logeion.database.create_tables(connection)
    connection.commit()
    connection.close()
    with pytest.raises(logeion.DeadlineError, match="has an open transaction"):
        logeion.database.run_consumer(hasty, connect, topic, group=topic, handler=lambda *_: None, until="end")


@pytest.mark.second_tier
def test_a_queue_fails_at_a_transaction_that_stays_open(hasty, topic):
    done = []
    with pytest.raises(logeion.DeadlineError, match=f"open transaction.*'{topic}'"):
        with hasty.queue(topic, group=topic, safe=True, until="end") as jobs:
            jobs.run(lambda job: done.append(job.value))
    assert done == [b"before"]


@pytest.mark.second_tier
def test_transactions_that_begin_later_do_not_keep_the_reader(client, topic, held):
    with client.consume(topic, until="end") as records, client.producer(transactional_id=f"{topic}-later") as later:
        later.begin_transaction()
        later.send(topic, b"later", partition=0).result(WAIT_S)
        held.commit_transaction()
        assert values(records) == [b"before", b"open", b"behind"]


@pytest.mark.second_tier
def test_a_seek_during_a_fetch_does_not_hide_the_transaction(hasty, topic, monkeypatch):
    on_response, where = FetchSession.on_response, logeion.TopicPartition(topic, 0)

    def seek_at_first_answer(session, *answer):
        if not session.session_id:
            records.subscriber.reader.seek(where, 2)
        return on_response(session, *answer)

    monkeypatch.setattr(FetchSession, "on_response", seek_at_first_answer)
    records = hasty.consume(topic, until="end")
    with records, pytest.raises(logeion.DeadlineError, match="has an open transaction at offset 1"):
        records.poll(WAIT_S)


@pytest.mark.second_tier
def test_a_stop_ends_the_wait(client, topic, held, caplog):
    with client.consume(topic, group=topic, until="end") as records, ThreadPoolExecutor(1) as thread:
        seen: list[object] = []
        running = thread.submit(records.run, seen.append, concurrency=1)
        until(lambda: seen and "has an open transaction" in caplog.text, WAIT_S, "the warning")
        records.stop()
        running.result(WAIT_S)
        assert records.committed()[logeion.TopicPartition(topic, 0)] == 1


@pytest.mark.second_tier
def test_a_live_reader_logs_a_long_wait_and_goes_on(hasty, topic, held, caplog):
    with hasty.consume(topic, group=topic) as records:
        ending = threading.Timer(3, held.abort_transaction)  # after the timeout, which does not apply
        assert records.poll(WAIT_S).value == b"before"
        ending.start()
        assert values(islice(records, 1)) == [b"behind"]
        ending.join()
    assert caplog.text.count(f"(transactional id '{topic}'); waiting for its end") == 1


@pytest.mark.second_tier
def test_a_user_who_may_only_read_learns_the_producer_id(logeion_secured):
    topic, user = logeion_secured.topic(), logeion_secured.user("auditor")
    with logeion.connect(**logeion_secured.admin) as client, leave_open(client, topic):
        client.admin.create_acls([logeion.Acl("User:auditor", "read", "topic", topic)])
        producer_id = client.admin.transaction(topic).producer_id
        with (
            logeion.connect(**user, default_api_timeout_ms=2000) as reader,
            pytest.raises(logeion.DeadlineError, match=rf"offset 1 \(producer id {producer_id}\)"),
        ):
            list(reader.consume(topic, until="end"))
