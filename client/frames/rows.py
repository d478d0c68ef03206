"""Makes Arrow's batches of records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import pyarrow as pa

from logeion.wire.records import Record

from ..positions import TopicPartition
from ..topics import DecodeError
from .cells import MisfitError
from .columns import Column, build_column
from .for_pandas import NestedIntegers, with_nullable_integers
from .kinds import BOOL, BYTES, INT, TEXT, Kind, collection_column_type
from .parts import Part

_SCALARS = {
    "null": pa.null(),
    "bool": pa.bool_(),
    "int": pa.int64(),
    "uint": pa.uint64(),
    "float": pa.float64(),
    "text": pa.string(),
    "tag": pa.string(),
    "json": pa.string(),
    "bytes": pa.binary(),
    "base64": pa.binary(),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "moment": pa.timestamp("us", "UTC"),
    "local moment": pa.timestamp("us"),
    "duration": pa.duration("us"),
    "timestamp": pa.timestamp("ms", "UTC"),
}
_HEADERS = collection_column_type("list", Kind("struct", {"name": TEXT, "value": BYTES}))
_OF_BAD_RECORDS = {"_error": TEXT, "_raw_key": BYTES, "_raw_value": BYTES}
# Any other error, such as that of a registry that is away, fails the scan whatever its policy is.
_RECORD_ERRORS = (ValueError, RecursionError)


def _arrow_type(kind: Kind) -> Any:
    match kind.name:
        case "struct":
            # Parquet has no struct without fields.
            return pa.struct([(name, _arrow_type(part)) for name, part in (kind.parts or {"_": BOOL}).items()])
        case "list":
            return pa.list_(_arrow_type(kind.parts[""]))
        case "map":
            return pa.map_(pa.string(), _arrow_type(kind.parts[""]))
        case "decimal":
            return pa.decimal128(kind.precision, kind.scale)
    return _SCALARS[kind.name]


def _to_array(column: Column, of_arrow: Any) -> Any:
    if pa.types.is_struct(of_arrow):
        fields = [_to_array(part, field.type) for part, field in zip(column.parts, of_arrow, strict=False)]
        array = pa.StructArray.from_arrays(fields or [pa.nulls(column.size, pa.bool_())], fields=list(of_arrow))
    elif pa.types.is_map(of_arrow):
        keys, items = pa.array(column.cells, pa.string()), _to_array(column.parts[0], of_arrow.item_type)
        array = pa.MapArray.from_arrays(pa.array(column.offsets, pa.int32()), keys, items)
    elif pa.types.is_list(of_arrow):
        items = _to_array(column.parts[0], of_arrow.value_type)
        array = pa.ListArray.from_arrays(pa.array(column.offsets, pa.int32()), items)
    else:
        return pa.array(column.cells, of_arrow)
    return array if column.places is None else array.take(pa.array(column.places, pa.int32()))


class _Failure(NamedTuple):
    """Why a record's "key" or "value" has no cell."""

    part: str
    cause: Exception

    @property
    def reason(self) -> str:
        return f"the {self.part} cannot be decoded: {self.cause}"


