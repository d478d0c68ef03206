"""A failed send is logged or raised unless the program looks at it, and a log handler may send."""

from __future__ import annotations

import asyncio
import concurrent.futures
import logging
import subprocess
import sys
import textwrap
import threading
import time
import uuid

import pytest

import logeion
from logeion.client.blocking import background, log_relay
from logeion.client.producer import failures
from logeion.compat.kafka import KafkaProducer
from logeion.errors import MessageTooLargeError
from tests.harness.polling import until

pytestmark = [pytest.mark.second_tier, pytest.mark.not_on_tansu("it does not limit a record's size")]
LARGE = b"x" * 5000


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
def no_timer(monkeypatch):
    monkeypatch.setattr(failures, "GRACE_S", 3600)


def lines(caplog):
    return [record.getMessage() for record in caplog.records if record.name == "logeion.client"]


def failed(topic, records="1 record"):
    return f"sending {records} to topic {topic!r} failed: MessageTooLargeError"


def broken(key, partitions):
    raise ValueError("no partition today")


def program(source, *arguments):
    command = [sys.executable, "-c", textwrap.dedent(source), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def test_an_open_producer_logs_at_a_bounded_rate_and_its_close_logs_the_rest(client, small, caplog, monkeypatch):
    monkeypatch.setattr(failures, "GRACE_S", 0.01)
    monkeypatch.setattr(failures, "INTERVAL_S", 3600)
    with client.producer(raise_on_failure=False) as producer:
        producer.send(small, LARGE)
        until(lambda: lines(caplog), 60, "the first line")
        for _ in range(20):
            producer.send(small, LARGE)
            producer.flush()
        assert len(lines(caplog)) == 1
    first, rest = lines(caplog)
    assert first.startswith(failed(small)) and rest.startswith(failed(small, "20 records"))


def test_only_the_records_that_the_program_has_not_looked_at_are_logged(client, small, caplog, no_timer):
    with client.producer(raise_on_failure=False) as producer:
        by_result, by_exception, by_errback, by_callback, _ = (producer.send(small, LARGE) for _ in range(5))
        by_errback.add_errback(lambda error: None)
        by_callback.add_callback(lambda place: None)
        producer.flush()
        assert by_exception.exception() is not None
        with pytest.raises(MessageTooLargeError):
            by_result.result()
    (line,) = lines(caplog)
    assert line.startswith(failed(small, "2 records"))


def test_the_records_of_one_batch_count_one_by_one(client, caplog, no_timer):
    name = f"compacted-{uuid.uuid4().hex[:8]}"
    client.admin.create_topic(name, partitions=1, configs={"cleanup.policy": "compact"})
    with client.producer(linger_ms=60_000, raise_on_failure=False) as producer:
        futures = [producer.send(name, b"without a key") for _ in range(3)]
        producer.flush()
        assert futures[1].exception() is not None
    (line,) = lines(caplog)
    assert line.startswith(f"sending 2 records to topic {name!r} failed: InvalidRecordError")


def test_the_error_of_a_partitioner_is_logged(client, small, caplog):
    with client.producer(partitioner=broken, raise_on_failure=False) as producer:
        producer.send(small, b"value", b"key")
    assert lines(caplog) == [f"sending 1 record to topic {small!r} failed: ValueError: no partition today"]


def test_flush_raises_once_and_the_end_of_with_raises_what_came_later(client, small, caplog, no_timer):
    with pytest.raises(MessageTooLargeError), client.producer() as producer:
        assert producer.send(small, LARGE).exception() is not None
        producer.flush()
        producer.send(small, LARGE)
        producer.send(small, LARGE)
        with pytest.raises(MessageTooLargeError) as raised:
            producer.flush()
        assert raised.value.__notes__[0].startswith(failed(small, "2 records"))
        producer.flush()
        last = producer.send(small, LARGE)
    assert last.done() and lines(caplog) == []


def test_the_error_names_the_first_record_that_the_program_has_not_looked_at(client, small):
    with pytest.raises(MessageTooLargeError) as raised, client.producer() as producer:
        producer.send(small, LARGE, b"ada").exception()
        producer.send(small, LARGE, b"bob", timestamp_ms=(now := time.time_ns() // 10**6))
    assert raised.value.__notes__[1] == (
        f"the first is the record for {small}[0] with the key b'bob', a value of 5000 bytes, and timestamp {now}"
    )


@pytest.mark.parametrize("call", ["flush", "close"])
def test_a_clean_up_hides_no_exception_but_a_fallback_gets_its_error(client, small, caplog, no_timer, call):
    with client.producer() as producer, pytest.raises(MessageTooLargeError):
        try:
            raise KeyError
        except KeyError:
            producer.send(small, LARGE)
            getattr(producer, call)()
    with pytest.raises(KeyError), client.producer() as producer:
        try:
            producer.send(small, LARGE)
            raise KeyError
        finally:
            getattr(producer, call)()
    (line,) = lines(caplog)
    assert line.startswith(failed(small))


def test_a_failure_that_was_logged_is_still_raised(client, small, caplog, monkeypatch):
    monkeypatch.setattr(failures, "GRACE_S", 0.01)
    producer = client.producer()
    producer.send(small, LARGE)
    until(lambda: lines(caplog), 60, "the line")
    with pytest.raises(MessageTooLargeError):
        producer.close()


def test_the_end_of_a_client_raises_but_hides_no_error_of_its_block(bootstrap, small, caplog, no_timer):
    with pytest.raises(MessageTooLargeError), logeion.connect(bootstrap) as client:
        client.producer().send(small, LARGE)
    with pytest.raises(KeyError), logeion.connect(bootstrap) as client:
        client.producer().send(small, LARGE)
        raise KeyError
    (line,) = lines(caplog)
    assert line.startswith(failed(small))


def test_asyncio_logs_and_raises_alike(bootstrap, small, caplog, no_timer):
    async def main():
        async with logeion.aio.connect(bootstrap) as client:
            async with client.producer(raise_on_failure=False) as producer:
                with pytest.raises(MessageTooLargeError):
                    await producer.send(small, LARGE)
                producer.send_nowait(small, LARGE)
                cancelled = asyncio.create_task(producer.send(small, LARGE))
                await asyncio.sleep(0)
                cancelled.cancel()
            strict = client.producer()
            await strict.prepare(small)
            awaited, flushed = await asyncio.gather(strict.send(small, LARGE), strict.flush(), return_exceptions=True)
            assert isinstance(awaited, MessageTooLargeError) and flushed is None
            strict.send_nowait(small, LARGE)
            with pytest.raises(MessageTooLargeError):
                await strict.flush()
            strict.send_nowait(small, LARGE)

    with pytest.raises(MessageTooLargeError):
        asyncio.run(main())
    (line,) = lines(caplog)
    assert line.startswith(failed(small, "2 records"))


def test_the_end_of_an_event_loop_logs(bootstrap, small, caplog, no_timer):
    async def main():
        producer = logeion.aio.Producer(bootstrap_servers=bootstrap, raise_on_failure=False)
        await producer.prepare(small)
        producer.send_nowait(small, LARGE)
        await producer.flush()
        await producer._own_cluster.close()
        return producer

    still_open = asyncio.run(main())
    (line,) = lines(caplog)
    assert line.startswith(failed(small)) and not still_open.unacknowledged


def test_the_compatibility_layer_logs_and_raises_alike(bootstrap, small, caplog, no_timer):
    with KafkaProducer(bootstrap_servers=bootstrap) as producer:
        seen, _ = producer.send(small, LARGE), producer.send(small, LARGE)
        producer.flush()
        assert seen.failed()
    with (
        pytest.raises(MessageTooLargeError),
        KafkaProducer(bootstrap_servers=bootstrap, raise_on_failure=True) as strict,
    ):
        strict.send(small, LARGE)
    (line,) = lines(caplog)
    assert line.startswith(failed(small))


def test_a_transaction_logs_only_what_no_call_has_raised(client, small, caplog, no_timer):
    with client.producer(transactional_id=f"tx-{small}", linger_ms=60_000, raise_on_failure=True) as producer:
        with pytest.raises(logeion.TransactionFailedError), producer.transaction():
            producer.send(small, LARGE)
        with pytest.raises(KeyError), producer.transaction():
            producer.send(small, b"aborted")
            raise KeyError
    assert lines(caplog) == []
    with client.producer(transactional_id=f"tx-{small}") as producer:
        producer.begin_transaction()
        producer.send(small, LARGE)
        producer.flush()
    with client.producer(transactional_id=f"tx-{small}") as producer:
        producer.begin_transaction()
        producer.send(small, b"never committed")
    unseen, uncommitted = lines(caplog)
    assert f"to topic {small!r} failed" in unseen and "max.message.bytes" in unseen
    assert "closed before its commit" in uncommitted


def test_the_failures_of_an_unflushed_producer_take_bounded_memory(monkeypatch):
    monkeypatch.setattr(failures, "KEPT", 10)

    async def main():
        noted = failures.Failures()
        noted.raises = True
        for number in range(1000):
            noted.add("a", ValueError(number), 2)
        assert len(noted._kept) <= 10
        noted.raise_unseen_error()

    with pytest.raises(ValueError) as raised:
        asyncio.run(main())
    assert raised.value.__notes__ == ["sending 2000 records to topic 'a' failed: ValueError: 0"]


def test_the_interpreters_exit_logs_for_both_clients(bootstrap, small):
    ended = program(
        """
        import asyncio, sys, logeion
        from logeion.client.producer import failures
        failures.GRACE_S = 3600
        bootstrap, topic = sys.argv[1:]
        logeion.Producer(bootstrap_servers=bootstrap).send(topic, b"x" * 5000)

        async def main():
            producer = logeion.aio.Producer(bootstrap_servers=bootstrap, raise_on_failure=False)
            await producer.prepare(topic)
            producer.send_nowait(topic, b"x" * 5000), producer.send_nowait(topic, b"x" * 5000)
            await producer.flush()
            return producer

        kept = asyncio.new_event_loop().run_until_complete(main())
        """,
        bootstrap,
        small,
    )
    assert ended.stderr.count(failed(small)) == ended.stderr.count(failed(small, "2 records")) == 1, ended.stderr


def test_a_callback_that_waits_is_refused_and_the_producer_stays_open(client, small):
    errors = []

    def wait(_):
        for call in (producer.flush, producer.close, producer.send(small, b"second").result):
            with pytest.raises(logeion.CallbackWaitError) as raised:
                call()
            errors.append(raised.value)

    with client.producer() as producer:
        producer.send(small, b"first").add_callback(wait)
        until(lambda: len(errors) == 3, 60, "the callback")
        assert not isinstance(errors[0], logeion.ClosedError)
        assert producer.send(small, b"third").result(60).offset >= 0


def test_concurrent_futures_says_that_it_cannot_wait_for_a_send(client, small):
    with client.producer() as producer, pytest.raises(TypeError, match=r"call producer\.flush"):
        concurrent.futures.wait([producer.send(small, b"first")])


@pytest.mark.parametrize("name", log_relay.LOGGERS)
def test_a_handler_may_wait_for_its_send_while_the_clients_thread_logs(client, small, name):
    logger, sent = logging.getLogger(name), []

    class Publish(logging.Handler):
        def emit(self, record):
            if record.msg == "of the program":
                background.get_background_loop().loop.call_soon_threadsafe(logger.warning, "of the client")
            producer.send(small, record.msg.encode()).result(60)
            sent.append(record.msg)

    with client.producer() as producer:
        logger.addHandler(handler := Publish())
        try:
            logger.warning("of the program")
            until(lambda: len(sent) == 2, 60, "both lines")
        finally:
            logger.removeHandler(handler)
    assert sent == ["of the program", "of the client"]


def test_a_stuck_handler_costs_bounded_memory_and_a_broken_one_loses_no_line(caplog, capsys, monkeypatch):
    monkeypatch.setattr(log_relay, "WAITING_MAX", 3)
    relay, logger = log_relay.LogRelay(), logging.getLogger("logeion.client.stuck")
    entered, free = threading.Event(), threading.Event()

    class Stuck(logging.Handler):
        def emit(self, record):
            if record.msg == "0":
                entered.set()
                free.wait(60)
                raise OSError("broken")

    monkeypatch.setattr(logger, "handlers", [Stuck()])
    for number in range(10):
        relay.put(logging.LogRecord(logger.name, logging.WARNING, "", 0, str(number), (), None))
        assert entered.wait(60)
    free.set()
    until(lambda: lines(caplog), 60, "the count")
    assert caplog.messages[:3] == ["1", "2", "3"] and caplog.messages[3].startswith("6 log records")
    assert capsys.readouterr().err.endswith("OSError: broken\n0\n")
