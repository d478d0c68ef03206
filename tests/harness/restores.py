"""Both ways of a restore, on one broker."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from logeion.cli.backups import restore


def renumber(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes restores in this process treat the cluster like Apache Kafka, which cannot keep offsets."""
    monkeypatch.setattr(restore, "supports_record_copy", AsyncMock(return_value=False))
