"""What a QueueStore keeps, and whom it lets write."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.queues import ledger as ledgers
from logeion.actors.queues import records
from logeion.actors.queues.ledger import Ledger, truncate_progress
from logeion.actors.queues.records import QueueKey
from logeion.wire import errors

from .queue_world import ACCEPT, REJECT, RELEASE, TOPIC, World, hello, replayed

KEY = QueueKey("g", TOPIC, 0)
OPEN = m.OpenProgress(group="g")


def begun(end: int = 5) -> tuple[Ledger, int, list]:
    """A ledger that the lane "old" writes to in leader epoch 3, its state epoch, and its records."""
    ledger = Ledger(0)
    opened = ledger.open_writer_session("old", hello(3), OPEN)
    stored = ledger.store_progress("old", 1, m.StoreProgress(progress=m.QueueProgress(end), whole=True))
    return ledger, opened.answer.state_epoch, opened.records + stored.records


def test_a_newer_queue_fences_the_older_one_also_at_the_next_store() -> None:
    ledger, state_epoch, log = begun()
    step = ledger.open_writer_session("new", hello(4), OPEN)
    assert (step.answer.progress, step.dismissed) == (m.QueueProgress(5), ["old"])
    with pytest.raises(errors.FencedLeaderEpochError):
        ledger.store_progress("old", 1, m.StoreProgress(progress=m.QueueProgress(9)))
    with pytest.raises(errors.FencedLeaderEpochError):
        replayed(log + step.records).open_writer_session(
            "old", hello(3), m.OpenProgress(group="g", state_epoch=state_epoch)
        )


def test_the_late_request_of_an_earlier_incarnation_is_refused() -> None:
    ledger, *_ = begun()
    ledger.open_writer_session("new", hello(3, incarnation=2), OPEN)
    with pytest.raises(errors.FencedLeaderEpochError):
        ledger.open_writer_session("late", hello(3, incarnation=1), OPEN)


def test_each_queue_on_another_node_waits_for_the_lease_until_one_has_written() -> None:
    ledger, *_ = begun()
    assert not ledger.open_writer_session("same", hello(4), OPEN).answer.moved
    assert ledger.open_writer_session("first", hello(5, node=2), OPEN).answer.moved
    assert ledger.open_writer_session("second", hello(5, node=2, incarnation=2), OPEN).answer.moved
    ledger.store_progress("second", 2, m.StoreProgress(progress=m.QueueProgress(5), whole=True))
    assert not ledger.open_writer_session("third", hello(5, node=2, incarnation=3), OPEN).answer.moved


@pytest.mark.parametrize("deleted", [False, True])
def test_a_queue_cannot_write_over_a_reset_or_a_deletion(deleted: bool) -> None:
    ledger, state_epoch, log = begun()
    if deleted:
        step = ledger.delete_progress(m.DeleteQueues(group="g"))
    else:
        step = ledger.reset_progress(m.ResetQueues(group="g", partitions=[(TOPIC, 0, m.QueueProgress(2))]))
    assert step.leased and step.dismissed == ["old"]
    ledger = replayed(log + step.records)
    opened = ledger.open_writer_session("new", hello(3, incarnation=2), OPEN).answer
    assert (opened.progress, opened.written_in) == (None if deleted else m.QueueProgress(2), -1)
    with pytest.raises(errors.FencedStateEpochError):
        ledger.open_writer_session("old", hello(3), m.OpenProgress(group="g", state_epoch=state_epoch))


@pytest.mark.parametrize(
    "progress",
    [
        m.QueueProgress(-1),
        m.QueueProgress(2**62, [m.StoredRange(0, 2**61, m.ARCHIVING)]),
        m.QueueProgress(3, [m.StoredRange(0, 3, m.AVAILABLE)]),
        m.QueueProgress(9, [m.StoredRange(0, 3, m.AVAILABLE), m.StoredRange(3, 4, m.AVAILABLE)]),
        m.QueueProgress(9, [m.StoredRange(0, 3, 1)]),
        m.QueueProgress(9, [m.StoredRange(0, 3, m.AVAILABLE, -1)]),
    ],
)
def test_a_reset_with_a_faulty_progress_changes_nothing(progress: m.QueueProgress) -> None:
    ledger = Ledger(0)
    with pytest.raises(errors.InvalidRequestError):
        ledger.reset_progress(
            m.ResetQueues(group="g", partitions=[(TOPIC, 0, m.QueueProgress(1)), (TOPIC, 1, progress)])
        )
    assert not ledger.accounts


def test_a_deletion_takes_only_its_group_and_its_topics() -> None:
    ledger, log = Ledger(0), []
    for group in "gh":
        log += ledger.reset_progress(
            m.ResetQueues(group=group, partitions=[(topic, 0, m.QueueProgress(1)) for topic in "xy"])
        ).records
    step = ledger.delete_progress(m.DeleteQueues(group="g", topic_ids=["x"]))
    assert not step.leased, "no Queue has had a lease"
    assert [key[:2] for key in replayed(log + step.records).accounts] == [("g", "y"), ("h", "x"), ("h", "y")]


def test_a_topic_counts_as_deleted_only_in_an_image_that_is_new_enough() -> None:
    ledger = Ledger(0)
    log = ledger.open_writer_session("lane", hello(), m.OpenProgress(group="g", applied=40)).records
    ledger.forget_deleted_topics((), 39)
    ledger.forget_deleted_topics((TOPIC,), 40)
    assert KEY in ledger.accounts
    step = ledger.forget_deleted_topics((), 41)
    assert not replayed(log + step.records).accounts and step.dismissed == ["lane"]


def test_the_number_of_keys_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledgers, "KEYS_MAX", 1)
    ledger, *_ = begun()
    with pytest.raises(errors.GroupMaxSizeReachedError, match="delete queues"):
        ledger.open_writer_session("other", hello(), m.OpenProgress(group="h"))
    ledger.reset_progress(m.ResetQueues(group="g", partitions=[(TOPIC, 0, m.QueueProgress(1))]))


def test_the_log_may_be_cut_anywhere_below_a_new_snapshot() -> None:
    world = World(10)
    world.fetch()
    for offset in (1, 4, 7):
        world.ack((offset, offset + 1, ACCEPT, RELEASE))
        world.store()
        if offset == 4:
            snapshot_at = len(world.log)
            world.log += world.ledger.rewrite_snapshots([KEY]).records
    for start in range(snapshot_at + 1):
        assert replayed(world.log[start:]).accounts[KEY].to_snapshot() == world.ledger.accounts[KEY].to_snapshot()


def test_the_lag_is_the_sum_of_the_waiting_locked_delayed_and_archiving_records() -> None:
    world = World(10, 10, 10, retry_delay_ms=1_000, dead_letter_topic="dlq.x")
    world.fetch(most=10)
    world.ack((0, 1, ACCEPT), (3, 5, RELEASE), (6, 6, REJECT), (9, 9, ACCEPT))
    world.store()
    world.fetch(most=10)
    account = world.ledger.accounts[KEY]
    entry = account.describe_queue(KEY, (0, 30), world.machine.locked.size, world.now)
    counts = (entry.start, entry.lag, entry.waiting, entry.locked, entry.delayed, entry.archiving, entry.dead)
    assert counts == (2, 27, 10, 13, 3, 1, 1)
    entry = account.describe_queue(KEY, (0, 30), None, world.now)
    assert (entry.lag, entry.waiting, entry.locked, entry.delayed) == (27, -1, -1, 3)
    entry = account.describe_queue(KEY, (25, 30), 0, world.now)
    assert (entry.start, entry.waiting, entry.delayed) == (25, 5, 0)
    assert account.describe_queue(KEY, None, 0, world.now).lag == -1


def test_jobs_that_were_deleted_undone_count_once_before_and_after_a_queue_has_seen_that():
    def count_deleted():
        return world.ledger.accounts[KEY].describe_queue(KEY, (25, 30), world.machine.locked.size, world.now).deleted

    world = World(10, 10, 10, retry_delay_ms=1_000, dead_letter_topic="dlq.x")
    world.fetch(most=10)
    world.ack((0, 3, ACCEPT), (4, 6, RELEASE), (7, 7, REJECT))
    world.store()
    for log, locks in (None, 2), ((25, 30), None):
        assert world.ledger.accounts[KEY].describe_queue(KEY, log, locks, world.now).deleted == -1
    assert count_deleted() == world.machine.advance_log_start(25) == 3 + 15
    world.store()
    assert (count_deleted(), world.machine.advance_log_start(25)) == (18, 0)
    world.ack((8, 9, ACCEPT, RELEASE))
    world.change_leaders()
    assert (count_deleted(), world.machine.advance_log_start(25)) == (19, 1)
    world.change_leaders()
    assert count_deleted() == 19


def test_progress_beyond_the_end_of_a_truncated_log_is_dropped() -> None:
    ranges = [m.StoredRange(0, 1, m.AVAILABLE), m.StoredRange(3, 6, m.AVAILABLE, 2), m.StoredRange(8, 8, m.ARCHIVING)]
    assert truncate_progress(m.QueueProgress(9, ranges), 5) == m.QueueProgress(
        5, [ranges[0], m.StoredRange(3, 4, m.AVAILABLE, 2)]
    )


def test_the_records_keep_their_bytes() -> None:
    """Later releases must read these bytes. docs/design/queues.md explains them."""
    progress = m.QueueProgress(9, [m.StoredRange(3, 4, m.ARCHIVING, 2, 0, True)], 1)
    snapshot = records.encode(QueueKey("g", "t", 5), records.Snapshot(7, 6, 6, 1, progress))
    assert snapshot.key == bytes.fromhex("93 a167 a174 05")
    assert snapshot.value == bytes.fromhex("96 00 07 06 06 01 94 09 91 96 03 04 03 02 00 c3 01 00")
    without_deleted = bytes.fromhex("96 00 07 06 06 01 93 09 91 96 03 04 03 02 00 c3 01")
    assert records.decode(snapshot.key, without_deleted) == records.decode(snapshot.key, snapshot.value)
    assert records.encode(KEY, records.Update(m.QueueProgress(9))).value == bytes.fromhex("92 01 94 09 90 00 00")
    assert records.decode(snapshot.key, bytes.fromhex("92 01 93 09 90 00"))[1] == records.Update(m.QueueProgress(9))
    with pytest.raises(errors.StorageError, match="cannot read"):
        records.decode(snapshot.key, bytes.fromhex("91 02"))
