"""What a background sample costs a worker."""

import threading
from unittest.mock import Mock

import pytest

from logeion.actors.messages import DescribeLogs
from logeion.actors.runtime.system import System
from logeion.actors.tree.log_figures import describe_logs
from logeion.actors.tree.search_reads import SearchReads
from tests.actors.storage.test_disk_jobs import house as house
from tests.actors.storage.test_disk_jobs import produce

pytestmark = [pytest.mark.anyio, pytest.mark.plain_build]

SAMPLE = DescribeLogs(background=True)


async def test_a_thread_does_the_cold_read_and_an_unchanged_log_is_neither_read_nor_woken(house, monkeypatch):
    await produce(house.other_lane)
    leader, system, loaders = house.other.shell.serving, System(house.loop), []
    await house.until(lambda: leader.log.is_suspended or leader.close_files_if_idle())
    files = leader.log.active_segment.store.files
    monkeypatch.setattr(files, "read_exactly", read := Mock(wraps=files.read_exactly))
    monkeypatch.setattr(system.files, "is_in_page_cache", lambda *_: bool(loaders))
    monkeypatch.setattr(system.files, "load", lambda *_: loaders.append(threading.current_thread()))
    reads = SearchReads(system)
    assert describe_logs([house.other], SAMPLE, reads.check_cached_or_prefetch).logs[0].end == 1
    assert not read.called and not leader.last_record_finder.is_exact
    await house.until(lambda: not reads._loading)
    assert loaders and threading.current_thread() not in loaders
    describe_logs([house.other], SAMPLE, reads.check_cached_or_prefetch)
    assert read.called and leader.last_record_finder.is_exact
    read.reset_mock()
    describe_logs([house.other], SAMPLE, probe := Mock())
    assert not read.called and not probe.called and leader.log.is_suspended


async def test_a_sample_has_no_log_opened(house, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(house.other.shell, "serving", None)
        assert describe_logs([house.other], DescribeLogs()).closed
        assert not describe_logs([house.other], SAMPLE).closed
