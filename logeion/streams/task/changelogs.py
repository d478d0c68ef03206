"""What changelogs hold: rows as records, and the checkpoint of a restored task. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from logeion.client.errors import said
from logeion.client.positions import TopicPartition
from logeion.client.producer.record_bytes import Headers
from logeion.client.registry.readers import Read
from logeion.client.topics import DecodeError
from logeion.wire.records import Record as RawRecord

from ..errors import StreamsError
from ..processor import Processor
from ..state.store import Row, Store
from ..state.stored_schemas import Schemas
from ..tables import Everywhere
from .checkpoint import CHECKPOINT_KEY, Checkpoint
from .input_changes import apply_input_changes

DUE_HEADER = "logeion.due"


def format_state_reset_hint(processor: Processor) -> str:
    """The hint for a processor whose state is of no use any more."""
    topics = [*processor.changelogs, processor.exchange] if processor.routes else processor.changelogs
    return f"give the processor a new name, or delete its topics {', '.join(topics)}; it then begins anew"


def read_checkpoint(processor: Processor, store: Store) -> Checkpoint:
    """The checkpoint in a restored store, as it was committed. Raises StreamsError."""
    stored = store.get(processor.checkpoints, CHECKPOINT_KEY)[0]
    if stored is None and any(store.read_page(topic, b"") for topic in processor.changelogs):
        raise StreamsError(
            f"{processor!r} has state, but {processor.checkpoints} was emptied", format_state_reset_hint(processor)
        )
    try:
        return Checkpoint(processor.first_input) if stored is None else msgspec.json.decode(stored, type=Checkpoint)
    except ValueError as cause:
        raise StreamsError(
            f"{processor.checkpoints} has no checkpoint: {cause}", format_state_reset_hint(processor)
        ) from cause


def load_checkpoint(processor: Processor, store: Store) -> Checkpoint:
    """The checkpoint from which this version goes on. Raises StreamsError if the processor does not fit its state."""
    found = read_checkpoint(processor, store)
    if found.first_input != processor.first_input:
        # Members that subscribe to different topics would each get all tasks.
        raise StreamsError(
            f"the first input of {processor!r} was {found.first_input}, and is now {processor.first_input}",
            f"define a handler of {found.first_input} before the others, or {format_state_reset_hint(processor)}",
        )
    apply_input_changes(processor, found, format_state_reset_hint(processor))
    for state in processor.states:
        if not state.fits_shape(before := found.shapes.setdefault(state.name, state.shape)):
            raise StreamsError(
                f"{state.name!r} of {processor!r} was {before}, and is now {state.shape}",
                f"change it back, or give {state.name!r} a new name; it then begins empty",
            )
    return found


def due_time_headers(due_ms: int | None) -> Headers:
    """The headers of a row's record."""
    return () if due_ms is None else ((DUE_HEADER, b"%d" % due_ms),)


def latest_rows_by_key(records: Iterable[RawRecord]) -> dict[bytes, Row]:
    """The last row of each key in these records of a changelog."""
    return {
        raw.key: (raw.value, _parse_due_header(raw) if raw.headers else None) for raw in records if raw.key is not None
    }


def _parse_due_header(raw: RawRecord) -> int | None:
    due = dict(raw.headers).get(DUE_HEADER)
    return int(due) if due and due.isdigit() and len(due) < 20 else None


def global_table_rows(
    table: Everywhere[Any, Any], schemas: Schemas, read: Read, where: TopicPartition, records: Iterable[RawRecord]
) -> dict[bytes, Row]:
    """``latest_rows_by_key`` for the topic of an ``everywhere`` table. Raises SchemaNeededError, StreamsError."""
    rows: dict[bytes, Row] = {}
    for raw in records:
        try:
            record = read(where, raw)
        except DecodeError as error:
            if table.topic.policy == "skip":
                continue
            raise StreamsError(said(error), 'mend the type, or give the Topic on_decode_error="skip"') from error
        if (key := table.topic.encode(None, record.key)[1]) is not None:
            rows[key] = table.encode_row(record, raw, schemas), None
    schemas.save_changed_schemas()
    return rows
