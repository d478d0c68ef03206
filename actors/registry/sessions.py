"""How a registry gets its copy of the log during one leader epoch: as the writer, or from the writer.

The writer is the registry on the node that leads ``_schemas``. It opens a session at the partition, which then refuses
the appends of all earlier sessions, and reads the log up to the end of that moment. It makes one change at a time, and
reads that change back before it decides the next one. After a doubtful append the session ends, and a new one reads the
log again. So each decision has seen every record that can ever stand before its own records.

Each session fills a new store. So a copy never lacks a tombstone that compaction has removed meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import NoReturn

import msgspec

from logeion.log.reading.view import Descriptors, LogView
from logeion.wire import errors
from logeion.wire.batch import iter_headers
from logeion.wire.copies import MARK, RESTORE
from logeion.wire.records import Record as LogRecord
from logeion.wire.records import build_batch, decode_batch_records

from .. import messages as m
from ..gateway.core.lane_errors import check_reply_type
from ..lanes.lane import Lane, LaneClosed, LaneError, LaneTimeout, RefusedError
from ..lanes.lookups import verify_peer_node
from ..rules.schemas_topic import SCHEMAS_TOPIC
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.cluster.leader_lanes import Route, dial_leader
from ..runtime.loop.pacer import Line
from ..storage.state_log import build_append_request
from ..storage.tail import BATCH_BYTES_MAX, STATE_S, WATCH_S, Tail
from .changes import Change
from .errors import Code, RegistryError
from .machine import decide_change, highest_id_records
from .records import Record
from .store import Store

log: logging.Logger = logging.getLogger(__name__)

# The bytes of the log in one answer to another registry: as stored, and after which the answer is cut.
PAGE_BYTES, DECOMPRESSED_BYTES = 262_144, 2_097_152
# How long the writer holds a read back while there are no new records, and how long any answer of the writer may take.
HOLD_S, ANSWER_S = 20.0, 30.0
DIAL_S = 5.0

_change: msgspec.msgpack.Decoder[Change] = msgspec.msgpack.Decoder(Change)


def retriable_refusal(reason: object) -> RefusedError:
    """The error that says that a change was not made, and may be sent again."""
    return RefusedError(errors.NotLeaderOrFollowerError.code, str(reason))


def _unknown_outcome_response(reason: object) -> m.SchemasChanged:
    text = f"it is not known whether the change was made ({reason}): look before you send it again"
    return m.SchemasChanged(end=0, error_code=Code.TIMED_OUT.value, reason=text)


class RegistrySession(ABC):
    """``store`` has the records below ``offset``. The cluster's waiters are woken when the offset has grown."""

    lane: Lane

    def __init__(self, cluster: ClusterView, route: Route) -> None:
        self.cluster = cluster
        self.route = route
        self.store: Store = Store()
        self.offset: int = 0

    @abstractmethod
    async def run(self, on_loaded: Callable[[], None]) -> NoReturn:
        """Load the log, and follow it until an error is raised."""

    @abstractmethod
    async def submit_change(self, change: bytes) -> m.SchemasChanged:
        """What ``ChangeSchemas`` answers. Raises ``RefusedError`` if nothing was done."""

    async def wait_for_offset(self, end: int, timeout_s: float) -> bool:
        """Wait for the records below ``end``. False if they take too long, or if the session ends."""
        await self.cluster.wait_until(lambda: self.offset >= end or self.lane.closed, timeout_s)
        return self.offset >= end

    def _advance_offset(self, offset: int) -> None:
        self.offset = offset
        self.cluster.notify_changed()


