"""Sends a selection of records as the JSON lines of ``logeion consume -o json``. Only a small part is in memory."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Annotated

import msgspec
from msgspec import Meta

from logeion.admin_api.selection import Whole, count_record_bytes, may_have_schema_id, schema_framed_parts
from logeion.client.admin.places import Place, resolve_target_offsets
from logeion.client.consumer.open_transactions import describe_transaction, name_owners
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import DecodedPart, encode_json_lines, json_by_part, with_decoded_parts
from logeion.console.routes import Call, HttpError, Reply
from logeion.wire.errors import OffsetOutOfRangeError
from logeion.wire.records import Record

from ... import messages as m
from ...runtime.cluster.permissions import READ, TOPIC
from ..monitor.routes.queries import LAST, Filter
from .kafka import Kafka
from .offsets import resolve_topic_partitions
from .records import read_records

# The downloads under way: of all callers, and of one caller.
DOWNLOADS_MAX = (4, 2)
# The bytes of records that make one piece, and the bytes counted for each record and each batch.
PIECE_BYTES, RECORD_COST = 262_144, 128
# The time for one piece. A user's quota may make the client wait.
PIECE_S = 60.0
# The line of a binary record is six times as large as the record.
RECORD_MAX = 8 * 2**20
# A registry that is busy or restarts is asked again for this long, with this pause.
REGISTRY_S, AGAIN_S = 8.0, 0.5
# The transactions that are open at the start get this long to end. They are looked at with this pause.
TRANSACTIONS_S, LOOK_AGAIN_S = 5.0, 0.1


class Range(Filter, frozen=True, kw_only=True):
    """``limit`` counts the lines. ``raw`` asks no registry. With ``summary``, a ``Summary`` is the last line."""

    limit: Annotated[int, Meta(ge=1, le=LAST)] = LAST
    raw: bool = False
    summary: bool = False


class Summary(msgspec.Struct):
    """The number of ``records``, what keeps them from being all, and the ``error`` that has ended the download."""

    records: int = 0
    problems: list[str] = []
    error: str = ""


async def download_records(kafka: Kafka, call: Call) -> object:
    """``/api/download``."""
    query = call.parse_query(Range)
    kafka.users.require_permission(call, READ, TOPIC, query.topic)
    pieces = _stream_pieces(kafka, call, query)
    # The first piece is empty. An error before it still has a status.
    await anext(pieces)
    return Reply(pieces, "application/x-ndjson")


async def _stream_pieces(kafka: Kafka, call: Call, query: Range) -> AsyncGenerator[bytes]:
    with kafka.open_client_as_caller(call, "downloads", DOWNLOADS_MAX, PIECE_S) as cluster:
        download = Download(kafka, call, query)
        spans = await kafka.run(cluster, download.find_spans)
        yield b""
        source = download.iter_pieces(cluster, spans)
        try:
            while (piece := await kafka.run(cluster, lambda _: anext(source, None))) is not None:
                yield piece
        except HttpError as error:
            if not query.summary:
                raise
            download.summary.error = "; ".join(filter(None, (str(error), error.hint)))
        if query.summary:
            yield msgspec.json.encode(download.summary) + b"\n"


class Download:
    """It is made in Node's loop. Its methods run in the client's thread."""

    def __init__(self, kafka: Kafka, call: Call, query: Range) -> None:
        self.summary: Summary = Summary()
        self._schemas, self._call, self._query = kafka.schemas, call, query
        self._decodes = kafka.schemas.on and not query.raw
        self._node_loop = asyncio.get_running_loop()

    async def find_spans(self, cluster: Cluster) -> dict[TopicPartition, range]:
        """The offsets to read. They end where the logs end at this moment, whatever the order of the timestamps."""
        query = self._query
        partitions = await resolve_topic_partitions(cluster, query.topic, query.partition)
        first = Place(earliest=not query.time_ms, time_ms=query.time_ms or None)
        spans = {
            where: range(max(log.offset, query.offset), min(log.end, query.end_offset))
            for where, log in (await resolve_target_offsets(cluster, partitions, first)).items()
        }
        if not spans:
            raise HttpError(404, f"topic {query.topic} was deleted")
        if query.committed and (held := await _wait_for_transactions(cluster, spans)):
            spans |= {where: range(spans[where].start, offset) for where, offset in held.items()}
            where, offset = min(held.items())
            what = describe_transaction(where, offset, (await name_owners(cluster, {where: offset})).get(where, ""))
            count = f" ({len(held)} partitions have one)" if len(held) > 1 else ""
            self.summary.problems.append(f"{what}, so the records from there on are missing{count}")
        return spans

    async def iter_pieces(self, cluster: Cluster, spans: dict[TopicPartition, range]) -> AsyncIterator[bytes]:
        """The lines of the records that match. Raises ``HttpError`` and the client's errors."""
        query, summary, wanted = self._query, self.summary, self._query.selection
        for where, span in spans.items():
            async for records in self._read_span(cluster, where, span):
                matches = await wanted.select_records(records, self._decode_to_json if self._decodes else None)
                matches = matches[: query.limit - summary.records]
                # Only the last record of a piece can be that large.
                if matches and (size := count_record_bytes(matches[-1])) > RECORD_MAX:
                    place = f"offset {matches[-1].offset} of {where.topic}-{where.partition}"
                    raise HttpError(413, f"the record at {place} has {size} bytes", "use `logeion consume`")
                piece = encode_json_lines(*where, await self._decode_records(matches))
                summary.records += len(matches)
                yield piece
                if summary.records == query.limit:
                    summary.problems.append(f"the download has ended at its limit of {query.limit}")
                    return

    async def _read_span(self, cluster: Cluster, where: TopicPartition, span: range) -> AsyncIterator[list[Record]]:
        """The records in pieces. A piece may be empty, so that none takes long."""
        piece, cost = list[Record](), 0
        async for records in _read_from_log_start(cluster, where, span, committed=self._query.committed):
            cost += RECORD_COST
            for record in records:
                piece.append(record)
                if (cost := cost + RECORD_COST + count_record_bytes(record)) >= PIECE_BYTES:
                    yield piece
                    piece, cost = [], 0
            if cost >= PIECE_BYTES:
                yield piece
                piece, cost = [], 0
        if cost:
            yield piece

    async def _decode_to_json(self, records: Sequence[Record]) -> list[dict[str, bytes]]:
        return [json_by_part(record) for record in await self._decode_records(records)]

    async def _decode_records(self, records: Sequence[Record]) -> Sequence[Record]:
        """The same records, of which those with a schema are decoded. Raises ``HttpError``."""
        if not self._decodes or not may_have_schema_id(records):
            return records
        framed = [schema_framed_parts(record) for record in records]
        asking = self._ask_registry([part for parts in framed for part in parts])
        found = await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(asking, self._node_loop))

        def look_up(part: Whole | None) -> DecodedPart | None:
            return (decoded.schema_id, decoded.text) if part and (decoded := found.get(part)) else None

        return [
            with_decoded_parts(record, look_up(key), look_up(value))
            for record, (key, value) in zip(records, framed, strict=True)
        ]

    async def _ask_registry(self, parts: list[Whole | None]) -> dict[Whole, m.DecodedPart]:
        """Only this method runs in Node's loop, which has the lanes."""
        deadline = self._node_loop.time() + REGISTRY_S
        while True:
            try:
                return await self._schemas.decode_in_full(self._call, parts)
            except HttpError as error:
                if self._node_loop.time() >= deadline:
                    raise HttpError(error.status, str(error), "try again, or use `logeion consume`") from error
            await asyncio.sleep(AGAIN_S)


