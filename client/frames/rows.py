"""Makes Arrow's batches of records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pyarrow as pa

from logeion.wire.records import Record

from ..positions import TopicPartition
from ..topics import DecodeError
from .cells import MisfitError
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


class Rows:
    """One row for each record. ``policy`` is "raise", "skip" or "keep", for a record that cannot be decoded."""

    def __init__(self, topic: str, key: Part, value: Part, policy: str, *, misfits_raise: bool) -> None:
        self._misfits_raise = misfits_raise
        self._topic, self._key, self._value, self._policy = topic, key, value, policy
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
        self._value_type = _arrow_type(value.kind)

    def build_record_batch(self, partition: int, records: Sequence[Record]) -> tuple[Any, int]:
        """The batch, and the number of records that cannot be decoded. Raises DecodeError, RegistryError."""
        read_key, read_value = self._key.read, self._value.read
        keys, values = [], []
        errors: dict[int, str] = {}
        for record in records:
            key = value = None
            part = "key"
            try:
                if record.key is not None:
                    key = read_key(record.key, record.headers)
                part = "value"
                if record.value is not None:
                    value = read_value(record.value, record.headers)
            except (ValueError, RecursionError) as cause:
                errors[record.offset] = reason = f"the {part} cannot be decoded: {cause}"
                if self._policy == "raise" or (self._misfits_raise and isinstance(cause, MisfitError)):
                    error = DecodeError(TopicPartition(self._topic, partition), record, reason)
                    error.hint = 'scan with on_decode_error="skip" or "keep"'
                    raise error from cause
                if self._policy == "skip":
                    continue
            keys.append(key)
            values.append(value)
        if errors and self._policy == "skip":
            records = [record for record in records if record.offset not in errors]
        of_values = pa.array(values, self._value_type)
        columns = [
            [partition] * len(records),
            [record.offset for record in records],
            [None if record.timestamp == -1 else record.timestamp for record in records],
            keys,
            *(of_values.flatten() if self._has_fields else [of_values]),
            [
                record.headers and [(_to_valid_utf8(name), value) for name, value in record.headers]
                for record in records
            ],
            [record.value is None for record in records],
        ]
        if self._policy == "keep":
            columns.append(
                [_to_valid_utf8(errors[record.offset]) if record.offset in errors else None for record in records]
            )
            columns.append([record.key if record.offset in errors else None for record in records])
            columns.append([record.value if record.offset in errors else None for record in records])
        arrays = [
            pa.array(column, field.type) if isinstance(column, list) else column
            for column, field in zip(columns, self.schema, strict=True)
        ]
        batch = pa.RecordBatch.from_arrays(arrays, schema=self.schema)
        self._nested.warn_if_precision_lost(batch)
        return batch, len(errors)


def _to_valid_utf8(text: str) -> str:
    """Arrow's text is UTF-8, and a header's name may be any bytes."""
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()


def record_batch_reader(schema: Any, batches: Any) -> Any:
    """Arrow's stream of these batches."""
    return pa.RecordBatchReader.from_batches(schema, batches)
