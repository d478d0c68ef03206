"""Bugs that make the cluster wait for a silent peer, for ``planted``: one function a bug."""

from __future__ import annotations

import pytest

from logeion.actors.controller.observer import Observer
from logeion.actors.node.disk.watch import DiskWatch


def silent_voter_kept(patch: pytest.MonkeyPatch) -> None:
    """A broker without a vote stays with a voter that answers no ping."""
    honest = Observer._on_pong
    patch.setattr(Observer, "_on_pong", lambda self, lane, reply: honest(self, lane, None))


def silent_disk_ignored(patch: pytest.MonkeyPatch) -> None:
    """A node whose disk hangs goes on with its heartbeats."""
    patch.setattr(DiskWatch, "hung", property(lambda self: False, lambda self, hung: None), raising=False)