class Rows:
    """One row for each record. ``policy`` is "raise", "skip" or "keep", for a record that cannot be decoded."""

    def __init__(self, topic: str, key: Part, value: Part, policy: str, *, misfits_raise: bool) -> None:
        self._misfits_raise = misfits_raise
        self._topic, self._parts, self._policy = topic, {"key": key, "value": value}, policy
        self._has_fields = value.kind.name == "struct" and bool(value.kind.parts)
        before = {"_partition": INT, "_offset": INT, "_timestamp": Kind("timestamp"), "_key": key.kind}
        after = {"_headers": _HEADERS, "_tombstone": BOOL}
        fields = value.kind.parts if self._has_fields else {"value": value.kind}
        ours = before | after | _OF_BAD_RECORDS
        for name, kind in fields.items():
            while name in ours or name in before:
                name = f"value{name}"
            before[name] = kind
        self.columns: Kind = Kind("struct", before | after | (_OF_BAD_RECORDS if policy == "keep" else {}))
        self.schema: Any = with_nullable_integers(pa.schema(_arrow_type(self.columns)))
        self._nested = NestedIntegers(self.schema)
        self._types = {"key": _arrow_type(key.kind), "value": _arrow_type(value.kind)}

    def build_record_batch(self, partition: int, records: Sequence[Record]) -> tuple[Any, int]:
        """The batch, and the number of records that cannot be decoded. Raises DecodeError, RegistryError."""
        failures: dict[int, _Failure] = {}
        key_column = self._decode_part("key", [record.key for record in records], records, failures)
        payloads = [record.value for record in records[: self._first_fatal_row(failures)]]
        if failures:
            payloads = [None if row in failures else payload for row, payload in enumerate(payloads)]
        value_column = self._decode_part("value", payloads, records, failures)
        if (fatal := self._first_fatal_row(failures)) is not None:
            if not isinstance(cause := failures[fatal].cause, _RECORD_ERRORS):
                raise cause
            error = DecodeError(TopicPartition(self._topic, partition), records[fatal], failures[fatal].reason)
            error.hint = 'scan with on_decode_error="skip" or "keep"'
            raise error from cause
        keys, values = _to_array(key_column, self._types["key"]), _to_array(value_column, self._types["value"])
        reasons = {row: _to_valid_utf8(failure.reason) for row, failure in failures.items()}
        failures.clear()  # their tracebacks lead back to it, and would keep all decoded values in memory
        columns = [
            [partition] * len(records),
            [record.offset for record in records],
            [None if record.timestamp == -1 else record.timestamp for record in records],
            keys,
            *(values.flatten() if self._has_fields else [values]),
            [
                record.headers and [(_to_valid_utf8(name), value) for name, value in record.headers]
                for record in records
            ],
            [record.value is None for record in records],
        ]
        rows = range(len(records))
        if self._policy == "keep":
            columns.append([reasons.get(row) for row in rows])
            columns.append([records[row].key if row in reasons else None for row in rows])
            columns.append([records[row].value if row in reasons else None for row in rows])
        arrays = [
            pa.array(column, field.type) if isinstance(column, list) else column
            for column, field in zip(columns, self.schema, strict=True)
        ]
        batch = pa.RecordBatch.from_arrays(arrays, schema=self.schema)
        if reasons and self._policy == "skip":
            batch = batch.filter(pa.array([row not in reasons for row in rows], pa.bool_()))
        self._nested.warn_if_precision_lost(batch)
        return batch, len(reasons)

    def _decode_part(
        self, part: str, payloads: list[bytes | None], records: Sequence[Record], failures: dict[int, _Failure]
    ) -> Column:
        """The keys or the values, up to a fatal error. A bad one is null, and its row is added to ``failures``."""
        kind, read = self._parts[part]
        values: list[Any] = []
        for payload, record in zip(payloads, records, strict=False):
            try:
                values.append(None if payload is None else read(payload, record.headers))
            except Exception as cause:  # it is raised later, unless an earlier record fails the scan
                failures[len(values)] = _Failure(part, cause)
                if self._is_fatal(cause):
                    break
                values.append(None)
        column = build_column(kind, values)
        if column.misfits:
            for row, misfit in column.misfits.items():
                failures[row], values[row] = _Failure(part, misfit), None
            column = build_column(kind, values)
        return column

    def _first_fatal_row(self, failures: dict[int, _Failure]) -> int | None:
        return min((row for row, failure in failures.items() if self._is_fatal(failure.cause)), default=None)

    def _is_fatal(self, cause: Exception) -> bool:
        """Whether this error ends the scan."""
        return (
            self._policy == "raise"
            or not isinstance(cause, _RECORD_ERRORS)
            or (self._misfits_raise and isinstance(cause, MisfitError))
        )


def _to_valid_utf8(text: str) -> str:
    """Arrow's text is UTF-8, and a header's name may be any bytes."""
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


def record_batch_reader(schema: Any, batches: Any) -> Any:
    """Arrow's stream of these batches."""
    return pa.RecordBatchReader.from_batches(schema, batches)
