"""KafkaConsumer: subscribe or assign, poll or iterate."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import re
import sys
import threading
from collections import deque
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Mapping
from typing import Any, cast

from logeion.client import clock
from logeion.client.aio.subscriber import Subscriber
from logeion.client.arguments import coerce_argument, with_argument_checks
from logeion.client.blocking.background import EXIT_S, log, register_open_client, start_own_cluster, unregister_client
from logeion.client.blocking.consumer import wrap_rebalance_callback
from logeion.client.consumer.closing import Closing
from logeion.client.consumer.commits import Commits
from logeion.client.consumer.consumer import EARLIEST, LATEST, Consumer
from logeion.client.consumer.forgotten import Collectable, Finalizer
from logeion.client.consumer.group_offsets import CommittedOffset, GroupOffsets
from logeion.client.consumer.spans import HandedSpans
from logeion.client.consumer.tasks import cancel_and_wait, start_unlogged_task
from logeion.client.settings import StandaloneConsumerSettings, validate_settings
from logeion.client.topics import Topic, TopicName, topic_name_of
from logeion.wire.errors import LogeionError, OffsetOutOfRangeError, UnknownTopicOrPartitionError
from logeion.wire.records import Record as RawRecord

from .configs import Coder, adapt_deserializer, select_supported_configs
from .errors import IllegalArgumentError, IllegalStateError, KafkaTimeoutError, translated
from .structs import (
    ConsumerGroupMetadata,
    ConsumerRebalanceListener,
    ConsumerRecord,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    TopicPartition,
    headers_size,
    serialized_size,
)

FETCH = {
    "fetch_min_bytes",
    "fetch_max_wait_ms",
    "fetch_max_bytes",
    "max_partition_fetch_bytes",
    "auto_offset_reset",
    "isolation_level",
    "client_rack",
}
GROUP = {
    "group_id",
    "group_instance_id",
    "enable_auto_commit",
    "auto_commit_interval_ms",
    "session_timeout_ms",
    "heartbeat_interval_ms",
    "max_poll_interval_ms",
    "partition_assignment_strategy",
    "group_protocol",
    "group_remote_assignor",
}
OWN = {"key_deserializer", "value_deserializer", "max_poll_records", "consumer_timeout_ms"}
# How often a subscription by pattern looks for new topics, in seconds (kafka-python: metadata_max_age_ms).
PATTERN_S = 5.0
# The time limit, in seconds, for an automatic commit and for the last commit in ``close``.
COMMIT_S = 5.0
# The number of callbacks of unanswered commits at which ``commit_async`` waits.
CALLBACKS_MAX = 100_000
ONE_WAY = "You must choose only one way to configure your consumer: topics, a pattern, or assigned partitions"


class _Raw(Topic[Any, Any]):
    """A topic whose records are kafka-python's ConsumerRecords."""

    def __init__(self, name: str, key: Coder | None, value: Coder | None) -> None:
        super().__init__(name)
        self._decode = (key, value)
        self.is_raw = False

    def read(self, where: TopicPartition, raw: RawRecord) -> Any:
        key, value = self._decode
        return ConsumerRecord(
            *where,
            None,
            raw.offset,
            raw.timestamp,
            0,
            raw.key if key is None else key(where.topic, raw.headers, raw.key),
            raw.value if value is None else value(where.topic, raw.headers, raw.value),
            raw.headers,
            None,
            serialized_size(raw.key),
            serialized_size(raw.value),
            headers_size(raw.headers),
        )


class _MemberMetadata(ConsumerGroupMetadata):
    """Keeps its consumer alive. A collected consumer leaves its group, and the broker then refuses this identity."""

    consumer: KafkaConsumer

    def __reduce__(self) -> tuple[Any, ...]:
        return ConsumerGroupMetadata, tuple(self)

    def __repr__(self) -> str:
        return repr(ConsumerGroupMetadata(*self))


