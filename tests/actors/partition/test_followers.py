"""What a leader decides about its followers: fetches, watermark and starts (replication.md, L4 to L9)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.partition.effects import (
    Commit,
    Drop,
    GiveUp,
    ProposeIsr,
    SendLog,
    Sync,
    Tell,
)
from logeion.log.formats.epochs import EpochCache
from tests.actors.partition.leader_world import (
    LEADER,
    altered,
    answers,
    append,
    fetch,
    follow,
    leader,
    mail,
    only,
    part,
    persist,
    proposal,
    told,
    wait,
    with_3_behind,
)
from tests.harness.error_codes import Code

# Fetches ------------------------------------------------------------------------------------------------------------


def test_a_parked_fetch_is_answered_with_what_is_appended_before_the_leader_has_synced_it() -> None:
    machine = leader(durable=True)
    follow(machine, 2, 3)
    effects = append(machine, 1.0, mail("a"))
    kinds = [type(effect) for effect in effects]
    assert kinds == [SendLog, SendLog, Sync]
    sent = only(effects, SendLog)
    assert [(effect.lane, effect.offset) for effect in sent] == [("lane2", 0), ("lane3", 0)]
    assert sent[0].message == m.LogFetched(epoch=7, log_start=0, high_watermark=0, end=10)


def test_a_fetch_of_another_epoch_is_refused_with_the_epoch_that_is_led() -> None:
    machine = leader()
    assert (
        told(machine.on_follower_fetch("x", fetch(2, 0, epoch=6), 0.0)).code,
        machine.progress.followers[2].lane,
    ) == (
        Code.FENCED_LEADER_EPOCH,
        None,
    )
    assert told(machine.on_follower_fetch("x", fetch(2, 0, epoch=8), 0.0)).code == Code.UNKNOWN_LEADER_EPOCH
    assert told(machine.on_follower_fetch("x", fetch(4, 0), 0.0)).code == Code.REPLICA_NOT_AVAILABLE
    assert told(machine.on_follower_fetch("x", fetch(2, 0, broker_epoch=199), 0.0)).code == Code.STALE_BROKER_EPOCH


def test_a_fetch_waits_no_longer_than_it_asked_for() -> None:
    machine = leader()
    machine.on_follower_fetch("lane2", fetch(2, 0, wait_ms=400), 10.0)
    machine.on_follower_fetch("lane3", fetch(3, 0), 10.0)
    assert machine.deadline == pytest.approx(10.4)
    assert only(machine.tick(10.39), Tell) == []
    (answer,) = only(machine.tick(10.4), Tell)
    assert answer.lane == "lane2" and isinstance(answer.message, m.LogFetched) and answer.message.end == 0
    assert machine.deadline == pytest.approx(40.0)


@pytest.mark.parametrize(
    ("epochs", "last_epoch", "offset", "diverging"),
    [
        # A tail of an epoch that we had, too long (KIP-101).
        ([(3, 0), (7, 20)], 3, 25, (3, 20)),
        # An epoch that we never had: the largest below it (KIP-279).
        ([(3, 0), (7, 20)], 5, 25, (3, 20)),
        ([(3, 0), (7, 20)], 5, 15, (3, 20)),
        # Of our own epoch, and beyond our end.
        ([(3, 0), (7, 20)], 7, 45, (7, 40)),
        # An epoch above ours.
        ([(3, 0), (7, 20)], 9, 30, (7, 40)),
    ],
)
def test_where_the_logs_part_is_all_a_diverging_follower_is_told(
    epochs: list[tuple[int, int]], last_epoch: int, offset: int, diverging: tuple[int, int]
) -> None:
    machine = leader(epochs=EpochCache(epochs), end=40, synced_end=40, high_watermark=10)
    effects = machine.on_follower_fetch("lane2", fetch(2, offset, last_epoch=last_epoch), 0.0)
    answer = told(effects)
    assert (answer.diverging_epoch, answer.diverging_end) == diverging
    assert only(effects, SendLog) == []
    # It is no progress (KAFKA-13141), and neither is what its old tail's sync brings.
    assert machine.progress.followers[2].end == -1 and machine.high_watermark == 10
    machine.on_follower_persisted("lane2", m.Persisted(epoch=7, incarnation=1, durable_end=offset), 0.0)
    assert machine.progress.followers[2].end == -1


@pytest.mark.parametrize(
    ("isr", "elr", "committed", "effect"),
    [([1, 2], [], 21, GiveUp), ([1], [2], 21, GiveUp), ([1, 2], [], 20, Tell), ([1, 3], [], 25, Tell)],
    ids=["in the ISR", "in the ELR", "nothing committed is cut", "after an unclean election"],
)
def test_a_leader_gives_up_if_a_follower_that_can_lead_would_cut_committed_records(
    isr: list[int], elr: list[int], committed: int, effect: type
) -> None:
    machine = leader(epochs=EpochCache([(3, 0), (7, 20)]), end=40, synced_end=40, high_watermark=10)
    machine.set_min_insync(2, 0.0)
    machine.on_slice_changed(
        replace(machine.progress.slice, isr=isr, elr=elr, partition_epoch=machine.progress.isr.partition_epoch + 1), 0.0
    )
    asked = replace(fetch(2, 25, last_epoch=3), high_watermark=committed)
    assert [type(effect) for effect in machine.on_follower_fetch("lane2", asked, 0.0)] == [effect]


@pytest.mark.parametrize(
    ("isr", "last_epoch", "committed", "diverging_end"),
    [([1, 3], 3, 19, 20), ([1, 3], 7, 19, -1), ([1, 2], 3, 19, -1), ([1, 3], 3, 20, -1)],
    ids=["its records may differ", "its epoch proves them", "the ISR proves them", "its watermark proves them"],
)
def test_a_follower_that_ends_at_the_start_begins_anew_if_the_logs_cannot_be_compared(
    isr, last_epoch, committed, diverging_end
):
    machine = leader(isr, epochs=EpochCache([(7, 20)]), end=40, high_watermark=40, log_start=20)
    effects = machine.on_follower_fetch("lane2", fetch(2, 20, last_epoch=last_epoch, high_watermark=committed), 0.0)
    if diverging_end < 0:
        assert len(only(effects, SendLog)) == 1
    else:
        assert (told(effects).diverging_end, only(effects, SendLog)) == (diverging_end, [])


def test_an_offset_below_the_start_is_out_of_range_even_if_it_diverges() -> None:
    machine = leader(epochs=EpochCache([(3, 20), (7, 30)]), end=40, high_watermark=40, log_start=20)
    answer = told(machine.on_follower_fetch("lane2", fetch(2, 15, last_epoch=2), 0.0))
    assert (answer.code, answer.log_start, answer.diverging_epoch) == (Code.OFFSET_OUT_OF_RANGE, 20, -1)
    beyond = told(machine.on_follower_fetch("lane2", fetch(2, 50, last_epoch=-1), 0.0))
    assert (beyond.code, beyond.end) == (Code.OFFSET_OUT_OF_RANGE, 40)


def test_a_follower_behind_is_sent_what_it_lacks_at_once() -> None:
    machine = leader(epochs=EpochCache([(3, 0), (7, 20)]), end=40, high_watermark=10)
    (sent,) = only(machine.on_follower_fetch("lane2", fetch(2, 15, last_epoch=3), 0.0), SendLog)
    assert (sent.offset, sent.max_bytes, sent.message.end) == (15, 1_000_000, 40)


# The watermark ------------------------------------------------------------------------------------------------------


def test_the_watermark_is_the_lowest_durable_end_of_the_isr_and_never_falls() -> None:
    machine = leader()
    follow(machine, 2, 3)
    append(machine, 1.0, mail("a"), mail("b"))
    machine.on_follower_fetch("lane2", fetch(2, 20), 1.0)
    assert machine.high_watermark == 0
    machine.on_follower_fetch("lane3", fetch(3, 20, durable_end=10), 1.0)
    assert machine.high_watermark == 10
    assert answers(
        machine.on_follower_persisted("lane3", m.Persisted(epoch=7, incarnation=1, durable_end=20), 1.0)
    ) == {"b": 10}
    assert machine.high_watermark == 20
    machine.on_follower_fetch("lane3", fetch(3, 20, durable_end=5), 1.0)
    assert machine.high_watermark == 20


def test_the_leaders_own_end_counts_only_when_it_is_synced() -> None:
    machine = leader(durable=True)
    follow(machine, 2, 3)
    append(machine, 1.0, mail("a"))
    persist(machine, 2, 10)
    persist(machine, 3, 10)
    assert machine.high_watermark == 0
    assert answers(machine.on_synced(10, 1.0)) == {"a": 0}


def test_an_isr_member_that_has_not_fetched_in_this_epoch_holds_the_watermark() -> None:
    machine = leader(end=30, synced_end=30, high_watermark=20)
    follow(machine, 2)
    assert machine.high_watermark == 20
    follow(machine, 3)
    assert machine.high_watermark == 30


def test_what_is_said_of_another_epoch_incarnation_or_lane_is_no_progress() -> None:
    machine = leader()
    follow(machine, 2, 3)
    append(machine, 1.0, mail("a"))
    persist(machine, 3, 10)
    machine.on_follower_fetch("lane2", fetch(2, 10, durable_end=0), 1.0)
    for lane, message in (
        ("lane2", m.Persisted(epoch=6, incarnation=1, durable_end=10)),
        ("lane2", m.Persisted(epoch=7, incarnation=0, durable_end=10)),
        ("other", m.Persisted(epoch=7, incarnation=1, durable_end=10)),
    ):
        machine.on_follower_persisted(lane, message, 1.0)
        assert machine.high_watermark == 0
    machine.on_follower_persisted("lane2", m.Persisted(epoch=7, incarnation=1, durable_end=10), 1.0)
    assert machine.high_watermark == 10


def test_no_more_counts_than_the_last_fetch_that_agreed_had() -> None:
    machine = leader(end=30, synced_end=30, high_watermark=0)
    follow(machine, 3)
    machine.on_follower_fetch("lane2", fetch(2, 10), 0.0)
    machine.on_follower_persisted("lane2", m.Persisted(epoch=7, incarnation=1, durable_end=30), 0.0)
    assert machine.high_watermark == 10


def test_the_watermark_stands_while_the_committed_isr_is_too_small() -> None:
    machine = leader([1], min_insync=2)
    effects = append(machine, 0.0, mail("all"), mail("one", LEADER), mail("none", 0))
    assert answers(effects) == {"all": -19, "one": -19, "none": 0}
    # A proposal does not make it large enough, its commit does.
    effects = persist(machine, 2, 10)
    assert proposal(effects).isr == [1, 2] and machine.high_watermark == 0
    machine.on_isr_response(1, altered([1, 2]), 0.0)
    assert machine.high_watermark == 10


def test_the_smallest_isr_is_capped_by_the_number_of_replicas() -> None:
    machine = leader([1], slice=part([1], replicas=[1], peers={}), min_insync=2)
    assert answers(append(machine, 0.0, mail("a"))) == {"a": 0}


def test_acks_1_waits_for_all_followers_in_sync() -> None:
    machine = leader()
    follow(machine, 2, 3)
    assert answers(append(machine, 0.0, mail("one", LEADER)) + persist(machine, 2, 10)) == {}
    assert answers(persist(machine, 3, 10)) == {"one": 0}


def test_replicas_that_are_being_added_are_needed_only_once_one_of_them_may_lead() -> None:
    machine = leader([1], slice=part([1], adding_count=2), min_insync=2)
    assert answers(append(machine, 0.0, mail("a"))) == {"a": 0}
    # Node 2 has joined and left again. The answer does not say that it is in the ELR now.
    assert proposal(machine.on_follower_fetch("lane2", fetch(2, 10), 0.0)).isr == [1, 2]
    machine.on_slice_changed(part([1, 2], adding_count=2, partition_epoch=6), 0.0)
    assert proposal(append(machine, 0.0, mail("b", deadline=20.0)) + wait(machine, 3.0)).isr == [1]
    assert answers(machine.on_isr_response(2, altered([1], 7), 3.0)) == {}
    assert answers(machine.on_slice_changed(part([1], adding_count=2, partition_epoch=7, elr=[2]), 3.0)) == {}
    assert answers(append(machine, 3.0, mail("c"))) == {"c": -19}


def test_who_waits_when_the_isr_becomes_too_small_waits_on_and_is_answered_if_it_grows_again() -> None:
    machine = leader([1, 2], min_insync=2)
    follow(machine, 2)
    append(machine, 1.0, mail("a", deadline=20.0))
    machine.on_lane_closed("lane2", 1.0)
    assert proposal(wait(machine, 3.0)).isr == [1]
    assert answers(machine.on_isr_response(1, altered([1]), 3.0)) == {}
    assert answers(append(machine, 3.0, mail("b"))) == {"b": -19}
    effects = persist(machine, 2, 10, now=4.0, partition_epoch=6)
    assert proposal(effects).isr == [1, 2]
    assert answers(machine.on_isr_response(2, altered([1, 2], 7), 4.0)) == {"a": 0}


def test_an_append_not_replicated_in_time_times_out_and_its_records_stay() -> None:
    machine = leader()
    follow(machine, 2)
    append(machine, 0.0, mail("a", deadline=0.5), mail("b", deadline=0.9))
    assert answers(machine.tick(0.5)) == {"a": -7}
    persist(machine, 2, 20)
    assert answers(persist(machine, 3, 20)) == {"b": 10}


def test_a_lower_min_insync_replicas_frees_the_watermark() -> None:
    machine = leader([1], min_insync=2)
    append(machine, 0.0, mail("none", 0))
    assert Commit(10) in machine.set_min_insync(1, 0.0)


def test_a_parked_follower_hears_of_the_watermark_soon() -> None:
    machine = with_3_behind()
    persist(machine, 3, 10, now=1.0)
    assert machine.high_watermark == 10
    assert machine.deadline == pytest.approx(1.05)
    effects = machine.tick(1.05)
    watermark = m.Watermark(epoch=7, high_watermark=10, log_start=0)
    assert effects == [Tell("lane2", watermark), Tell("lane3", watermark)]
    assert only(machine.tick(1.2), Tell) == []
    machine.on_trimmed(5, 2.0)
    assert Tell("lane2", m.Watermark(epoch=7, high_watermark=10, log_start=5)) in machine.tick(2.05)


def test_a_follower_whose_answer_brings_the_watermark_needs_no_other_word() -> None:
    machine = with_3_behind()
    persist(machine, 3, 10, now=1.0)
    (first, _) = only(append(machine, 1.01, mail("b")), SendLog)
    assert first.message.high_watermark == 10
    machine.on_follower_fetch("lane2", fetch(2, 20, high_watermark=10, durable_end=10), 1.02)
    assert [tell.lane for tell in only(machine.tick(1.06), Tell)] == []


# Starts of followers ------------------------------------------------------------------------------------------------


def test_a_new_start_of_a_follower_is_believed_only_what_it_says_itself() -> None:
    machine = leader(end=20, synced_end=20)
    follow(machine, 2)
    machine.on_lane_closed("lane2", 1.0)
    # Its log is cut back to where it agrees, below what it had: until then nobody knows what it has.
    machine.on_follower_fetch("again", fetch(2, 25, incarnation=2), 2.0)
    assert machine.progress.followers[2].end == -1
    machine.on_follower_fetch("again", fetch(2, 20, incarnation=2, durable_end=20), 2.0)
    assert machine.progress.followers[2].end == 20


def test_an_earlier_start_of_a_follower_is_turned_away() -> None:
    machine = leader()
    machine.on_follower_fetch("new", fetch(2, 0, incarnation=5), 0.0)
    assert only(machine.on_follower_fetch("old", fetch(2, 0, incarnation=4), 0.0), Drop)[0].lane == "old"
    assert machine.progress.followers[2].lane == "new"
    (dropped,) = only(machine.on_follower_fetch("newer", fetch(2, 0, incarnation=6), 0.0), Drop)
    assert dropped.lane == "new"


def test_a_follower_that_lost_what_it_had_acknowledged_gets_nothing_until_it_has_left_the_isr() -> None:
    machine = with_3_behind()
    persist(machine, 3, 10, now=1.0)
    machine.on_lane_closed("lane2", 1.1)
    effects = machine.on_follower_fetch("again", fetch(2, 0, incarnation=2), 1.2)
    assert only(effects, SendLog) == []
    assert proposal(effects).isr == [1, 3]
    assert [effect.lane for effect in only(append(machine, 1.3, mail("b")), SendLog)] == ["lane3"]
    effects = machine.on_isr_response(1, altered([1, 3]), 1.4)
    (sent,) = only(effects, SendLog)
    assert (sent.lane, sent.offset) == ("again", 0)
    assert machine.progress.followers[2].end == 0
    effects = machine.on_follower_fetch("again", fetch(2, 20, incarnation=2, partition_epoch=6), 1.5)
    assert proposal(effects).isr == [1, 2, 3]


def test_a_follower_that_lost_something_does_not_hear_of_the_watermark_while_it_waits() -> None:
    machine = with_3_behind()
    persist(machine, 3, 10, now=1.0)
    effects = machine.on_follower_fetch("again", fetch(2, 5, incarnation=2, wait_ms=400), 1.2)
    machine.on_isr_response(proposal(effects) and 1, 0, 1.2)
    said = [effect.message for effect in only(wait(machine, 2.0), Tell) if effect.lane == "again"]
    assert [message.code for message in said if isinstance(message, m.LogFetched)] == [
        Code.REPLICA_NOT_AVAILABLE
    ] and len(said) == 1


def test_a_follower_in_another_directory_is_another_replica() -> None:
    machine = with_3_behind()
    effects = machine.on_follower_fetch("again", fetch(2, 10, incarnation=2, directory_id="other"), 1.2)
    assert proposal(effects).isr == [1, 3] and machine.progress.followers[2].end == -1


def test_what_is_not_yet_synced_after_a_restart_is_not_lost() -> None:
    machine = with_3_behind()
    effects = machine.on_follower_fetch("again", fetch(2, 10, incarnation=2, durable_end=0), 1.2)
    assert only(effects, ProposeIsr) == [] and machine.progress.followers[2].end == 0
