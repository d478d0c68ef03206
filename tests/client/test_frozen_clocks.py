"""Programs whose tests freeze the clock: every face of the client works on, and stamps records with the frozen time."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from itertools import islice
from typing import Any

import pytest

import logeion
from logeion import aio
from logeion.client import clock
from logeion.compat.kafka import KafkaConsumer, KafkaProducer
from logeion.testing import Broker, TopicFactory

freezegun = pytest.importorskip("freezegun", reason="python -m pip install freezegun")
time_machine = pytest.importorskip("time_machine", reason="python -m pip install time-machine")

THEN, THEN_MS = "2020-02-02 12:00:00", 1_580_644_800_000
FREEZERS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    "freezegun": lambda: freezegun.freeze_time(THEN),
    "freezegun that ticks": lambda: freezegun.freeze_time(THEN, auto_tick_seconds=5),
    "time-machine": lambda: time_machine.travel(THEN + " +0000", tick=False),
}


@pytest.fixture(params=FREEZERS)
def freeze(request: pytest.FixtureRequest) -> Callable[[], AbstractContextManager[Any]]:
    return FREEZERS[request.param]


Freeze = Callable[[], AbstractContextManager[Any]]


@pytest.mark.second_tier
def test_ordinary_code(logeion_broker: Broker, logeion_topic: TopicFactory, freeze: Freeze) -> None:
    topic = logeion_topic(1)
    with freeze(), logeion.connect(logeion_broker.bootstrap) as client, client.producer() as producer:
        assert abs(producer.send(topic, b"0").result(10).timestamp_ms - THEN_MS) < 3_600_000
        producer.send(topic, b"1")
        producer.flush(10)
        with client.consume(topic, group=f"{topic}-g", auto_offset_reset="earliest") as records:
            assert [record.value for record in islice(records, 2)] == [b"0", b"1"]
            assert records.poll(0.05) is None


def test_a_client_that_was_there_before_and_lives_on(
    logeion_broker: Broker, logeion_topic: TopicFactory, freeze: Freeze
) -> None:
    topic = logeion_topic(1)
    with (
        logeion.connect(logeion_broker.bootstrap) as client,
        client.producer() as producer,
        client.consume(topic, auto_offset_reset="earliest") as records,
    ):
        assert records.poll(0.01) is None
        for number in range(3):
            with freeze():
                assert producer.send(topic, b"frozen").result(10).offset == 2 * number
            assert producer.send(topic, b"free").result(10).offset == 2 * number + 1
        assert [next(iter(records)).value for _ in range(6)] == [b"frozen", b"free"] * 3


@pytest.mark.parametrize("first_is_frozen", [False, True])
def test_a_later_deadline_does_not_postpone_an_earlier_one(freeze: Freeze, first_is_frozen: bool) -> None:
    async def main() -> None:
        called = asyncio.Event()
        timer = None if first_is_frozen else clock.call_by(clock.now() + 0.05, called.set, None)
        with freeze():
            timer = timer or clock.call_by(clock.now() + 0.05, called.set, None)
            clock.call_by(clock.now() + 3600, called.set, timer)
            async with clock.timeout(10):
                await called.wait()

    asyncio.run(main())


@pytest.mark.second_tier
def test_asyncio(logeion_broker: Broker, logeion_topic: TopicFactory, freeze: Freeze) -> None:
    topic = logeion_topic(1)

    async def main() -> None:
        async with aio.connect(logeion_broker.bootstrap) as client, client.producer(linger_ms=20) as producer:
            records = client.consume(topic, group=f"{topic}-g", auto_offset_reset="earliest")
            reading = asyncio.ensure_future(anext(aiter(records)))
            for number in range(3):
                with freeze():
                    assert (await producer.send(topic, b"frozen")).offset == 2 * number
                assert (await producer.send(topic, b"free")).offset == 2 * number + 1
            with freeze():
                assert (await reading).value == b"frozen"
                await records.close()
                with pytest.raises(TimeoutError):
                    async with clock.timeout(0.02):
                        await asyncio.Event().wait()

    asyncio.run(main())


@pytest.mark.second_tier
def test_kafka_pythons_names(logeion_broker: Broker, logeion_topic: TopicFactory, freeze: Freeze) -> None:
    topic = logeion_topic(1)
    with freeze():
        producer = KafkaProducer(bootstrap_servers=logeion_broker.bootstrap)
        assert producer.send(topic, b"0").get(10).offset == 0
        producer.flush(10)
        consumer = KafkaConsumer(
            topic, bootstrap_servers=logeion_broker.bootstrap, auto_offset_reset="earliest", consumer_timeout_ms=500
        )
        # The time to connect counts too, so the first loops may end before any record.
        loops = ([record.value for record in consumer] for _ in range(60))
        assert next(filter(None, loops), []) == [b"0"], "and it ends after half a second"
        assert consumer.poll(timeout_ms=10) == {}
        producer.close()
        consumer.close()


def test_a_timer_is_neither_early_nor_late_when_its_loops_clock_jumps() -> None:
    async def main() -> float:
        began = clock.now()
        waiting = asyncio.create_task(clock.sleep(0.2))
        await asyncio.sleep(0)
        with freezegun.freeze_time(THEN) as frozen:
            frozen.tick(3600)
            await waiting
        assert time.monotonic() < 1e9
        return clock.now() - began

    assert 0.199 <= asyncio.run(main()) < 5
