"""Bugs of a retention that nobody has chosen, for ``planted``."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from logeion.log import config
from logeion.log.writer.retention import Retention


def unchosen_retention_is_obeyed(patch: pytest.MonkeyPatch) -> None:
    """Records go after seven days, whatever the disk has free."""
    patch.setattr(config, "is_retention_unchosen", lambda configs: False)
    patch.setattr(
        "logeion.actors.storage.shell._cached_log_config", lambda pairs: config.LogConfig.from_topic(dict(pairs))
    )


def young_records_make_room(patch: pytest.MonkeyPatch) -> None:
    """On a disk that is over half full, the oldest records go whatever their age."""
    listed, counted = Retention.old_segments, Retention._count_expired_by_time
    patch.setattr(Retention, "old_segments", lambda self, of, now: listed(self, replace(of, retention_ms=0), now))
    patch.setattr(
        Retention,
        "_count_expired_by_time",
        lambda self, of, now: counted(self, replace(of, retention_ms=0) if of.retention_is_minimum else of, now),
    )
