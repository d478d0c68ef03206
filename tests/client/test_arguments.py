"""The check of arguments against annotations."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterable, Mapping
from typing import Literal

import pytest

from logeion import ConfigError, Topic, TopicPartition
from logeion.client.arguments import coerce_argument, with_argument_checks
from logeion.client.topics import TopicName

ORDERS = Topic("orders")


@pytest.mark.parametrize(
    ("value", "hint", "expected"),
    [
        ("False", bool, False),
        ("true", bool | None, True),
        (None, bool | None, None),
        (0, bool, False),
        (1e3, int, 1000),
        (2, float, 2),
        ("ab", Iterable[str], ["ab"]),
        ({"a": 1}, Iterable[str] | None, ["a"]),
        (("a", 1), TopicPartition, TopicPartition("a", 1)),
        (TopicPartition(ORDERS, 1), TopicPartition, TopicPartition("orders", 1)),
        (ORDERS, TopicName, ORDERS),
        ("end", Literal["end"] | None, "end"),
    ],
)
def test_a_value_with_a_plain_meaning_is_converted(value, hint, expected):
    found = coerce_argument("x", value, hint)
    assert (found, type(found)) == (expected, type(expected))


@pytest.mark.parametrize(
    ("value", "hint", "message"),
    [
        ("no", bool, "x must be True or False, not str"),
        (True, int, "x must be a whole number, not bool"),
        (1.5, int, "x must be a whole number, not float"),
        ("1", float | None, "x must be a number or None, not str"),
        (b"ab", Iterable[int], "x must be a list, not bytes"),
        (None, TopicName, "x must be a str or a Topic, not None"),
        (3, Callable[[], None], "x must be a function, not int"),
        ({("a", 0): "1"}, Mapping[TopicPartition, int], "x[('a', 0)] must be a whole number, not str"),
        (TopicPartition("a", "0"), TopicPartition, "the partition of x must be a whole number, not str"),
    ],
)
def test_a_wrong_type_is_a_type_error_and_a_config_error(value, hint, message):
    with pytest.raises(TypeError) as raised:
        coerce_argument("x", value, hint)
    assert str(raised.value) == message
    assert isinstance(raised.value, ConfigError)


def test_a_class_checks_its_own_and_its_inherited_methods():
    class Base:
        async def pause(self, *partitions: TopicPartition, wait: bool = True):
            return partitions, wait

    @with_argument_checks
    class Reader(Base):
        def __init__(self, name: str):
            self.name = name

    assert inspect.iscoroutinefunction(Reader.pause)
    (where,), wait = asyncio.run(Reader("a").pause(("a", 0), wait="false"))
    assert (where.topic, wait) == ("a", False)
    with pytest.raises(TypeError, match=r"^Reader\(\): name must be a str, not int$"):
        Reader(name=1)
    with pytest.raises(TypeError, match=r"^pause\(\): each of partitions must be a TopicPartition, not str$"):
        asyncio.run(Reader("a").pause("ab"))