class Follower(RegistrySession):
    """The session of a registry whose node does not lead the log."""

    async def run(self, on_loaded: Callable[[], None]) -> NoReturn:
        cluster, route = self.cluster, self.route
        broker = cluster.image.brokers.get(route.leader)
        if broker is None:
            raise LaneClosed(f"{SCHEMAS_TOPIC} has no leader")
        try:
            async with asyncio.timeout(DIAL_S):
                lane = await cluster.system.dial_host(broker.cluster_host, broker.cluster_port, m.REGISTRY)
            self.lane: Lane = verify_peer_node(broker.node, lane)
        except (OSError, LaneError) as error:
            raise LaneClosed(
                f"node {route.leader} leads {SCHEMAS_TOPIC}, but its registry does not answer ({error}); "
                "check that all nodes have the setting registry.port"
            ) from error
        with contextlib.closing(self.lane):
            question = m.ChangeSchemas(topic_id=route.topic_id, epoch=route.epoch)
            end = check_reply_type(await self.lane.request(question, timeout_s=ANSWER_S), m.SchemasChanged).end
            while self.offset < end:
                await self._fetch_and_apply_page()
            on_loaded()
            while True:
                await self._fetch_and_apply_page()

    async def _fetch_and_apply_page(self) -> None:
        loop, route = self.cluster.loop, self.route
        question, asked = m.ReadSchemas(topic_id=route.topic_id, epoch=route.epoch, offset=self.offset), loop.time()
        page = check_reply_type(await self.lane.request(question, timeout_s=ANSWER_S), m.SchemasRead)
        if loop.time() > asked + ANSWER_S:
            # This process was suspended. The tombstones of that time may be gone from the log.
            raise LaneTimeout("the writer's answer is too old")
        for key, value in page.records:
            self.store.apply_record(key, value)
        self._advance_offset(page.next_offset)

    async def submit_change(self, change: bytes) -> m.SchemasChanged:
        if self.lane.closed:
            raise retriable_refusal("the lane to the writer is closed")
        question = m.ChangeSchemas(topic_id=self.route.topic_id, epoch=self.route.epoch, change=change)
        try:
            return check_reply_type(await self.lane.request(question, timeout_s=ANSWER_S), m.SchemasChanged)
        except RefusedError:
            raise
        except LaneError as error:
            return _unknown_outcome_response(error)


