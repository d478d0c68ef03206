"""A loop that waits for records ends when somebody else closes its consumer: by every way to read, on a real broker."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

import logeion
from logeion.client.aio import subscriber
from logeion.client.errors import ClosedError
from logeion.compat.kafka import ConsumerRebalanceListener, KafkaConsumer, TopicPartition
from logeion.compat.kafka.errors import IllegalStateError
from tests.harness.interrupts import raises_keyboard_interrupt

pytestmark = pytest.mark.second_tier

COUNT = 10
CLASSIC = {"heartbeat_interval_ms": 100, "session_timeout_ms": 6000}
Reader = Callable[[Any, list[bytes]], None]


@pytest.fixture
def topic(bootstrap: str) -> str:
    name = f"c-{uuid.uuid4().hex[:12]}"
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        client.admin.create_topic(name, partitions=1)
        for number in range(COUNT):
            producer.send(name, b"%d" % number)
    return name


def iterate(consumer: Any, seen: list[bytes]) -> None:
    seen += (record.value for record in consumer)


def in_batches(consumer: Any, seen: list[bytes]) -> None:
    for batch in consumer.batches(max_wait=0.01):
        seen += (record.value for record in batch)


def poll(consumer: Any, seen: list[bytes]) -> None:
    while (record := consumer.poll(30)) is not None:
        seen.append(record.value)


def compat_poll(consumer: Any, seen: list[bytes]) -> None:
    while rows := consumer.poll(timeout_ms=30_000):
        seen += (record.value for records in rows.values() for record in records)


def native(bootstrap: str, topic: str, **settings: Any) -> Any:
    return logeion.Consumer(topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest", **settings)


def compat(bootstrap: str, topic: str, **settings: Any) -> Any:
    return KafkaConsumer(topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest", **settings)


def compat_assigned(bootstrap: str, topic: str, **settings: Any) -> Any:
    settings = {name: value for name, value in settings.items() if name == "group_id"}
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, auto_offset_reset="earliest", **settings)
    consumer.assign([TopicPartition(topic, 0)])
    return consumer


FACES = {
    "iteration": (native, iterate),
    "batches": (native, in_batches),
    "poll": (native, poll),
    "compat iteration": (compat, iterate),
    "compat poll": (compat, compat_poll),
    "compat assigned": (compat_assigned, iterate),
}


def waits(consumer: Any, seen: list[bytes]) -> bool:
    """Whether all was read and the loop is back for more."""
    return len(seen) >= COUNT and bool(consumer._core.closing._waits)


def when(condition: Callable[[], bool], act: Callable[[], object]) -> threading.Thread:
    def watch() -> None:
        until = time.monotonic() + 20
        while not condition() and time.monotonic() < until:
            time.sleep(0.005)
        act()

    thread = threading.Thread(target=watch)
    thread.start()
    return thread


def judge(bootstrap: str, topic: str, consumer: Any, seen: list[bytes], group: str | None) -> None:
    assert seen == [b"%d" % number for number in range(COUNT)]
    consumer.close()  # for the second time
    if group is not None:
        with logeion.connect(bootstrap) as client:
            assert sum(client.admin.group_offsets(group).values()) == COUNT
            assert not client.admin.group(group).members


@pytest.mark.sparse("release")
@pytest.mark.parametrize(
    "settings", [None, CLASSIC, {"group_protocol": "consumer"}], ids=["alone", "classic", "kip848"]
)
@pytest.mark.parametrize("face", FACES)
@pytest.mark.parametrize("by", ["thread", "signal"])
def test_a_close_from_elsewhere_ends_a_loop_that_waits(
    bootstrap: str, topic: str, face: str, settings: dict[str, Any] | None, by: str, caplog: pytest.LogCaptureFixture
) -> None:
    make, read = FACES[face]
    group = None if settings is None else f"{topic}-group"
    consumer = make(bootstrap, topic, **(settings or {}), **({"group_id": group} if group else {}))
    seen: list[bytes] = []
    closed = threading.Event()

    def close(*_: object) -> None:
        consumer.close()
        closed.set()

    before = signal.signal(signal.SIGUSR1, close)
    try:
        act = close if by == "thread" else lambda: os.kill(os.getpid(), signal.SIGUSR1)
        other = when(lambda: waits(consumer, seen), act)
        read(consumer, seen)
        other.join()
        judge(bootstrap, topic, consumer, seen, group)
        assert closed.is_set() and "not closed yet" not in caplog.text
    finally:
        signal.signal(signal.SIGUSR1, before)
        consumer.close()


@pytest.mark.parametrize("face", ["iteration", "batches", "compat iteration"])
def test_ctrl_c_during_a_wait_leaves_the_group_with_what_was_read(bootstrap: str, topic: str, face: str) -> None:
    make, read = FACES[face]
    consumer = make(bootstrap, topic, group_id=f"{topic}-group", **CLASSIC)
    seen: list[bytes] = []
    other = when(lambda: waits(consumer, seen), lambda: os.kill(os.getpid(), signal.SIGINT))
    with raises_keyboard_interrupt():
        read(consumer, seen)
    other.join()
    consumer.close()
    judge(bootstrap, topic, consumer, seen, f"{topic}-group")


def test_asyncio_loops_end_too(bootstrap: str, topic: str) -> None:
    async def iterated(consumer: subscriber.Subscriber[Any, Any], seen: list[bytes]) -> None:
        async for record in consumer:
            seen.append(record.value)

    async def batched(consumer: subscriber.Subscriber[Any, Any], seen: list[bytes]) -> None:
        async for batch in consumer.batches(max_wait=0.01):
            seen += (record.value for record in batch)

    async def work() -> None:
        async with logeion.aio.connect(bootstrap) as client:
            for read in (iterated, batched):
                for group in (None, f"{topic}-{read.__name__}"):
                    seen: list[bytes] = []
                    consumer = client.consume(topic, group=group, auto_offset_reset="earliest")
                    reading = asyncio.create_task(read(consumer, seen))
                    while len(seen) < COUNT or not consumer.closing._waits:
                        await asyncio.sleep(0.005)
                    await asyncio.gather(consumer.close(), consumer.close())
                    await reading
                    await consumer.close()
                    assert len(seen) == COUNT
                    if group is not None:
                        assert sum((await client.admin.group_offsets(group)).values()) == COUNT
                        assert not (await client.admin.group(group)).members
            plain = client.consumer()
            await plain.assign(topic, logeion.Start("start"))
            found = []

            async def low_level() -> None:
                async for _, record in plain:
                    found.append(record.value)

            reading = asyncio.create_task(low_level())
            while len(found) < COUNT:
                await asyncio.sleep(0.005)
            await plain.close()
            await reading
            with pytest.raises(ClosedError):
                await plain.getmany()

    asyncio.run(asyncio.wait_for(work(), 30))


def test_a_loop_that_begins_after_the_close_ends_at_once_and_a_call_says_so(bootstrap: str, topic: str) -> None:
    with native(bootstrap, topic) as consumer:
        assert consumer.poll(10).value == b"0"
    assert list(consumer) == [] and list(consumer.batches()) == []
    with pytest.raises(ClosedError):
        consumer.poll(1)
    unused = native(bootstrap, topic)
    unused.close()
    with pytest.raises(ClosedError):
        list(unused)
    theirs = compat(bootstrap, topic)
    theirs.close()
    assert list(theirs) == []
    with pytest.raises(IllegalStateError):
        theirs.poll(1)


def test_a_close_between_two_records_ends_the_loop_before_the_next(bootstrap: str, topic: str) -> None:
    for face in ("iteration", "compat iteration"):
        consumer = FACES[face][0](bootstrap, topic)
        seen = []
        for record in consumer:
            seen.append(record.value)
            if len(seen) == 3:
                consumer.close()
        assert seen == [b"0", b"1", b"2"]


@pytest.mark.parametrize("shared", [True, False])
def test_a_commit_after_the_close_says_that_it_is_too_late(bootstrap: str, topic: str, shared: bool) -> None:
    with logeion.connect(bootstrap) as client:
        make = client.consume if shared else partial(logeion.Consumer, bootstrap_servers=bootstrap)
        for record in (consumer := make(topic, group_id=topic, auto_offset_reset="earliest")):
            if record.offset == 2:
                consumer.close()
                with pytest.raises(ClosedError, match="the consumer was closed"):
                    consumer.commit()
        assert client.admin.group_offsets(topic) == {TopicPartition(topic, 0): 2}


def test_a_listener_of_kafka_pythons_names_commits_while_its_consumer_is_closed(bootstrap: str, topic: str) -> None:
    class Listener(ConsumerRebalanceListener):
        def on_partitions_assigned(self, assigned: object) -> None: ...

        def on_partitions_revoked(self, revoked: object) -> None:
            consumer.commit()

    settings: dict[str, Any] = {"group_id": topic, "enable_auto_commit": False, "auto_offset_reset": "earliest"}
    consumer = KafkaConsumer(bootstrap_servers=bootstrap, **settings)
    consumer.subscribe([topic], listener=Listener())
    assert [next(consumer).offset for _ in range(3)] == [0, 1, 2]
    consumer.close()
    with logeion.connect(bootstrap) as client:
        assert client.admin.group_offsets(topic) == {TopicPartition(topic, 0): 3}
    with pytest.raises(IllegalStateError, match="is closed"):
        consumer.commit()


READERS = """
import sys, threading, time, logeion
from logeion.client.blocking import background, consumer as blocking_consumer
background.EXIT_S = blocking_consumer.CLOSE_S = 3600.0  # the program must end without these limits
seen = []
def read(number):
    settings = {"group_id": f"{sys.argv[2]}-{number}"} if number else {}
    consumer = logeion.Consumer(sys.argv[2], bootstrap_servers=sys.argv[1], auto_offset_reset="earliest",
                                auto_commit_interval_ms=50, **settings)
    seen.extend(record for record in consumer)
for number in range(4):
    threading.Thread(target=read, args=[number], daemon=True).start()
with logeion.connect(sys.argv[1]) as client:
    for number in range(1, 4):
        while not client.admin.group_offsets(f"{sys.argv[2]}-{number}"):
            time.sleep(0.01)
"""


def test_threads_that_still_read_do_not_hold_up_the_end_of_the_program(bootstrap: str, topic: str) -> None:
    done = subprocess.run([sys.executable, "-c", READERS, bootstrap, topic], capture_output=True, text=True, timeout=40)
    assert done.returncode == 0, done.stderr
    with logeion.connect(bootstrap) as client:
        assert not any(client.admin.group(f"{topic}-{number}").members for number in range(1, 4))
