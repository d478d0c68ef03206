"""Sends a range of records as the JSON lines that ``logeion produce`` reads. Only a small part is in memory."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Annotated, NamedTuple

from msgspec import Meta

from logeion.admin_api.selection import Whole, schema_framed_parts, searchable_parts
from logeion.client.admin.places import Place, resolve_target_offsets
from logeion.client.net.cluster import Cluster
from logeion.client.record_lines import format_json_line
from logeion.console.routes import Call, HttpError, Reply

from ...runtime.cluster.permissions import READ, TOPIC
from ..monitor.queries import LAST, Filter
from .kafka import Kafka
from .offsets import resolve_topic_partitions
from .records import read_records

log: logging.Logger = logging.getLogger(__name__)

# The downloads under way: of all callers, and of one caller.
DOWNLOADS_MAX = (4, 2)
# The size of a piece in bytes, and the bytes counted for each searched record and each batch.
PIECE_BYTES, RECORD_COST = 262_144, 128
# The time for one piece. A user's quota may make the client wait.
PIECE_S = 60.0
# The line of a binary record is six times as large as the record.
RECORD_MAX = 8 * 2**20
# A registry that is busy or restarts is asked again for this long, with this pause.
REGISTRY_S, AGAIN_S = 8.0, 0.5


class Line(NamedTuple):
    """A record's line, with the parts of which only a schema tells whether they have the field, or the text."""

    content: bytes
    needs_field: Whole | None
    needs_text: list[Whole]


class Range(Filter, frozen=True, kw_only=True):
    """``limit`` counts the lines."""

    limit: Annotated[int, Meta(ge=1, le=LAST)] = LAST


async def download_records(kafka: Kafka, call: Call) -> object:
    """``/api/download``."""
    query = call.parse_query(Range)
    kafka.users.require_permission(call, READ, TOPIC, query.topic)
    pieces = _stream_chunks(kafka, call, query)
    # The first piece is empty. An error before it still has a status.
    await anext(pieces)
    return Reply(pieces, "application/x-ndjson")


async def _stream_chunks(kafka: Kafka, call: Call, query: Range) -> AsyncGenerator[bytes]:
    with kafka.open_client_as_caller(call, "downloads", DOWNLOADS_MAX, PIECE_S) as cluster:
        source, left = _read_json_lines(cluster, query, decodes=kafka.schemas.on), query.limit
        decodes_text = True
        while left and (lines := await kafka.run(cluster, lambda _: anext(source, None))) is not None:
            values = [line.needs_field for line in lines if line.needs_field is not None]
            lacking = await kafka.schemas.find_values_without_field(call, values, query.field, query.equals)
            lines = [line for line in lines if line.needs_field not in lacking]
            parts = [part for line in lines for part in line.needs_text]
            having = await _decoded_parts_containing_text(kafka, call, query, parts) if decodes_text else None
            if having is None:
                decodes_text, having = False, set()
            kept = [line.content for line in lines if not line.needs_text or having & {*line.needs_text}][:left]
            left -= len(kept)
            yield b"".join(kept)


async def _decoded_parts_containing_text(
    kafka: Kafka, call: Call, query: Range, parts: list[Whole]
) -> set[Whole] | None:
    """The parts that show the text once they are decoded; None if the registry keeps failing.

    That must not end the download: raw bytes decide most searches, and a binary key may only seem to name a schema.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + REGISTRY_S
    while True:
        try:
            return await kafka.schemas.parts_containing_text(call, parts, query.contains)
        except HttpError as error:
            if loop.time() >= deadline:
                log.warning("a download of %s searches only raw bytes, and may miss records: %s", query.topic, error)
                return None
        await asyncio.sleep(AGAIN_S)


async def _read_json_lines(cluster: Cluster, query: Range, *, decodes: bool) -> AsyncIterator[list[Line]]:
    """Runs in the client's thread. The range ends where the logs end at this moment."""
    partitions = await resolve_topic_partitions(cluster, query.topic, query.partition)
    # Timestamps may have any order, so a time does not end the search.
    ends = await resolve_target_offsets(cluster, partitions, Place(), committed=query.committed)
    wanted = query.selection
    yield []
    lines, cost = list[Line](), 0
    for where, last in ends.items():
        # Retention may have moved this start while the earlier partitions were sent.
        found = await resolve_target_offsets(
            cluster, [where], Place(earliest=query.time_ms is None, time_ms=query.time_ms)
        )
        if where not in found:
            raise HttpError(404, f"topic {where.topic} was deleted")
        start, end = max(found[where].offset, query.offset), min(last.offset, query.end_offset)
        async for records in read_records(cluster, where, start, end, committed=query.committed):
            # None stands for the batch itself, which may have no record to show.
            for record in (None, *records):
                cost += RECORD_COST
                if record is not None:
                    cost += (size := sum(map(len, searchable_parts(record))))
                    # A record that is too large for a line must not end the download merely because it may match.
                    if wanted.may_match(record, decodes_text=decodes, decodes_field=decodes) and (
                        size <= RECORD_MAX or wanted.has_raw_text(record, decodes=decodes)
                    ):
                        if size > RECORD_MAX:
                            place = f"offset {record.offset} of {where.topic}-{where.partition}"
                            raise HttpError(413, f"the record at {place} has {size} bytes: use `logeion consume`")
                        line = f"{format_json_line(*where, record)}\n".encode()
                        needs_field = schema_framed_parts(record)[1] if decodes and query.field else None
                        undecided = (
                            schema_framed_parts(record)
                            if query.contains and not wanted.has_raw_text(record, decodes=decodes)
                            else ()
                        )
                        lines.append(Line(line, needs_field, [part for part in undecided if part]))
                        cost += len(line)
                if cost >= PIECE_BYTES:
                    yield lines
                    lines, cost = [], 0
    yield lines
