"""``client.scan``: the committed records of a topic as an Arrow stream."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, get_args

from logeion.wire.errors import ConfigError

from ..errors import GapError
from ..net.cluster import Cluster
from ..topics import Topic
from .kinds import Kind, count_columns
from .parts import Run, build_key_value_decoders
from .source import Chunk, Span, fetch_scan_bounds, read_chunks
from .times import to_epoch_ms

log: logging.Logger = logging.getLogger("logeion.client")

_FRAME_CALLS = {
    "to_pandas": "pandas.DataFrame.from_arrow(scan), or before pandas 3 pyarrow.table(scan).to_pandas()",
    "to_polars": "polars.DataFrame(scan)",
    "to_arrow": "pyarrow.table(scan)",
}
Policy = Literal["raise", "skip", "keep"]
# The maximum number of rows and of cells in one batch. Larger batches were slower.
BATCH_ROWS, BATCH_CELLS = 4096, 200_000


class Piece(NamedTuple):
    """A ``pyarrow.RecordBatch``, the offset at which the next one begins, and the number of its bad records."""

    batch: Any
    end: int
    undecoded: int


def require_pyarrow() -> None:
    """Raises ConfigError, which names the extra, if pyarrow is not installed."""
    try:
        import pyarrow  # noqa: F401
    except ModuleNotFoundError as cause:
        raise ConfigError("data frames and Parquet need the extra 'arrow': pip install 'logeion[arrow]'") from cause


class TopicScan:
    """The records that a topic had when the scan was made. Polars, pandas, DuckDB and pyarrow read this object.

    Each reading fetches the records again, in batches of a few MiB, so the scan's client must still be open.
    ``schema`` is the ``pyarrow.Schema``. ``spans`` are the offsets that are read in each partition.

    A class gives columns by the names of its attributes. A value without fields is the column ``value``. A tombstone
    has null in the value's columns. The types of the columns follow these rules:

    - Numbers have 64 bits, and times have microseconds. A ``datetime`` without a zone counts as UTC, unless its type
      says that it has none. Enums and UUIDs are their plain values.
    - In pandas, integer columns are ``Int64``, so a null loses no precision.
    - Nested classes, lists and dicts stay nested. A union of classes has the fields of all. An Avro union of several
      types has a field for each type.
    - A value without a fixed type is JSON text: ``Any``, ``int | str``, a recursive class, a field whose versions
      disagree.
    - A JSON property that neither class nor schema names has no column.
    - A value that does not fit its column is a decode error, such as a ``Decimal`` with more decimal places than its
      type has: 9 by default. A Topic's own "skip" does not leave such a record out.
    - In a Protobuf file, only messages that are not a field of another message give columns. For another message, give
      the class.
    """

    def __init__(
        self,
        cluster: Cluster,
        run: Run,
        topic: str | Topic[Any, Any],
        *,
        since: datetime | int | None = None,
        until: datetime | int | None = None,
        on_decode_error: Policy | None = None,
        subjects: Sequence[str] = (),
        text: bool = False,
        wait: bool = True,
        allow_gaps: bool = False,
    ) -> None:
        """Internal: ``Client.scan`` makes it. See ``Client.scan``."""
        require_pyarrow()
        from .rows import Rows

        self._since, self._until = to_epoch_ms("since", since), to_epoch_ms("until", until)
        if self._since is not None and self._until is not None and self._since > self._until:
            raise ConfigError(f"since ({since}) is later than until ({until})")
        # A scan publishes nothing. So its dead letters are rows, too.
        own = topic.policy.replace("dead-letter", "keep") if isinstance(topic, Topic) else "raise"
        self.policy: str = on_decode_error or own
        if self.policy not in get_args(Policy):
            raise ConfigError(f"on_decode_error={on_decode_error!r}: must be 'raise', 'skip' or 'keep'")
        self._cluster, self._run, self._allow_gaps = cluster, run, allow_gaps
        self.topic: str = topic.name if isinstance(topic, Topic) else topic
        bounds = run(fetch_scan_bounds(cluster, self.topic, self._since, wait=wait))
        self.topic_id: str = bounds.topic_id
        self.spans: list[Span] = bounds.spans
        """The range of offsets that the scan reads in each partition."""
        # After the offsets are fixed: a record's schema is registered before the record is written.
        parts = build_key_value_decoders(
            cluster, run, topic, [subjects] if isinstance(subjects, str) else subjects, text
        )
        # A Topic's "skip" is meant for records that no consumer reads, not for values that are too large for a column.
        self._rows = Rows(self.topic, *parts, self.policy, misfits_raise=on_decode_error is None and own == "skip")
        self.gaps: int = 0
        """How often ``allow_gaps`` has skipped deleted records."""
        self.columns: Kind = self._rows.columns
        self.schema: Any = self._rows.schema
        """The ``pyarrow.Schema`` of the rows."""

    def __repr__(self) -> str:
        offsets = sum(span.end - span.start for span in self.spans)
        return f"<scan of {offsets} offsets of {self.topic!r}: {', '.join(self.columns.parts)}>"

    if not TYPE_CHECKING:  # a type checker would accept every name

        def __getattr__(self, name: str) -> Any:
            advice = f": use {_FRAME_CALLS[name]}" if name in _FRAME_CALLS else ""
            raise AttributeError(f"'TopicScan' object has no attribute {name!r}{advice}")

    def __arrow_c_schema__(self) -> object:
        return self.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        from .rows import record_batch_reader

        return record_batch_reader(self.schema, self.batches()).__arrow_c_stream__(requested_schema)

    def batches(self) -> Iterator[Any]:
        """The rows as ``pyarrow.RecordBatch`` objects, one partition after the other and in the order of offsets.

        Raises DecodeError, GapError, RegistryError, KafkaError, and ClientError if the topic was made again.
        """
        undecoded = 0
        for span in self.spans:
            for piece in self.pieces(span):
                undecoded += piece.undecoded
                if piece.batch.num_rows:
                    yield piece.batch
        if undecoded and self.policy == "skip":
            log.warning("the scan of %r has left out %d records that cannot be decoded", self.topic, undecoded)

    def pieces(self, span: Span, most: int = BATCH_ROWS) -> Iterator[Piece]:
        """Internal: like ``batches``, for any span below the scan's ends. A piece has at most ``most`` rows, or
        none."""
        most = max(1, min(most, BATCH_ROWS, BATCH_CELLS // count_columns(self.columns)))
        source = read_chunks(self._cluster, self.topic, self.topic_id, span, most, self._on_offset_gap)
        while (chunk := self._run(_next_chunk(source))) is not None:
            records = chunk.records
            if self._since is not None:
                records = [record for record in records if record.timestamp >= self._since]
            if self._until is not None:
                records = [record for record in records if record.timestamp < self._until]
            # In the reader's thread: decoding on the client's loop would hold up the heartbeats of its consumers.
            batch, undecoded = self._rows.build_record_batch(span.partition, records)
            yield Piece(batch, chunk.end, undecoded)

    def _on_offset_gap(self, gap: GapError) -> None:
        if not self._allow_gaps:
            raise gap from None
        self.gaps += 1
        log.warning("%s", gap.message)


async def _next_chunk(source: AsyncIterator[Chunk]) -> Chunk | None:
    return await anext(source, None)
