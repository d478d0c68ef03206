"""When a producer sends a record that a caller waits for, and how it runs callbacks."""

from __future__ import annotations

import asyncio
import contextvars
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any
from unittest.mock import ANY

import pytest

from logeion.client.blocking import producer as blocking
from logeion.client.errors import BufferFullError, ConnectionLostError
from logeion.client.partitioner import by_murmur2
from logeion.client.producer import producer as core
from tests.client.test_producer import FakeBroker, run, until

HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def long_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "LINGER_MS", HOUR_MS)
    monkeypatch.setattr(blocking, "STAGE_S", HOUR_MS / 1000)


def test_waiting_threads_end_the_default_linger() -> None:
    broker = FakeBroker(4)
    values = [b"%03d" % number for number in range(200)]
    with broker.synchronous() as producer, ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda value: producer.send("t", value, value).result(20), values))
        assert sorted(broker.values()) == values


@pytest.mark.parametrize("limits", [{"batch_size": 700}, {"buffer_memory": 8000}], ids=["batch", "buffer"])
def test_records_that_are_placed_together_get_the_places_of_single_records(limits: dict[str, int]) -> None:
    broker = FakeBroker(3)
    sent = [(b"%d" % n, b"%d" % (n % 7) if n % 3 else None, n % 3 if n % 5 == 0 else None) for n in range(600)]
    with broker.synchronous(linger_ms=0, **limits) as producer:
        futures = [producer.send("t", value, key, partition=partition) for value, key, partition in sent]
        producer.flush()
        assert (producer._core.unacknowledged, producer._core._accumulator.used, producer._staged_bytes) == (0, 0, 0)
    stored = {
        record.value: (partition, number + record.offset)  # the fake's base offset is the batch's number
        for number, (partition, records) in enumerate(broker.batches, 1)
        for record in records
    }
    assert len(broker.values()) == len(sent)
    for future, (value, key, partition) in zip(futures, sent, strict=True):
        assert future.result()[1:3] == stored[value]
        assert stored[value][0] == (partition if partition is not None else by_murmur2(key, 3) if key else ANY)
    for partition in range(3):
        numbers = [int(value) for value, place in stored.items() if place[0] == partition]
        assert numbers == sorted(numbers)
    assert max(sum(24 + len(record.value) for record in records) for _, records in broker.batches) <= min(
        limits.values()
    )


def test_a_linger_that_the_program_has_set_holds_for_a_waiting_caller() -> None:
    broker = FakeBroker()
    with broker.synchronous(linger_ms=HOUR_MS) as producer:
        with pytest.raises(TimeoutError):
            producer.send("t", b"").result(0.05)
        assert not broker.batches


def test_callers_that_begin_to_wait_during_a_request_share_the_next() -> None:
    broker = FakeBroker()

    async def work() -> None:
        async with broker.started() as producer:
            await producer.prepare("t")
            producer.send_nowait("t", b"nobody waits")
            await asyncio.sleep(0.02)  # nothing may happen
            broker.hold = True
            sends = []
            for _ in range(10):
                sends.append(asyncio.create_task(producer.send("t", b"")))
                await until(lambda: broker.held and producer.unacknowledged == len(sends) + 1)
            broker.answer()
            await asyncio.wait_for(asyncio.gather(*sends), 5)
            assert [len(records) for _, records in broker.batches] == [2, 9]

    run(work)


def test_a_retry_that_becomes_due_just_before_the_sender_waits_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = FakeBroker()

    async def work() -> None:
        async with broker.started(delivery_timeout_ms=10_000) as producer:
            broker.hold = True
            send = asyncio.create_task(producer.send("t", b""))
            await until(lambda: broker.held)
            (batch,), send_ready = producer._accumulator.pending_batches(), producer._sender._send_ready_batches

            def send_and_stall() -> Iterator[None]:
                yield from send_ready()
                if not producer._sender._woken:
                    # As if another thread held the interpreter.
                    time.sleep(1)  # nothing may happen until the backoff has passed

            monkeypatch.setattr(producer._sender, "_send_ready_batches", send_and_stall)
            broker.hold = False
            broker.held[0][0].set_exception(ConnectionLostError("lost"))
            await asyncio.wait_for(send, 5)
            assert batch.tries == 2

    run(work)


def test_callbacks_run_in_order_before_flush_returns_and_share_a_wake_up(monkeypatch: pytest.MonkeyPatch) -> None:
    request: contextvars.ContextVar[int] = contextvars.ContextVar("request")
    seen: list[Any] = []
    wake_ups = []

    def note(number: int, place: core.RecordMetadata) -> None:
        seen.append((number, request.get(), place.offset))
        if number == 3:
            raise asyncio.CancelledError

    def counted(wake: Any) -> None:
        wake_ups.append(wake())

    with FakeBroker().synchronous() as producer:
        monkeypatch.setattr(producer, "_wake_loop", partial(counted, producer._wake_loop))
        for number in range(100):
            token = request.set(number)
            producer.send("t", b"").add_errback(seen.append).add_callback(note, number)
            request.reset(token)
        producer.flush()
        assert seen == [(number, number, number + 1) for number in range(100)]
        assert len(wake_ups) == 1


def test_a_full_buffer_delays_no_late_callback_and_a_close_runs_each_errback() -> None:
    broker, called = FakeBroker(), threading.Event()
    errors: list[BaseException] = []
    futures = []
    with broker.synchronous(buffer_memory=10_000, max_block_ms=50) as producer:
        first = producer.send("t", b"")
        first.result(20)
        broker.hold = True
        with pytest.raises(BufferFullError):
            while True:
                futures.append(producer.send("t", bytes(1000)).add_errback(errors.append))
        first.add_callback(lambda _: called.set())
        in_time = called.wait(20)
        producer.close(0)
    assert in_time and len(errors) == len(futures)


def test_a_process_without_a_free_file_descriptor_encodes_and_decodes_plain() -> None:
    program = """
import resource
from logeion.client import answers
from logeion.client.producer.record_bytes import COMPILED_FROM_RECORDS, Encoded
resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
Encoded([(0, None, b"", ())] * COMPILED_FROM_RECORDS, 0)
answers.load_compiled_decoder_if_large(answers.COMPILED_FROM_BYTES)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
