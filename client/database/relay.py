"""The relay of an outbox, and its lease.

Several relays. All use one transactional id, and each reads events only after it has fenced the others. So a frozen
relay cannot publish what it has read earlier. The lease in the database only keeps relays from fencing each other in
turn; safety does not depend on it.
"""

from __future__ import annotations

import contextlib
import threading
import time
import uuid
from collections.abc import Generator, Iterator
from typing import Any, Literal

from logeion.wire import errors

from .. import clock, instance, troubles
from ..arguments import with_argument_checks
from ..blocking.client import Client
from ..stop_signals import stop_on_sigterm
from .locks import Sweeper
from .outbox import now_ms
from .publisher import POLL_S, Publisher, Trouble, has_ready_events
from .schema_ids import SchemaIds
from .sql import OUTAGE_S, Sql, run_with_reconnects

LEASE_S = 10.0


@with_argument_checks
def run_relay(
    client: Client, database: Any, *, until: Literal["end"] | None = None, stop: threading.Event | None = None
) -> None:
    """Publishes the saved events, each key's in the order of their commits, and deletes them from the outbox.

    ``database`` is Django's connection, SQLAlchemy's Engine, or a function that opens a DB-API connection. Of several
    relays one publishes, and another takes over when that one has been silent for 10 seconds.

    It registers or looks up the schemas of events as a producer of ``client`` would. While the registry is down, the
    topics that need it wait. With ``until="end"`` it raises RegistryUnavailableError after a minute of that.

    Runs until ``stop`` is set. With ``until="end"`` it returns once no event is ready. An error of the database or the
    cluster is logged and retried, and raised after a minute without success. Raises ConfigError.

    In the main thread, SIGTERM sets ``stop`` unless the program has a handler for it. The call then waits up to 20
    seconds for the open transaction, and raises SystemExit. The process dies of the signal after its clean-up.
    """
    if until not in (None, "end"):
        raise errors.ConfigError(f"until={until!r}: must be 'end' or None")
    relay = Relay(client, to_end=until == "end")
    stop = stop or threading.Event()
    with stop_on_sigterm(stop.set), contextlib.closing(relay.progress):
        run_with_reconnects("the outbox's relay", database, relay.run_steps, stop)


class Relay:
    """One relay of an outbox."""

    def __init__(self, client: Client, *, to_end: bool) -> None:
        self._client = client
        self._to_end = to_end
        # A restarted instance of ``logeion run`` has the same name, so it need not wait for its own lease.
        self._name = instance.name() or uuid.uuid4().hex
        self._troubles: dict[str, Trouble] = {}
        self._seen: tuple[object, float] = None, 0.0  # another relay's lease, and since when it is unchanged
        self.progress: instance.Progress = instance.Progress("outbox relay")

    def run_steps(self, sql: Sql) -> Generator[bool]:
        """Publishes on this connection. Each statement commits by itself, so a frozen relay holds no lock."""
        sql.set_autocommit(True)
        sql.require_table("logeion_outbox")
        try:
            with sql.read_committed_isolation():
                while not self._to_end or has_ready_events(sql):
                    if outbox_id := self._acquire_or_renew_lease(sql):
                        yield from self._publish_while_leased(sql, outbox_id)
                    else:
                        time.sleep(POLL_S)
                        yield False
            sweeper = Sweeper(sql)
            while sweeper.sweep_next_range():
                yield True
        finally:
            # The connection may be lost. That error must not replace the reason for the end; the lease expires anyway.
            with contextlib.suppress(Exception):
                sql.execute("UPDATE logeion_outbox_relay SET relay = '' WHERE id = 1 AND relay = ?", self._name)

    def _acquire_or_renew_lease(self, sql: Sql) -> str | None:
        """Takes or renews the lease. Returns the outbox's id, or None while another relay has the lease."""
        self.progress.alive()
        select = "SELECT outbox_id, relay, heartbeat FROM logeion_outbox_relay"
        while not (rows := sql.execute(select)):
            sql.insert_or_lock("logeion_outbox_relay", "id", id=1, outbox_id=uuid.uuid4().hex, relay="", heartbeat=0)
        outbox_id, holder, heartbeat = rows[0]
        if self._seen[0] != rows[0]:
            self._seen = rows[0], clock.now()
        if holder not in ("", self._name) and clock.now() - self._seen[1] < LEASE_S:
            return None
        renew = "UPDATE logeion_outbox_relay SET relay = ?, heartbeat = heartbeat + 1 WHERE id = 1 AND heartbeat = ?"
        sql.execute(renew, self._name, heartbeat)
        return outbox_id if sql.execute(select)[0][1] == self._name else None

    def _publish_while_leased(self, sql: Sql, outbox_id: str) -> Iterator[bool]:
        """Publishes until the lease is lost."""
        shared = instance.SharedId(f"logeion-outbox.{outbox_id}")
        # Each batch ends with a flush, so the linger delays nothing. It keeps a batch from going out in pieces.
        producer = self._client.producer(transactional_id=shared, max_block_ms=5_000, linger_ms=100)
        with contextlib.ExitStack() as stack:
            stack.callback(producer.close, 0)
            wait = stack.enter_context(troubles.watch_wait("outbox_s"))
            producer.init_transactions()
            renewed = clock.now()
            schema_ids = stack.enter_context(contextlib.closing(SchemaIds(self._client.cluster)))
            publisher, sweeper = Publisher(self._client, sql, producer, schema_ids, self._troubles), Sweeper(sql)
            while True:
                if has_worked := publisher.publish_next_batches():
                    sweeper.sweep_next_range()
                elif self._to_end and self._is_outbox_drained(sql):
                    return
                else:
                    time.sleep(POLL_S)
                yield has_worked
                if clock.now() - renewed > LEASE_S / 10:
                    renewed = clock.now()
                    if self._acquire_or_renew_lease(sql) != outbox_id:
                        return
                    sweeper.sweep_next_range()
                    if instance.name():
                        self._report_oldest_event(sql, wait)

    def _report_oldest_event(self, sql: Sql, wait: troubles.Wait) -> None:
        """Tells ``logeion run`` how long events wait. Only the time counts in which this relay has seen some."""
        rows, now = sql.execute("SELECT saved_ms, topic, error FROM logeion_outbox ORDER BY id LIMIT 1"), clock.now()
        wait.since = max(wait.since or now, now - (now_ms() - rows[0][0]) / 1000) if rows else None
        if wait.since is not None and now - wait.since > LEASE_S:
            [(_, topic, held)] = rows
            cause = held or self._troubles.get(topic, Trouble()).error or "events come faster than they are published"
            troubles.note_error("", "", f"topic {topic}: {cause}")

    def _is_outbox_drained(self, sql: Sql) -> bool:
        """Whether no event is ready. Raises the error of a topic that stays unavailable."""
        for trouble in self._troubles.values():
            if trouble.error is not None and clock.now() - trouble.since > OUTAGE_S:
                raise trouble.error
        return not has_ready_events(sql)
