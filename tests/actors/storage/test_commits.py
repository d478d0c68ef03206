"""A busy log writes its high watermark seldom, but never later than one period."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from logeion.actors.storage.commits import BUSY_STEPS, PERIOD_S, Commits
from logeion.log.formats import names
from logeion.log.formats.checkpoints import State
from logeion.wire.errors import StorageError
from tests.log.disk import MemoryDisk
from tests.log.world import append, open_log


class World:
    """A log, and a clock with one timer."""

    def __init__(self) -> None:
        self.now, self.timer, self.calms = 0.0, None, 0
        self.disk = MemoryDisk()
        self.log = open_log(self.disk, Path("/data/orders-0"), segment_bytes=1 << 20)
        self.log.become_leader(0)
        self.commits = Commits(self.log, self, self.on_calm)

    def time(self):
        return self.now

    def call_later(self, delay, callback):
        assert self.timer is None
        self.timer = (self.now + delay, callback)
        return SimpleNamespace(cancel=lambda: setattr(self, "timer", None))

    def on_calm(self):
        assert not self.commits.is_deferring_writes
        self.calms += 1

    def wait(self, seconds):
        until = self.now + seconds
        while self.timer is not None and self.timer[0] <= until:
            (self.now, callback), self.timer = self.timer, None
            callback()
        self.now = until

    def commit(self, times=1):
        for _ in range(times):
            append(self.log, b"v")
            self.commits.advance_high_watermark(self.log.end_offset)

    @property
    def saved(self):
        return self.log.store.read_decoded(names.STATE, State.decode).high_watermark


@pytest.fixture
def busy():
    """A log whose state file is one step behind."""
    world = World()
    world.commit(BUSY_STEPS + 1)
    assert world.commits.is_deferring_writes and world.saved == BUSY_STEPS
    return world


def test_a_log_with_few_steps_in_a_period_writes_each():
    world = World()
    for step in range(1, 4 * BUSY_STEPS):
        world.commit()
        assert world.saved == step and not world.commits.is_deferring_writes
        world.wait(PERIOD_S / (BUSY_STEPS - 2))


def test_a_busy_log_writes_once_a_period_and_is_never_further_behind(busy):
    seen = set()
    for _ in range(80):
        busy.wait(PERIOD_S / 8)
        busy.commit()
        assert busy.log.high_watermark - busy.saved <= 8
        seen.add(busy.saved)
    assert len(seen) == 11 and not busy.calms


def test_a_log_that_calms_down_writes_its_last_step_and_then_each(busy):
    busy.wait(PERIOD_S)
    assert (busy.saved, busy.calms, busy.timer) == (BUSY_STEPS + 1, 1, None)
    busy.commit()
    assert busy.saved == BUSY_STEPS + 2


def test_after_close_no_step_is_deferred(busy):
    busy.commits.close()
    assert (busy.saved, busy.calms) == (BUSY_STEPS + 1, 1)
    busy.commit(2 * BUSY_STEPS)
    assert busy.saved == busy.log.end_offset and busy.timer is None


def test_the_state_of_a_failed_log_stays_as_it_is(busy):
    busy.log.durability.mark_log_failed(StorageError("half a cut", "/data/orders-0"))
    busy.commits.close()
    assert busy.saved == BUSY_STEPS


def test_a_truncation_while_busy_is_not_undone_by_the_timer(busy):
    busy.log.truncate(2)
    assert busy.saved == 2
    busy.wait(PERIOD_S)
    assert busy.saved == 2
