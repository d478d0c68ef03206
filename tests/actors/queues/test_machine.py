"""The records of a share group in one partition. Where Kafka has the rule, the figures are Apache Kafka's answers."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.queues import machine
from logeion.actors.rules.queue_settings import QueueSettings, parse_reset_duration_ms
from logeion.wire.errors import InvalidRecordStateError, InvalidRequestError

from .queue_world import ACCEPT, GAP, RECORD_BYTES, REJECT, RELEASE, RENEW, World


def test_whole_batches_are_acquired_unless_the_limit_is_exact() -> None:
    world = World(10, 10, 10)
    assert world.fetch("a", 3) == [(0, 9, 1)]
    assert world.fetch("b", 3, exact=True) == [(10, 12, 1)]
    assert [span.first_offset for span in world.spans] == [10]
    assert world.fetch("c", 8) == [(13, 29, 1)]
    assert not world.machine.has_acquirable_records(world.end)


def test_the_first_batch_may_be_larger_than_the_limit_of_bytes() -> None:
    world = World(10, 10, 10)
    assert world.fetch(max_bytes=1) == [(0, 9, 1)]
    assert world.fetch(max_bytes=20 * RECORD_BYTES - 1) == [(10, 19, 1)]


@pytest.mark.parametrize(
    ("ranges", "error"),
    [
        ([(4, 4, ACCEPT), (10, 10, ACCEPT)], InvalidRecordStateError),
        ([(4, 5, ACCEPT)], InvalidRecordStateError),
        ([(3, 3, ACCEPT), (2, 2, ACCEPT)], InvalidRequestError),
        ([(1, 2, ACCEPT), (2, 3, ACCEPT)], InvalidRequestError),
        ([(3, 2, ACCEPT)], InvalidRequestError),
        ([(-1, 2, ACCEPT)], InvalidRequestError),
        ([(1, 3, ACCEPT, ACCEPT)], InvalidRequestError),
        ([(1, 1)], InvalidRequestError),
        ([(1, 1, 5)], InvalidRequestError),
        ([(1, 1, ACCEPT), (25, 25, ACCEPT)], InvalidRequestError),
        ([(1, 2**63 - 1, ACCEPT)], InvalidRequestError),
        ([(1, 1, RENEW)], InvalidRequestError),
    ],
)
def test_a_wrong_acknowledgement_gets_kafkas_code_and_changes_nothing(
    ranges: list[tuple[int, ...]], error: type[Exception]
) -> None:
    world = World(10, 10, 10)
    world.fetch("a", 10), world.fetch("b", 10)
    world.ack((5, 5, ACCEPT))
    world.store()
    before = list(world.machine.locked.all)
    with pytest.raises(error):
        world.ack(*ranges)
    assert (world.machine.locked.all, world.machine.changes) == (before, [])


def test_an_acknowledgement_below_the_start_offset_is_no_error() -> None:
    world = World(3)
    world.fetch()
    world.ack((0, 0, ACCEPT))
    world.ack((0, 2, REJECT, GAP, RELEASE))
    assert (world.machine.dead, world.fetch()) == (0, [(2, 2, 2)])


def test_a_lock_ends_unless_it_is_renewed() -> None:
    world = World(2, lock_ms=1_000)
    world.fetch()
    world.wait(999)
    world.ack((1, 1, RENEW), renews=True)
    world.wait(1)
    with pytest.raises(InvalidRecordStateError):
        world.ack((0, 0, ACCEPT))
    assert world.fetch("b") == [(0, 0, 2)]
    world.wait(999)
    assert world.fetch("b") == [(1, 1, 2)]


def test_a_group_may_forbid_renewals() -> None:
    world = World(1, may_renew=False)
    world.fetch()
    with pytest.raises(InvalidRecordStateError, match=r"share\.renew\.acknowledge\.enable"):
        world.ack((0, 0, RENEW), renews=True)


def test_a_closed_session_releases_only_what_it_has_acquired_on_its_lane() -> None:
    world = World(1, 1, 1)
    world.fetch("a", 1, lane="old"), world.fetch("a", 1, lane="new"), world.fetch("b", 1, lane="old")
    world.machine.release_locks("old", "a", world.now)
    assert world.fetch("c", lane="new") == [(0, 0, 2)]
    world.machine.release_locks("old", None, world.now)
    assert world.fetch("c") == [(2, 2, 2)]


def test_an_attempt_that_was_never_sent_does_not_count() -> None:
    world = World(4)
    ranges = world.fetch("a")
    world.machine.return_unsent_records("b", ranges)
    assert world.fetch("b") == []
    world.machine.return_unsent_records("a", ranges)
    assert world.fetch("b") == [(0, 3, 1)]


def test_an_unstarted_job_has_used_no_attempt_and_waits_for_no_delay() -> None:
    world = World(3, delivery_limit=1, retry_delay_ms=60_000)
    assert world.fetch("a") == [(0, 2, 1)]
    ranges = [(0, 0, bytes([ACCEPT])), (1, 2, bytes([RELEASE]))]
    world.machine.apply_acknowledgements(m.Acknowledge(member="a", ranges=ranges, unstarted={0, 1}), 0)
    world.store()
    assert world.fetch("b") == [(1, 2, 1)] and world.machine.dead == 0


def test_ranges_are_halved_and_the_last_attempt_goes_alone() -> None:
    world, seen = World(8), []
    while ranges := world.fetch():
        seen += ranges
        world.ack(*[(first, last, RELEASE) for first, last, _ in ranges])
    alone = [(offset, offset, 5) for offset in range(8)]
    assert seen == [(0, 7, 1), (0, 7, 2), (0, 7, 3), (0, 3, 4), *alone[:4], (4, 7, 4), *alone[4:]]
    assert (world.machine.start_offset, world.machine.dead) == (8, 8)


def test_without_a_retry_delay_one_open_record_stops_the_partition_as_in_kafka() -> None:
    world = World(*[50] * 6, locks_max=100)
    assert world.fetch(most=100) == [(0, 99, 1)]
    world.ack((1, 99, ACCEPT))
    assert world.fetch() == [] and not world.machine.has_acquirable_records(world.end)
    world.ack((0, 0, ACCEPT))
    assert world.fetch(most=50) == [(100, 149, 1)]


def test_records_may_overtake_an_open_one_while_the_locks_stay_limited() -> None:
    world = World(*[50] * 2_000, locks_max=100, overtake=True)
    world.fetch("slow", 1, exact=True)
    while ranges := world.fetch(exact=True):
        assert world.machine.locked.size <= 100
        world.ack(*[(first, last, ACCEPT) for first, last, _ in ranges])
    assert (world.machine.start_offset, world.machine.end, len(world.machine.locked.all)) == (0, 100_000, 1)


def test_the_delay_doubles_up_to_its_limit_and_outlasts_the_leader() -> None:
    world = World(1, retry_delay_ms=1_000, retry_delay_max_ms=3_000)
    for count, delay_ms in enumerate((1_000, 2_000, 2_400, 2_400), 1):
        assert world.fetch() == [(0, 0, count)]
        world.ack((0, 0, RELEASE))
        world.wait(delay_ms - 1)
        world.change_leaders()
        assert world.fetch() == []
        world.wait(1)
    assert world.fetch() == [(0, 0, 5)]


def test_a_leader_whose_clock_was_ahead_delays_no_record_for_longer() -> None:
    world = World(1, retry_delay_ms=1_000)
    world.fetch()
    world.ack((0, 0, RELEASE))
    world.now -= 500_000
    world.change_leaders()
    world.wait(2_000)
    assert world.fetch() == [(0, 0, 2)]


@pytest.mark.parametrize(("limit", "delayed"), [("OPEN_RUNS_MAX", 300), ("OPEN_RECORDS_MAX", 300)])
def test_delayed_records_do_not_stall_the_others_until_memory_is_at_its_limit(
    monkeypatch: pytest.MonkeyPatch, limit: str, delayed: int
) -> None:
    monkeypatch.setattr(machine, limit, delayed)
    world = World(*[2] * 1_000, locks_max=100, retry_delay_ms=60_000)
    while ranges := world.fetch(most=2):
        world.ack((*ranges[0][:2], RELEASE, ACCEPT))
    assert (world.machine.delayed.size, world.machine.end) == (delayed, 2 * delayed)
    assert "fixed limit" in world.machine.blocking_limit(world.end)
    world.wait(120_000)
    assert len(world.fetch()) == 100


@pytest.mark.parametrize("overtake", [False, True])
def test_the_limit_on_locks_blocks_only_while_it_withholds_records(overtake: bool) -> None:
    world = World(100, locks_max=100, overtake=overtake)
    world.fetch()
    assert world.machine.blocking_limit(world.end) == ""
    world.append(1)
    assert world.machine.blocking_limit(world.end) == "share.partition.max.record.locks"
    world.ack((0, 0, ACCEPT))
    assert world.machine.blocking_limit(world.end) == ""


def test_holes_and_aborted_records_are_finished_without_a_delivery() -> None:
    world = World(-5, 3, -2, 4, -1_000_000)
    assert world.fetch() == [(5, 7, 1), (10, 13, 1)]
    world.ack((5, 7, ACCEPT), (10, 13, ACCEPT))
    assert world.machine.start_offset == world.end


def test_a_released_batch_that_compaction_removes_is_finished() -> None:
    world = World(3, 3)
    world.fetch()
    world.ack((0, 5, RELEASE))
    world.batches[0] = machine.Batch(0, 2)
    assert (world.fetch(), world.machine.start_offset) == ([(3, 5, 2)], 3)


def test_retention_takes_waiting_records_and_leaves_locked_ones_to_their_workers() -> None:
    world = World(*[50] * 6, locks_max=100)
    world.fetch(most=100)
    world.ack((0, 49, RELEASE))
    world.machine.advance_log_start(220)
    assert world.fetch("b") == [(220, 299, 1)]
    world.ack((50, 59, ACCEPT), (60, 99, RELEASE))
    world.machine.advance_log_start(220)
    assert world.machine.start_offset == 220


def test_rejected_and_exhausted_records_stay_open_until_their_dead_letters_are_written() -> None:
    world = World(3, delivery_limit=2, dead_letter_topic="dlq.x")
    world.fetch()
    world.ack((0, 2, REJECT, RELEASE, GAP))
    world.fetch()
    world.wait(30_000)
    world.change_leaders()
    dying = [(run.first, run.count, run.rejected) for run in world.machine.archiving.all]
    assert (dying, world.fetch(), world.machine.start_offset) == ([(0, 1, True), (1, 2, False)], [], 0)
    world.machine.on_archived(0, 1)
    assert (world.machine.start_offset, world.machine.dead) == (3, 2)


def test_a_new_leader_delivers_the_holes_between_stored_ranges_again() -> None:
    world = World(10, 10)
    world.fetch(most=10)
    world.ack((2, 3, ACCEPT), (6, 6, RELEASE))
    world.store()
    world.fetch("b", 3, exact=True)
    world.change_leaders()
    with pytest.raises(InvalidRecordStateError):
        world.ack((15, 15, ACCEPT))
    assert world.fetch() == [(0, 1, 1), (4, 5, 1), (6, 6, 2), (7, 19, 1)]


def test_one_acquisition_is_short_whatever_the_log_holds() -> None:
    world = World(*[-1] * 1_500, 1_000_000)
    assert world.fetch() == [] and world.machine.has_acquirable_records(world.end)
    assert world.fetch() == [(1_500, 1_500 + machine.BATCH_OFFSETS_MAX - 1, 1)]
    assert world.machine.pop_changes(whole=False).ranges == [m.StoredRange(0, 1_499, m.FINISHED)]


def test_settings_are_read_by_kafkas_names() -> None:
    configs = {"share.record.lock.duration.ms": " 43200000", "share.overtake.enable": "TRUE", "other": "x"}
    assert QueueSettings.from_configs(configs) == QueueSettings(lock_ms=43_200_000, overtake=True)
    assert parse_reset_duration_ms("by_duration:P1DT2H3M4.5S") == 93_784_500
    assert [parse_reset_duration_ms(f"by_duration:{text}") for text in ("", "P", "PT", "-PT1H", "PT1H ", "P1Y")] == [
        None
    ] * 6
