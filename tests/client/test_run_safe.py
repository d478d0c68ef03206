"""A group's ``run``, against a real broker. test_run_retries.py has the finer rules."""

from __future__ import annotations

import asyncio
import threading
import uuid
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

import logeion
import logeion.aio
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier
KEYS, WAIT_S = 20, 60


@pytest.fixture(scope="module")
def client(bootstrap):
    with logeion.connect(bootstrap) as connected:
        yield connected


@pytest.fixture
def orders(client):
    """Its name is also that of its group."""
    topic = logeion.Topic(f"safe-{uuid.uuid4().hex[:12]}", key=int, value=int)
    client.admin.create_topic(topic.name, partitions=2)
    return topic


def send(client, topic, numbers):
    with client.producer(raise_on_failure=True) as producer:
        for number in numbers:
            producer.send(topic, number, key=number % KEYS, partition=number % 2, headers=[("trace", b"t")])


def read_letters(client, name):
    with client.consume(name, until="end") as letters:
        return list(letters)


class Billing:
    def __init__(self, bad=(), rejected=()):
        self.bad, self.rejected, self.is_down = bad, rejected, False
        self.calls, self.billed, self._lock = Counter(), defaultdict(list), threading.Lock()

    def __call__(self, order):
        with self._lock:
            self.calls[order.value] += 1
            if self.is_down:
                raise ConnectionRefusedError
            if order.value in self.rejected:
                raise logeion.RejectError("no such customer")
            if order.value in self.bad:
                raise ValueError("no price at https://shop:secret@prices.example/7?key=secret")
            self.billed[order.key].append(order.value)

    @property
    def count(self):
        with self._lock:
            return sum(map(len, self.billed.values()))

    def has_billed_in_order(self, numbers):
        return self.billed == {key: [number for number in numbers if number % KEYS == key] for key in range(KEYS)}


def run_in_threads(bootstrap, topic, handler, started, **settings):
    with logeion.connect(bootstrap) as client, client.consume(topic, **settings) as records:
        started.append(records)
        records.run(handler, concurrency=4)


def run_in_tasks(bootstrap, topic, handler, started, **settings):
    async def handle(record):
        await asyncio.sleep(0)
        handler(record)

    async def main():
        async with logeion.aio.connect(bootstrap) as client, client.consume(topic, **settings) as records:
            started.append(records)
            await records.run(handle, concurrency=4)

    asyncio.run(main())


@pytest.mark.parametrize("run", [run_in_threads, run_in_tasks])
def test_bad_rejected_and_undecodable_records_become_letters_and_all_others_are_handled(
    bootstrap, client, orders, run, caplog
):
    send(client, orders, range(100))
    with client.producer(raise_on_failure=True) as producer:
        producer.send(orders.name, b"no number", key=b"0", partition=0)
    send(client, orders, range(100, 200))
    billing, started = Billing(bad={7}, rejected={30}), []
    settings = {"group": orders.name, "retry_delays_ms": [50, 500], "auto_commit_interval_ms": 100}
    with ThreadPoolExecutor() as pool:
        running = pool.submit(run, bootstrap, orders, billing, started, **settings)
        try:
            until(lambda: billing.count and sum(client.admin.group_offsets(orders.name).values()) == 201, WAIT_S)
        finally:
            started[0].stop()
        running.result(WAIT_S)
    assert billing.has_billed_in_order([number for number in range(200) if number not in (7, 30)])
    assert billing.calls[30] == 1 and billing.calls[7] >= 3
    letters = {letter.value: letter for letter in read_letters(client, f"dlq.{orders.name}")}
    assert letters.keys() == {b"7", b"30", b"no number"}
    headers = dict(letters[b"7"].headers)
    assert letters[b"7"].key == b"7" and headers["trace"] == b"t"
    assert (headers["logeion.dead-letter.partition"], headers["logeion.dead-letter.offset"]) == (b"1", b"3")
    assert headers["logeion.dead-letter.error"].endswith(b"no price at https://prices.example/7")
    assert "prices.example" in caplog.text and ":secret" not in caplog.text and "=secret" not in caplog.text
    assert b"no such customer" in dict(letters[b"30"].headers)["logeion.dead-letter.error"]


def test_an_outage_with_a_deploy_in_it_makes_no_letter_and_repeats_no_record(client, orders):
    billing, letters = Billing(), f"{orders.name}-letters"
    settings = {"group": orders.name, "dead_letter_topic": letters, "heartbeat_interval_ms": 100}
    send(client, orders, range(100))
    with ThreadPoolExecutor() as pool, client.consume(orders, retry_delays_ms=[10], **settings) as old:
        running = pool.submit(old.run, billing, concurrency=4)
        until(lambda: billing.count == 100, WAIT_S)
        billing.is_down = True
        send(client, orders, range(100, 200))
        until(lambda: billing.calls[100] > 3, WAIT_S)
        with client.consume(orders, retry_delays_ms=[500], **settings) as new:
            following = pool.submit(new.run, billing, concurrency=4)
            until(lambda: new.assignment, WAIT_S)
            old.stop()
            running.result(WAIT_S)
            old.close()
            until(lambda: len(new.assignment) == 2, WAIT_S)
            billing.is_down = False
            until(lambda: billing.count >= 200, WAIT_S)
            new.stop()
            following.result(WAIT_S)
    assert billing.has_billed_in_order(range(200))
    assert letters not in [topic.name for topic in client.admin.topics()]


def test_a_group_has_no_letters_before_its_first_and_its_name_need_not_suit_a_topic(client, orders):
    group = f"{orders.name} für alle"

    def run_to_end(billing):
        with client.consume(orders, group=group, until="end") as records:
            records.run(billing, concurrency=4)

    send(client, orders, range(5))
    run_to_end(Billing())
    assert client.admin.dead_letters(group) == [] and client.admin.redrive(group).sent == {}
    with pytest.raises(logeion.ConfigError, match="keeps no dead letters"):
        client.admin.dead_letters(orders.name)
    send(client, orders, [5])
    run_to_end(Billing(rejected={5}))
    assert [letter.reason for letter in client.admin.dead_letters(group)] == ["no such customer"]
