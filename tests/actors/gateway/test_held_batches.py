"""Batches that wait for a leader: what is sent, sent again, held and failed."""

from __future__ import annotations

import asyncio
from pathlib import Path

from logeion.actors.gateway.records.held_batches import Held, HeldBatches
from logeion.actors.gateway.state import GatewayState
from logeion.actors.settings.config import Config
from tests.actors.gateway.gateway_world import ORDERS, RECORDS
from tests.actors.gateway.test_fetch import produced, producing


def batch(name: str, *, idempotent: bool = True, acks: int = -1, hold_ms: int = 1_000) -> Held[str]:
    return Held(name, idempotent, acks, hold_ms)


def submit(held_batches: HeldBatches[str], held: Held[str], now_ms: int) -> bool:
    """Whether the batch is sent at once. Otherwise it is held, as a link does."""
    if not (sent := held_batches.try_mark_in_flight(held)):
        held_batches.hold_new_batch(held, now_ms)
    return sent


def serving() -> HeldBatches[str]:
    held_batches: HeldBatches[str] = HeldBatches()
    assert held_batches.resume_sending() == []
    return held_batches


def names(batches: list[Held[str]]) -> list[str]:
    return [held.work for held in batches]


def test_a_batch_for_a_serving_leader_is_sent() -> None:
    assert submit(serving(), batch("a"), 0)


def test_batches_without_a_leader_are_held_and_sent_in_order() -> None:
    held_batches: HeldBatches[str] = HeldBatches()
    for name in "abc":
        assert not submit(held_batches, batch(name, idempotent=False), 0)
    assert names(held_batches.resume_sending()) == ["a", "b", "c"]
    assert submit(held_batches, batch("d"), 0)


def test_after_a_kill_the_unanswered_are_sent_again_before_the_new_ones() -> None:
    held_batches = serving()
    a, b = batch("a"), batch("b")
    assert submit(held_batches, a, 0) and submit(held_batches, b, 0)
    assert held_batches.on_response(a)
    assert held_batches.on_leader_lost(5) == []
    assert not submit(held_batches, batch("c"), 6)
    assert names(held_batches.resume_sending()) == ["b", "c"]


def test_a_sent_batch_without_producer_id_is_never_sent_twice() -> None:
    held_batches = serving()
    submit(held_batches, batch("plain", idempotent=False), 0)
    submit(held_batches, batch("known"), 0)
    assert names(held_batches.on_leader_lost(5)) == ["plain"]
    assert names(held_batches.resume_sending()) == ["known"]


def test_acks_0_is_never_sent_twice() -> None:
    held_batches = serving()
    submit(held_batches, batch("none", acks=0), 0)
    assert names(held_batches.on_leader_lost(5)) == ["none"]


def test_what_the_partition_refused_as_not_leader_is_held_only_if_a_second_copy_would_be_recognised() -> None:
    """It may have written it before it resigned."""
    held_batches = serving()
    a, b, plain = batch("a"), batch("b"), batch("plain", idempotent=False)
    for held in (a, plain, b):
        submit(held_batches, held, 0)
    assert held_batches.on_not_leader(a, 1)
    assert not held_batches.on_not_leader(plain, 1)
    assert not submit(held_batches, batch("c"), 1)
    assert held_batches.on_not_leader(b, 2)
    assert names(held_batches.resume_sending()) == ["a", "b", "c"]


def test_holding_ends_for_each_batch_by_its_own_deadline_which_a_second_failure_does_not_extend() -> None:
    held_batches: HeldBatches[str] = HeldBatches()
    submit(held_batches, batch("short", hold_ms=100), 0)
    submit(held_batches, batch("long", hold_ms=1_000), 0)
    assert held_batches.next_deadline == 100
    assert names(held_batches.pop_expired(100)) == ["short"]
    held_batches.resume_sending()
    held_batches.on_leader_lost(900)
    assert names(held_batches.pop_expired(1_000)) == ["long"]
    assert not held_batches.has_held_batches


def test_giving_up_fails_everything_in_order() -> None:
    held_batches = serving()
    submit(held_batches, batch("a"), 0)
    held_batches.on_leader_lost(1)
    submit(held_batches, batch("b"), 2)
    assert names(held_batches.pop_all()) == ["a", "b"]
    assert names(held_batches.resume_sending()) == []


def test_a_late_answer_of_a_lost_leader_counts_for_nothing() -> None:
    held_batches = serving()
    a = batch("a")
    submit(held_batches, a, 0)
    held_batches.on_leader_lost(1)
    assert not held_batches.on_response(a)


def test_no_batch_of_a_producer_passes_an_earlier_one_that_was_held_too_long(tmp_path: Path) -> None:
    """The log knows nothing of a new producer yet: it would take the second batch for its first."""
    loop = asyncio.new_event_loop()
    gateway = GatewayState(node=1, config=Config(), data_dir=tmp_path, loop=loop)
    gateway.apply_metadata(0, len(RECORDS), RECORDS, False)
    topic = gateway.cluster.image.topic_by_id(ORDERS)
    assert topic is not None
    requests = [
        producing(gateway, timeout_ms=timeout_ms, producer_id=producer, producer_epoch=0, base_sequence=sequence)
        for producer, sequence, timeout_ms in ((7, 0, 300), (8, 0, 1_000_000), (7, 1, 1_000_000))
    ]
    link = gateway.partitions.get_or_create_link(topic, 0)
    first, other, _second = link.held_batches.waiting_batches()
    link.expire_held_batches(first.until_ms)
    assert [produced(request) for request in requests] == [[6], [], [6]]
    assert link.held_batches.waiting_batches() == [other]
    gateway.close()
    loop.close()
