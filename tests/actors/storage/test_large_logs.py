"""A log of many segments or producers opens in a thread, and loses its old segments in several turns."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from logeion.actors.messages import TrimLog
from logeion.actors.storage.shell import is_slow_to_open
from logeion.log.disk.segments import REMOVALS_MAX
from tests.actors.partition.test_leader import running, serving
from tests.log.world import append, open_log

SETTINGS = {"segment.bytes": "1024", "file.delete.delay.ms": "0", "logeion.flush": "os", "retention.ms": "-1"}


@pytest.mark.parametrize("cause", ["trim", "retention"])
def test_many_segments_are_removed_some_at_a_time_until_all_are_gone(tmp_path: Path, cause: str) -> None:
    async def body(folder: Path) -> None:
        log = open_log(None, folder / "t-0", flush="os")
        log.become_leader(0)
        for _ in range(3 * REMOVALS_MAX):
            append(log, bytes(400))
        log.close(clean=False)
        (folder / "t-0" / "partition.metadata").unlink()
        assert is_slow_to_open(str(folder / "t-0"))
        async with serving(folder, epoch=1, **SETTINGS) as (leader, lane, ended):
            left = len(leader.log.segments)
            if cause == "trim":
                lane.tell(TrimLog(epoch=1, offset=-1))
            else:
                leader.apply_topic_config(SETTINGS | {"retention.bytes": "0"})
            while left > 1 or leader.log.segment_files.is_file_purge_due(2**62):
                await asyncio.sleep(0)
                before, left = left, len(leader.log.segments)
                assert before - left <= 2 * REMOVALS_MAX
            assert not ended and not is_slow_to_open(str(folder / "t-0"))

    running(body)(tmp_path)


def test_a_log_with_many_producers_counts_as_large(tmp_path: Path) -> None:
    log = open_log(None, tmp_path, segment_bytes=2**20)
    log.become_leader(0)
    for producer in range(1_500):
        append(log, b"", producer=(producer, 0, 0))
    log.close()
    assert is_slow_to_open(str(tmp_path))