class KafkaConsumer(Iterator[ConsumerRecord], Collectable):
    """kafka-python's consumer, with its settings. Use it in one thread. Heartbeats do not depend on ``poll``.

    These differ from kafka-python 3:

    - An automatic commit covers what ``poll`` had returned before it was called again. At ``close`` it covers all that
      was returned.
    - Rebalances run in the background, too.
    - A consumer that is garbage collected leaves its group. It does not commit the records of its last ``poll``.
    - ``next()`` without a subscription raises IllegalStateError, and does not wait.
    - A topic that is deleted and recreated is read from its start, also with ``auto_offset_reset="latest"``.
    - The assignors are ``range`` and ``cooperative-sticky``, given as names or as classes with these names. The default
      is both. ``group_protocol="consumer"`` (KIP-848) works.
    - A subscription by pattern is checked every 5 seconds while the consumer is polled. When its topics change, the
      consumer leaves the group and joins it again.
    """

    @with_argument_checks
    def __init__(self, *topics: TopicName | Iterable[TopicName], **configs: Any) -> None:
        settings = select_supported_configs("KafkaConsumer", FETCH | GROUP | OWN, configs)
        self._key = adapt_deserializer(settings.pop("key_deserializer", None))
        self._value = adapt_deserializer(settings.pop("value_deserializer", None))
        self._max_poll_records: int = settings.pop("max_poll_records", 500)
        self._timeout_s: float = settings.pop("consumer_timeout_ms", float("inf")) / 1000
        strategy = settings.get("partition_assignment_strategy")
        if strategy is not None:
            settings["partition_assignment_strategy"] = [getattr(assignor, "name", assignor) for assignor in strategy]
        with translated():
            validate_settings(StandaloneConsumerSettings, settings)
            self._background, self._cluster = start_own_cluster(settings)
        settings.pop("request_timeout_ms", None)
        if settings.get("auto_offset_reset") is None:
            settings["auto_offset_reset"] = "latest"  # kafka-python also skips to the end after retention
        self._settings = settings
        self._group: str | None = settings.get("group_id")
        self._auto_commit = settings.get("enable_auto_commit", True) and self._group is not None
        self._commit_s = settings.get("auto_commit_interval_ms", 5000) / 1000
        self._commit_at = clock.now() + self._commit_s
        self._core: Subscriber[Any, Any] | None = None
        level = settings.setdefault("isolation_level", "read_uncommitted")
        self._asker = self._run_blocking(_build_on_loop(lambda: Consumer(self._cluster, isolation_level=level)))
        self._topics: frozenset[str] | None = None
        self._watching: asyncio.Task[None] | None = None  # looks for the topics of a pattern
        self._reader = threading.get_ident()  # the thread that works on the returned records
        self._listener: ConsumerRebalanceListener | None = None
        self._manual = False
        self._committing: asyncio.Task[None] | None = None
        self._last_async: asyncio.Task[None] | None = None
        self._callbacks: deque[tuple[asyncio.Task[None], Callable[[Any, Any], object], Any]] = deque()
        self._calling_back = threading.Lock()
        self._closing = Closing("KafkaConsumer")
        self._spans = HandedSpans(self._group)
        self._gone = False
        self._finalizer = Finalizer(self, KafkaConsumer._close_abandoned, self._background.loop)
        self._finalizer.watch_consumer(self)
        stand_in = self._finalizer.stand_in
        self._commits = Commits(self._group or "", stand_in._commit_as_non_member)  # a member has its own
        register_open_client(stand_in)
        if topics:
            lists = ([given] if isinstance(given, str | Topic) else given for given in topics)
            self.subscribe([name for names in lists for name in names])

    def __enter__(self) -> KafkaConsumer:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self._close(autocommit=True, finished=kind is None and self._can_assume_processed(), timeout_ms=None)

    def _run_blocking(self, work: Any, timeout_ms: float | None = None) -> Any:
        with translated():
            return self._background.run_and_wait(work if timeout_ms is None else _await_with_timeout(work, timeout_ms))

    # Subscription and assignment

    def subscribe(
        self,
        topics: Iterable[TopicName] = (),
        pattern: str | None = None,
        listener: ConsumerRebalanceListener | None = None,
    ) -> None:
        """Reads these topics, or all present and future topics whose names ``pattern`` matches from the start."""
        if self._manual:
            raise IllegalStateError(ONE_WAY)
        given = [topics] if isinstance(topics, Topic) else topics or ()
        names = frozenset(map(topic_name_of, coerce_argument("subscribe(): topics", given, Iterable[TopicName])))
        pattern = coerce_argument("subscribe(): pattern", pattern, str | re.Pattern | None)
        if bool(names) == (pattern is not None):
            raise IllegalStateError(ONE_WAY if names else "Must provide topics or a pattern")
        self._listener = listener
        wanted = None if pattern is None else re.compile(pattern)
        if wanted is not None:
            names = self._run_blocking(
                self._cluster.retrying(lambda: self._fetch_matching_topics(wanted), what="the list of topics")
            )
        self._run_blocking(cancel_and_wait(self._watching))
        if self._core is None or names != self._topics:
            self._run_blocking(self._replace_subscription(names, self._settings).__aenter__())
            self._topics = names
        if wanted is not None:
            self._watching = self._run_blocking(
                _build_on_loop(lambda: asyncio.create_task(self._finalizer.stand_in._watch_topic_pattern(wanted)))
            )

    async def _fetch_matching_topics(self, pattern: re.Pattern[str]) -> frozenset[str]:
        await self._cluster.refresh()
        found = self._cluster.metadata.topics.values()
        return frozenset(topic.name for topic in found if not topic.internal and pattern.match(topic.name))

    async def _watch_topic_pattern(self, pattern: re.Pattern[str]) -> None:
        """Follows the pattern's topics in the background, so that an outage does not hold up ``poll``."""
        while True:
            await clock.sleep(PATTERN_S)
            with contextlib.suppress(LogeionError):
                names = await self._fetch_matching_topics(pattern)
                if names != self._topics and self._core is not None:
                    self._topics = names
                    self._core.subscribe([_Raw(name, self._key, self._value) for name in sorted(names)])

    @with_argument_checks
    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        """Reads exactly these partitions, without joining the group. Starts at the group's committed offsets."""
        if self._topics is not None:
            raise IllegalStateError(ONE_WAY)
        wanted = [TopicPartition(*tp) for tp in partitions]
        self._manual = True
        positions, epochs = self._run_blocking(self._resolve_start_offsets(wanted))
        settings = {k: v for k, v in self._settings.items() if k in FETCH}
        core = self._replace_subscription(frozenset(tp.topic for tp in wanted), settings)
        self._run_blocking(_build_on_loop(lambda: core.assign(positions, epochs)))

    async def _resolve_start_offsets(
        self, wanted: list[TopicPartition]
    ) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
        """The offset where each partition starts, and the known leader epochs of the records before it."""
        committed = {}
        if self._group is not None:
            await self._wait_for_async_commits()
            committed = await GroupOffsets(self._cluster).fetch_offsets_with_metadata(self._group, wanted, stable=True)
        known, epochs = ({}, {}) if self._core is None else self._core.stand()
        found = {}
        for tp in wanted:
            if tp in known:
                found[tp] = known[tp]
            elif tp in committed:
                found[tp], epochs[tp] = committed[tp].offset, committed[tp].leader_epoch
            else:
                reset = self._settings["auto_offset_reset"]
                if reset == "none":
                    raise OffsetOutOfRangeError(f"no position is committed for {tp}, and auto_offset_reset is none")
                await self._cluster.topic(tp.topic)
                where = EARLIEST if reset == "earliest" else LATEST
                found[tp] = (await self._asker.offsets(tp.topic, [tp.partition], where))[tp.partition]
        return found, epochs

    def _replace_subscription(self, topics: Collection[str], settings: Mapping[str, Any]) -> Subscriber[Any, Any]:
        """Ends the present subscription or assignment, and makes a consumer of these topics."""
        earlier = self._core
        self._run_blocking(
            self._end_subscription(autocommit=True, finished=earlier is not None and self._can_assume_processed())
        )
        raw = [_Raw(name, self._key, self._value) for name in topics]
        listener, loop = self._listener, self._background
        callbacks = {
            "on_assigned": None if listener is None else wrap_rebalance_callback(listener.on_partitions_assigned, loop),
            "on_revoked": None if listener is None else wrap_rebalance_callback(listener.on_partitions_revoked, loop),
            "on_lost": None if listener is None else wrap_rebalance_callback(listener.on_partitions_lost, loop),
        }
        options = {**settings, **callbacks, "safe": False}  # kafka-python's listeners get all partitions each time
        core: Subscriber[Any, Any] = self._run_blocking(
            _build_on_loop(lambda: Subscriber(self._cluster, raw, **options))
        )
        if earlier is not None:
            core.controls.copy_pauses_from(earlier.controls)
        self._finalizer.watch_member(core.member)
        self._core = core
        return core

    def _can_assume_processed(self) -> bool:
        """Whether a call that ends the reading says that the returned records are processed, as kafka-python assumes.

        It does not if it has interrupted the work on them: by an exception or a signal, or from another thread.
        """
        return sys.exception() is None and threading.get_ident() == self._reader and not _in_signal_handler()

    async def _end_subscription(self, *, autocommit: bool, finished: bool) -> None:
        await cancel_and_wait(self._watching, self._committing)
        await self._wait_for_async_commits()
        core = self._core
        if core is None:
            return
        if finished:
            core.finish()
        if core.member is None:
            if autocommit and self._auto_commit:
                await asyncio.wait([self._queue_position_commit(core)])
        elif not autocommit:
            core.member.disable_auto_commit()
        try:
            await core.close()  # while ``_core`` is still set, because a listener may commit
        finally:
            self._core = None

    def unsubscribe(self) -> None:
        """Ends the subscription or assignment."""
        self._run_blocking(self._end_subscription(autocommit=True, finished=self._can_assume_processed()))
        self._topics, self._manual = None, False

    def subscription(self) -> set[str] | None:
        """The subscribed topics; None without a subscription."""
        return None if self._topics is None else set(self._topics)

    def assignment(self) -> set[TopicPartition]:
        """The partitions that the consumer reads now."""
        return set() if self._core is None else set(self._core.assignment)

    # Reading

    def poll(
        self, timeout_ms: float = 0, max_records: int | None = None, update_offsets: bool = True
    ) -> dict[TopicPartition, list[ConsumerRecord]]:
        """The next records by partition; waits for some for at most ``timeout_ms``.

        The records of the previous call count as processed now, so their offsets can be committed.
        """
        if type(timeout_ms) is not int or max_records is not None:  # ``with_argument_checks`` is too slow for each poll
            timeout_ms = coerce_argument("poll(): timeout_ms", timeout_ms, float)
            max_records = coerce_argument("poll(): max_records", max_records, int | None)
        self._spans.end_span()
        self._run_commit_callbacks()
        core, self._reader = self._require_open_subscriber(), threading.get_ident()
        if max_records is not None and max_records <= 0:
            raise IllegalArgumentError("max_records must be at least 1")
        until = clock.now() + timeout_ms / 1000
        core.finish()
        self._auto_commit_if_due(core)
        while not (rows := self._take_buffered_records(core, max_records or self._max_poll_records)):
            left_s = until - clock.now()
            if left_s < -0.001:
                break
            self._wait_for_records(core, max(left_s, 0.0))
            if self._closing.begun or (not core.ready and clock.now() >= until):
                break
        found: dict[TopicPartition, list[ConsumerRecord]] = {}
        for row in cast("list[ConsumerRecord]", rows):
            found.setdefault(TopicPartition(row.topic, row.partition), []).append(row)
        self._spans.begin_batch_span(rows)
        return found

    def _take_buffered_records(self, core: Subscriber[Any, Any], most: int) -> list[Any]:
        if core.can_top_up(most):
            with translated(), self._closing:
                self._background.run_and_wait(core.top_up(most))
        return core.ready_batch(most)

    def __iter__(self) -> Iterator[ConsumerRecord]:
        return self

    def __next__(self) -> ConsumerRecord:
        self._spans.end_span()
        if self._callbacks:
            self._run_commit_callbacks()
        if self._closing.begun:
            raise StopIteration
        core, self._reader = self._require_open_subscriber(), threading.get_ident()
        until = clock.now() + self._timeout_s
        while (record := core.take()) is None:
            self._auto_commit_if_due(core)
            wait = min(until - clock.now(), max(self._commit_s, 0.1))
            if wait <= 0:
                raise StopIteration
            self._wait_for_records(core, wait)
            if self._closing.begun:
                raise StopIteration
        self._spans.begin_record_span(record)
        return cast(ConsumerRecord, record)

    def _wait_for_records(self, core: Subscriber[Any, Any], timeout_s: float) -> None:
        with translated(), self._closing:
            self._background.run_and_wait(core.fill(timeout_s))
        self._run_commit_callbacks()

    def _require_open_subscriber(self) -> Subscriber[Any, Any]:
        if self._closing.begun:
            raise IllegalStateError("KafkaConsumer is closed")
        return self._require_subscriber()

    def _require_subscriber(self) -> Subscriber[Any, Any]:
        """The consumer behind this one. A listener may still use it during ``close``."""
        if self._gone:
            raise IllegalStateError("KafkaConsumer is closed")
        if self._core is None:
            raise IllegalStateError("Consumer is not subscribed to any topics or assigned any partitions")
        return self._core

    # Positions

    def _require_assigned(self, partition: TopicPartition) -> Subscriber[Any, Any]:
        if self._core is None or partition not in self._core.assignment:
            raise IllegalStateError("Partition is not assigned")
        return self._core

    @with_argument_checks
    def position(self, partition: TopicPartition, timeout_ms: float | None = None) -> int:
        """The offset of the next record that will be returned."""
        return self._require_assigned(partition).position(TopicPartition(*partition))

    @with_argument_checks
    def highwater(self, partition: TopicPartition) -> int | None:
        """The partition's high watermark as of the last fetch; None before the first fetch."""
        found = self._require_assigned(partition).reader.high_watermark(TopicPartition(*partition))
        return None if found < 0 else found

    def seek(self, partition: TopicPartition, offset: int) -> None:
        """Continues at this offset. Raises ValueError for a partition that is not assigned, or a negative offset."""
        if not isinstance(offset, int) or offset < 0:
            raise ValueError("Offset must be a non-negative integer")
        partition = coerce_argument("seek(): partition", partition, TopicPartition)
        if partition not in self.assignment():
            raise ValueError("Unassigned partition")
        self._run_blocking(self._require_subscriber().seek(TopicPartition(*partition), offset))

    @with_argument_checks
    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Continues at the first record of these partitions, or of all assigned ones."""
        self._seek_to_beginning_or_end(EARLIEST, partitions)

    @with_argument_checks
    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Continues at the end of these partitions, or of all assigned ones."""
        self._seek_to_beginning_or_end(LATEST, partitions)

    def _seek_to_beginning_or_end(self, where: int, given: Collection[TopicPartition]) -> None:
        if not given and self._core is not None:
            self._run_blocking(self._core.seek_to_time(where))  # before an assignment, that seek waits for it
        for tp, answer in self._list_offsets(dict.fromkeys(given, where), None).items():
            self.seek(tp, answer.offset)

    @with_argument_checks
    def pause(self, *partitions: TopicPartition) -> None:
        """Returns no records of these partitions until ``resume``. Without partitions it does nothing."""
        if partitions:
            self._run_blocking(self._require_subscriber().pause(*(TopicPartition(*tp) for tp in partitions)))

    @with_argument_checks
    def resume(self, *partitions: TopicPartition) -> None:
        """Returns records of these paused partitions again. Without partitions it does nothing."""
        if partitions:
            self._run_blocking(self._require_subscriber().resume(*(TopicPartition(*tp) for tp in partitions)))

    def paused(self) -> set[TopicPartition]:
        """The partitions that are paused."""
        return set() if self._core is None else self._core.reader.paused

    @with_argument_checks
    def beginning_offsets(
        self, partitions: Iterable[TopicPartition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """The offset of each partition's first record."""
        return {
            tp: answer.offset
            for tp, answer in self._list_offsets(dict.fromkeys(partitions, EARLIEST), timeout_ms).items()
        }

    @with_argument_checks
    def end_offsets(
        self, partitions: Iterable[TopicPartition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """The offset that the next record of each partition will have."""
        return {
            tp: answer.offset
            for tp, answer in self._list_offsets(dict.fromkeys(partitions, LATEST), timeout_ms).items()
        }

    @with_argument_checks
    def offsets_for_times(
        self, timestamps: Mapping[TopicPartition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Each partition's first record that is not older than its timestamp (ms since 1970); None if there is none."""
        return {
            tp: OffsetAndTimestamp(answer.offset, answer.timestamp, answer.leader_epoch) if answer.offset >= 0 else None
            for tp, answer in self._list_offsets(timestamps, timeout_ms).items()
        }

    def _list_offsets(
        self, wanted: Mapping[TopicPartition, int], timeout_ms: float | None
    ) -> dict[TopicPartition, Any]:
        async def fetch_offsets() -> dict[TopicPartition, Any]:
            found = {}
            for (topic, partition), timestamp in wanted.items():
                await self._cluster.topic(topic)
                answer = await self._asker.found_offsets(topic, [partition], timestamp)
                found[TopicPartition(topic, partition)] = answer[partition]
            return found

        return cast("dict[TopicPartition, Any]", self._run_blocking(fetch_offsets(), timeout_ms))

    # Committing

    @with_argument_checks
    def commit(self, offsets: Mapping[TopicPartition, Any] | None = None, timeout_ms: float | None = None) -> None:
        """Commits these positions, or those behind all returned records. Raises KafkaError.

        In a listener, and once ``close`` has begun, records that are not processed yet are left out.
        """

        async def commit() -> None:
            await self._enqueue_commit(offsets, merge=False)

        self._run_commit_callbacks()
        self._run_blocking(commit(), timeout_ms)
        self._run_commit_callbacks()

    def commit_async(
        self,
        offsets: Mapping[TopicPartition, Any] | None = None,
        callback: Callable[[Any, Any], object] | None = None,
    ) -> None:
        """Like ``commit``, but does not wait. Commits keep their order, and ``committed`` and ``close`` wait for them.

        The callback gets (offsets, None or the error). It runs in a later call that reads, commits or closes. A failed
        commit is also logged. The call waits only if 100,000 callbacks are waiting for their commits.
        """
        wanted = coerce_argument("commit_async(): offsets", offsets, Mapping[TopicPartition, Any] | None)

        async def queue_async_commit() -> None:
            if len(self._callbacks) >= CALLBACKS_MAX:
                await self._wait_for_async_commits()
            task = self._enqueue_commit(wanted, merge=True)
            if task is not self._last_async:
                task.add_done_callback(self._log_commit_failure)
                self._last_async = task
            if callback is not None:
                self._callbacks.append((task, callback, offsets))

        self._run_commit_callbacks()
        self._run_blocking(queue_async_commit())

    def _enqueue_commit(self, offsets: Mapping[TopicPartition, Any] | None, *, merge: bool) -> asyncio.Task[None]:
        """Runs on the client's loop, so that no automatic commit comes between reading the offsets and adding them."""
        if self._group is None:
            raise IllegalStateError("Requires group_id")
        if self._gone:
            raise IllegalStateError("KafkaConsumer is closed")
        core = self._core
        if offsets is None and core is not None:
            if core.commits_current:
                core.finish()
            wanted = _begin_commit_of_processed(core)
        else:
            wanted = {
                TopicPartition(*tp): CommittedOffset(
                    int(getattr(at, "offset", at)), getattr(at, "metadata", "") or "", getattr(at, "leader_epoch", -1)
                )
                for tp, at in (offsets or {}).items()
            }
        if core is not None and core.member is not None:
            return core.member.commit_offsets(wanted, merge=merge)
        return self._commits.queue_commit(wanted, self._cluster.deadline_s, merge=merge)

    async def _commit_as_non_member(self, wanted: Mapping[TopicPartition, CommittedOffset], limit_s: float) -> None:
        assert self._group is not None
        offsets = {tp: at.offset for tp, at in wanted.items()}
        notes = {tp: at.metadata for tp, at in wanted.items()}
        epochs = {tp: at.leader_epoch for tp, at in wanted.items()}
        await GroupOffsets(self._cluster).commit(self._group, offsets, notes, epochs, deadline_s=limit_s, quiet_ms=-1)

    async def _wait_for_async_commits(self, timeout_s: float | None = None) -> None:
        """Waits for the results of ``commit_async``. Each commit has its own deadline."""
        if self._last_async is not None and not self._last_async.done():
            await clock.wait_first_done([self._last_async], timeout_s)

    def _run_commit_callbacks(self) -> None:
        """Runs the callbacks of the commits that have ended, in order. A callback may commit again."""
        if not self._callbacks or (self._core is not None and self._core.in_callback):
            return
        if not self._calling_back.acquire(blocking=False):
            return
        try:
            while self._callbacks and self._callbacks[0][0].done():
                task, callback, offsets = self._callbacks.popleft()
                error: LogeionError | None = None
                try:
                    with translated():
                        task.result()
                except LogeionError as failure:
                    error = failure.with_traceback(None)  # merged commits raise the same error many times
                callback(offsets, error)
        finally:
            self._calling_back.release()

    @with_argument_checks
    def committed(
        self, partition: TopicPartition, metadata: bool = False, timeout_ms: float | None = None
    ) -> int | OffsetAndMetadata | None:
        """The group's committed position in this partition; None if it has none."""
        if self._group is None:
            raise IllegalStateError("Requires group_id")
        tp = TopicPartition(*partition)

        async def fetch_committed_offset(group: str) -> CommittedOffset | None:
            await self._wait_for_async_commits()
            return (await GroupOffsets(self._cluster).fetch_offsets_with_metadata(group, [tp], stable=True)).get(tp)

        found = self._run_blocking(fetch_committed_offset(self._group), timeout_ms)
        self._run_commit_callbacks()
        if found is None:
            return None
        return OffsetAndMetadata(found.offset, found.metadata, found.leader_epoch) if metadata else int(found.offset)

    def _auto_commit_if_due(self, core: Subscriber[Any, Any]) -> None:
        """Commits after ``assign`` when the interval is over. A member of a group commits by itself."""
        now = clock.now()
        if self._auto_commit and core.member is None and now >= self._commit_at:
            self._commit_at = now + self._commit_s
            self._run_blocking(_build_on_loop(lambda: self._start_background_commit(core)))

    def _start_background_commit(self, core: Subscriber[Any, Any]) -> None:
        """Commits in the background, so that records still arrive while the coordinator is not available."""
        if self._committing is None or self._committing.done():
            self._committing = self._queue_position_commit(core)

    def _queue_position_commit(self, core: Subscriber[Any, Any]) -> asyncio.Task[None]:
        task = self._commits.queue_commit(_begin_commit_of_processed(core), COMMIT_S)
        task.add_done_callback(self._log_commit_failure)
        return task

    def _log_commit_failure(self, commit: asyncio.Task[None]) -> None:
        if not commit.cancelled() and (error := commit.exception()) is not None:
            log.warning("the positions of group %r are not committed: %s", self._group, error)

    # The cluster

    def topics(self) -> set[str]:
        """The names of all topics."""
        self._run_blocking(self._cluster.retrying(self._cluster.refresh, what="the list of topics"))
        return {name for name, info in self._cluster.metadata.topics.items() if not info.internal}

    @with_argument_checks
    def partitions_for_topic(self, topic: TopicName) -> set[int]:
        """The topic's partitions; an empty set if there is no such topic."""
        try:
            info = self._run_blocking(self._cluster.topic(topic_name_of(topic)))
        except UnknownTopicOrPartitionError:
            return set()
        return {partition.index for partition in info.partitions}

    def group_metadata(self) -> ConsumerGroupMetadata:
        """The consumer's identity in its group. The consumer is not garbage collected while you hold the result."""
        member = self._core.member if self._core is not None else None
        if member is None:
            return ConsumerGroupMetadata(self._group)
        metadata = _MemberMetadata(self._group, *member.membership_identity)
        metadata.consumer = self
        return metadata

    def bootstrap_connected(self) -> bool:
        """Whether a broker was found: True until ``close``, because the constructor connects."""
        return not self._closing.begun

    def metrics(self, raw: bool = False) -> dict[str, Any]:
        """An empty dictionary: this client keeps no metrics."""
        return {}

    @with_argument_checks
    def close(self, autocommit: bool = True, timeout_ms: float | None = None) -> None:
        """Leaves the group and disconnects. With automatic commits, first commits the records that were returned.

        Another thread or a signal handler may call this: ``poll`` then returns the records that it has, and a loop over
        the consumer ends. The records of the last ``poll`` are then not committed, because they may not be processed.
        Nor are they while an exception is being handled. After ``timeout_ms`` closing goes on in the background.
        """
        self._close(autocommit=autocommit, finished=self._can_assume_processed(), timeout_ms=timeout_ms)

    def _close(self, *, autocommit: bool, finished: bool, timeout_ms: float | None) -> None:
        self._spans.end_span()
        if self._gone or (self._closing.begun and self._core is not None and self._core.in_callback):
            return
        until = None if timeout_ms is None else clock.now() + timeout_ms / 1000

        def remaining_seconds() -> float | None:
            return None if until is None else max(until - clock.now(), 0.0)

        async def close_within_timeout() -> None:
            task = start_unlogged_task(self._closing.close(lambda: self._disconnect(autocommit, finished)))
            if (await clock.wait_first_done([task], remaining_seconds()))[0]:
                return task.result()
            log.warning("a consumer is not closed yet after %g ms: its positions may not be committed", timeout_ms)

        try:
            if self._callbacks and finished and not self._background.is_in_forked_child:
                self._run_blocking(self._wait_for_async_commits(remaining_seconds()))
                self._run_commit_callbacks()  # while the consumer is open: a callback may repeat a failed commit
        finally:
            unregister_client(self._finalizer.stand_in)
            self._finalizer.cancel()
            with translated():
                self._background.run_close_unless_forked(close_within_timeout())
        if self._background.is_in_forked_child:
            self._gone = True
        else:
            self._run_commit_callbacks()

    async def _disconnect(self, autocommit: bool, finished: bool) -> None:
        try:
            await self._end_subscription(autocommit=autocommit, finished=finished)
            await self._asker.close()
        finally:
            self._gone = True
            await self._cluster.close()

    async def _close_abandoned(self) -> None:
        self._spans.end_span()
        try:
            await self._closing.close(lambda: self._disconnect(autocommit=True, finished=False))
        finally:
            unregister_client(self)

    def close_at_exit(self, timeout_s: float) -> None:
        """Internal: leaves the group when the interpreter exits. Otherwise the other members wait for the session
        timeout."""
        try:
            self._close(autocommit=True, finished=False, timeout_ms=EXIT_S * 1000)
        except (LogeionError, TimeoutError) as error:
            log.warning("a consumer could not be closed at exit: %s", error)


def _begin_commit_of_processed(core: Subscriber[Any, Any]) -> dict[TopicPartition, CommittedOffset]:
    """The offsets after the processed records of all assigned partitions, for a commit that begins now."""
    offsets, epochs = core.stand(finished=True)
    for position in core.reader.positions:
        position.progress.begin_commit(offsets[position.tp])
    return {tp: CommittedOffset(offset, "", epochs[tp]) for tp, offset in offsets.items()}


async def _build_on_loop(build: Callable[[], Any]) -> Any:
    """Calls ``build`` on the background loop, where all objects of the client must be made."""
    return build()


async def _await_with_timeout(work: Coroutine[Any, Any, Any], timeout_ms: float) -> Any:
    try:
        async with clock.timeout(timeout_ms / 1000):
            return await work
    except TimeoutError:
        raise KafkaTimeoutError(f"no result within timeout_ms ({timeout_ms:g})", "allow more time") from None


def _in_signal_handler() -> bool:
    """Whether a signal handler is among the callers. Python passes it the frame that it has interrupted."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back  # this frame's own variables would form a cycle that keeps the consumer
    while frame is not None and frame.f_back is not None:
        names, rest, _, values = inspect.getargvalues(frame)
        more = values.get(rest) if rest else ()
        if any(given is frame.f_back for given in (*map(values.get, names), *(more if type(more) is tuple else ()))):
            return True
        frame = frame.f_back
    return False
