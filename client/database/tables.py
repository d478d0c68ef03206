"""The tables of the outbox and of the consumer."""

from __future__ import annotations

from typing import Any

from .sql import adapt_connection

# Indexes are written as UNIQUE constraints, because MySQL has no CREATE INDEX IF NOT EXISTS.
TABLES = {
    # Events that are not published yet. A refused one ``blocks`` its key's hash or its topic until ``retry_ms``.
    # envelope.py has the formats of ``headers``.
    "logeion_outbox": """
        id {serial}, event_id VARCHAR(32) NOT NULL UNIQUE, topic VARCHAR(249) NOT NULL, key_hash VARCHAR(32) NOT NULL,
        event_key {bytes}, event_value {bytes}, headers {bytes} NOT NULL, size BIGINT NOT NULL,
        saved_ms BIGINT NOT NULL, deadline_ms BIGINT NOT NULL,
        error TEXT, blocks VARCHAR(249), retry_ms BIGINT, UNIQUE (retry_ms, id)""",
    # Rows that transactions lock, by the hash of an event's key. Older tables have an INTEGER: see locks.py.
    "logeion_outbox_locks": "id BIGINT PRIMARY KEY",
    # One row: the relay that publishes now, and a counter that it raises while it lives.
    "logeion_outbox_relay": """
        id INTEGER PRIMARY KEY, outbox_id VARCHAR(32) NOT NULL, relay TEXT NOT NULL, heartbeat BIGINT NOT NULL""",
    "logeion_offsets": """
        group_id VARCHAR(255) NOT NULL, topic VARCHAR(249) NOT NULL, partition_id INTEGER NOT NULL,
        topic_id VARCHAR(64) NOT NULL, next_offset BIGINT NOT NULL, PRIMARY KEY (group_id, topic, partition_id)""",
    # Events that a group has applied, and that a relay could still repeat. ``reader`` is a group in a partition.
    "logeion_applied": """
        event_id VARCHAR(32) NOT NULL UNIQUE, reader VARCHAR(32) NOT NULL, record_offset BIGINT NOT NULL,
        deadline_ms BIGINT NOT NULL, PRIMARY KEY (reader, deadline_ms, event_id)""",
}
# (the type of a growing id, the type of bytes, a table's options)
TYPES = {
    "sqlite": ("INTEGER PRIMARY KEY", "BLOB", ""),
    "postgresql": ("BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY", "BYTEA", ""),
    "mysql": (
        "BIGINT AUTO_INCREMENT PRIMARY KEY",
        "LONGBLOB",
        "ENGINE=InnoDB ROW_FORMAT=DYNAMIC CHARSET=utf8mb4 COLLATE=utf8mb4_bin",
    ),
}


def create_tables(connection: Any) -> None:
    """Creates the tables of the outbox and of the consumer, unless they exist. Their names begin with ``logeion_``.

    ``connection`` is what ``save_event`` takes. Call this in a migration, and commit afterwards. MySQL and MariaDB
    commit the open transaction at once.
    """
    sql = adapt_connection(connection)
    serial, binary, options = TYPES[sql.dialect]
    for name, columns in TABLES.items():
        # Connector/Python can raise MySQL's warning that the table exists.
        if sql.dialect == "mysql" and (name,) in sql.execute(f"SHOW TABLES LIKE '{name}'"):
            continue
        sql.execute(f"CREATE TABLE IF NOT EXISTS {name} ({columns.format(serial=serial, bytes=binary)}) {options}")
