"""Time zones, late records and the timestamps of dead letters."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from logeion import ConfigError, Topic
from logeion.streams import DAY, HOUR, MINUTE, SECOND, Driver, Hopping, Processor, Tumbling
from logeion.streams.state.stream_time import Mark, StreamTime, Times

IN, OUT, LATE = (Topic(name, key=str, value=int) for name in ("in", "out", "late"))


def summing(kind: Tumbling | Hopping, to: Any = OUT, **options: Any) -> Processor:
    processor = Processor("p", **options)
    processor.window("w", IN, kind, start=0, to=to, late=LATE)(int.__add__)
    return processor


@pytest.mark.second_tier
@pytest.mark.parametrize("days", [1, 2])
@pytest.mark.parametrize(
    ("zone", "first"),
    [
        ("Europe/Berlin", "2026-03-27"),
        ("America/New_York", "2026-10-30"),
        ("America/Havana", "2024-03-08"),  # skips midnight
        ("America/Havana", "2024-11-01"),  # repeats midnight
        ("Asia/Kolkata", "2026-01-01"),
        ("Pacific/Kiritimati", "2026-01-01"),
        ("Pacific/Honolulu", "1970-01-01"),
    ],
)
def test_daily_windows_hold_a_zones_days_and_close_at_its_midnight(zone: str, first: str, days: int) -> None:
    def date(at_ms: int) -> Any:
        return datetime.fromtimestamp(at_ms / 1000, ZoneInfo(zone)).date()

    closed: list[Any] = []
    kind = Tumbling(DAY, grace=0, zone=zone) if days == 1 else Hopping(days * DAY, DAY, grace=0, zone=zone)
    driver = Driver(summing(kind, lambda window, task: closed.append((window, task.stream_time_ms))))
    first_ms = int(datetime.fromisoformat(first).replace(tzinfo=UTC).timestamp()) * 1000
    times = range(first_ms, first_ms + 5 * DAY, HOUR // 2)
    for at_ms in times:
        driver.send(IN, 1, "a", timestamp_ms=at_ms)
    right = Counter(date(at_ms) - timedelta(back) for at_ms in times for back in range(days))
    assert [(date(window.start_ms), window.value) for window, _ in closed] == sorted(right.items())[:-days]
    assert all(at_ms == window.end_ms and date(at_ms - 1) < date(at_ms) for window, at_ms in closed)
    driver.send(IN, 1, "a", timestamp_ms=first_ms)
    assert driver.counts.late == 1


@pytest.mark.parametrize(("size", "zone"), [(HOUR, "UTC"), (DAY, "Mars/Base"), (DAY, ""), (DAY, "Europe"), (DAY, 9)])
def test_a_wrong_zone_is_refused(size: int, zone: Any) -> None:
    with pytest.raises(ConfigError, match="zone="):
        Tumbling(size, zone=zone)


def test_a_window_without_a_zone_has_the_shape_that_earlier_versions_stored() -> None:
    assert summing(Tumbling(10, 0)).states[0].shape.startswith("Tumbling(size=10, grace=0)")


def test_the_warning_names_idle_only_if_that_has_made_records_late(caplog: pytest.LogCaptureFixture) -> None:
    driver = Driver(summing(Tumbling(SECOND, grace=0)))
    for at_ms in (MINUTE, 0):
        driver.send(IN, 1, "a", timestamp_ms=at_ms)
    driver.advance(30 * SECOND)
    driver.crash()
    driver.send(IN, 1, "a", timestamp_ms=MINUTE + 1)
    driver.advance(MINUTE)
    for at_ms in (HOUR, 0):
        driver.send(IN, 1, "a", timestamp_ms=at_ms)
    assert ["idle=" in message for message in caplog.messages] == [False, True, False]


def test_idle_is_also_the_cause_when_an_upstream_task_wakes_behind_the_others() -> None:
    time, causes = StreamTime(Times(), None, ["in"]), []
    for task, at_ms, idle in ((0, 5, True), (1, 90, False), (0, 5, False), (1, 99, False), (0, 99, False)):
        time.on_upstream_watermark("in", Mark("up", task, 2, at_ms, idle), DAY)
        causes.append(time.is_advanced_by_idle)
    assert causes[1:] == [False, True, True, False]


def test_dead_letters_and_late_records_have_the_present_time_and_name_their_own() -> None:
    driver = Driver(summing(Tumbling(10, grace=0), lambda window, task: 1 / 0, on_error="dead-letter:dead"))
    for value, key, at_ms in ((b"1", b"a", 1), (b"x", b"a", 2), (b"1", None, 3), (b"1", b"a", 50), (b"1", b"a", 4)):
        driver.send(Topic("in"), value, key, timestamp_ms=at_ms)
    letters, (late,) = driver.output(Topic("dead")), driver.output(LATE)
    assert {record.timestamp_ms for record in (*letters, late)} == {driver.now_ms}
    assert [dict(letter.headers)["logeion.dead-letter.timestamp"] for letter in letters] == [b"2", b"3", b"10"]
    assert late.headers == [("logeion.late.timestamp", b"4")]
