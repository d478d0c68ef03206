"""Keeps a SQL database and a topic in agreement: an outbox, and a consumer that stores its offsets in the database.

Both work with SQLite, PostgreSQL, MySQL and MariaDB, through Django, SQLAlchemy or a DB-API driver.
See docs/use/databases.md.
"""

from __future__ import annotations

from logeion.client.database.consumer import StoredOffsetError as StoredOffsetError
from logeion.client.database.consumer import run_consumer as run_consumer
from logeion.client.database.outbox import save_event as save_event
from logeion.client.database.relay import run_relay as run_relay
from logeion.client.database.tables import create_tables as create_tables
