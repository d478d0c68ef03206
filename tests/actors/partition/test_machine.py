"""What a partition's leader decides, without any process, file or clock."""

from __future__ import annotations

import pytest

from logeion.actors.messages import Slice, WriterOpened
from logeion.actors.partition.effects import (
    Answer,
    Commit,
    Mail,
    Notify,
    Refuse,
    Resigned,
    Sync,
    Write,
    Written,
)
from logeion.actors.partition.machine import Machine
from logeion.log.formats.epochs import EpochCache
from logeion.wire import errors
from tests.actors.partition.leader_world import answers, append
from tests.harness.error_codes import Code
from tests.harness.kept_bytes import kept_bytes

ALL, NONE, LEADER = -1, 0, 1


def leader(**options: object) -> Machine:
    settings: dict[str, object] = {"node": 1, "epoch": 7, "end": 0, "synced_end": 0, "high_watermark": 0}
    settings |= {"epochs": EpochCache([(7, 0)])}
    return Machine(**(settings | options))  # type: ignore[arg-type]


def mail(ticket: str, *, acks: int = ALL, epoch: int = 7, deadline: float = 1.0) -> Mail:
    return Mail(ticket, epoch, acks, deadline, None)


def test_all_that_waits_is_one_write_and_one_sync_and_answered_together() -> None:
    machine = leader()
    first = machine.admit_batches([mail("a"), mail("b"), mail("c")])
    assert [type(effect) for effect in first] == [Write]
    assert isinstance(first[0], Write) and len(first[0].batches) == 3
    after = machine.on_written(first[0].batches, [Written(0, 9), Written(10, 19), Written(20, 29)], 30, 0.0)
    assert after == [Sync()]
    done = machine.on_synced(30, 0.0)
    assert done[0] == Commit(30)
    assert answers(done) == {"a": 0, "b": 10, "c": 20}


def test_a_leader_without_followers_needs_no_tick_before_the_first_timeout() -> None:
    machine = leader()
    append(machine, 0.0, mail("a", deadline=30.0))
    assert machine.deadline == 30.0
    append(machine, 0.0, mail("b", deadline=5.0), mail("c", deadline=9.0))
    assert machine.deadline == 5.0


def test_the_watermark_counts_what_is_written_if_the_topic_does_not_sync() -> None:
    machine = leader(durable=False)
    effects = append(machine, 0.0, mail("a"))
    assert Sync() not in effects
    assert machine.high_watermark == 10
    assert answers(effects) == {"a": 0}


def test_nothing_is_acknowledged_before_its_sync_not_even_acks_1() -> None:
    machine = leader()
    assert answers(append(machine, 0.0, mail("one", acks=LEADER), mail("all"))) == {}
    assert machine.high_watermark == 0
    assert answers(machine.on_synced(20, 0.0)) == {"one": 0, "all": 10}


def test_acks_0_is_answered_as_soon_as_it_is_written() -> None:
    machine = leader()
    assert answers(append(machine, 0.0, mail("none", acks=NONE))) == {"none": 0}


def test_one_sync_is_under_way_at_a_time_and_the_next_covers_all_that_came_meanwhile() -> None:
    machine = leader()
    assert append(machine, 0.0, mail("a")) == [Sync()]
    assert append(machine, 0.0, mail("b")) == []
    assert append(machine, 0.0, mail("c")) == []
    effects = machine.on_synced(10, 0.0)
    assert Sync() in effects and answers(effects) == {"a": 0}
    assert answers(machine.on_synced(30, 0.0)) == {"b": 10, "c": 20}


@pytest.mark.parametrize("epoch", [6, 8])
def test_an_append_of_another_epoch_is_refused_and_names_the_current_one(epoch: int) -> None:
    effects = leader().admit_batches([mail("a", epoch=epoch)])
    assert len(effects) == 1
    answer = effects[0]
    assert isinstance(answer, Refuse)
    assert (answer.message.code, answer.message.leader_epoch) == (Code.NOT_LEADER_OR_FOLLOWER, 7)


def test_a_refused_batch_leaves_its_neighbours_alone() -> None:
    machine = leader(durable=False)
    batches = [mail("a"), mail("gap"), mail("b")]
    machine.admit_batches(batches)
    results = [Written(0, 9), errors.OutOfOrderSequenceNumberError("sequence 7 after 3"), Written(10, 19)]
    assert answers(machine.on_written(batches, results, 20, 0.0)) == {
        "a": 0,
        "gap": -Code.OUT_OF_ORDER_SEQUENCE_NUMBER,
        "b": 10,
    }


def test_a_duplicate_of_an_uncommitted_batch_waits_for_the_watermark_like_its_first_copy() -> None:
    machine = leader()
    append(machine, 0.0, mail("first"), mail("second"))
    duplicate = [mail("again")]
    machine.admit_batches(duplicate)
    assert answers(machine.on_written(duplicate, [Written(0, 9)], 20, 0.0)) == {}
    assert answers(machine.on_synced(10, 0.0)) == {"first": 0, "again": 0}
    assert answers(machine.on_synced(20, 0.0)) == {"second": 10}


