"""A log whose retention nobody has chosen."""

from __future__ import annotations

import pytest

from logeion.log.config import LogConfig
from logeion.log.log import Log
from tests.log.disk import MemoryDisk
from tests.log.world import DIRECTORY, NOW, append, settle

DAY = 86_400_000


def log_of_ages(configs: dict[str, str], *days: int) -> Log:
    """Each record has a segment."""
    log = Log.open(DIRECTORY, LogConfig.from_topic(configs), files=MemoryDisk(), now_ms=NOW)
    log.become_leader(0)
    for age in days:
        append(log, b"value", key=b"key", timestamp=NOW - age * DAY)
        settle(log)
    return log


def list_old(log: Log) -> list[tuple[int, int]]:
    return [((NOW - newest) // DAY, end) for newest, end, _ in log.retention.old_segments(log.config, NOW)]


@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
def test_only_released_segments_that_are_older_than_seven_days_go(policy: str) -> None:
    log = log_of_ages({"cleanup.policy": policy}, 20, 10, 30, 7, 40)
    assert list_old(log) == [(20, 1), (10, 2), (10, 3)] and not log.retention.is_due(log.config, NOW)
    for released, start in ((0, 0), (1, 1), (5, 3)):
        log.retention.released_end = released
        log.apply_retention(NOW)
        assert log.start_offset == start


@pytest.mark.parametrize("configs", [{"retention.ms": "-1"}, {"cleanup.policy": "compact"}])
def test_a_setting_that_comes_after_the_nodes_decision_saves_the_records(configs: dict[str, str]) -> None:
    log = log_of_ages({}, 20, 10)
    log.retention.released_end = 2
    log.update_config(LogConfig.from_topic(configs))
    log.apply_retention(NOW)
    assert (log.start_offset, list_old(log)) == (0, [])


def test_a_chosen_size_is_obeyed_and_does_not_make_the_time_a_chosen_one() -> None:
    size = log_of_ages({}, 20).size
    log = log_of_ages({"retention.bytes": str(2 * size)}, 20, 20, 20)
    log.apply_retention(NOW)
    assert (log.start_offset, list_old(log)) == (1, [(20, 2), (20, 3)])


def test_an_old_active_segment_whose_records_are_all_trimmed_leaves_the_disk() -> None:
    log = log_of_ages({})
    append(log, b"value", timestamp=NOW - DAY)
    log.advance_high_watermark(1)
    log.delete_records_before(1)
    log.apply_retention(NOW + 7 * DAY)
    assert log.size == 0 < log.segment_files.deleted_bytes
    log.retention.free_space_now()
    assert log.segment_files.deleted_bytes == 0
