"""The TransactionCoordinator's decisions, with a log of real records and restarts from that log."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.rules.transactions_topic import LAST_EPOCH
from logeion.actors.settings.sections import TransactionsSection
from logeion.actors.transactions import records, states
from logeion.actors.transactions.machine import (
    EXPIRING,
    PAGE,
    PARKED_MAX,
    PARKED_MS,
    Answer,
    Mark,
    TransactionMachine,
    Write,
)
from logeion.actors.transactions.states import Transaction
from logeion.wire.errors import WireError

ID, SPARE, TIMEOUT_MS = 7, 8, 5_000
COORDINATOR_EPOCH = 3
A, B = ("t", 0), ("t", 1)


def init(epoch: int = -1, name: str = "x") -> m.InitProducer:
    producer = ID if epoch >= 0 else -1
    return m.InitProducer(
        transactional_id=name, timeout_ms=TIMEOUT_MS, spare_id=SPARE, producer_id=producer, producer_epoch=epoch
    )


def enlist(epoch: int, *partitions: m.NamedPartition, add: bool = True, producer: int = ID) -> m.Enlist:
    return m.Enlist(
        transactional_id="x", producer_id=producer, producer_epoch=epoch, partitions=list(partitions), add=add
    )


def end(epoch: int, commit: bool = True, version: int = 0) -> m.EndTransaction:
    return m.EndTransaction(
        transactional_id="x",
        producer_id=ID,
        producer_epoch=epoch,
        commit=commit,
        transaction_version=version,
        spare_id=SPARE,
    )


def decode_all(log: list[tuple[bytes, bytes | None]]) -> dict[str, states.Transaction]:
    return dict(filter(None, (records.decode(*newest) for newest in dict(log).items())))


class World:
    """A coordinator whose id "x" has an ongoing transaction on partition A."""

    def __init__(self, epoch: int = 0, **settings: int) -> None:
        self.settings = TransactionsSection(**settings)
        self.log = [records.encode("x", Transaction(producer_id=ID, epoch=epoch, timeout_ms=TIMEOUT_MS))]
        self.restart()
        assert self.ask(enlist(epoch, A)) == [[]]

    def restart(self) -> None:
        self.machine = TransactionMachine(self.settings, len(self.log), COORDINATOR_EPOCH)
        self.marks: list[Mark] = []
        # All effects since the last commit.
        self.effects = [
            effect for stored in decode_all(self.log).items() for effect in self.machine.load_transaction(*stored)
        ]
        self.commit()

    def commit(self) -> list[Any]:
        """Commit all records. Returns the answers: a code, the missing partitions, or a producer id and epoch."""
        self.log += [records.encode(*effect) for effect in self.effects if isinstance(effect, Write)]
        effects, self.effects = self.effects + self.machine.on_records_committed(len(self.log)), []
        assert decode_all(self.log) == self.machine.transactions
        self.marks += [effect for effect in effects if isinstance(effect, Mark)]
        return [brief(effect.message) for effect in effects if isinstance(effect, Answer)]

    def ask(self, *requests: states.Request) -> list[Any]:
        for request in requests:
            self.effects += self.machine.handle_request(None, request, 0)
        return self.commit()

    def mark(self) -> list[Any]:
        self.effects += self.machine.on_markers_committed(self.marks.pop().transactional_id, 0)
        return self.commit()

    def at(self, now_ms: int) -> list[Any]:
        self.effects += self.machine.on_timer(now_ms)
        return self.commit()


def brief(answer: m.Message) -> Any:
    match answer:
        case m.Refused():
            return answer.code
        case m.Enlisted():
            return answer.missing
        case m.ProducerGranted():
            return answer.producer_id, answer.producer_epoch
    return answer


def test_no_answer_and_no_marker_leaves_before_its_record_is_committed() -> None:
    world = World()
    for request in (enlist(0, B), enlist(0, B, add=False), end(0)):
        world.effects += world.machine.handle_request(None, request, 0)
    assert {type(effect) for effect in world.effects} == {Write}
    world.effects += world.machine.on_records_committed(world.machine.made - 1)
    assert [type(effect) for effect in world.effects if not isinstance(effect, Write)] == [Answer, Answer]
    assert world.commit() == [[], [], (ID, 0)]
    assert [mark.transaction.partitions for mark in world.marks] == [{A, B}]


def test_the_next_coordinator_finishes_a_prepared_transaction_and_later_markers_have_a_higher_serial() -> None:
    world = World()
    world.ask(end(0))
    [first] = world.marks
    world.restart()
    assert world.marks == [first]
    world.mark()
    world.ask(enlist(0, A), end(0))
    assert world.marks[0].serial > first.serial


def test_a_coordinator_that_cannot_commit_gives_no_answer_that_may_be_outdated() -> None:
    world, verify = World(), enlist(0, A, add=False)

    def answers_at_once(request: states.Request) -> bool:
        world.effects += world.machine.handle_request(None, request, 0)
        at_once = any(isinstance(effect, Answer) for effect in world.effects)
        assert len(world.commit()) == 1
        return at_once

    assert answers_at_once(replace(verify, marked_by=COORDINATOR_EPOCH))
    unknown, later = replace(end(0), transactional_id="y"), replace(verify, marked_by=COORDINATOR_EPOCH + 1)
    assert not any(map(answers_at_once, (verify, later, enlist(0, A), enlist(1, A), unknown, end(0))))
    world.mark()
    assert not answers_at_once(end(0)) and not world.marks


def test_only_partitions_of_an_ongoing_transaction_are_verified() -> None:
    world = World()
    assert world.ask(enlist(0, A, B, add=False), end(0), enlist(0, A, add=False)) == [[B], (ID, 0), [A]]


@pytest.mark.parametrize(("version", "next_epoch"), [(0, 0), (2, 1)])
def test_a_second_end_gets_concurrent_transactions_and_later_the_first_answer(version: int, next_epoch: int) -> None:
    world, commit, abort = World(), end(0, True, version), end(0, False, version)
    assert world.ask(commit, commit, abort) == [(ID, next_epoch), 51, 48]
    world.mark()
    world.restart()
    assert world.ask(commit, abort) == [(ID, next_epoch), 48] and not world.marks


def test_late_requests_do_not_touch_the_next_transaction() -> None:
    world = World()
    assert world.ask(end(0, version=2), enlist(1, B)) == [(ID, 1)]
    assert world.mark() == [[]]
    assert world.ask(end(0, version=2), enlist(0, A), init(0)) == [90, 90, 90] and not world.marks


def test_the_wait_for_markers_is_limited_in_number_and_time() -> None:
    world = World()
    world.ask(end(0))
    assert world.ask(*[enlist(0, B)] * (PARKED_MAX + 1)) == [51]
    assert world.at(PARKED_MS - 1) == []
    assert world.at(PARKED_MS) == [51] * PARKED_MAX
    assert world.mark() == []


def test_a_new_producer_aborts_the_old_transaction_and_fences_the_old_producer() -> None:
    world, zombie = World(), (end(0), end(0, False, 2), enlist(0, A), init(0))
    assert world.ask(init(), *zombie) == [90] * 4
    assert (world.marks[0].transaction.state, world.marks[0].transaction.epoch) == (states.PREPARE_ABORT, 1)
    assert world.mark() == [(ID, 2)]
    assert world.ask(*zombie) == [90] * 4


def test_a_producer_may_repeat_its_request_for_a_new_epoch_at_the_next_coordinator() -> None:
    world = World()
    world.ask(init(0))
    assert world.mark() == [(ID, 1)]
    world.restart()
    assert world.ask(init(0), init(1), init(0)) == [(ID, 1), (ID, 2), 90]


def test_a_time_out_survives_a_restart_and_the_producer_may_return() -> None:
    world = World()
    world.restart()
    world.at(TIMEOUT_MS - 1)
    assert not world.marks
    world.at(TIMEOUT_MS)
    world.mark()
    assert world.ask(end(0), end(0, True, 2), end(0, False, 2), init(0)) == [90, 48, (ID, 1), (ID, 1)]


def test_the_commit_with_the_last_epoch_gives_a_new_producer_id() -> None:
    world, commit = World(LAST_EPOCH), end(LAST_EPOCH, version=2)
    assert world.ask(commit) == [(SPARE, 0)]
    world.restart()
    assert (world.marks[0].transaction.producer_id, world.marks[0].transaction.epoch) == (ID, LAST_EPOCH + 1)
    world.mark()
    assert world.ask(commit, enlist(0, A, producer=SPARE), commit) == [(SPARE, 0), [], 49]


@pytest.mark.parametrize("recovery", [init(LAST_EPOCH), end(LAST_EPOCH, False, 2)])
def test_a_time_out_in_the_last_epoch_leads_to_a_new_producer_id(recovery: states.Request) -> None:
    world = World(LAST_EPOCH)
    world.at(TIMEOUT_MS)
    world.mark()
    assert world.ask(enlist(LAST_EPOCH + 1, A), recovery, recovery) == [90, (SPARE, 0), (SPARE, 0)]


def test_only_ids_without_a_transaction_expire_and_make_room() -> None:
    world = World(id_expiration_ms=100, ids_max=2)
    assert world.ask(init(name="y")) == [(SPARE, 0)]
    world.at(99)
    assert world.ask(init(name="z")) == [15]
    world.at(100)
    assert list(world.machine.transactions) == ["x"]
    assert world.ask(init(name="z")) == [(SPARE, 0)]


def test_a_long_list_comes_in_pages() -> None:
    world, names = World(), [f"{number:04}" for number in range(PAGE)]
    world.ask(*(init(name=name) for name in names))
    world.effects += world.machine.describe_transactions(None, m.ListTransactions())
    world.effects += world.machine.describe_transactions(None, m.ListTransactions(after=names[-1]))
    pages = [([entry.transactional_id for entry in page.entries], page.more) for page in world.commit()]
    assert pages == [(names, True), (["x"], False)]


@given(st.integers(0, 60), st.integers(0, 60), st.binary(max_size=8))
def test_a_damaged_record_raises_only_wire_errors(start: int, length: int, noise: bytes) -> None:
    key, value = World().log[-1]
    assert value is not None
    with contextlib.suppress(WireError):
        records.decode(key, value[:start] + noise + value[start + length :])


@pytest.mark.parametrize("state", [states.EMPTY, states.ONGOING])
def test_ids_expire_and_transactions_time_out_some_at_a_time_and_the_earliest_first(state: int) -> None:
    machine = TransactionMachine(TransactionsSection(), 0, COORDINATOR_EPOCH)
    for at in reversed(range(2 * EXPIRING)):
        machine.load_transaction(
            str(at), Transaction(producer_id=at, epoch=0, timeout_ms=1, state=state, started_ms=at, updated_ms=at)
        )
    for done in (EXPIRING, 2 * EXPIRING):
        assert machine.has_deadline_before(2**50)
        written = [int(effect.transactional_id) for effect in machine.on_timer(2**50) if isinstance(effect, Write)]
        assert written == list(range(done - EXPIRING, done))
    assert not machine.has_deadline_before(2**50)


YEAR_MS = 365 * 86_400_000


def tick(world: World, mono: float, now_ms: int) -> None:
    world.effects += world.machine.check_clock_jump(mono, now_ms)
    world.at(now_ms)


@pytest.mark.parametrize("ahead_ms", [5_000, YEAR_MS])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_transaction_that_began_in_the_future_times_out_from_the_correction(ahead_ms: int, restarts: bool) -> None:
    world = World()
    world.ask(end(0))
    world.mark()
    world.effects += world.machine.handle_request(None, enlist(0, A), ahead_ms)
    world.commit()
    for now_ms in (100, 99 + TIMEOUT_MS, 100 + TIMEOUT_MS):
        assert world.machine.transactions["x"].state == states.ONGOING
        if restarts:
            world.restart()
        tick(world, now_ms / 1000, now_ms)
    assert [mark.transaction.state for mark in world.marks] == [states.PREPARE_ABORT]


@pytest.mark.parametrize("cause", ["start", "jump"])
def test_a_start_or_a_jump_of_the_clock_delays_the_expiry_of_ids_by_ten_minutes(cause: str) -> None:
    world = World()
    world.ask(end(0))
    world.mark()
    if cause == "start":
        world.machine.expiry_delay.begin(1)
    else:
        tick(world, 0, 0)
    for mono in (1, 600, 601):
        assert "x" in world.machine.transactions
        tick(world, mono, YEAR_MS + mono * 1000)
    assert not world.machine.transactions
