"""Writes the records of a scan into Parquet files."""

from __future__ import annotations

import io
from collections.abc import Iterator
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet

from logeion.cli.kit.progress import ProgressBar
from logeion.client.errors import GapError
from logeion.client.frames.scan import Piece, TopicScan
from logeion.client.frames.source import Span
from logeion.client.topics import DecodeError

from .folder import Folder

# In Arrow's bytes. A row group is held in memory, and a kill costs the work on one file.
GROUP_BYTES, FILE_BYTES = 8 * 2**20, 512 * 2**20


class Written(msgspec.Struct):
    """What one run has written."""

    records: int = 0
    files: int = 0
    undecoded: int = 0


def write_parquet_files(scan: TopicScan, spans: list[Span], folder: Folder, file_records: int) -> Written:
    """Writes files that cover these spans without a gap. Raises OSError, and what the scan raises."""
    written, without_rows = Written(), io.BytesIO()
    _write_parquet_file(without_rows, scan.schema, iter(()), file_records)
    folder.write_schema_file(without_rows.getvalue())

    def scan_span(span: Span) -> Iterator[Piece]:
        at = span.start
        for piece in scan.pieces(span, file_records):
            written.records += piece.batch.num_rows
            written.undecoded += piece.undecoded
            progress.advance(piece.end - at, f"{written.records:,} records")
            at = piece.end
            yield piece

    stopped: DecodeError | GapError | None = None
    with ProgressBar(sum(span.end - span.start for span in spans)) as progress:
        for span in spans:
            pieces, start = scan_span(span), span.start
            try:
                while start < span.end:
                    undecoded_before = written.undecoded
                    with folder.unfinished.open("wb") as file:
                        end = _write_parquet_file(file, scan.schema, pieces, file_records)
                    folder.commit_file(Span(span.partition, start, end), written.undecoded - undecoded_before)
                    written.files += 1
                    start = end
            except (DecodeError, GapError) as error:
                stopped = stopped or error  # the other partitions go on, before retention deletes their records
    if stopped is not None:
        raise stopped
    return written


def _write_parquet_file(file: Any, schema: Any, pieces: Iterator[Piece], most: int) -> int:
    """Takes pieces until the file is full. Returns the end of the last piece."""
    group: list[Any] = []
    end = rows = size = group_start = 0
    with pyarrow.parquet.ParquetWriter(file, schema, compression="zstd") as writer:
        for batch, end, _ in pieces:  # noqa: B007
            if batch.num_rows:
                group.append(batch)
                rows, size = rows + batch.num_rows, size + batch.nbytes
            if rows >= most or size >= FILE_BYTES:
                break
            if size - group_start >= GROUP_BYTES:
                writer.write_table(pa.Table.from_batches(group))
                group, group_start = [], size
        if group:
            writer.write_table(pa.Table.from_batches(group))
    return end
