"""A compaction that falls behind gets more of the worker's time, and then a warning."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from logeion.actors.messages import DescribeLogs
from logeion.actors.replica.actor import ReplicaShell
from logeion.actors.runtime.loop.pacer import Line
from logeion.actors.storage import compaction_backlog
from logeion.actors.storage.compaction_backlog import SIZE_MIN, WARN_AFTER_S, CompactionBacklog
from logeion.actors.tree.log_figures import describe_logs
from logeion.log.steps import Claim
from tests.actors.partition.test_leader import UNSYNCED, append, keyed, running, serving, until_due
from tests.harness.async_polling import until

SIZE = 100 * SIZE_MIN


def test_the_urgency_rises_with_the_growth_and_lasts_for_one_more_compaction() -> None:
    backlog, found = CompactionBacklog(), []
    for percent in 10, 50, 300, 10, 10:
        backlog.on_compaction_due(SIZE, 0)
        backlog.on_growth_measured(SIZE * percent // 100, 0)
        found.append(backlog.urgency)
    assert found == [0, 0.5, 1, 1, 0]


def test_a_tiny_log_that_doubles_is_not_behind() -> None:
    backlog = CompactionBacklog()
    backlog.on_compaction_due(1000, 0)
    backlog.on_growth_measured(100_000, 3600)
    assert not backlog.urgency and not backlog.cannot_keep_up


def test_only_lasting_growth_gives_a_warning() -> None:
    backlog, found, now = CompactionBacklog(), [], 1000.0
    for appended in SIZE, 0, 0, SIZE, SIZE, SIZE, 0, 0:
        backlog.on_compaction_due(SIZE, now)
        backlog.on_growth_measured(appended, now := now + 0.4 * WARN_AFTER_S)
        found.append(backlog.cannot_keep_up)
    assert found == [False] * 5 + [True, True, False]


@pytest.mark.second_tier
@running
async def test_a_log_that_doubles_while_another_is_compacted_is_named_until_it_has_caught_up(tmp_path: Path) -> None:
    async with serving(tmp_path, **UNSYNCED) as (leader, lane, ended):
        work = leader.upkeep.compaction
        residents = [Mock(shell=Mock(ReplicaShell, serving=leader, serves=True), ending=False)]
        residents[0].shell.spec = Mock(topic="t")

        def read_warnings() -> list[str]:
            return [found.detail for found in describe_logs(residents, DescribeLogs(warnings=True)).findings]

        async def write(count: int) -> None:
            for _ in range(count):
                await lane.request(append(), [keyed((b"key", bytes(500)))], timeout_s=60)

        other = Line(work.pacer, work.loop)
        work.pacer.request_claim(Claim("a map of keys"), other)
        await write(8)
        await until_due(leader)
        with patch.multiple(compaction_backlog, SIZE_MIN=1, WARN_AFTER_S=0):
            work.start_now()
            assert not read_warnings() and not work.pacer.urgency
            await write(20)
            await until(read_warnings, 60, "the warning")
            assert "cannot keep up" in read_warnings()[0] and work.pacer.urgency == 1
            other.close()
            await until(lambda: not read_warnings() and not work.is_running, 60, "the end of the warning")
        assert not work.pacer.urgency and not ended
