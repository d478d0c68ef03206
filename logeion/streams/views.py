"""Reads a processor's table from any process, by following its changelog."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import Any

from logeion.client.admin.retention import fetch_retention
from logeion.client.blocking.background import get_background_loop
from logeion.client.blocking.client import Client
from logeion.client.errors import ClosedError, DeadlineError
from logeion.client.forks import used_after_fork_error
from logeion.client.positions import TopicPartition
from logeion.wire.errors import ConfigError, LogeionError, TopicAuthorizationFailedError

from .cluster.copies import log, wall_clock_ms
from .cluster.layout import require_topic
from .cluster.reader import Reader
from .deploys.checks import Reading
from .errors import StreamsError
from .state.store import Store, iter_paged_rows
from .state.stored_schemas import Schemas
from .tables import Everywhere, Lookup, merge_task_items
from .task.changelogs import latest_rows_by_key
from .task.checkpoint import CHECKPOINT_KEY
from .task.inputs import Fetched
from .task.table_gaps import TombstoneWatch

WAIT_S, SCHEMAS_WAIT_S = 0.1, 0.01


class View[K, V](Lookup[K, V]):
    """The committed keys and values of all tasks, in a temporary file that a thread keeps current.

    Any thread may read it. Once it cannot follow any more, each read raises the reason.
    """

    def __init__(self, client: Client, table: Lookup[K, V]) -> None:
        """Internal: ``view`` makes it. Raises StreamsError if the processor has never run, and the errors of the
        client."""
        if not isinstance(client, Client):
            raise ConfigError(
                "streams.view takes the client of logeion.connect, not that of logeion.aio. Under asyncio, make the "
                "view in asyncio.to_thread; its reads do not wait for the network"
            )
        if isinstance(table, Everywhere):
            raise StreamsError(f"{table!r} has no changelog", f"read {table.topic!r} itself")
        super().__init__(table.name, table.topic, "a view")
        self._table = table
        self._decode_value = self._decode_stored_value
        self._readings: dict[int, Reading] = {}  # by task, once its keys are checked
        self._background = get_background_loop()
        self._news = threading.Condition()  # guards all below
        self._error: LogeionError | None = None
        self._reader = Reader(client.cluster)
        try:
            info = self._background.run_and_wait(require_topic(client.cluster, self.topic.name))
        except StreamsError as error:
            raise StreamsError(error.message, "start the table's processor, which creates it") from error
        self._partitions = [TopicPartition(info.name, partition.index) for partition in info.partitions]
        spans = self._background.run_and_wait(self._reader.fetch_offset_ranges(self._partitions))
        self._offsets = {tp: span.start for tp, span in spans.items()}
        self._retention = self._background.run_and_wait(fetch_retention(client.cluster, info.name))
        self._watches = {tp: TombstoneWatch(span.start, wall_clock_ms()) for tp, span in spans.items()}
        self._lag = sum(span.end - span.start for span in spans.values())
        self._tasks = [str(tp.partition) for tp in self._partitions]  # the store keeps their rows apart
        self._store = Store("", [*self._tasks, *(f"schemas {task}" for task in self._tasks)])
        self._checkpoints: str | None = self.topic.name.removesuffix(f"{self.name}-changelog") + "checkpoints"
        self._cluster = client.cluster
        self._schema_reader = Reader(client.cluster)
        self._placed: set[TopicPartition] = set()
        for tp, span in spans.items():
            self._background.loop.call_soon_threadsafe(self._reader.assign_at_offset, tp, span.start, span)
        self._thread = threading.Thread(target=self._follow_changelog, name=f"logeion-view-{self.name}", daemon=True)
        self._thread.start()

    def __enter__(self) -> View[K, V]:
        try:
            self.catch_up()
            with self._lock_for_reading():
                self._check_stored_types()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.close()

    @property
    def lag(self) -> int:
        """How many offsets of the changelog the view is behind, as of its last fetch."""
        self._check_usable()
        return self._lag

    def catch_up(self, timeout_s: float = 30.0) -> None:
        """Waits until the view has all that was committed before this call.

        Raises DeadlineError after ``timeout_s`` without any progress.
        """
        self._check_usable()
        spans = self._background.run_and_wait(self._reader.fetch_offset_ranges(self._partitions))
        with self._news:
            while behind := sum(max(span.end - self._offsets[tp], 0) for tp, span in spans.items()):
                self._check_usable()
                if not self._news.wait(timeout_s):
                    raise DeadlineError(f"{self!r} is still {behind} offsets behind", "look for an open transaction")

    def close(self) -> None:
        """Stops following, and deletes the file. Does nothing in a forked child."""
        if self._background.is_in_forked_child:
            return
        self._record_error_and_notify(ClosedError("the view was closed"))
        self._thread.join()
        self._background.run_close_unless_forked(self._reader.close())
        self._background.run_close_unless_forked(self._schema_reader.close())
        with self._news:
            self._store.close()

    def _get_stored_bytes(self, key: bytes) -> bytes | None:
        with self._lock_for_reading():
            self._check_stored_types()
            values = {int(task): self._store.get(task, key)[0] for task in self._tasks}
        found = [[(key, task.to_bytes(4) + value)] for task, value in values.items() if value is not None]
        return dict(merge_task_items(self, found)).get(key)

    def _read_page(self, task: str, first: bytes) -> list[tuple[bytes, bytes]]:
        with self._lock_for_reading():
            self._check_stored_types()
            return [(key, int(task).to_bytes(4) + value) for key, value in self._store.read_page(task, first)]

    def _stored_items(self) -> Iterator[tuple[bytes, bytes]]:
        return merge_task_items(self, [iter_paged_rows(self._read_page, task) for task in self._tasks])

    def _decode_stored_value(self, stored: bytes) -> Any:
        """``stored`` begins with the number of its task: during a deploy, the tasks have different schemas."""
        with self._lock_for_reading():
            return self._row_decoder_for_task(int.from_bytes(stored[:4])).decode_and_check_value(stored[4:])

    def _check_stored_types(self) -> None:
        """Keys are checked before any look-up, because a changed key would only be missed."""
        for task in self._tasks:
            if int(task) not in self._readings and self._store.read_page(task, b""):
                self._row_decoder_for_task(int(task))

    def _row_decoder_for_task(self, task: int) -> Reading:
        if task not in self._readings:
            schemas = Schemas(self._store, f"schemas {task}")
            reading = Reading(self._table, schemas, "make the view with the types that the processor has now")
            reading.check_types_compatible(self._store.read_page(str(task), b""))
            for key, _ in self._store.items(str(task)) if reading.has_other_keys else ():
                reading.check_key_compatible(key)
            self._readings[task] = reading
        return self._readings[task]

    def _catch_up_schemas(self, tasks: list[int]) -> None:
        """Reads the checkpoints of these tasks to their ends, so that no row is shown before its schema is known."""
        if self._checkpoints is None or not tasks:
            return
        reader = self._schema_reader
        try:
            if not self._placed:
                self._background.run_and_wait(require_topic(self._cluster, self._checkpoints))
            spans = self._background.run_and_wait(
                reader.fetch_offset_ranges(TopicPartition(self._checkpoints, task) for task in tasks)
            )
            for tp in spans.keys() - self._placed:
                self._background.loop.call_soon_threadsafe(reader.assign_at_offset, tp, spans[tp].start, spans[tp])
                self._placed.add(tp)
            behind, wait_s = list(spans), 0.0
            while behind and self._error is None:
                news = self._background.run_and_wait(reader.poll([[tp] for tp in behind], wait_s))
                for tp in behind:
                    if rows := latest_rows_by_key(raw for raw in news[tp].records if raw.key != CHECKPOINT_KEY):
                        with self._news:
                            self._store.write_rows_and_offsets({f"schemas {tp.partition}": rows}, {})
                            self._readings.pop(tp.partition, None)
                behind, wait_s = [tp for tp in behind if news[tp].offset < spans[tp].end], SCHEMAS_WAIT_S
        except TopicAuthorizationFailedError, StreamsError:
            log.warning("%r cannot notice a changed class while it cannot read %s", self, self._checkpoints)
            self._checkpoints = None

    def _check_missed_tombstones(self, news: dict[TopicPartition, Fetched]) -> None:
        for tp, fetched in news.items() if self._watches else ():
            if self._watches[tp].detect_missed_tombstone(fetched, self._retention, wall_clock_ms()):
                log.warning(
                    "%r may keep deleted keys: it was behind for longer than the delete.retention.ms of %s, and "
                    "compaction may have dropped tombstones. Close it, and make a new view",
                    *(self, tp.topic),
                )
                self._watches = {}  # one warning is enough
                return
            self._watches[tp].on_processed_up_to(fetched.offset)

    def _follow_changelog(self) -> None:
        wanted = [[tp] for tp in self._partitions]
        try:
            while self._error is None:
                wanted.append(wanted.pop(0))
                news = self._background.run_and_wait(self._reader.poll(wanted, WAIT_S))
                self._check_missed_tombstones(news)
                self._catch_up_schemas([tp.partition for tp, fetched in news.items() if fetched.records])
                with self._news:
                    self._lag = sum(fetched.lag for fetched in news.values())
                    for tp, fetched in news.items():
                        if fetched.offset > self._offsets[tp]:
                            self._store.write_rows_and_offsets(
                                {str(tp.partition): latest_rows_by_key(fetched.records)}, {}
                            )
                            self._offsets[tp] = fetched.offset
                            self._news.notify_all()
        except LogeionError as error:
            self._record_error_and_notify(error)

    def _record_error_and_notify(self, error: LogeionError) -> None:
        with self._news:
            self._error = self._error or error
            self._news.notify_all()

    @contextlib.contextmanager
    def _lock_for_reading(self) -> Iterator[None]:
        self._check_usable()  # first: in a forked child the lock may never be released
        with self._news:
            self._check_usable()
            yield

    def _check_usable(self) -> None:
        if self._background.is_in_forked_child:
            raise used_after_fork_error()
        if self._error is not None:
            raise self._error.with_traceback(None)


def view[K, V](client: Client, table: Lookup[K, V]) -> View[K, V]:
    """Follows a table of a processor that runs elsewhere. Its ``with`` waits until it has caught up, and closes it.

    Make the view after a fork. It takes a blocking client; under asyncio, make it in ``asyncio.to_thread``.

    A view may have an older or newer class than the processor. A read that would be wrong raises StreamsError. For that
    the view needs Read on ``<name>-checkpoints``. Without it, the view warns, checks nothing, and cannot read the Avro
    rows of a second schema. If a process dies in a commit, a view may pause for all tasks until that transaction ends.
    """
    return View(client, table)
