"""Batches that are too large for their topic are cut, in order and once; the next are made to fit."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from logeion.client.producer.accumulator import Accumulator, OutgoingBatch
from logeion.client.producer.deliveries import Delivery
from logeion.errors import (
    ClusterAuthorizationFailedError,
    LogeionError,
    MessageTooLargeError,
    OutOfOrderSequenceNumberError,
)
from logeion.wire.apis import DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult
from logeion.wire.batch import read_header
from logeion.wire.records import read_records

from .test_accumulator import SLOT, ConnectionLostError, Partition, accumulator, numbers, zero
from .test_producer import FakeBroker, run


class SmallPartition(Partition):
    """Takes no batch of more than ``limit`` bytes, and looks at that first, as Kafka does."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self.limit = limit
        self.refused = 0

    def append(self, data: bytes) -> LogeionError | int:
        if len(data) > self.limit:
            self.refused += 1
            return MessageTooLargeError("large")
        if read_header(data).producer_id >= 0:
            return super().append(data)
        self.values += [record.value for record in read_records(data, max_bytes=1 << 20)]
        return len(self.values) - read_header(data).count


def deliveries(acc: Accumulator, values: list[bytes]) -> list[Delivery]:
    found = []
    for value in values:
        batch, index, _ = acc.append(*SLOT, None, value, (), 1000, zero)
        found.append(Delivery(batch, index, 1000))
    return found


def deliver(acc: Accumulator, broker: SmallPartition, fates: str = "") -> None:
    """Until nothing is left. Fates of requests: l lost, r answer lost, else answered, up to five at a time."""
    fate, ids = iter(fates), 8
    flying: list[tuple[OutgoingBatch, LogeionError | int]] = []
    for _ in range(10_000):
        if acc.needs_producer_id:
            acc.set_producer_id(ids, 0)
            ids += 1
        acc.close_lingered_batches(0.0, flush=True)
        batch = acc.take_next_batch(SLOT, 0.0)
        if batch is not None:
            data, chosen = acc.serialize_batch(batch), next(fate, "s")
            answer = broker.append(data) if chosen != "l" else 0
            flying.append((batch, ConnectionLostError("lost") if chosen in "lr" else answer))
        if flying and (batch is None or len(flying) == 5):
            landed, result = flying.pop(0)
            if isinstance(result, LogeionError):
                acc.retry_or_fail_batch(landed, result, 0.0, 0.0)
            else:
                acc.on_batch_acknowledged(landed, result)
        if acc.is_empty:
            return
    raise AssertionError("it does not come to an end")


@pytest.mark.second_tier
@settings(max_examples=150, deadline=None)
@example(sizes=[30, 0], limit=100, fates="l", codec=0, idempotent=True)
@given(
    st.lists(st.integers(0, 300), min_size=1, max_size=60),
    st.integers(100, 500),
    st.text("sssslr", max_size=40),
    st.sampled_from([0, 1]),
    st.booleans(),
)
def test_whatever_the_limit_each_record_that_fits_is_there_once_and_in_order(
    sizes: list[int], limit: int, fates: str, codec: int, idempotent: bool
) -> None:
    if not idempotent:
        fates = fates.replace("r", "l")  # without a producer id such a record may be there twice
    acc = accumulator(batch_bytes=2000, buffer_bytes=1 << 20, codec=codec, idempotent=idempotent)
    values = [b"%03d" % number + b"x" * size for number, size in enumerate(sizes)]
    told = deliveries(acc, values)
    broker = SmallPartition(limit)
    deliver(acc, broker, fates)
    assert acc.used == 0 and acc.records == 0 and all(delivery.done() for delivery in told)
    sure = [value for value, delivery in zip(values, told, strict=True) if delivery.exception() is None]
    assert [value for value in broker.values if value in sure] == sure
    assert len(set(broker.values)) == len(broker.values)
    too_large = [value for value in values if len(value) + 61 + 10 > limit]
    for value, delivery in zip(values, told, strict=True):
        error = delivery.exception()
        if error is None:
            offset = delivery.result().offset
            assert offset == -1 or broker.values[offset] == value
        elif not codec and isinstance(error, OutOfOrderSequenceNumberError):
            # A batch without an answer may have been written. Its parts are not sent in a new epoch once the broker has
            # refused one of them for good.
            assert idempotent and too_large and {"l", "r"} & set(fates)
        elif not codec:
            assert isinstance(error, MessageTooLargeError) and value in too_large


