"""A download with a text filter, while the schema registry fails."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest

from logeion.actors.node.admin import download
from logeion.console.routes import HttpError

PART = bytes(8), None


@pytest.mark.parametrize(("patience_s", "piece"), [(3_600.0, b"raw\ndecoded\n"), (0.0, b"raw\n")])
def test_a_download_waits_for_the_registry_or_goes_on_with_a_warning(monkeypatch, caplog, patience_s, piece):
    async def read_pieces() -> list[bytes]:
        query = download.Range(topic="orders", contains="tea")
        return [piece async for piece in download._stream_chunks(kafka, MagicMock(), query)]

    monkeypatch.setattr(download, "REGISTRY_S", patience_s)
    monkeypatch.setattr(download, "AGAIN_S", 0.0)
    lines = [download.Line(b"raw\n", None, []), download.Line(b"decoded\n", None, [PART])]
    kafka = MagicMock(run=AsyncMock(side_effect=[lines, lines, None]))
    kafka.schemas.find_values_without_field = AsyncMock(return_value=set())
    kafka.schemas.parts_containing_text = AsyncMock(side_effect=[HttpError(503, "no answer"), {PART}, {PART}])
    assert asyncio.run(read_pieces()) == [piece, piece]
    assert caplog.text.count("may miss records") == (0 if patience_s else 1)
