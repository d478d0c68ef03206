"""What the programs of consumer_world.py send: the real asyncio producer, and a broker that is slow or refuses.

All of it is drawn by a random generator of its own, so a seed without sends has the history that it would have anyway.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from logeion.client import clock
from logeion.client.producer.producer import Delivery, Producer
from logeion.client.work import SENDS_S
from logeion.wire import apis
from logeion.wire.errors import InvalidRecordError
from tests.client.fakes import FakeCluster

# Below and above the wait for sends, and above a drain and the deadline of a commit.
STALLS_S = [1.0, 3.0, SENDS_S + 2, 14.0, 25.0]
# What a send that has failed, or has outlasted a wait, explains.
SEND_WARNINGS = "sending .* failed|for what its program has sent|a producer was closed with"
Refused = InvalidRecordError


def has_sends(seed: int) -> bool:
    return 4 <= seed % 17 < 10


class Broker(FakeCluster):
    """A producer's cluster, and its connection. It answers in order, and refuses each batch of the topic "refused"."""

    def __init__(self, draw: random.Random, latency_s: float) -> None:
        super().__init__(stored=1, refused=1)
        self._random, self._latency_s, self._line = draw, latency_s, asyncio.Lock()
        self.stall_s = 0.0  # of the next request

    def open_connection(self, *_: object, **__: object) -> Any:
        return self

    async def call(self, api_key: int, body: Any, **_: Any) -> Any:
        assert isinstance(body, apis.InitProducerIdRequest)
        return apis.InitProducerIdResponse(producer_id=1, producer_epoch=0)

    def send(self, _: int, request: apis.ProduceRequest, timeout_s: float) -> asyncio.Task[apis.ProduceResponse]:
        stall_s, self.stall_s = self.stall_s, 0.0
        return asyncio.create_task(
            self._answer(request, clock.now() + stall_s + self._random.uniform(0, self._latency_s))
        )

    async def _answer(self, request: apis.ProduceRequest, at: float) -> apis.ProduceResponse:
        async with self._line:
            await asyncio.sleep(at - clock.now())
        rows = []
        for topic in request.topic_data:
            row = apis.PartitionProduceResponse(index=0, error_code=Refused.code if topic.name == "refused" else 0)
            rows.append(apis.TopicProduceResponse(name=topic.name, partition_responses=[row]))
        return apis.ProduceResponse(responses=rows)


class NumberedProducer(Producer):
    """The client iterates over sets of producers. Their order must not depend on addresses in memory."""

    number = 0

    def __hash__(self) -> int:
        return self.number


@dataclass(eq=False)
class Output:
    """What the judge knows of a send."""

    producer: Producer
    delivery: Delivery
    is_refused: bool
    sent_at: float
    done_at: float = math.inf
    is_looked_at: bool = False
    is_caught: bool = False  # the program has gone on after ``flush`` has raised its error

    @property
    def has_failed(self) -> bool:
        return self.delivery.peek() is not None

    @property
    def is_safe(self) -> bool:
        """Whether it is stored, or its failure is handled."""
        return self.delivery.done() and (not self.has_failed or self.is_looked_at or self.is_caught)

    @property
    def explains_repeats(self) -> bool:
        is_late = min(self.done_at, clock.now()) - self.sent_at >= SENDS_S - 0.01
        return is_late or (self.has_failed and not self.is_looked_at)


class Outbox:
    """The two producers of a program. Each has its own broker, so a send may overtake an earlier one."""

    def __init__(self, draw: random.Random, latency_s: float, on_done: Callable[[], object] = lambda: None) -> None:
        self._random, self._on_done = draw, on_done
        self._brokers = [Broker(draw, latency_s), Broker(draw, latency_s)]
        self._producers: list[Producer] = []
        self._stack = contextlib.AsyncExitStack()

    async def __aenter__(self) -> None:
        for number, broker in enumerate(self._brokers):
            producer = NumberedProducer(broker, linger_ms=self._random.choice([None, None, 50]))
            producer.number = number
            self._producers.append(await self._stack.enter_async_context(producer))
            for topic in broker.counts:
                await producer.prepare(topic)

    async def __aexit__(self, *raised: Any) -> None:
        with contextlib.suppress(Refused):
            await self._stack.__aexit__(*raised)

    def send(self, *, is_refused: bool = False, stall_s: float = 0.0) -> Output:
        number = self._random.randrange(len(self._brokers))
        broker, producer = self._brokers[number], self._producers[number]
        broker.stall_s = max(broker.stall_s, stall_s)
        delivery = producer.send_nowait("refused" if is_refused else "stored", b"1")
        output = Output(producer, delivery, is_refused, clock.now())

        def on_done(_: Delivery) -> None:
            output.done_at = clock.now()
            self._on_done()

        output.delivery.add_done_callback(on_done)
        return output

    def draw_sends(self, chance_of_refusal: float, chance_of_stall: float) -> list[Output]:
        """The sends of one record or batch."""
        draw = self._random
        return [
            self.send(
                is_refused=draw.random() < chance_of_refusal,
                stall_s=draw.choice(STALLS_S) if draw.random() < chance_of_stall else 0.0,
            )
            for _ in range(draw.choice([0, 1, 1, 1, 2]))
        ]

    async def look_at(self, output: Output) -> None:
        """Handles the failure of this send: by a callback, or by a wait for it."""

        def look(delivery: Delivery) -> None:
            output.is_looked_at = delivery.exception() is not None

        if self._random.random() < 0.5:
            output.delivery.add_done_callback(look)
        else:
            try:
                await output.delivery
            except Refused:
                output.is_looked_at = True


async def flush_and_go_on(producer: Producer, outputs: list[Output]) -> None:
    """Catches what ``flush`` raises. ``outputs`` are the caller's sends whose failures nothing else has raised."""
    try:
        await producer.flush()
    except Refused:
        for output in outputs:
            output.is_caught |= output.producer is producer and output.has_failed
