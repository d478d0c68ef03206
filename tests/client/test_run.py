"""``run`` in tasks and in threads, against a real broker. test_run_rules.py has the finer rules."""

from __future__ import annotations

import asyncio
import contextvars
import signal
import threading
import time
import uuid
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

import logeion
import logeion.aio
from logeion import DeadlineError
from logeion.errors import ConfigError
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
COUNT, KEYS, WAIT_S = 200, 20, 30
PROTOCOLS = {
    "eager": {"heartbeat_interval_ms": 100},
    "cooperative": {"heartbeat_interval_ms": 100, "partition_assignment_strategy": ["cooperative-sticky"]},
    "consumer": {"group_protocol": "consumer"},
}


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture
def orders(client):
    """A filled topic. Its name is also that of its group."""
    topic = logeion.Topic(f"run-{uuid.uuid4().hex[:12]}", key=int, value=int)
    client.admin.create_topic(topic.name, partitions=2)
    send(client, topic, range(COUNT))
    return topic


def send(client, topic, numbers):
    with client.producer(raise_on_failure=True) as producer:
        for number in numbers:
            producer.send(topic, number, key=number % KEYS, partition=number % 2)


def committed(client, topic):
    return sum(client.admin.group_offsets(topic.name).values())


def handler_threads():
    return [thread for thread in threading.enumerate() if thread.name.startswith("logeion-handler")]


class Notes:
    """The start and the end of each handler, by key."""

    def __init__(self):
        self.by_key = defaultdict(list)

    def add(self, record):
        self.by_key[record.key].append(record.value)

    def check(self, count):
        """Each record has run once, and has ended before the next one of its key began."""
        assert self.by_key == {key: sorted([*range(key, count, KEYS)] * 2) for key in range(KEYS)}

    def __len__(self):
        return sum(map(len, list(self.by_key.values()))) // 2


class Member:
    """Runs ``run`` in the calling thread, with handlers in tasks or in threads."""

    def __init__(self, bootstrap, kind, topic, notes, **settings):
        self.bootstrap, self.kind, self.topic, self.notes, self.settings = bootstrap, kind, topic, notes, settings
        self.records, self.count = None, 0

    def run(self):
        if self.kind == "tasks":
            return asyncio.run(self.run_tasks())
        with logeion.connect(self.bootstrap) as client, client.consume(self.topic, **self.settings) as self.records:
            self.records.run(self.handle, concurrency=8)

    async def run_tasks(self):
        async with logeion.aio.connect(self.bootstrap) as client:
            async with client.consume(self.topic, **self.settings) as self.records:
                await self.records.run(self.handle_async, concurrency=8)

    def handle(self, record):
        for _ in range(2):
            self.notes.add(record)
            time.sleep(0.02 if record.key == 0 else 0.001)
        self.count += 1

    async def handle_async(self, record):
        for _ in range(2):
            self.notes.add(record)
            await asyncio.sleep(0.02 if record.key == 0 else 0.001)
        self.count += 1


@pytest.mark.parametrize("kind", ["tasks", "threads"])
def test_run_without_a_group_ends_after_the_last_handler(bootstrap, orders, kind):
    Member(bootstrap, kind, orders, notes := Notes(), until="end").run()
    notes.check(COUNT)
    assert not handler_threads()


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("kind", ["tasks", "threads"])
def test_members_that_join_and_stop_during_run_repeat_nothing_and_keep_each_keys_order(
    bootstrap, client, orders, kind, protocol
):
    notes, settings = Notes(), {"group": orders.name, "auto_offset_reset": "earliest"} | PROTOCOLS[protocol]
    first, second = (Member(bootstrap, kind, orders, notes, **settings) for _ in range(2))
    sent = COUNT

    def send_until(condition):
        def step():
            nonlocal sent
            # The slow key must not collect more work than a rebalance waits for, however late that comes.
            if len(notes.by_key[0]) // 2 > (sent - COUNT) // KEYS:
                send(client, orders, range(sent, sent := sent + COUNT))
            return condition()

        until(step, WAIT_S)

    with ThreadPoolExecutor() as pool:
        try:
            runs = [pool.submit(first.run)]
            until(lambda: first.count, WAIT_S)
            runs.append(pool.submit(second.run))
            send_until(lambda: second.count)
            first.records.stop()
            until(lambda: len(notes) >= sent, WAIT_S)
        finally:
            for member in (first, second):
                if member.records is not None:
                    member.records.stop()
        assert [run.result() for run in runs] == [None, None]
    notes.check(sent)
    assert committed(client, orders) == sent