class Writer(RegistrySession):
    """The session of the registry beside the log's leader."""

    def __init__(self, cluster: ClusterView, route: Route) -> None:
        super().__init__(cluster, route)
        # All sessions of a leader epoch are on one host, whose clock never goes back.
        self._opening = m.OpenWriter(epoch=route.epoch, writer=m.REGISTRY, incarnation=int(cluster.loop.time() * 1e6))
        descriptors = Descriptors(cluster.system.files, later=cluster.start_timer)
        self._view = LogView(cluster.data_dir / f"{SCHEMAS_TOPIC}-0", descriptors=descriptors)
        self._one_change = asyncio.Lock()

    async def run(self, on_loaded: Callable[[], None]) -> NoReturn:
        cluster, epoch = self.cluster, self.route.epoch
        name = m.leader_socket_name(self.route.topic_id, self.route.partition)
        lane = await dial_leader(cluster.system, self.route, name, cluster.data_dir / "run")
        self.lane: Lane = lane
        line = Line(cluster.system.pacer, cluster.loop)
        tail = Tail(
            lane,
            epoch=epoch,
            view=self._view,
            line=line,
            on_record=self.store.apply_record,
            suspicion=cluster.suspicion,
        )
        with contextlib.closing(lane), contextlib.closing(line), contextlib.closing(tail):
            opened = check_reply_type(await lane.request(self._opening, timeout_s=ANSWER_S), m.WriterOpened)
            await tail.read_until_offset(opened.end, WATCH_S)
            self._advance_offset(tail.read_to)
            await self._persist_highest_id(tail)
            on_loaded()
            while True:
                with contextlib.suppress(LaneTimeout):
                    await lane.request(m.Watch(epoch=epoch, offset=tail.read_to), timeout_s=WATCH_S)
                await tail.catch_up()
                self._advance_offset(tail.read_to)

    async def _persist_highest_id(self, tail: Tail) -> None:
        """Another registry may have deleted the schema with the highest id. Compaction would then free that id."""
        if not self.store.versions_by_identity(self.store.highest_id) and (records := highest_id_records(self.store)):
            # After a refusal nothing is written, and the next session tries again.
            with contextlib.suppress(RegistryError):
                await self._append_and_await_commit(records)
                await tail.catch_up()
                self._advance_offset(tail.read_to)

    async def submit_change(self, change: bytes) -> m.SchemasChanged:
        if not change:
            return m.SchemasChanged(end=self.offset)
        async with self._one_change:
            try:
                self._validate_schemas_topic()
            except RegistryError as error:
                return self._error_response(error)
            await self._catch_up()
            try:
                records, result = decide_change(
                    self.store, _change.decode(change), self.cluster.config.registry.max_size
                )
                if records and not await self.wait_for_offset(await self._append_and_await_commit(records), ANSWER_S):
                    raise LaneTimeout("the records cannot be read back")
            except msgspec.DecodeError as error:
                raise retriable_refusal(f"the writer's release does not know this change: {error}") from error
            except RegistryError as error:
                return self._error_response(error)
            except LaneError as error:
                self.lane.close(f"an append is in doubt: {error}")
                return _unknown_outcome_response(error)
            return m.SchemasChanged(end=self.offset, result=msgspec.json.encode(result))

    def _error_response(self, error: RegistryError) -> m.SchemasChanged:
        return m.SchemasChanged(end=self.offset, error_code=error.code.value, reason=str(error))

    async def _catch_up(self) -> None:
        """Read what a restore has written as an ordinary producer. Raises ``RefusedError``."""
        try:
            end = (await self._fetch_log_state()).high_watermark
        except LaneError as error:
            raise retriable_refusal(error) from error
        if not await self.wait_for_offset(end, STATE_S) or self.lane.closed:
            raise retriable_refusal(f"the writer has not read {SCHEMAS_TOPIC} to its end")

    async def _fetch_log_state(self) -> m.Advanced:
        return check_reply_type(
            await self.lane.request(m.Watch(epoch=self.route.epoch, offset=-1), timeout_s=STATE_S), m.Advanced
        )

    async def _append_and_await_commit(self, records: list[Record]) -> int:
        """The offset behind these records, once they are committed. After a ``RegistryError`` nothing is written."""
        self._validate_schemas_topic()  # the topic may have changed while the caller waited
        if mirror := self.cluster.image.topic_config_value(SCHEMAS_TOPIC, MARK):
            until = "the restore has ended" if mirror == RESTORE else f"`logeion mirror promote {mirror}`"
            raise RegistryError(
                Code.NOT_PERMITTED, f"{SCHEMAS_TOPIC} is a copy: the registry is read-only until {until}"
            )
        now_ms, append = self.cluster.system.now_ms(), build_append_request(self._opening)
        batch = [
            LogRecord(offset=at, timestamp=now_ms, key=key, value=value) for at, (key, value) in enumerate(records)
        ]
        try:
            reply = await self.lane.request(append, (build_batch(batch, base_offset=0),), timeout_s=ANSWER_S)
        except RefusedError as error:
            if error.code == errors.MessageTooLargeError.code:
                raise RegistryError(Code.TOO_LARGE, f"{SCHEMAS_TOPIC} refuses the change: {error}") from error
            if error.code == errors.NotEnoughReplicasError.code:
                raise RegistryError(Code.NO_WRITER, f"{SCHEMAS_TOPIC} refuses the change: {error}") from error
            raise
        return check_reply_type(reply, m.Appended).base_offset + len(records)

    def _validate_schemas_topic(self) -> None:
        """A client may have created the topic by asking for it, with a retention that would delete schemas."""
        image = self.cluster.image
        topic = image.topic_by_id(self.route.topic_id)
        if topic is not None and len(topic.partitions) != 1:
            raise RegistryError(
                Code.STORE, f"{SCHEMAS_TOPIC} has {len(topic.partitions)} partitions: create it again with one"
            )
        if (policy := image.topic_config_value(SCHEMAS_TOPIC, "cleanup.policy").strip()) != "compact":
            raise RegistryError(
                Code.STORE,
                f"{SCHEMAS_TOPIC} has cleanup.policy={policy}, which would delete schemas: set cleanup.policy=compact",
            )

    async def read_page(self, offset: int) -> m.SchemasRead:
        """What ``ReadSchemas`` answers. Raises ``LaneError`` and the errors of ``LogView.locate_batches``."""
        await self.wait_for_offset(offset + 1, HOLD_S)
        state = await self._fetch_log_state()
        if self.lane.closed:
            raise LaneClosed("the writer has lost its partition")
        offset, start = max(offset, state.log_start), state.log_start
        found = None
        if offset < state.high_watermark:
            end = {"end_offset": state.high_watermark, "end_segment": state.segment, "end_position": state.position}
            found = self._view.locate_batches(offset, PAGE_BYTES, log_start=start, **end)
        if found is None:
            return m.SchemasRead(records=[], next_offset=max(offset, state.high_watermark))
        try:
            data = memoryview(found.read())
        finally:
            found.release()
        return _decode_page(data, offset)


def _decode_page(batches: memoryview, offset: int) -> m.SchemasRead:
    """The records from this offset on. Compressed batches may hold more than fits into one message."""
    records: list[Record] = []
    size = 0
    for at, header in iter_headers(batches):
        batch = batches[at : at + header.size]
        for record in () if header.is_control else decode_batch_records(batch, header, max_bytes=BATCH_BYTES_MAX):
            if record.offset >= offset and record.key is not None:
                if size > DECOMPRESSED_BYTES:
                    return m.SchemasRead(records=records, next_offset=record.offset)
                records.append((record.key, record.value))
                size += len(record.key) + len(record.value or b"")
        offset = max(offset, header.next_offset)
    return m.SchemasRead(records=records, next_offset=offset)
