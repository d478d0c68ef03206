"""Bugs of the cluster's safety settings, for ``planted``."""

from __future__ import annotations

import pytest

from logeion.actors.metadata import safety


def own_file_says_min_isr(patch: pytest.MonkeyPatch) -> None:
    """Each node takes ``min.insync.replicas`` from its own file."""
    _left_to_files(patch, safety.MIN_ISR)


def own_file_says_flush(patch: pytest.MonkeyPatch) -> None:
    """Each node takes ``logeion.flush`` from its own file."""
    _left_to_files(patch, safety.FLUSH)


def _left_to_files(patch: pytest.MonkeyPatch, left: str) -> None:
    patch.setattr(safety, "RANKS", {key: rank for key, rank in safety.RANKS.items() if key != left})