@pytest.fixture
def records(client, orders):
    with client.consume(orders, group=orders.name, auto_offset_reset="earliest") as consumer:
        yield consumer


@pytest.mark.parametrize("way", ["stop", "close", "interrupt"])
def test_a_signal_ends_run_only_after_its_threads_and_their_records_are_committed(client, orders, records, way):
    signalled, begun, ended = threading.Event(), [], []

    def on_signal(*_):
        signalled.set()
        if way == "interrupt":
            raise KeyboardInterrupt
        getattr(records, way)()

    def handle(record):
        begun.append(record.value)
        if begun[0] == record.value:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        assert signalled.wait(WAIT_S)
        for _ in range(3):  # time in which ``run`` must not end
            time.sleep(0.1)
        ended.append(record.value)

    before = signal.signal(signal.SIGUSR1, on_signal)
    try:
        records.run(handle, concurrency=4)
    except KeyboardInterrupt:
        assert way == "interrupt"
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert sorted(ended) == sorted(begun) and len(ended) < COUNT and not handler_threads()
    records.close()
    assert committed(client, orders) == len(ended)


@pytest.mark.parametrize("error", [KeyError("x"), SystemExit(3), StopIteration()], ids=repr)
def test_the_error_of_a_thread_ends_run_and_its_record_is_not_committed(client, orders, error):
    def handle(record):
        if record.value == 50:
            raise error
        done.append(record.value)

    done = []
    with client.consume(orders, group=orders.name, safe=False) as records, pytest.raises(type(error)) as raised:
        records.run(handle, concurrency=8)
    assert raised.value is error and client.admin.group_offsets(orders.name)[orders.name, 0] <= 25
    with client.consume(orders, group=orders.name, until="end") as records:
        assert sorted([*done, *(record.value for record in records)]) == list(range(COUNT))


def test_run_raises_without_a_thread_that_hangs_past_max_poll_interval(client, orders):
    free = threading.Event()
    with client.consume(orders, group=orders.name, until="end", max_poll_interval_ms=1000) as records:
        try:
            with pytest.raises(DeadlineError, match=r"\[0\] offset 25 runs past max_poll_interval_ms"):
                records.run(lambda record: record.value == 50 and free.wait(WAIT_S), concurrency=8)
            with pytest.raises(ConfigError, match="offset 25 still runs"):
                records.run(id, concurrency=8)
        finally:
            free.set()
        until(lambda: not handler_threads(), WAIT_S)
        assert client.admin.group_offsets(orders.name)[orders.name, 0] == 25


def test_threads_run_at_once_have_their_own_context_and_may_call_the_consumer(client, orders, records):
    variable, together, seen = contextvars.ContextVar("variable"), threading.Barrier(8), []

    def handle(record):
        seen.append(variable.get())
        variable.set("handler")
        if record.offset == 0:
            records.commit()
            with pytest.raises(ConfigError, match="during run"):
                records.poll()
        if record.value < 16 and record.partition == 0:
            together.wait(WAIT_S)
        if len(seen) == COUNT:
            records.close()

    variable.set("caller")
    records.run(handle, concurrency=16)
    assert seen == ["caller"] * COUNT and committed(client, orders) < COUNT


def test_the_blocking_run_refuses_a_handler_that_it_would_not_await(client, orders, records):
    with pytest.raises(ConfigError, match=r"needs the consumer of logeion\.aio"):
        records.run(asyncio.sleep, concurrency=8)
    with pytest.raises(ConfigError, match="without running it"):
        records.run(lambda record: (record for _ in range(1)), concurrency=1)
    assert committed(client, orders) == 0
