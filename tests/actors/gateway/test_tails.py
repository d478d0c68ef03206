"""Tails give all the batches that are asked for or none, and keep their bounds."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.actors.gateway.records.tails import OVERHEAD, READ_MAX, Tail, Tails
from logeion.wire.records import Record, build_batch

ANY_SIZE = 1 << 30


def filled(*batches: tuple[int, int, int, bytes]) -> tuple[Tail, list[Callable[[], None]]]:
    """A tail that got these (epoch, base, end, bytes), and the timers that are set."""
    timers: list[Callable[[], None]] = []
    tail, tails = Tail(), Tails(lambda _, due: timers.append(due), 16 << 20)
    for batch in batches:
        tails.cache_batch(tail, *batch)
    return tail, timers


def test_a_read_begins_with_the_batch_of_its_offset_and_ends_at_the_watermark() -> None:
    tail, _ = filled((1, 10, 13, b"a"), (1, 13, 14, b"b"), (1, 14, 20, b"c"))
    assert tail.read(1, 12, 20, ANY_SIZE) == b"abc"
    assert tail.read(1, 10, 14, ANY_SIZE) == b"ab"
    assert tail.read(1, 14, 14, ANY_SIZE) == tail.read(1, 9, 20, ANY_SIZE) == tail.read(1, 10, 21, ANY_SIZE) == b""


def test_what_does_not_fit_is_left_to_the_files() -> None:
    tail, _ = filled((1, 0, 1, bytes(READ_MAX)), (1, 1, 2, b"bb"))
    assert tail.read(1, 1, 2, 2) == b"bb"
    assert tail.read(1, 1, 2, 1) == tail.read(1, 0, 2, ANY_SIZE) == b""


def test_a_gap_or_another_epoch_begins_the_tail_anew() -> None:
    for epoch, base in ((1, 2), (2, 1)):
        tail, _ = filled((1, 0, 1, b"a"), (epoch, base, base + 1, b"b"))
        assert tail.read(epoch, 0, base + 1, ANY_SIZE) == b"" and tail.read(epoch, base, base + 1, ANY_SIZE) == b"b"
        assert tail.read(epoch + 1, base, base + 1, ANY_SIZE) == b""


def test_bytes_of_a_segment_are_taken_up_to_the_first_gap_or_damage() -> None:
    first, second, third = (bytes(build_batch([Record(at, 0, b"k", b"v", [])], base_offset=at)) for at in (5, 6, 7))
    backwards = second[:23] + b"\xff" * 4 + second[27:]
    for rest in (second, first, third, backwards, bytes(100), *(second[:size] for size in range(len(second)))):
        tail = Tail()
        Tails(lambda *_: None, 16 << 20).add_segment_bytes(tail, 1, 5, first + rest)
        assert tail.batches == ([first, second] if rest == second else [first])


def test_a_batch_is_gone_after_two_generations_and_then_no_timer_runs() -> None:
    tail, timers = filled((1, 0, 1, b"a"), (1, 1, 2, b"b"))
    timers.pop()()
    assert tail.read(1, 0, 2, ANY_SIZE) == b"ab"
    timers.pop()()
    assert not tail.batches and not timers


# The partition, what happens there, and the batch's count of records.
steps = st.tuples(st.integers(0, 1), st.sampled_from([*["add"] * 5, "unseen", "cut", "age"]), st.integers(1, 3))


@pytest.mark.second_tier
@settings(max_examples=100, deadline=None, database=None)
@given(steps=st.lists(steps, max_size=25))
def test_a_tail_gives_what_the_log_has_or_nothing(steps: list[tuple[int, str, int]]) -> None:
    timers: list[Callable[[], None]] = []
    tails, both, epochs = Tails(lambda _, due: timers.append(due), 8 * OVERHEAD), (Tail(), Tail()), [0, 0]
    logs: list[list[tuple[int, int, bytes]]] = [[], []]
    for number, (index, what, count) in enumerate(steps):
        log, tail = logs[index], both[index]
        if what == "cut":
            epochs[index] += 1
            del log[-count:]
        elif what == "age" and timers:
            timers.pop()()
        else:
            base = log[-1][1] if log else 0
            log.append((base, base + count, b"<%d>" % number))
            if what == "add":
                tails.cache_batch(tail, epochs[index], *log[-1])
                assert tail.read(epochs[index], base, base + count, ANY_SIZE) == log[-1][2]
        for _, end, _ in log:
            for offset in range(end):
                true = b"".join(data for first, after, data in log if offset < after and first < end)
                assert tail.read(epochs[index], offset, end, ANY_SIZE) in (b"", true)
        assert sum(len(tail.batches) for tail in both) <= 2 * 4 and len(timers) <= 1
