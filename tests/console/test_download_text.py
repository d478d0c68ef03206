"""A download of records with a schema, while the schema registry fails."""

from __future__ import annotations

import asyncio
import json
from unittest.mock import AsyncMock, MagicMock

import pytest

from logeion.actors import messages as m
from logeion.actors.node.admin import download
from logeion.client.positions import TopicPartition
from logeion.console.routes import HttpError
from logeion.wire.records import Record

FRAMED = b"\0\0\0\0\1\6tea"
DECODED = {(FRAMED, None): m.DecodedPart(subject="orders-value", version=1, schema_id=1, text='"tea"', problem="")}


def download_lines(monkeypatch, patience_s: float, **query) -> list[dict]:
    async def read_batches(*_, **__):
        yield [Record(0, 0, None, FRAMED)]

    async def run(cluster, work):
        return await work(cluster)

    async def read_pieces() -> bytes:
        pieces = download._stream_pieces(kafka, MagicMock(), download.Range(topic="orders", **query))
        return b"".join([piece async for piece in pieces])

    monkeypatch.setattr(download, "REGISTRY_S", patience_s)
    monkeypatch.setattr(download, "AGAIN_S", 0.0)
    monkeypatch.setattr(download, "read_records", read_batches)
    monkeypatch.setattr(
        download.Download, "find_spans", AsyncMock(return_value={TopicPartition("orders", 0): range(1)})
    )
    kafka = MagicMock(run=run)
    kafka.open_client_as_caller.return_value.__exit__.return_value = False
    kafka.schemas.decode_in_full = AsyncMock(side_effect=[HttpError(503, "no answer"), DECODED, DECODED])
    return [json.loads(line) for line in asyncio.run(read_pieces()).splitlines()]


def test_a_download_waits_for_the_registry(monkeypatch):
    line, summary = download_lines(monkeypatch, 3_600.0, contains='"tea"', summary=True)
    assert (line["value"], summary) == ("tea", {"records": 1, "problems": [], "error": ""})


def test_a_download_fails_if_the_registry_stays_away(monkeypatch):
    (summary,) = download_lines(monkeypatch, 0.0, contains='"tea"', summary=True)
    assert summary["records"] == 0 and "no answer" in summary["error"]
    with pytest.raises(HttpError, match="no answer"):
        download_lines(monkeypatch, 0.0)
