"""How sending ends: callbacks that exit, use after close, and programs that leave while a broker does not answer."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
import time
from typing import Any

import pytest

import logeion
from logeion import aio
from logeion.client.errors import ClosedError
from logeion.errors import LogeionError
from logeion.testing import Broker, Faults, TopicFactory
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, ValueError])
def test_what_a_callback_or_partitioner_raises_stops_nobody_else(
    logeion_broker: Broker, logeion_topic: TopicFactory, caplog: pytest.LogCaptureFixture, kind: type[BaseException]
) -> None:
    topic = logeion_topic(2)

    def leave(*_: Any) -> Any:
        raise kind("the program's")

    with logeion.connect(logeion_broker.bootstrap) as client:
        with client.producer(linger_ms=0) as producer:
            producer.send(topic, b"0", partition=0).add_callback(leave).result(10)
            assert producer.send(topic, b"1", partition=0).result(10).offset == 1
        assert "the program's" in caplog.text
        with client.producer(partitioner=leave) as producer:
            assert isinstance(producer.send(topic, b"2", b"key").exception(10), kind)
            assert producer.send(topic, b"2", partition=0).result(10).offset == 2


@pytest.mark.parametrize("kind", [SystemExit, ValueError])
def test_what_a_rebalance_callback_raises_comes_out_of_the_loop_with_its_cause(
    logeion_broker: Broker, logeion_topic: TopicFactory, kind: type[BaseException]
) -> None:
    topic = logeion_topic(1)

    def leave(_: Any) -> None:
        raise kind("the program's")

    with logeion.connect(logeion_broker.bootstrap) as client, client.producer() as producer:
        with client.consume(topic, group=f"{topic}-g", on_assigned=leave) as records:
            with pytest.raises(LogeionError, match="the group membership stopped") as stopped:
                records.poll(10)
            assert isinstance(stopped.value.__cause__, kind)
        assert producer.send(topic, b"").result(10).offset == 0


def test_a_closed_producer_refuses_at_once_and_creates_no_topic(
    logeion_broker: Broker, logeion_topic: TopicFactory
) -> None:
    known = logeion_topic(1)

    async def main() -> None:
        async with aio.connect(logeion_broker.bootstrap) as client:
            producer = client.producer()
            await producer.send(known, b"")
            await producer.close()
            for call in (
                producer.send(known, b""),
                producer.send(f"{known}-new", b""),
                producer.prepare(f"{known}-new"),
            ):
                with pytest.raises(ClosedError):
                    await call

    asyncio.run(main())
    with logeion.connect(logeion_broker.bootstrap) as client:
        producer = client.producer()
        producer.send(known, b"")
        producer.close()
        for topic in (known, f"{known}-new"):
            with pytest.raises(ClosedError):
                producer.send(topic, b"")
        assert f"{known}-new" not in [topic.name for topic in client.admin.topics()]


def test_whatever_other_threads_sent_before_a_close_is_flushed(
    logeion_broker: Broker, logeion_topic: TopicFactory, caplog: pytest.LogCaptureFixture
) -> None:
    topic = logeion_topic(1)
    taken: list[Any] = []

    def write() -> None:
        with pytest.raises(ClosedError):
            while True:
                taken.append(producer.send(topic, b""))

    with logeion.connect(logeion_broker.bootstrap) as client:
        for _ in range(5):
            producer = client.producer(linger_ms=50, buffer_memory=100_000)
            before = len(taken)
            threads = [threading.Thread(target=write) for _ in range(4)]
            for thread in threads:
                thread.start()
            while len(taken) < before + 1000:
                time.sleep(0.001)
            producer.close()
            for thread in threads:
                thread.join()
    assert [future for future in taken if not future.done() or future.exception()] == []
    assert caplog.text == ""


def test_a_client_of_an_event_loop_that_ended_says_so_at_once(
    logeion_broker: Broker, logeion_topic: TopicFactory
) -> None:
    topic = logeion_topic(1)
    client = aio.connect(logeion_broker.bootstrap)
    made: list[aio.Producer] = []

    async def first() -> None:
        await client.__aenter__()
        made.append(client.producer())
        await made[0].send(topic, b"")

    async def second() -> None:
        consumer = client.consume(topic)
        for call in (made[0].send(topic, b""), client.admin.topics(), anext(aiter(consumer))):
            with pytest.raises(ClosedError, match=r"has ended.*create a new client in each event loop"):
                await asyncio.wait_for(call, 5)
        await made[0].close()
        await client.__aexit__(None, None, None)

    asyncio.run(first())
    asyncio.run(second())


def test_a_flush_that_takes_too_long_says_how_much_is_left(
    logeion_broker: Broker, logeion_topic: TopicFactory, faults: Faults
) -> None:
    topic = logeion_topic(1)
    with logeion.connect(logeion_broker.bootstrap) as client, client.producer() as producer:
        slow = faults.delay("Produce", 30)
        producer.send(topic, b"0")
        producer.send(topic, b"1")
        with pytest.raises(TimeoutError, match=r"not flushed within 0\.2 s: 2 records are not acknowledged"):
            producer.flush(0.2)
        until(lambda: slow.hits, 20, "the request at the proxy")
        faults.clear()


LEAVING = """
import logging, os, signal, sys, threading
import logeion, logeion.client.blocking.background as background
logging.basicConfig()
background.EXIT_S = float(sys.argv[3])
client = logeion.connect(sys.argv[1])
"""
ENDS = {
    "exit in a with": (
        "0.5",
        "with client.producer() as producer:\n    producer.send(sys.argv[2], b'')\n    sys.exit(3)",
    ),
    "exit in a client's with": (
        "0.5",
        "with client:\n    client.producer().send(sys.argv[2], b'')\n    sys.exit(3)",
    ),
    "exit without close": ("0.5", "producer = client.producer()\nproducer.send(sys.argv[2], b'')\nsys.exit(3)"),
    "Ctrl-C at the exit": (
        "3600",
        "producer = client.producer()\nproducer.send(sys.argv[2], b'')\n"
        "timer = threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT))\ntimer.daemon = True\ntimer.start()\n"
        "sys.exit(3)",
    ),
}


SLOW_CONSUMER = """
import time
producer = client.producer()
def send_late(partitions):
    time.sleep(background.EXIT_S)
    producer.send(sys.argv[2], b"late")
