"""The walk over a batch for a topic that refuses records without a fitting schema. Pure.

A partition's leader walks to check the schemas' ids. A checker of the registry walks again to check the payloads.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from logeion.log.batches.admission import rejected_records_error
from logeion.log.batches.bodies import UNREADABLE, check_record_count, with_decompressed_body
from logeion.log.config import LogConfig
from logeion.log.disk.files import Data
from logeion.log.steps import Steps
from logeion.schemas.errors import PayloadError
from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import InvalidRecordError, KafkaError
from logeion.wire.record_walk import PAGE_ITEMS
from logeion.wire.spans import iter_record_pages
from logeion.wire.varints import read_zigzag_varint

# The maximum number of records that a refusal names.
NAMED_MAX = 100

Check = Callable[[str, memoryview, memoryview | None], None]
"""Gets "key" or "value", its bytes, and the header that names its schema. Raises ``PayloadError``."""

_KEY_HEADER, _VALUE_HEADER = memoryview(KEY_HEADER.encode()), memoryview(VALUE_HEADER.encode())
_NO_HEADERS: dict[str, memoryview | None] = {}


def validate_batch(
    batch: Data, header: BatchHeader, config: LogConfig, parts: Collection[str], check: Check
) -> Steps[KafkaError | None]:
    """The batch's refusal; None if these parts of all its records pass the check. A null key or value passes."""
    try:
        check_record_count(header, config)
        return (
            yield from with_decompressed_body(batch, header, config, partial(_validate_records, header, parts, check))
        )
    except UNREADABLE as error:
        return InvalidRecordError(f"the records cannot be read: {error}")


def _validate_records(
    header: BatchHeader, parts: Collection[str], check: Check, body: memoryview
) -> Steps[KafkaError | None]:
    named: list[tuple[int, str]] = []
    number = refused = 0
    for page in iter_record_pages(body, header):
        for _, _, key, _, at, _ in page:
            value, at = _read_length_prefixed(body, _read_length_prefixed(body, at)[1])
            headers = (yield from _read_schema_headers(body, at)) if body[at] else _NO_HEADERS
            for part in parts:
                try:
                    if (data := key if part == "key" else value) is not None:
                        check(part, data, headers.get(part))
                except PayloadError as error:
                    refused += 1
                    if refused <= NAMED_MAX:
                        named.append((number, f"the {part} is refused: {error}"))
                    break
            number += 1
        yield None
    return rejected_records_error(InvalidRecordError, named, refused, number) if refused else None


def _read_schema_headers(body: memoryview, at: int) -> Steps[dict[str, memoryview | None]]:
    """The last header for each part, as Confluent's consumers take it."""
    found = {}
    count, at = read_zigzag_varint(body, at)
    for done in range(1, count + 1):
        name, at = _read_length_prefixed(body, at)
        value, at = _read_length_prefixed(body, at)
        if name in (_KEY_HEADER, _VALUE_HEADER):
            found["key" if name == _KEY_HEADER else "value"] = value
        if not done % PAGE_ITEMS:
            yield None
    return found


def _read_length_prefixed(body: memoryview, at: int) -> tuple[memoryview | None, int]:
    """The bytes behind the length at this position, and their end. ``iter_record_pages`` has checked the lengths."""
    size, at = read_zigzag_varint(body, at)
    return (None, at) if size < 0 else (body[at : at + size], at + size)
