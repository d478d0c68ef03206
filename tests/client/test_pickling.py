"""What worker processes raise, return and are given arrives as it was: errors, records, topics."""

from __future__ import annotations

import asyncio
import copy
import enum
import importlib
import inspect
import pickle
import pkgutil
import threading
import types
import typing
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import msgspec
import pytest

import logeion
from logeion import aio
from logeion.client.aio import subscriber
from logeion.client.blocking import consumer
from logeion.client.errors import ConnectError
from logeion.client.positions import TopicPartition
from logeion.client.producer.deliveries import RecordMetadata
from logeion.client.topics import DecodeError
from logeion.compat.kafka import KafkaConsumer, KafkaProducer, structs
from logeion.testing import Broker, TopicFactory
from logeion.wire.records import Record as RawRecord

RAW = RawRecord(5, 1, b"key", b"value", [("a", None)])
WAYS: dict[str, Callable[[Any], Any]] = {
    "copied": copy.copy,
    "copied deeply": copy.deepcopy,
    **{f"pickled by {number}": lambda value, n=number: pickle.loads(pickle.dumps(value, n)) for number in (2, 4, 5)},
}
# What an argument of such a type may be.
SAMPLES: dict[Any, Any] = {str: "some text", int: 7, float: 0.5, bool: True, TopicPartition: TopicPartition("t", 1)}
SAMPLES |= {RawRecord: RAW, typing.Any: ("anything",), Path: Path("folder"), timedelta: timedelta(seconds=3)}


def kinds() -> list[type[Exception]]:
    """Every class of exception in the whole package."""
    for module in pkgutil.walk_packages(logeion.__path__, "logeion."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
    found, left = set(), [Exception]
    while left:
        for kind in left.pop().__subclasses__():
            left.append(kind)
            if kind.__module__.startswith("logeion."):
                found.add(kind)
    return sorted(found, key=lambda kind: (kind.__module__, kind.__name__))


def raised(kind: type[Exception]) -> Exception:
    """One of this class, with a value for each argument that it names."""
    if not inspect.isfunction(kind.__init__):
        return kind("some text", 7)
    hints = typing.get_type_hints(kind.__init__)
    values = {}
    for name in list(inspect.signature(kind.__init__).parameters)[1:]:
        values[name] = sample(hints[name])
    return kind(**values)


def sample(hint: Any) -> Any:
    """A value of such a type."""
    if hint in SAMPLES:
        return SAMPLES[hint]
    if isinstance(hint, enum.EnumType):
        return next(iter(hint))
    kind, parts = typing.get_origin(hint), [sample(part) for part in typing.get_args(hint) if part is not Ellipsis]
    assert kind is not None, f"add a value of {hint} to SAMPLES"
    if kind in (typing.Union, types.UnionType):
        return parts[0]
    if kind is tuple:
        return tuple(parts)
    return {parts[0]: parts[1]} if issubclass(kind, Mapping) else [parts[0]]


@pytest.mark.parametrize("way", WAYS)
def test_every_error_survives(way: str) -> None:
    found = kinds()
    assert len(found) > 130 and {ConnectError, DecodeError} < set(found)
    changed = []
    for kind in found:
        error = raised(kind)
        error.add_note("seen in a worker")
        try:
            again = WAYS[way](error)
        except TypeError:
            changed.append(kind)
            continue
        if type(again) is not kind or (str(again), again.args, vars(again)) != (str(error), error.args, vars(error)):
            changed.append(kind)
    assert changed == [], "an exception with an __init__ of its own is a Portable"


class Order(msgspec.Struct):
    id: int


@pytest.mark.parametrize("way", WAYS)
def test_records_and_what_became_of_them_survive(way: str) -> None:
    tp = TopicPartition("t", 1)
    for value in (
        RAW,
        tp,
        logeion.Record("t", 1, 2, 3, "key", Order(4), [("a", b"1")]),
        RecordMetadata("t", 1, 2, 3),
        structs.RecordMetadata("t", 1, tp, 2, 3, None, -1, 1, -1),
        structs.ConsumerRecord("t", 1, None, 2, 3, 0, b"k", b"v", [], None, 1, 1, -1),
        structs.OffsetAndMetadata(1, "note"),
        structs.OffsetAndTimestamp(1, 2),
    ):
        again = WAYS[way](value)
        assert again == value and type(again) is type(value)


@pytest.mark.parametrize("way", WAYS)
def test_topics_survive_with_their_types(way: str) -> None:
    orders = WAYS[way](logeion.Topic("orders", key=str, value=Order, codec="msgpack", on_decode_error="dead-letter:d"))
    assert orders.decode_value(orders.encode(Order(3), "ada")[0]) == Order(3)
    assert (orders.name, orders.policy, orders.dead_letters) == ("orders", "dead-letter", "d")


@pytest.mark.parametrize("kind", [consumer.Batch, subscriber.Batch])
def test_a_batch_arrives_as_a_list_and_is_copied_as_a_batch(kind: Any) -> None:
    batch = kind([RAW, RAW], threading.Lock())  # what cannot be pickled stands for its consumer
    assert pickle.loads(pickle.dumps(batch)) == [RAW, RAW]
    again = copy.copy(batch)
    assert type(again) is kind and again == batch and vars(again) == vars(batch)


def test_a_client_says_that_it_stays_in_its_process(logeion_broker: Broker, logeion_topic: TopicFactory) -> None:
    topic, bootstrap = logeion_topic(1), logeion_broker.bootstrap

    async def main() -> None:
        async with aio.connect(bootstrap) as client:
            check(client, client.producer(), client.consume(topic), client.admin)

    def check(*made: Any) -> None:
        for value in made:
            with pytest.raises(TypeError, match="connect in each process"):
                pickle.dumps(value)

    asyncio.run(main())
    theirs = KafkaProducer(bootstrap_servers=bootstrap), KafkaConsumer(topic, bootstrap_servers=bootstrap)
    with logeion.connect(bootstrap) as client, client.producer() as producer:
        check(client, producer, client.consume(topic), client.admin, producer.send(topic, b""), *theirs)
    for value in theirs:
        value.close()


def _refuse(kind: str) -> None:
    if kind == "ConnectError":
        raise ConnectError("a:1", "bootstrap", "refused", "start it")
    raise DecodeError(TopicPartition("t", 1), RAW, "no")


@pytest.mark.second_tier
def test_errors_come_out_of_a_process_pool_as_they_were() -> None:
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        with pytest.raises(ConnectError) as refused:
            pool.submit(_refuse, "ConnectError").result(30)
        assert (refused.value.address, refused.value.cause, refused.value.hint) == ("a:1", "refused", "start it")
        with pytest.raises(DecodeError) as undecodable:
            pool.submit(_refuse, "DecodeError").result(30)
        assert undecodable.value.raw == RAW
