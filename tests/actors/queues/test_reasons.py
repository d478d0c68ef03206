"""A job's reason on its way from the worker's exception to the letter, without a broker."""

from __future__ import annotations

import unicodedata

import hypothesis.strategies as st
import pytest
from hypothesis import example, given, settings

from logeion.actors import messages as m
from logeion.actors.lanes.traces import summarize_message
from logeion.actors.queues.letters import GONE, Letters
from logeion.actors.queues.reasons import RECORDS_MAX, RETRIED_MAX, Failure
from logeion.client.letters.reasons import acknowledgement_reason
from logeion.wire.reasons import EXCEPTION_BYTES_MAX, TEXT_BYTES_MAX, Reason, make_bounded_reason
from logeion.wire.records import Record, read_records

from .queue_world import ACCEPT, REJECT, RELEASE, World
from .test_letters import REJECTED, raw

WHY = Reason("KeyError", "the card 4111")


def fail(world: World, first: int, last: int, kind: int) -> None:
    message = m.Acknowledge(member="a", ranges=[(first, last, bytes([kind]))], reasons={first: WHY})
    assert "4111" not in summarize_message(message)
    world.machine.apply_acknowledgements(message, world.now)


@settings(max_examples=50)
@given(st.text(st.characters()), st.sampled_from([1, 700]))
@example("é\ud800\x1b[2J\n", 700)
def test_a_reason_is_one_bounded_line(text: str, times: int) -> None:
    reason = make_bounded_reason(text * times, text * times)
    assert len(reason.exception.encode()) <= EXCEPTION_BYTES_MAX and len(reason.text.encode()) <= TEXT_BYTES_MAX
    assert "Cc" not in map(unicodedata.category, "".join(reason))
    assert make_bounded_reason(*reason) == reason


def test_an_exception_that_cannot_be_printed_gives_its_class() -> None:
    class MuteError(Exception):
        def __str__(self) -> str:
            raise ValueError

    assert acknowledgement_reason(MuteError()) == (f"{__name__}.MuteError", "")


@pytest.mark.parametrize("copies", [True, False])
def test_a_reason_lasts_until_its_record_is_finished_and_is_never_stored(copies: bool) -> None:
    world = World(3, dead_letter_topic="dlq.t", copies_records=copies)
    kept, failure = world.machine.reasons.by_offset, Failure(WHY if copies else Reason("KeyError"), 1)
    world.fetch()
    fail(world, 0, 2, RELEASE)
    world.fetch()
    world.ack((0, 2, ACCEPT, REJECT, RELEASE))
    assert kept == {1: failure, 2: failure}
    world.store()
    assert "4111" not in repr(world.log)
    world.machine.advance_log_start(2**60)
    assert kept == {1: failure}
    world.machine.on_archived(1, 1)
    assert kept == {}


def test_the_reasons_are_limited_and_retries_leave_room_for_dead_jobs() -> None:
    world = World(10_000, 10_000, dead_letter_topic="dlq.t", locks_max=20_000)
    world.fetch(most=20_000)
    fail(world, 0, 9_999, RELEASE)
    assert len(world.machine.reasons.by_offset) == RETRIED_MAX
    fail(world, 10_000, 19_999, REJECT)
    assert len(world.machine.reasons.by_offset) == RECORDS_MAX


@pytest.mark.parametrize(
    ("size", "found"),
    [(10, (True, True, True)), (680, (True, False, False)), (1_000, (False, True, False)), (0, (False, True, False))],
)
def test_the_text_goes_only_with_the_copy_and_never_takes_its_room(size: int, found: tuple[bool, ...]) -> None:
    batch = Letters("g", "t", 0, 1_000, 5)
    batch.try_add_dead_letter(
        0, REJECTED, raw(Record(value=bytes(size))) if size else None, "" if size else GONE, Failure(WHY, 1)
    )
    data = batch.build_batch(0)
    (letter,) = read_records(data, max_bytes=1_000)
    assert (letter.value is not None, b"KeyError" in data, b"4111" in data) == found
