"""Keeps integers exact in pandas, which makes floats of an integer column that has a null."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator
from typing import Any

import pyarrow as pa

log: logging.Logger = logging.getLogger("logeion.client")

_NULLABLE = {pa.int64(): "Int64", pa.uint64(): "UInt64"}
_NEVER_NULL = ("_partition", "_offset")
# A float holds all integers up to this one.
_EXACT_MAX = 2**53


def with_nullable_integers(schema: Any) -> Any:
    """The schema with metadata that tells pandas to use its nullable integers."""
    columns = [
        {
            "name": field.name,
            "field_name": field.name,
            "pandas_type": str(field.type),
            "numpy_type": dtype,
            "metadata": None,
        }
        for field in schema
        if (dtype := _NULLABLE.get(field.type)) and field.name not in _NEVER_NULL
    ]
    return schema.with_metadata({"pandas": json.dumps({"index_columns": [], "column_indexes": [], "columns": columns})})


class NestedIntegers:
    """That metadata cannot name a type inside a struct or list. So this warns once if pandas may round there."""

    def __init__(self, schema: Any) -> None:
        self._columns = [field.name for field in schema if field.type.num_fields and field.name != "_headers"]
        self._with_nulls: set[str] = set()
        self._large: set[str] = set()

    def warn_if_precision_lost(self, batch: Any) -> None:
        """Looks at one more batch."""
        for column in self._columns:
            for path, numbers in _nested_integer_arrays(column, batch[column]):
                if numbers.null_count:
                    self._with_nulls.add(path)
                if _exceeds_float_precision(numbers):
                    self._large.add(path)
        if self._columns and (rounded := self._with_nulls & self._large):
            self._columns = []
            log.warning(
                "the nested column %r has nulls and integers above 2**53, which pandas may round. In pandas, use "
                'read_parquet(…, dtype_backend="pyarrow") or pyarrow.table(scan).to_pandas(types_mapper=ArrowDtype)',
                min(rounded),
            )


def _exceeds_float_precision(numbers: Any) -> bool:
    import pyarrow.compute

    return any(abs(bound or 0) > _EXACT_MAX for bound in pyarrow.compute.min_max(numbers).as_py().values())


def _nested_integer_arrays(path: str, array: Any) -> Iterator[tuple[str, Any]]:
    if pa.types.is_integer(array.type):
        yield path, array
    elif pa.types.is_struct(array.type):
        for field, part in zip(array.type, array.flatten(), strict=True):
            yield from _nested_integer_arrays(f"{path}.{field.name}", part)
    elif array.type.num_fields:
        yield from _nested_integer_arrays(path, array.values)