producer.send(sys.argv[2], b"first").result(60)
records = client.consume(sys.argv[2], group=sys.argv[2], auto_offset_reset="earliest", on_revoked=send_late)
next(iter(records))
"""


def test_a_client_that_closes_slowly_at_the_exit_takes_no_time_from_a_producer(
    logeion_broker: Broker, logeion_topic: TopicFactory, faults: Faults
) -> None:
    faults.delay("Produce", 1.5)
    command = [sys.executable, "-c", LEAVING + SLOW_CONSUMER, logeion_broker.bootstrap, topic := logeion_topic(1), "6"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert (done.returncode, done.stderr) == (0, "")
    with logeion.connect(logeion_broker.bootstrap) as client:
        assert [record.value for record in client.consume(topic, until="end")] == [b"first", b"late"]


@pytest.mark.parametrize("how", ENDS)
def test_a_program_that_exits_does_not_wait_long_for_a_broker_and_says_what_is_lost(
    logeion_broker: Broker, logeion_topic: TopicFactory, faults: Faults, how: str
) -> None:
    topic = logeion_topic(1)
    faults.delay("Produce", 60)
    limit_s, end = ENDS[how]
    command = [sys.executable, "-c", LEAVING + end, logeion_broker.bootstrap, topic, limit_s]
    done = subprocess.run(command, capture_output=True, text=True, timeout=40)
    assert done.returncode == 3
    assert done.stderr == (
        "WARNING:logeion.client:a producer was closed with 1 unacknowledged records, which may be lost "
        f"(topics: {topic!r})\n"
    )