def test_an_append_that_waits_too_long_times_out_and_its_records_stay() -> None:
    machine = leader()
    append(machine, 0.0, mail("a", deadline=0.5), mail("b", deadline=0.9))
    assert machine.has_pending_appends and machine.deadline is not None and machine.deadline <= 0.5
    assert machine.tick(0.499) == []
    assert answers(machine.tick(0.5)) == {"a": -7}
    assert answers(machine.on_synced(20, 0.6)) == {"b": 10}
    assert machine.offsets.end == 20 and not machine.has_pending_appends
    machine.tick(1.0)
    assert machine.deadline is None


def test_a_leader_whose_epoch_is_over_refuses_all_that_waits_and_all_that_comes() -> None:
    machine = leader()
    append(machine, 0.0, mail("a"), mail("b", acks=LEADER))
    machine.watch_high_watermark("lane", "w", 7, 0)
    later = Slice(
        topic_id="", partition=0, leader=2, leader_epoch=8, partition_epoch=3, replicas=[1, 2], isr=[2], broker_epoch=1
    )
    effects = machine.on_slice_changed(later, 0.0)
    assert answers(effects) == {"a": -6, "b": -6, "w": -6}
    assert effects[-1] == Resigned()
    assert answers(append(machine, 0.0, mail("late"))) == {"late": -6}
    assert answers(machine.watch_high_watermark("lane", "w2", 7, 0)) == {"w2": -6}
    assert machine.on_synced(20, 0.0) == [] and machine.high_watermark == 0


def test_a_duplicate_of_a_committed_batch_is_answered_at_once() -> None:
    machine = leader(durable=False)
    append(machine, 0.0, mail("first"))
    duplicate = [mail("again")]
    machine.admit_batches(duplicate)
    assert answers(machine.on_written(duplicate, [Written(0, 9)], 10, 0.0)) == {"again": 0}


def test_what_an_earlier_epoch_left_unsynced_is_synced_before_the_watermark_reaches_it() -> None:
    machine = leader(end=50, synced_end=30, high_watermark=30)
    assert machine.start(0.0) == [Sync()]
    with pytest.raises(errors.OffsetNotAvailableError):
        machine.latest_offset()
    assert machine.on_synced(50, 0.0) == [Commit(50)]
    assert machine.latest_offset() == 50


def test_committed_records_of_an_earlier_epoch_share_the_sync_of_the_first_append() -> None:
    machine, first = leader(end=50, synced_end=30, high_watermark=50), [mail("first")]
    assert machine.start(0.0) == [] and machine.latest_offset() == 50
    machine.admit_batches(first)
    assert machine.on_written(first, [Written(50, 59)], 60, 0.0) == [Sync()]
    assert answers(machine.on_synced(60, 0.0)) == {"first": 50}
    assert machine.sync_inherited_records() == []


def test_a_watch_is_answered_when_the_watermark_passes_its_offset() -> None:
    machine = leader(durable=False)
    assert machine.watch_high_watermark("lane", "w", 7, 0) == []
    effects = append(machine, 0.0, mail("a"))
    assert Notify("w") in effects
    assert machine.watch_high_watermark("lane", "w2", 7, 3) == [Notify("w2")]
    assert machine.watch_high_watermark("lane", "w3", 7, -1) == [Notify("w3")]


def test_a_new_watch_of_a_lane_replaces_its_old_one_and_lanes_do_not_disturb_each_other() -> None:
    machine = leader(durable=False)
    assert machine.watch_high_watermark("x", "x1", 7, 0) == []
    assert machine.watch_high_watermark("y", "y1", 7, 15) == []
    assert machine.watch_high_watermark("x", "x2", 7, 5) == [Notify("x1")]
    assert [effect for effect in append(machine, 0.0, mail("a")) if isinstance(effect, Notify)] == [Notify("x2")]
    machine.on_lane_closed("y", 0.0)
    assert [effect for effect in append(machine, 0.0, mail("b")) if isinstance(effect, Notify)] == []


def test_a_watch_of_another_epoch_is_refused() -> None:
    assert answers(leader().watch_high_watermark("lane", "w", 6, 0)) == {"w": -6}


def test_deleting_records_stops_at_the_watermark() -> None:
    machine = leader(end=100, synced_end=100, high_watermark=100, log_start=20)
    assert machine.resolve_delete_records_offset(-1) == 100
    assert machine.resolve_delete_records_offset(50) == 50
    assert machine.resolve_delete_records_offset(10) == 20
    for offset in (101, -2):
        with pytest.raises(errors.OffsetOutOfRangeError):
            machine.resolve_delete_records_offset(offset)


