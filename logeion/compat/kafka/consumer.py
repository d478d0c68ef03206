"""KafkaConsumer: subscribe or assign, poll or iterate."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, cast

from logeion.client import clock
from logeion.client.aio.subscriber import Subscriber
from logeion.client.blocking.background import closed, log, opened, own_cluster
from logeion.client.blocking.consumer import on_thread
from logeion.client.consumer.closing import Closing
from logeion.client.consumer.consumer import EARLIEST, LATEST, Consumer
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.consumer.spans import HandedSpans
from logeion.client.settings import StandaloneConsumerSettings, checked
from logeion.client.topics import Topic
from logeion.wire.errors import KafkaError, LogeionError, OffsetOutOfRangeError, UnknownTopicOrPartitionError
from logeion.wire.records import Record as RawRecord

from .configs import Coder, deserializer, taken
from .errors import IllegalArgumentError, IllegalStateError, translated
from .structs import (
    ConsumerGroupMetadata,
    ConsumerRebalanceListener,
    ConsumerRecord,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    TopicPartition,
    headers_size,
    size,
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
            size(raw.key),
            size(raw.value),
            headers_size(raw.headers),
        )


class KafkaConsumer(Iterator[ConsumerRecord]):
    """kafka-python's consumer, with its settings. Use it in one thread. Heartbeats do not depend on ``poll``."""

    def __init__(self, *topics: str, **configs: Any) -> None:
        settings = taken("KafkaConsumer", FETCH | GROUP | OWN, configs)
        self._key = deserializer(settings.pop("key_deserializer", None))
        self._value = deserializer(settings.pop("value_deserializer", None))
        self._max_poll_records: int = settings.pop("max_poll_records", 500)
        self._timeout_s: float = settings.pop("consumer_timeout_ms", float("inf")) / 1000
        strategy = settings.get("partition_assignment_strategy")
        if strategy is not None:
            settings["partition_assignment_strategy"] = [getattr(assignor, "name", assignor) for assignor in strategy]
        with translated():
            checked(StandaloneConsumerSettings, settings)
            self._background, self._cluster = own_cluster(settings)
        settings.pop("request_timeout_ms", None)
        self._settings = settings
        self._group: str | None = settings.get("group_id")
        self._auto_commit = settings.get("enable_auto_commit", True) and self._group is not None
        self._commit_s = settings.get("auto_commit_interval_ms", 5000) / 1000
        self._commit_at = clock.now() + self._commit_s
        self._core: Subscriber[Any, Any] | None = None
        level = settings.get("isolation_level", "read_uncommitted")
        self._asker = self._run(_make(lambda: Consumer(self._cluster, isolation_level=level)))
        self._topics: frozenset[str] | None = None
        self._pattern: re.Pattern[str] | None = None
        self._look_at = 0.0
        self._listener: ConsumerRebalanceListener | None = None
        self._manual = False
        self._committing: asyncio.Task[None] | None = None
        self._closing = Closing("KafkaConsumer")
        self._spans = HandedSpans(self._group)
        self._gone = False
        opened(self)
        if topics:
            self.subscribe(topics)

    def __enter__(self) -> KafkaConsumer:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        # After an error the last records may not be processed, so their offsets must not be committed.
        self.close(autocommit=kind is None)

    def _run(self, work: Any) -> Any:
        with translated():
            return self._background.run(work)

    # Subscription and assignment

    def subscribe(
        self,
        topics: Iterable[str] = (),
        pattern: str | None = None,
        listener: ConsumerRebalanceListener | None = None,
    ) -> None:
        """Reads these topics, or all present and future topics whose names ``pattern`` matches from the start."""
        if self._manual:
            raise IllegalStateError(ONE_WAY)
        names = frozenset(topics)
        if bool(names) == (pattern is not None):
            raise IllegalStateError(ONE_WAY if names else "Must provide topics or a pattern")
        self._listener = listener
        self._pattern = re.compile(pattern) if pattern is not None else None
        if self._pattern is not None:
            names = self._matching()
        self._follow(names)

    def _matching(self) -> frozenset[str]:
        assert self._pattern is not None
        self._look_at = clock.now() + PATTERN_S
        self._run(self._cluster.retrying(self._cluster.refresh, what="the list of topics"))
        found = self._cluster.metadata.topics.values()
        return frozenset(topic.name for topic in found if not topic.internal and self._pattern.match(topic.name))

    def _follow(self, topics: frozenset[str]) -> None:
        """Starts to read these topics, unless the consumer already reads exactly these."""
        if self._core is not None and topics == self._topics:
            return
        self._run(self._end(autocommit=True))
        self._topics = topics
        if topics:
            self._run(self._begin(topics, self._settings).__aenter__())

    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        """Reads exactly these partitions, without joining the group. Starts at the group's committed offsets."""
        if self._topics is not None:
            raise IllegalStateError(ONE_WAY)
        wanted = [TopicPartition(*tp) for tp in partitions]
        self._manual = True
        positions, epochs = self._run(self._starts(wanted))
        self._run(self._end(autocommit=True))
        settings = {k: v for k, v in self._settings.items() if k in FETCH}
        core = self._begin(frozenset(tp.topic for tp in wanted), settings)
        self._run(_make(lambda: core.assign(positions, epochs)))

    async def _starts(
        self, wanted: list[TopicPartition]
    ) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
        """The offset where each partition starts, and the known leader epochs of the records before it."""
        committed = {}
        if self._group is not None:
            committed = await GroupOffsets(self._cluster).committed(self._group, wanted, stable=True)
        known, epochs = ({}, {}) if self._core is None else self._core.stand()
        found = {}
        for tp in wanted:
            if tp in known:
                found[tp] = known[tp]
            elif tp in committed:
                found[tp], epochs[tp] = committed[tp].offset, committed[tp].leader_epoch
            else:
                reset = self._settings.get("auto_offset_reset", "latest")
                if reset == "none":
                    raise OffsetOutOfRangeError(f"no position is committed for {tp}, and auto_offset_reset is none")
                await self._cluster.topic(tp.topic)
                where = EARLIEST if reset == "earliest" else LATEST
                found[tp] = (await self._asker.offsets(tp.topic, [tp.partition], where))[tp.partition]
        return found, epochs

    def _begin(self, topics: Collection[str], settings: Mapping[str, Any]) -> Subscriber[Any, Any]:
        raw = [_Raw(name, self._key, self._value) for name in topics]
        listener, loop = self._listener, self._background
        callbacks = {
            "on_assigned": None if listener is None else on_thread(listener.on_partitions_assigned, loop),
            "on_revoked": None if listener is None else on_thread(listener.on_partitions_revoked, loop),
            "on_lost": None if listener is None else on_thread(listener.on_partitions_lost, loop),
        }
        options = {**settings, **callbacks}
        core: Subscriber[Any, Any] = self._run(_make(lambda: Subscriber(self._cluster, raw, **options)))
        self._core = core
        return core

    async def _end(self, *, autocommit: bool, timeout_s: float = COMMIT_S) -> None:
        core = self._core
        if core is None:
            return
        if autocommit and self._auto_commit:
            core.finish()
            if core.member is None:
                if self._committing is not None:
                    self._committing.cancel()
                await self._commit_positions(*core.stand(), timeout_s)
        elif core.member is not None:
            core.member.keep_uncommitted()
        try:
            await core.close()  # while ``_core`` is still set, because a listener may commit
        finally:
            self._core = None

    def unsubscribe(self) -> None:
        """Ends the subscription or assignment."""
        self._run(self._end(autocommit=True))
        self._topics, self._pattern, self._manual = None, None, False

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
        self._spans.end()
        core = self._reading()
        if max_records is not None and max_records <= 0:
            raise IllegalArgumentError("max_records must be at least 1")
        until = clock.now() + timeout_ms / 1000
        core.finish()
        self._commit_when_due(core)
        while not (rows := core.ready_batch(max_records or self._max_poll_records)):
            left_s = until - clock.now()
            if left_s < -0.001:
                break
            self._wait(core, max(left_s, 0.0))
            if self._closing.begun or (not core.ready and clock.now() >= until):
                break
        found: dict[TopicPartition, list[ConsumerRecord]] = {}
        for row in cast("list[ConsumerRecord]", rows):
            found.setdefault(TopicPartition(row.topic, row.partition), []).append(row)
        self._spans.begin_batch(rows)
        return found

    def __iter__(self) -> Iterator[ConsumerRecord]:
        return self

    def __next__(self) -> ConsumerRecord:
        self._spans.end()
        if self._closing.begun:
            raise StopIteration
        core = self._reading()
        until = clock.now() + self._timeout_s
        while (record := core.take()) is None:
            self._commit_when_due(core)
            wait = min(until - clock.now(), PATTERN_S)
            if wait <= 0:
                raise StopIteration
            self._wait(core, wait)
            if self._closing.begun:
                raise StopIteration
            core = self._reading()
        self._spans.begin(record)
        return cast(ConsumerRecord, record)

    def _wait(self, core: Subscriber[Any, Any], timeout_s: float) -> None:
        with translated(), self._closing:
            self._background.run(core.fill(timeout_s))

    def _reading(self) -> Subscriber[Any, Any]:
        if self._closing.begun:
            raise IllegalStateError("KafkaConsumer is closed")
        if self._pattern is not None and clock.now() >= self._look_at:
            self._follow(self._matching())
        if self._core is None:
            if self._pattern is None:
                raise IllegalStateError("Consumer is not subscribed to any topics or assigned any partitions")
            # No topic matches the pattern yet.
            self._begin((), {k: v for k, v in self._settings.items() if k in FETCH})
        core = self._core
        assert core is not None
        return core

    # Positions

    def _assigned(self, partition: TopicPartition) -> Subscriber[Any, Any]:
        if self._core is None or partition not in self._core.assignment:
            raise IllegalStateError("Partition is not assigned")
        return self._core

    def position(self, partition: TopicPartition, timeout_ms: float | None = None) -> int:
        """The offset of the next record that will be returned."""
        return self._assigned(partition).position(TopicPartition(*partition))

    def highwater(self, partition: TopicPartition) -> int | None:
        """The partition's high watermark as of the last fetch; None before the first fetch."""
        found = self._assigned(partition).reader.high_watermark(TopicPartition(*partition))
        return None if found < 0 else found

    def seek(self, partition: TopicPartition, offset: int) -> None:
        """Continues at this offset. Raises ValueError for a partition that is not assigned, or a negative offset."""
        if not isinstance(offset, int) or offset < 0:
            raise ValueError("Offset must be a non-negative integer")
        if partition not in self.assignment():
            raise ValueError("Unassigned partition")
        self._run(self._reading().seek(TopicPartition(*partition), offset))

    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Continues at the first record of these partitions, or of all assigned ones."""
        self._seek_all(self.beginning_offsets, partitions)

    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Continues at the end of these partitions, or of all assigned ones."""
        self._seek_all(self.end_offsets, partitions)

    def _seek_all(self, where: Callable[[Any], dict[TopicPartition, int]], given: Collection[TopicPartition]) -> None:
        for tp, offset in where(given or self.assignment()).items():
            self.seek(tp, offset)

    def pause(self, *partitions: TopicPartition) -> None:
        """Returns no records of these partitions until ``resume``."""
        self._run(self._reading().pause(*(TopicPartition(*tp) for tp in partitions)))

    def resume(self, *partitions: TopicPartition) -> None:
        """Returns records of these paused partitions again."""
        self._run(self._reading().resume(*(TopicPartition(*tp) for tp in partitions)))

    def paused(self) -> set[TopicPartition]:
        """The partitions that are paused."""
        return set() if self._core is None else self._core.reader.paused

    def beginning_offsets(
        self, partitions: Iterable[TopicPartition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """The offset of each partition's first record."""
        return {tp: answer.offset for tp, answer in self._found(dict.fromkeys(partitions, EARLIEST)).items()}

    def end_offsets(
        self, partitions: Iterable[TopicPartition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """The offset that the next record of each partition will have."""
        return {tp: answer.offset for tp, answer in self._found(dict.fromkeys(partitions, LATEST)).items()}

    def offsets_for_times(
        self, timestamps: Mapping[TopicPartition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Each partition's first record that is not older than its timestamp (ms since 1970); None if there is none."""
        return {
            tp: OffsetAndTimestamp(answer.offset, answer.timestamp, answer.leader_epoch) if answer.offset >= 0 else None
            for tp, answer in self._found(timestamps).items()
        }

    def _found(self, wanted: Mapping[TopicPartition, int]) -> dict[TopicPartition, Any]:
        async def ask() -> dict[TopicPartition, Any]:
            found = {}
            for (topic, partition), timestamp in wanted.items():
                await self._cluster.topic(topic)
                answer = await self._asker.found_offsets(topic, [partition], timestamp)
                found[TopicPartition(topic, partition)] = answer[partition]
            return found

        return cast("dict[TopicPartition, Any]", self._run(ask()))

    # Committing

    def commit(self, offsets: Mapping[TopicPartition, Any] | None = None, timeout_ms: float | None = None) -> None:
        """Commits these positions, or those behind all returned records. Raises KafkaError."""
        if self._group is None:
            raise IllegalStateError("Requires group_id")
        if self._gone:
            raise IllegalStateError("KafkaConsumer is closed")
        core = self._core
        if offsets is None:
            if core is None:
                return
            wanted, epochs = core.stand()
            notes: dict[TopicPartition, str] = {}
        else:
            wanted = {TopicPartition(*tp): int(getattr(offset, "offset", offset)) for tp, offset in offsets.items()}
            notes = {TopicPartition(*tp): getattr(offset, "metadata", "") or "" for tp, offset in offsets.items()}
            epochs = {TopicPartition(*tp): getattr(offset, "leader_epoch", -1) for tp, offset in offsets.items()}
        if core is not None and core.member is not None:
            self._run(core.member.commit_offsets(wanted, notes, epochs=epochs))
        else:
            self._run(GroupOffsets(self._cluster).commit(self._group, wanted, notes, epochs))

    def commit_async(
        self,
        offsets: Mapping[TopicPartition, Any] | None = None,
        callback: Callable[[Any, Any], object] | None = None,
    ) -> None:
        """The same as ``commit``, but the callback gets (offsets, None or the error). Waits until that is done."""
        error: Exception | None = None
        try:
            self.commit(offsets)
        except KafkaError as refused:
            error = refused
        if callback is not None:
            callback(offsets, error)

    def committed(
        self, partition: TopicPartition, metadata: bool = False, timeout_ms: float | None = None
    ) -> int | OffsetAndMetadata | None:
        """The group's committed position in this partition; None if it has none."""
        if self._group is None:
            raise IllegalStateError("Requires group_id")
        tp = TopicPartition(*partition)
        found = self._run(GroupOffsets(self._cluster).committed(self._group, [tp], stable=True)).get(tp)
        if found is None:
            return None
        return OffsetAndMetadata(found.offset, found.metadata, found.leader_epoch) if metadata else int(found.offset)

    def _commit_when_due(self, core: Subscriber[Any, Any]) -> None:
        """Commits after ``assign`` when the interval is over. A member of a group commits by itself."""
        now = clock.now()
        if self._auto_commit and core.member is None and now >= self._commit_at:
            self._commit_at = now + self._commit_s
            self._run(_make(lambda: self._begin_commit(core)))

    def _begin_commit(self, core: Subscriber[Any, Any]) -> None:
        """Commits in the background, so that records still arrive while the coordinator is not available."""
        if self._committing is None or self._committing.done():
            self._committing = asyncio.create_task(self._commit_positions(*core.stand(), COMMIT_S))

    async def _commit_positions(
        self, wanted: Mapping[TopicPartition, int], epochs: Mapping[TopicPartition, int], timeout_s: float
    ) -> None:
        assert self._group is not None
        try:
            async with clock.timeout(timeout_s):
                await GroupOffsets(self._cluster).commit(self._group, wanted, epochs=epochs)
        except (LogeionError, TimeoutError) as error:
            why = str(error) or f"not done within {timeout_s:g} s"
            log.warning("the positions of group %r are not committed: %s", self._group, why)

    # The cluster

    def topics(self) -> set[str]:
        """The names of all topics."""
        self._run(self._cluster.retrying(self._cluster.refresh, what="the list of topics"))
        return {name for name, info in self._cluster.metadata.topics.items() if not info.internal}

    def partitions_for_topic(self, topic: str) -> set[int]:
        """The topic's partitions; an empty set if there is no such topic."""
        try:
            info = self._run(self._cluster.topic(topic))
        except UnknownTopicOrPartitionError:
            return set()
        return {partition.index for partition in info.partitions}

    def group_metadata(self) -> ConsumerGroupMetadata:
        """The consumer's identity in its group."""
        member = self._core.member if self._core is not None else None
        if member is None:
            return ConsumerGroupMetadata(self._group)
        return ConsumerGroupMetadata(self._group, *member.identity)

    def bootstrap_connected(self) -> bool:
        """Whether a broker was found: True until ``close``, because the constructor connects."""
        return not self._closing.begun

    def metrics(self, raw: bool = False) -> dict[str, Any]:
        """An empty dictionary: this client keeps no metrics."""
        return {}

    def close(self, autocommit: bool = True, timeout_ms: float | None = None) -> None:
        """Leaves the group and disconnects. With automatic commits, first commits the records that were returned.

        Another thread or a signal handler may call this: ``poll`` then returns the records that it has, and a loop over
        the consumer ends.
        """
        self._spans.end()
        if self._gone:
            return
        timeout_s = COMMIT_S if timeout_ms is None else timeout_ms / 1000
        closed(self)
        try:
            with translated():
                self._background.end(self._closing.close(lambda: self._disconnect(autocommit, timeout_s)))
        finally:
            self._gone = True

    async def _disconnect(self, autocommit: bool, timeout_s: float) -> None:
        try:
            await self._end(autocommit=autocommit, timeout_s=timeout_s)
            await self._asker.close()
        finally:
            await self._cluster.close()

    def close_at_exit(self, timeout_s: float) -> None:
        """Internal: leaves the group when the interpreter exits. Otherwise the other members wait for the session
        timeout."""
        try:
            if self._core is not None:
                self._run(self._core.close())  # commits only records known to be processed
            self.close(autocommit=False)
        except (LogeionError, TimeoutError) as error:
            log.warning("a consumer could not be closed at exit: %s", error)


async def _make(build: Callable[[], Any]) -> Any:
    """Calls ``build`` on the background loop, where all objects of the client must be made."""
    return build()
