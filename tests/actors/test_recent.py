"""The packed store of log lines and events, beside a plain list."""

from __future__ import annotations

import random
import tracemalloc

import msgspec
import pytest

from logeion.actors.runtime.output.recent import Recent

DECODER = msgspec.msgpack.Decoder(list[tuple[int, str]])


@pytest.mark.parametrize("most", [1, 24, 25, 60, 100])
def test_it_gives_what_a_list_would_also_when_the_clock_goes_back(most: int) -> None:
    chance, recent, plain = random.Random(most), Recent(most, DECODER), []
    for number in range(300):
        plain.append((number - chance.randrange(40), f"line {number} ü"))
        recent.add(*plain[-1])
        first = number - chance.randrange(150)
        assert recent.items_since(first) == [text for at, text in plain[-most:] if at >= first]


def test_a_thousand_log_lines_take_less_than_30_kb() -> None:
    tracemalloc.start()
    try:
        recent = Recent(1_000, DECODER)
        for number in range(5_000):
            recent.add(number, f"actor exited actor=replica/orders-{number % 7} incarnation={number**4} status=0")
        assert tracemalloc.get_traced_memory()[0] < 30_000
    finally:
        tracemalloc.stop()
