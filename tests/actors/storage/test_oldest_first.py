"""Which old segments a node deletes."""

from __future__ import annotations

from typing import Any

from logeion.actors.messages import OldSegment, OldSegmentsListed
from logeion.actors.storage.oldest_first import PATIENCE_S, SETTLE_LOW_S, SETTLE_S, OldestFirst, Plan

SEGMENTS = [OldSegment(number, "a", number, 100) for number in range(1, 21)]


def listed(used: int, segments: list[OldSegment] = SEGMENTS, **figures: Any) -> list[OldSegmentsListed]:
    """One worker on a disk of 10,000 bytes."""
    figures.setdefault("live_bytes", sum(segment.size for segment in segments))
    return [OldSegmentsListed(segments=segments, used_bytes=used, free_bytes=10_000 - used, **figures)]


def plan(answers: list[OldSegmentsListed], **options: Any) -> Plan | None:
    return OldestFirst().plan(answers, 0.0, has_all=True, **options)


def test_nothing_goes_at_exactly_half_and_equal_timestamps_do_not_all_go() -> None:
    assert plan(listed(5000)) is None
    equal = [OldSegment(7, actor, end, 100) for actor in "ab" for end in (1, 2, 3)]
    assert plan(listed(5201, equal)) == Plan({"a": 2, "b": 1})


def test_no_younger_segment_passes_one_that_is_not_listed() -> None:
    segments = [OldSegment(1, "a", 1, 100, has_more=True), OldSegment(9, "b", 1, 100)]
    assert plan(listed(6000, segments)) == Plan({"a": 1})
    assert plan(listed(5100, segments), stuck={"a"}) == Plan({"b": 1})


def test_files_that_wait_for_their_deletion_count_as_free_unless_producers_are_refused() -> None:
    assert plan(listed(5300, deleted_bytes=300)) is None
    assert plan(listed(9900, deleted_bytes=4900, is_low=True)) == Plan({"a": 20})


def test_space_that_the_file_system_frees_late_causes_no_second_deletion() -> None:
    node = OldestFirst()
    assert node.plan(listed(5300), 0.0, has_all=True) == Plan({"a": 3})
    assert node.plan(listed(5300, SEGMENTS[3:]), 1.0, has_all=True) is None
    assert node.plan(listed(5400, SEGMENTS[3:], live_bytes=1800), 2.0, has_all=True) == Plan({"a": 4})
    assert node.plan(listed(5400, SEGMENTS[4:]), 3.0 + SETTLE_S, has_all=True) == Plan({"a": 8})


def test_on_a_full_disk_late_space_is_awaited_only_for_a_moment() -> None:
    node, large = OldestFirst(), [OldSegment(1, "a", 1, 5000), OldSegment(2, "a", 2, 1000)]
    assert node.plan(listed(9900, large, is_low=True), 0.0, has_all=True) == Plan({"a": 1})
    assert node.plan(listed(9900, large[1:], is_low=True), 0.1, has_all=True) == Plan({}, waits=True)
    assert node.plan(listed(9900, large[1:], is_low=True), 0.1 + SETTLE_LOW_S, has_all=True) == Plan({"a": 2})
    assert node.plan(listed(9900, [], is_low=True), 1.0 + SETTLE_LOW_S, has_all=True) == Plan({}, waits=True)
    assert node.plan(listed(9900, [], is_low=True), 1.0 + 2 * SETTLE_LOW_S, has_all=True) == Plan({})


def test_a_log_that_cannot_be_asked_holds_up_the_others_for_a_while_but_not_on_a_full_disk() -> None:
    node = OldestFirst()
    assert node.plan(listed(5100, is_complete=False), 0.0, has_all=True) == Plan({}, waits=True)
    assert node.plan(listed(5100), 1.0, has_all=False) == Plan({}, waits=True)
    assert node.plan(listed(5100), PATIENCE_S, has_all=False) == Plan({"a": 1})
    assert plan(listed(9900, is_low=True, is_complete=False)) == Plan({"a": 20})


def test_the_few_old_records_of_the_first_open_logs_wait_for_the_other_logs() -> None:
    node = OldestFirst()
    assert node.plan(listed(5500, [], is_complete=False), 0.0, has_all=False) == Plan({})
    assert node.plan(listed(5500, SEGMENTS[18:]), 2 * PATIENCE_S, has_all=False) == Plan({}, waits=True)
    assert node.plan(listed(5500), 2 * PATIENCE_S + 1, has_all=True) == Plan({"a": 5})


def test_a_file_system_without_a_size_loses_old_records_at_their_periodic_check() -> None:
    segments = [OldSegment(1, "a", 1, 100, is_overdue=True), OldSegment(2, "b", 1, 100)]
    assert plan([OldSegmentsListed(segments=segments)]) == Plan({"a": 1})
