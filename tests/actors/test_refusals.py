"""What may not go on behind a batch that a gateway has refused."""

from __future__ import annotations

import pytest

from logeion.actors.rules.refused_batches import AGES, PRODUCERS_MAX, SEQUENCES, SEQUENCES_MAX, Producer, Refusals

ADA: Producer = (("orders", 0), 7, 0)
BOB: Producer = (("orders", 0), 8, 0)


@pytest.fixture
def refusals() -> Refusals:
    return Refusals()


def test_who_was_refused_nothing_goes_on(refusals: Refusals) -> None:
    assert not any(refusals.must_refuse(ADA, number) for number in range(5))


def test_what_was_sent_behind_a_refused_batch_is_refused_until_that_comes_again(refusals: Refusals) -> None:
    refusals.record_refusal(ADA, 10)
    for number in (11, 12):
        assert refusals.must_refuse(ADA, number)
        refusals.record_refusal(ADA, number)
    assert not refusals.must_refuse(BOB, 0), "another producer"
    assert not refusals.must_refuse((("orders", 1), 7, 0), 11), "another partition"
    assert not refusals.must_refuse((("orders", 0), 7, 1), 0), "the producer's next epoch"
    assert [refusals.must_refuse(ADA, number) for number in (10, 11, 12, 13)] == [False] * 4


def test_a_client_that_was_elsewhere_meanwhile_is_refused_once_more(refusals: Refusals) -> None:
    refusals.record_refusal(ADA, 10)
    assert refusals.must_refuse(ADA, 90)
    refusals.record_refusal(ADA, 90)
    assert refusals.must_refuse(ADA, 91)
    refusals.record_refusal(ADA, 91)
    assert [refusals.must_refuse(ADA, number) for number in (90, 91, 92)] == [False] * 3


def test_a_batch_before_all_that_were_refused_goes_on_and_so_does_what_follows_it(refusals: Refusals) -> None:
    """Its client has hung up and begins anew; batches of the old connection are refused after it came again."""
    for number in (10, 11, 12):
        refusals.record_refusal(ADA, number)
    assert [refusals.must_refuse(ADA, number) for number in (9, 10, 11, 12, 13)] == [False] * 5


def test_what_follows_a_batch_that_is_refused_now_is_no_sign_that_its_client_knows(refusals: Refusals) -> None:
    refusals.record_refusal(ADA, 10)
    refusals.record_refusal(ADA, 12)
    for number in (11, 12, 13):
        assert refusals.must_refuse(ADA, number)
        refusals.record_refusal(ADA, number)
    assert [refusals.must_refuse(ADA, number) for number in (11, 12, 13)] == [False] * 3


def test_a_batch_that_is_refused_again_blocks_again(refusals: Refusals) -> None:
    refusals.record_refusal(ADA, 10)
    assert not refusals.must_refuse(ADA, 10)
    refusals.record_refusal(ADA, 10)
    assert refusals.must_refuse(ADA, 11)


def test_of_batches_that_are_refused_twice_the_later_ones_wait_again(refusals: Refusals) -> None:
    """The first batch is refused once more, and the next one would be let in: the first could then never follow."""
    for number in (0, 1, 0):
        refusals.record_refusal(ADA, number)
    assert refusals.must_refuse(ADA, 1)
    refusals.record_refusal(ADA, 1)
    assert [refusals.must_refuse(ADA, number) for number in (0, 1, 2)] == [False] * 3


def test_it_is_forgotten_after_a_while_and_a_new_refusal_begins_that_anew(refusals: Refusals) -> None:
    refusals.record_refusal(ADA, 10)
    for _ in range(AGES - 1):
        refusals.age_and_expire()
    refusals.record_refusal(ADA, 11)
    refusals.age_and_expire()
    assert refusals.must_refuse(ADA, 12)
    for _ in range(AGES):
        refusals.age_and_expire()
    assert not len(refusals) and not refusals.must_refuse(ADA, 12)


def test_neither_many_producers_nor_one_that_never_repeats_anything_fill_the_memory(refusals: Refusals) -> None:
    for number in range(SEQUENCES_MAX):
        refusals.record_refusal(ADA, number)
    assert not refusals.must_refuse(ADA, 10_000), "whoever it is, it does not send anything again"
    for number in range(PRODUCERS_MAX + 10):
        refusals.record_refusal((("orders", 0), number, 0), 0)
    assert len(refusals) == PRODUCERS_MAX


def test_what_was_taken_already_is_behind_an_earlier_batch_only(refusals: Refusals) -> None:
    assert not refusals.has_earlier_refusal(ADA, 10)
    refusals.record_refusal(ADA, 10)
    assert (
        refusals.has_earlier_refusal(ADA, 11)
        and not refusals.has_earlier_refusal(ADA, 10)
        and not refusals.has_earlier_refusal(ADA, 9)
    )
    refusals.record_refusal(ADA, SEQUENCES - 1)
    assert refusals.has_earlier_refusal(ADA, 0), "0 comes after the highest"