def test_what_comes_later_is_not_made_too_large_again() -> None:
    acc = accumulator(batch_bytes=10_000, buffer_bytes=1 << 20)
    broker = SmallPartition(1000)
    deliveries(acc, [b"x" * 50] * 1000)
    deliver(acc, broker)
    assert len(broker.values) == 1000 and 0 < broker.refused <= 8, "what was closed by then was cut before it left"
    before = broker.refused
    deliveries(acc, [b"x" * 50] * 1000)
    deliver(acc, broker)
    assert len(broker.values) == 2000 and broker.refused == before


def test_a_batch_that_may_have_been_written_is_sent_whole_and_its_parts_not_under_another_epoch() -> None:
    acc = accumulator(batch_bytes=1000)
    (first, second) = deliveries(acc, [b"a", b"b"])
    acc.close_lingered_batches(0.0, flush=True)
    whole = acc.take_next_batch(SLOT, 0.0)
    assert whole is not None
    acc.retry_or_fail_batch(whole, ConnectionLostError("lost"), 0.0, 0.0)
    acc.sizes.limits["orders"] = 10
    assert acc.take_next_batch(SLOT, 0.0) is whole, "the broker knows it by its sequence"
    assert acc.retry_or_fail_batch(whole, MessageTooLargeError("the limit was lowered"), 0.0, 0.0)
    part = acc.take_next_batch(SLOT, 0.0)
    assert part is not None and numbers(acc, part) == (7, 0, 0) and len(part.entries) == 1
    assert not acc.retry_or_fail_batch(part, OutOfOrderSequenceNumberError("gap"), 0.0, 0.0), "it may be there"
    assert first.done() and not second.done()


# With the sender


class SmallBroker(FakeBroker):
    """Refuses what is larger than ``limit``, and says that when asked if it is ``open``."""

    def __init__(self, limit: int, *, open_to_all: bool) -> None:
        super().__init__()
        self.limit, self.open, self.asked, self.refused = limit, open_to_all, 0, 0

    async def call(self, api_key: int, body: object) -> Any:
        if api_key != 32:
            return await super().call(api_key, body)
        self.asked += 1
        if not self.open:
            raise ClusterAuthorizationFailedError("no")
        value = DescribeConfigsResourceResult(name="max.message.bytes", value=str(self.limit))
        return DescribeConfigsResponse(results=[DescribeConfigsResult(configs=[value])])

    def send(self, api_key: int, body: Any, *, timeout_s: float) -> asyncio.Future[Any]:
        data = body.topic_data[0].partition_data[0]
        if len(data.records) <= self.limit:
            return super().send(api_key, body, timeout_s=timeout_s)
        self.refused += 1
        answer = self._taken(body)
        self.batches.pop()
        answer.responses[0].partition_responses[0].error_code = MessageTooLargeError.code
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        future.set_result(answer)
        return future


@pytest.mark.parametrize("open_to_all", [True, False])
def test_one_large_record_fails_alone_and_says_how_large_it_is(open_to_all: bool) -> None:
    async def work() -> None:
        broker = SmallBroker(10_000, open_to_all=open_to_all)
        values = [b"%05d" % number + b"x" * (20_000 if number == 70 else 95) for number in range(1000)]
        async with broker.started(linger_ms=1000) as producer:
            await producer.prepare("t")
            told = [producer.send_nowait("t", value) for value in values]
            with pytest.raises(MessageTooLargeError):
                await producer.flush()
            refused = broker.refused
            more = [producer.send_nowait("t", b"y" * 95) for _ in range(1000)]
        assert broker.refused == refused, "batches fit from then on"
        assert all(delivery.exception() is None for delivery in more)
        failed = [
            (number, delivery.exception()) for number, delivery in enumerate(told) if delivery.exception() is not None
        ]
        assert [number for number, _ in failed] == [70]
        said = str(failed[0][1])
        assert "a single record has 20,0" in said and "max.message.bytes" in said and "raise" in said
        if open_to_all:
            assert "10,000" in said and broker.asked <= 2 and refused <= 2
        assert broker.values()[:999] == [value for number, value in enumerate(values) if number != 70]

    run(work)


def test_a_thread_that_waits_for_a_record_hears_of_it_when_its_part_is_settled() -> None:
    broker = SmallBroker(5000, open_to_all=True)
    with broker.synchronous(linger_ms=1000) as producer:
        heard: list[int] = []
        sent = [producer.send("t", b"x" * 95).add_callback(lambda _: heard.append(1)) for _ in range(300)]
        assert [delivery.exception(5) for delivery in sent] == [None] * 300 and sent[0].succeeded()
        producer.flush(5)
    assert len(heard) == 300
    assert sum(len(records) for _, records in broker.batches) == 300