async def _wait_for_transactions(cluster: Cluster, spans: dict[TopicPartition, range]) -> dict[TopicPartition, int]:
    """The offsets at which transactions are still open below the ends of the spans, after a short wait."""
    loop = asyncio.get_running_loop()
    deadline, held = loop.time() + TRANSACTIONS_S, {where: span.start for where, span in spans.items() if span}
    while held:
        stable = await resolve_target_offsets(cluster, held, Place(), committed=True)
        held = {where: log.end for where, log in stable.items() if log.end < spans[where].stop}
        if not held or loop.time() >= deadline:
            break
        await asyncio.sleep(LOOK_AGAIN_S)
    return held


async def _read_from_log_start(
    cluster: Cluster, where: TopicPartition, span: range, *, committed: bool
) -> AsyncIterator[list[Record]]:
    """As ``read_records``. Retention may have moved the log's start while the earlier partitions were sent."""
    has_begun = False
    try:
        async for records in read_records(cluster, where, span.start, span.stop, committed=committed):
            has_begun = True
            yield records
    except OffsetOutOfRangeError:
        log = None if has_begun else (await resolve_target_offsets(cluster, [where], Place())).get(where)
        if log is None:
            raise
        async for records in read_records(cluster, where, max(log.start, span.start), span.stop, committed=committed):
            yield records
