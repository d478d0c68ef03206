"""The level at which a companion logs its end."""

import logging
from unittest.mock import Mock

from logeion.actors.lanes.lane import LaneClosed, LaneTimeout, RefusedError
from logeion.actors.runtime.companion import CompanionShell


def test_only_a_leader_that_ends_or_resigns_is_no_warning(caplog):
    caplog.set_level(logging.INFO, "logeion")
    for cause in (LaneClosed("ended"), RefusedError(6, "resigned"), LaneTimeout("silent"), RefusedError(56, "disk")):
        CompanionShell.on_leader_lost(Mock(), "an append failed", cause)
    assert [record.levelname for record in caplog.records] == ["INFO", "INFO", "WARNING", "WARNING"]
