"""Where nobody has chosen a retention, the time left follows the disk's trend."""

from __future__ import annotations

import msgspec
import pytest

from logeion.actors.messages import OldSegment
from logeion.actors.node.findings.disk_trend import HOUR_S, SAMPLE_S, DeletionForecast, DiskSample, DiskTrend
from logeion.progress.facts import Bounds
from logeion.progress.harm import find_deletions, outruns_retention_time

SIZE, DAY_MS = 100_000, 86_400_000
# The oldest segment is of another topic.
OLD = [
    OldSegment(1, "replica/other-0", 9, 1_000),
    *(OldSegment(2 + number, "partition/t-0", 100 * (number + 1), 1_000) for number in range(5)),
]


def follow(used, *, old=OLD, freed=lambda number: 0, step_s=SAMPLE_S, withheld=0) -> tuple[DiskTrend, Bounds]:
    trend = DiskTrend()
    forecast = DeletionForecast(trend)
    for number, amount in enumerate(used):
        free = SIZE - amount
        trend.add(DiskSample(number * step_s, free, free, SIZE + withheld, withheld, freed(number)))
        if wanted := forecast.update():
            forecast.on_segments_listed(old, wanted, is_complete=True)
    return trend, Bounds(0, 1_000, retention_ms=7 * DAY_MS, schedule=forecast.schedule_of("t-0"))


def left_s(log: Bounds, position: int, age_days: float = 30) -> float | None:
    found = find_deletions(log, position, round(age_days * DAY_MS), 0.0)
    return found[0].left_ms / 1000 if found else None


@pytest.mark.parametrize(
    "used",
    [[49_999] * 400, range(1_000, 1_400), [10_000] * 400 + [45_000] * 3, range(49_000, 40_000, -20)],
    ids=["idle just below half", "far from half", "one import", "shrinking"],
)
def test_a_disk_that_will_not_get_half_full_threatens_no_record(used):
    assert left_s(follow(used, withheld=SIZE)[1], 0) is None


def test_each_segment_goes_when_the_older_ones_have_made_way():
    _, log = follow(range(45_000, 45_361))
    assert [left_s(log, position) for position in (0, 99, 100, 399)] == [56_400, 56_400, 66_400, 86_400]
    assert left_s(log, 400) is None
    assert left_s(log, 0, age_days=5) == 2 * 86_400, "seven days stay the minimum"


def test_a_disk_that_stays_at_half_has_a_trend_by_what_it_deletes_and_does_not_fill_up():
    trend, log = follow([49_600 + 100 * (number % 9) for number in range(9)] * 40, freed=lambda at: 900 * (at // 9))
    assert left_s(log, 0) == 60 and trend.estimate_seconds_left() is None


def test_without_old_records_a_disk_over_half_takes_each_record_after_seven_days():
    assert left_s(follow([60_000], old=[])[1], 999, age_days=6) == 86_400


def test_a_list_that_is_cut_short_says_nothing_of_later_records():
    _, log = follow([60_000], old=[*OLD[:2], msgspec.structs.replace(OLD[2], has_more=True)])
    assert (left_s(log, 199), left_s(log, 200)) == (0, None)


def test_a_nightly_load_is_a_trend_from_the_second_day_on():
    hours = [44_000 + 2_000 * ((hour + 12) // 24) for hour in range(49)]
    assert left_s(follow(hours, step_s=HOUR_S)[1], 0) == pytest.approx(36 * HOUR_S)


@pytest.mark.parametrize(("pace", "outruns"), [(0.5, False), (1.5, False), (2.5, True)])
def test_a_reader_must_be_through_each_segment_before_it_goes(pace, outruns):
    log = Bounds(0, 1_000, retention_ms=7 * DAY_MS, schedule=((100, 100_000), (400, 200_000)))
    assert outruns_retention_time(log, 0, 100_000, pace, lambda offset: 30 * DAY_MS) is outruns