@pytest.mark.parametrize("offset", [-1, 100])
def test_deleting_records_is_tried_again_until_a_new_leader_has_the_old_watermark(offset: int) -> None:
    machine = leader(end=100, synced_end=0, high_watermark=60)
    machine.start(0.0)
    with pytest.raises(errors.OffsetNotAvailableError):
        machine.resolve_delete_records_offset(offset)
    assert machine.resolve_delete_records_offset(60) == 60
    with pytest.raises(errors.OffsetOutOfRangeError):
        machine.resolve_delete_records_offset(101)
    machine.on_synced(100, 0.0)
    assert machine.resolve_delete_records_offset(offset) == 100


def test_a_topic_that_starts_to_sync_syncs_what_it_has() -> None:
    machine = leader(durable=False)
    append(machine, 0.0, mail("a"))
    assert machine.set_flush_before_ack(True, 0.0) == [Sync()]
    assert machine.high_watermark == 10


def test_a_writers_new_incarnation_is_told_the_end_and_the_old_one_is_refused() -> None:
    machine = leader(durable=False)
    assert machine.open_writer_session("lane1", "o1", 7, "group", 1) == [Answer("o1", WriterOpened(end=0))]
    assert answers(append(machine, 0.0, Mail("a", 7, ALL, 1.0, None, "group", 1))) == {"a": 0}
    assert machine.open_writer_session("lane2", "o2", 7, "group", 2) == [Answer("o2", WriterOpened(end=10))]
    late = Mail("late", 7, ALL, 1.0, None, "group", 1)
    other = Mail("other", 7, ALL, 1.0, None, "never opened", 1)
    assert answers(append(machine, 0.0, late, other, Mail("new", 7, ALL, 1.0, None, "group", 2))) == {
        "late": -errors.InvalidProducerEpochError.code,
        "other": -errors.InvalidProducerEpochError.code,
        "new": 10,
    }
    assert answers(machine.open_writer_session("lane3", "o3", 7, "group", 1)) == {
        "o3": -errors.InvalidProducerEpochError.code
    }
    assert answers(machine.open_writer_session("lane4", "o4", 6, "group", 3)) == {"o4": -6}


@pytest.mark.parametrize("lacking", ["replicas", "disk space"])
def test_no_batch_of_a_writer_passes_a_refused_one(lacking: str) -> None:
    machine, refused = leader(durable=False), -errors.NotEnoughReplicasError.code
    machine.open_writer_session("lane", "o", 7, "group", 1)
    first, second, again = (Mail("a", 7, ALL, 1.0, None, "group", 1, attempt) for attempt in (1, 1, 2))
    if lacking == "replicas":
        machine.progress.min_isr = 2
        machine.admit_batches([first])
        machine.progress.min_isr = 1
    else:
        machine.on_written([first], [errors.KafkaStorageError("full")], 0, 0.0)
    assert answers(append(machine, 0.0, second)) == {"a": refused}
    assert answers(append(machine, 0.0, again)) == {"a": 0}
    machine.open_writer_session("next", "o", 7, "group", 2)
    assert answers(append(machine, 0.0, Mail("a", 7, ALL, 1.0, None, "group", 2, 1))) == {"a": 10}


def come_and_go(machine, incarnations) -> None:
    for number in incarnations:
        assert machine.open_writer_session(number, "o", 7, f"group-{number}", number) == [
            Answer("o", WriterOpened(end=0))
        ]
        machine.on_lane_closed(number, 0.0)


def test_writers_that_have_ended_take_no_memory() -> None:
    machine = leader(durable=False)
    come_and_go(machine, range(100))
    assert kept_bytes(lambda: come_and_go(machine, range(100, 2_100))) < 8_000


def test_a_replaced_writer_stays_fenced_when_its_successor_is_forgotten() -> None:
    machine, fenced = leader(durable=False), -errors.InvalidProducerEpochError.code
    machine.open_writer_session("steady", "o", 7, "steady", 0)
    machine.open_writer_session("old", "o", 7, "group-2", 1)
    come_and_go(machine, range(2, 100))
    assert answers(machine.open_writer_session("old", "o", 7, "group-2", 1)) == {"o": fenced}
    assert machine.open_writer_session("new", "o", 7, "group-3", 100) == [Answer("o", WriterOpened(end=0))]
    late, steady = Mail("late", 7, ALL, 1.0, None, "group-2", 1), Mail("steady", 7, ALL, 1.0, None, "steady", 0)
    assert answers(append(machine, 0.0, late, steady)) == {"late": fenced, "steady": 0}


def test_a_writer_that_is_slow_to_start_is_not_refused_because_a_few_others_have_ended() -> None:
    machine = leader(durable=False)
    come_and_go(machine, range(2, 12))
    assert machine.open_writer_session("slow", "o", 7, "slow", 1) == [Answer("o", WriterOpened(end=0))]
