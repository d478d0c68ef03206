"""Two versions of a class, and a way to publish them."""

from __future__ import annotations

from typing import Any

import msgspec

import logeion

WAIT_S = 60


class Order(msgspec.Struct):
    id: int
    amount: float = 0.0


class Later(msgspec.Struct):
    __avro_name__ = "Order"
    id: int
    amount: float = 0.0
    note: str = "none"


def publish(client: logeion.Client, topic: Any, *values: Any, partition: int = 0, **given: Any) -> None:
    with client.producer() as producer:
        for sent in [producer.send(topic, value, partition=partition, **given) for value in values]:
            sent.result(WAIT_S)
