"""A consumer that the program has dropped without ``close`` does not block the next one."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import pickle
import subprocess
import sys
import weakref
from collections.abc import Iterator
from typing import Any
from unittest.mock import Mock

import pytest

import logeion
from logeion import aio
from logeion.client.consumer import forgotten
from logeion.compat.kafka import KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

SETTINGS: dict[str, Any] = {"auto_offset_reset": "earliest", "max_poll_interval_ms": 3_600_000}


@pytest.fixture
def client(bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[logeion.Client]:
    """The topic has three records. No cycle is collected, unless a test turns that on."""
    monkeypatch.setattr(forgotten, "WARN_S", 0.3)
    monkeypatch.setattr(forgotten, "LOOK_S", 0.1)
    with logeion.connect(bootstrap) as connected:
        with connected.producer() as producer:
            for value in (b"0", b"one", b"2"):
                producer.send(topic, value, partition=0)
        gc.disable()
        yield connected
        gc.enable()


def fail_at_second(records: Any) -> None:
    with contextlib.suppress(ValueError):
        for record in records:
            int(record.value)


def read_next_offset(client: logeion.Client, topic: str, **settings: Any) -> int:
    with client.consume(topic, group=topic, **SETTINGS, **settings) as records:
        record = records.poll(60)
        assert record
        return record.offset


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("static", [{}, {"group_instance_id": "only"}])
def test_a_retry_begins_at_the_unfinished_record(
    client: logeion.Client, topic: str, protocol: Any, static: Any
) -> None:
    fail_at_second(client.consume(topic, group=topic, group_protocol=protocol, **static, **SETTINGS))
    assert read_next_offset(client, topic, group_protocol=protocol, **static) == 1


def test_a_dropped_kafka_consumer_leaves(client: logeion.Client, bootstrap: str, topic: str) -> None:
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, group_id=topic, **SETTINGS)
    consumer.subscribe(pattern=topic)
    fail_at_second(consumer)
    del consumer
    assert read_next_offset(client, topic) == 1


def test_a_dropped_asyncio_consumer_leaves(client: logeion.Client, bootstrap: str, topic: str) -> None:
    async def read_twice() -> list[int]:
        seen = []
        async with asyncio.timeout(60), aio.connect(bootstrap) as own:
            for last in (1, 2):
                async for record in own.consume(topic, group=topic, **SETTINGS):
                    seen.append(record.offset)
                    if record.offset == last:
                        break
        return seen

    assert asyncio.run(read_twice()) == [0, 1, 1, 2]
    assert read_next_offset(client, topic) == 2


def test_the_traceback_of_a_loop_does_not_keep_its_consumer(client: logeion.Client, topic: str) -> None:
    with pytest.raises(logeion.DecodeError) as kept:
        list(client.consume(logeion.Topic(topic, value=int), group=topic, **SETTINGS))
    assert read_next_offset(client, topic) == 1 and kept.tb


def test_a_consumer_in_a_cycle_is_collected_for_the_one_that_waits(client: logeion.Client, topic: str) -> None:
    cycle: list[object] = [client.consume(topic, group=topic, **SETTINGS)]
    cycle.append(cycle)
    fail_at_second(cycle[0])
    gc.collect()  # the oldest generation is seldom collected
    gc.enable()
    del cycle
    assert read_next_offset(client, topic) == 1


def test_the_stand_in_keeps_the_attributes_of_a_collected_cycle() -> None:
    class Owner(forgotten.Collectable):
        def __init__(self) -> None:
            self.offsets = [1]

    cycle: list[Any] = [Owner()]
    cycle.append(cycle)
    loop = Mock()
    finalizer = forgotten.Finalizer(cycle[0], Mock(), loop)
    finalizer.watch_consumer(cycle[0])
    stand_in = finalizer.stand_in
    cycle[0].later = [2]
    del cycle
    gc.collect()
    assert loop.call_soon_threadsafe.called and vars(stand_in) == {"offsets": [1], "later": [2]}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_referenced_consumer_stays_and_the_next_one_warns(
    client: logeion.Client, topic: str, protocol: Any, caplog: pytest.LogCaptureFixture
) -> None:
    first, second = (client.consume(topic, group=topic, group_protocol=protocol, **SETTINGS) for _ in range(2))
    fail_at_second(first)
    until(lambda: not second.poll(0.1) and f"group {topic!r} waits for partitions" in caplog.text, 60)
    assert first.assignment


def test_a_batch_and_a_transaction_keep_their_consumer(client: logeion.Client, topic: str) -> None:
    consumer = client.consume(topic, group=topic, enable_auto_commit=False, **SETTINGS)
    with client.producer(transactional_id=topic) as producer:
        assert consumer.poll(60)
        producer.begin_transaction(consumer)
        del consumer
        producer.commit_transaction()
    next(client.consume(topic, group=topic, **SETTINGS).batches(max_records=1)).commit()
    assert read_next_offset(client, topic) == 2


def committed(client: logeion.Client, topic: str) -> int:
    return sum(client.admin.group_offsets(topic).values())


@pytest.mark.parametrize("is_kafka", [False, True])
def test_an_owner_in_a_cycle_commits_before_its_consumer_is_closed(
    client: logeion.Client, bootstrap: str, topic: str, is_kafka: bool
) -> None:
    class Owner:
        def __init__(self, consumer: Any) -> None:
            self.consumer, self.cycle = consumer, self
            next(iter(consumer))

        def __del__(self) -> None:
            client.admin.topics()  # a close that was scheduled before has begun by now
            self.consumer.commit()

    settings = SETTINGS | {"enable_auto_commit": False}
    if is_kafka:
        Owner(KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=topic, **settings))
    else:
        Owner(client.consume(topic, group=topic, **settings))
    gc.collect()
    assert committed(client, topic) == 1
    until(lambda: not client.admin.group(topic).members, 60)


def test_a_collected_async_generator_commits_in_its_cleanup(client: logeion.Client, bootstrap: str, topic: str) -> None:
    """asyncio runs that cleanup in a task, after the collection has ended."""

    async def read(own: Any, cycle: list[object], ended: asyncio.Event) -> Any:
        async with own.consume(topic, group=topic, enable_auto_commit=False, **SETTINGS) as records:
            try:
                yield await anext(aiter(records))
            finally:
                try:
                    await own.admin.topics()
                    await records.commit()
                finally:
                    ended.set()

    async def main() -> None:
        async with asyncio.timeout(60), aio.connect(bootstrap) as own:
            cycle: list[Any] = []
            cycle.append(read(own, cycle, ended := asyncio.Event()))
            await anext(cycle[0])
            await own.admin.topics()  # meanwhile asyncio closes the consumer's own iterator, which refers to it
            del cycle
            gc.collect()
            await ended.wait()

    asyncio.run(main())
    assert committed(client, topic) == 1


def test_an_unstarted_consumer_is_freed_although_its_callback_refers_to_it(client: logeion.Client, topic: str) -> None:
    def make() -> weakref.ref[Any]:
        consumer: Any = client.consume(topic, group=topic, on_revoked=lambda partitions: consumer.commit())
        return weakref.ref(consumer)

    made = make()
    until(lambda: gc.collect() >= 0 and made() is None, 20)


def test_group_metadata_keeps_its_consumer_in_the_group(client: logeion.Client, bootstrap: str, topic: str) -> None:
    consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=topic, enable_auto_commit=False, **SETTINGS)
    next(consumer)
    metadata, dropped = consumer.group_metadata(), weakref.ref(consumer)
    del consumer
    assert dropped() and repr(pickle.loads(pickle.dumps(metadata))) == repr(metadata)
    with contextlib.closing(KafkaProducer(bootstrap_servers=bootstrap, transactional_id=topic)) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send_offsets_to_transaction({TopicPartition(topic, 0): OffsetAndMetadata(2, "", -1)}, metadata)
        producer.commit_transaction()
    del metadata
    assert read_next_offset(client, topic) == 2


AT_EXIT = """
import atexit, sys, threading, logeion
client, topic = logeion.connect(sys.argv[1]), sys.argv[2]
held = [client.consume(topic, group=topic, until="end", on_revoked=lambda partitions: print("revoked"))]
list(held[0])
atexit.register(threading.Event().wait, 0.5)
atexit.register(held.clear)
"""


def test_a_consumer_that_is_dropped_at_the_exit_commits_and_calls_back(
    client: logeion.Client, bootstrap: str, topic: str
) -> None:
    done = subprocess.run([sys.executable, "-c", AT_EXIT, bootstrap, topic], capture_output=True, text=True, timeout=99)
    assert (done.stdout, done.stderr) == ("revoked\n", "")
    assert sum(client.admin.group_offsets(topic).values()) == 3 and not client.admin.group(topic).members
