"""The outbox: events are saved in the application's transaction, and a relay publishes them.

Order. A transaction locks an event's key before the event gets its id, and keeps the lock until its end. So the ids of
one key are in the order of commits. The relay has no cursor: it reads the lowest ids that are left, and deletes what it
has published. An id that commits late is therefore not missed.
"""

from __future__ import annotations

import re
import time
import uuid
from typing import Any

from logeion.wire import errors

from .. import telemetry
from ..arguments import coerce_argument
from ..errors import TransactionStateError
from ..producer.record_bytes import GivenHeaders, validate_headers
from ..topics import Topic, raw_topic
from .envelope import pack_envelope
from .locks import lock_key
from .sessions import write_now_or_after_flush
from .sql import Sql, adapt_connection, hash_parts

HEADER = "logeion.outbox"  # its value is "<event id>:<deadline in ms>:<topic>"
WEEK_S = 7 * 86_400


def now_ms() -> int:
    """The time in milliseconds since 1970."""
    return time.time_ns() // 1_000_000


def save_event[K, V](
    connection: Any,
    topic: str | Topic[K, V],
    value: V | None = None,
    key: K | None = None,
    *,
    headers: GivenHeaders = (),
    publish_within: float = WEEK_S,
    ordered: bool = True,
) -> None:
    """Saves an event in the connection's open transaction. ``run_relay`` publishes it after the commit.

    ``connection`` is Django's connection, SQLAlchemy's Connection or Session, or a DB-API connection. With an
    AsyncSession, call ``await session.run_sync(save_event, topic, …)``.

    The call waits while another open transaction has saved an event with the same topic and key. With
    ``ordered=False`` it takes no lock, and the event may overtake others of its key.

    A Topic's schemas are saved with the event, and the relay asks the registry for their ids. This call never does.

    A Session is never flushed. If it has pending changes, the wait and the insert happen in its next flush or commit.

    ``run_consumer`` remembers the event for ``publish_within`` seconds, to recognise a repeat. The relay holds back an
    event that is older. Raises TransactionStateError outside a transaction, ConfigError, TypeError, and the database's
    errors.
    """
    typed: Topic[Any, Any] = topic if isinstance(topic, Topic) else raw_topic(topic)
    if not re.fullmatch(r"[A-Za-z0-9._-]{1,249}", typed.name):
        raise errors.ConfigError(f"{typed.name!r} is no topic's name: use up to 249 letters, digits, '.', '_' and '-'")
    if not isinstance(publish_within, int | float) or not 0 < publish_within < 1e10:
        raise errors.ConfigError(f"publish_within={publish_within!r}: must be a positive number of seconds")
    coerce_argument("ordered", ordered, bool)
    # Copies, because the caller may change a buffer before a delayed insert.
    data, key_data = (None if part is None else bytes(part) for part in typed.encode(value, key))
    kept: telemetry.Headers = [header for header in validate_headers(headers) if header[0] != HEADER]
    if (tracer := telemetry.tracer) is not None:
        kept = tracer.inject_trace_context(kept)
    packed = pack_envelope(kept, typed.schemas)
    sql = adapt_connection(connection)
    if not sql.in_transaction():
        raise TransactionStateError(
            "save_event() needs an open database transaction, but the connection commits each statement by itself",
            "call it inside transaction.atomic() in Django; elsewhere begin a transaction, or turn autocommit off",
        )
    event_id, takes_lock = uuid.uuid4().hex, ordered and key_data is not None
    key_hash = hash_parts(typed.name, key_data) if takes_lock else event_id

    def write_event(target: Sql) -> None:
        if takes_lock:
            lock_key(target, key_hash)
        size, now = len(data or b"") + len(key_data or b"") + len(packed), now_ms()
        target.insert_or_lock(
            "logeion_outbox", event_id=event_id, topic=typed.name, key_hash=key_hash, event_key=key_data,
            event_value=data, headers=packed, size=size, saved_ms=now, deadline_ms=now + int(publish_within * 1000),
        )  # fmt: skip

    write_now_or_after_flush(sql, write_event, takes_lock=takes_lock)
