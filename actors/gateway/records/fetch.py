"""Fetch (1): the newest batches come from memory, others from segment files by ``sendfile``; at the end a fetch waits.

Each attempt reads all that was committed when the fetch came, as a rule without a request to the leader (``sources``).
``visibility`` decides what the client may be told of each partition. A fetch that finds too little waits at its sources
until ``min_bytes`` are there or ``max_wait_ms`` is over. Records that do not fit into the response count too.

A ``read_committed`` fetch ends at the last stable offset. It gets the records of aborted transactions too, with a list
of these transactions, and the client drops them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine, Generator
from functools import partial
from typing import Final

from logeion.log.reading.view import ByteRange
from logeion.wire import errors
from logeion.wire.apis import FetchRequest
from logeion.wire.batch import HEADER_SIZE
from logeion.wire.buffers import FileRange
from logeion.wire.quick_fetch import (
    IDS_SINCE,
    AskedPartition,
    Fetch,
    Fetched,
    FetchedPartition,
    FetchedTopic,
    convert_fetch_in_steps,
    convert_fetch_request,
)

from ...lanes.tasks import spawn
from ...messages import Advanced
from ...metadata.image import Key
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.confirmation import PROMPT_S
from ...runtime.cluster.permissions import READ, TOPIC
from ...storage.remote_view import RemoteReadError
from ..core.brokers import FETCH_HINTS_SINCE, add_leader_hint
from ..core.pace import SMALL, iter_yielding, run_generator_time_sliced, start_time_slicing
from ..core.requests import max_items_per_request
from ..port.connection import Exchange
from .empty_batches import (
    NO_EMPTY_BATCHES_UNTIL,
    SKIP_EMPTY_BATCHES_UNTIL,
    begins_with_empty_batch,
    drop_empty_batches,
    may_have_empty_batches,
    open_slice_behind_empty_batches,
)
from .fetch_sessions import Visit
from .links import Link, leader_epoch_error
from .partitions import Partitions, Route
from .slices import open_readable_slice, trailing_gap_batch
from .sources import FetchSource
from .traffic import Counters
from .visibility import (
    BEHIND,
    CHECKED,
    CONFIRMED,
    IDLE,
    LEASED,
    LIVE,
    POSSIBLE,
    SEND_RECORDS,
    SHOWN,
    STALE,
    UNCONFIRMED,
    Action,
    Freshness,
    Leadership,
    Question,
    Watermark,
    decide_fetch_action,
)
from .wait_lists import WaitingFetch, WaitList

# The first version whose clients know KAFKA_STORAGE_ERROR (KIP-112).
STORAGE_ERROR_SINCE: Final = 6

READ_COMMITTED: Final = 1

# The most partitions with records in one response. Each holds a file open until its records are sent.
SLICES_MAX: Final = 2_048

# The response size from which further records come from files: a slow client would hold them in memory.
FROM_MEMORY_MAX: Final = 1024 * 1024

# The least time to confirm that this node leads, even if the client's own wait ends sooner.
SHORTEST_CONFIRM_S = 1.0

# The longest that a fetch is parked, whatever the client asks for.
LONGEST_MS: Final = 300_000


class FetchCall(WaitingFetch):
    """One fetch request. Between two attempts it is parked, or waits for leaders' answers, or for the quorum's."""

    __slots__ = (
        "_asked_quorum",
        "_listened",
        "_open_questions",
        "_task",
        "_woken",
        "began",
        "by_id",
        "cluster",
        "exchange",
        "heard",
        "partitions",
        "patient",
        "rack",
        "request",
        "visit",
        "wait_lists",
    )

    def __init__(self, partitions: Partitions, exchange: Exchange, request: Fetch, visit: Visit, began: float) -> None:
        self.partitions: Partitions = partitions
        self.cluster: ClusterView = partitions.cluster
        self.exchange: Exchange = exchange
        self.request: Fetch = request
        self.visit: Visit = visit
        self.began: float = began
        wait_ms = request.max_wait_ms if request.max_wait_ms > 0 else 0
        self.deadline_ms: int = int(self.began * 1000) + (wait_ms if wait_ms < LONGEST_MS else LONGEST_MS)
        self.by_id: bool = exchange.header.api_version >= IDS_SINCE
        # The client's rack, if followers may serve it.
        self.rack: str = request.rack_id if partitions.follower_reads.on else ""
        # Whether the client would wait for records.
        self.patient: bool = request.max_wait_ms > 0 and request.min_bytes > 0
        # The partitions whose leader this call has asked for its state, and whether the leader has answered.
        self.heard: dict[Key, bool] = {}
        # The wait lists in which this call stands.
        self.wait_lists: list[WaitList] = []
        # Whether a source has changed since the last attempt began.
        self._woken = False
        self._listened = False
        self._open_questions = 0
        self._asked_quorum = False
        self._task: asyncio.Task[None] | None = None
        exchange.on_closed = self._cancel_waits
        visit.set_wake_callback(self.wake)

    def wake(self, _note: object, /) -> None:
        """A source has changed: try again soon."""
        if not self._woken:
            self._woken = True
            if self.partitions.parked_fetches.forget(self):
                self.partitions.turn_end.schedule_fetch_retry(self.try_complete)

    def _leave_wait_lists(self) -> None:
        for wait_list in self.wait_lists:
            wait_list.pop(self, None)
        self.wait_lists.clear()

    def _cancel_waits(self) -> None:
        self._leave_wait_lists()
        self.partitions.parked_fetches.forget(self)
        self.visit.set_wake_callback(None)

    # One attempt ----------------------------------------------------------------------------------------------------

    def try_complete(self, *, final: bool = False) -> None:
        """Answer if there are enough records, an error, or no time left; otherwise wait for more."""
        if self.exchange.closed:
            return
        reading = self._begin_attempt(final)
        reading.read_partitions()
        self._respond_or_wait(reading)

    def _begin_attempt(self, final: bool) -> _Reading:
        cluster = self.cluster
        if self.wait_lists:
            self._leave_wait_lists()
        # What is committed while the fetch waits comes by a notice, which wakes it.
        if final or not self._listened:
            self._listened = True
            self.partitions.sources.invalidate_stale_sources()
        if cluster.confirmation.is_confirmed_since(self.began):
            leadership = CONFIRMED
        else:
            leadership = LEASED if cluster.confirmation.has_held_since(self.began) else UNCONFIRMED
        # A partition that a session leaves out keeps the end that the client knows. That needs a confirmation too.
        self.visit.refresh_due_partitions(-1 if leadership is UNCONFIRMED else cluster.image.version)
        self._woken = False
        return _Reading(self, final, leadership)

    def _respond_or_wait(self, reading: _Reading) -> None:
        """Ask what the attempt has left open, or wait for records, or answer."""
        cluster = self.cluster
        available = reading.size + reading.left_out
        enough = available >= self.request.min_bytes or len(reading.slices) == SLICES_MAX or self.visit.empty
        must_answer = reading.failed or reading.final or reading.complete
        waits = not (enough or must_answer) and cluster.monotonic_ms() < self.deadline_ms
        # No question delays records that are ready to leave.
        may_ask = waits or not (must_answer or reading.size > 0)
        to_ask = reading.leaders_to_ask
        if to_ask and not may_ask:
            # Except that to a leader that defers its file. A slow reader would never get that partition's records.
            to_ask = [link for link in to_ask if link.source.is_state_file_deferred and link.lane is not None]
        if to_ask:
            self._request_leader_states(to_ask)
        elif may_ask and (reading.beyond_end or reading.unconfirmed) and self._needs_leadership_check(reading):
            timeout_s = max((self.deadline_ms - cluster.monotonic_ms()) / 1000, SHORTEST_CONFIRM_S)
            self._start_leadership_check(timeout_s, False, self.began if reading.beyond_end else None)
        elif waits:
            self._wait_for_records()
        elif reading.unconfirmed and not self._asked_quorum and cluster.confirmation.is_expected_soon(self.began):
            self._start_leadership_check(PROMPT_S, reading.final, None)
        else:
            if self.wait_lists:
                self._leave_wait_lists()
            self.visit.set_wake_callback(None)
            self._send_when_cached(reading)
            return
        if reading.slices:
            reading.release_slices()

    def _needs_leadership_check(self, reading: _Reading) -> bool:
        """Whether it must be confirmed now that this node leads.

        A fetch that waits for records can do without: the confirmation that it began will be there before its answer.
        """
        if self._asked_quorum:
            return False
        return reading.beyond_end or not (self.patient or self.cluster.confirmation.has_held_since(self.began))

    def _send_when_cached(self, reading: _Reading) -> None:
        if reading.slices and (missing := self.partitions.cold.uncached_slices(reading.slices)):
            self.partitions.loaded.load_then_send(
                self.exchange, reading.slices, missing, partial(self._send_response, reading)
            )
        else:
            self._send_response(reading)

    def _send_response(self, reading: _Reading) -> None:
        if self.exchange.closed:
            reading.release_slices()
            return
        if reading.unconfirmed and not self.cluster.confirmation.has_held_since(self.began):
            for result in reading.unconfirmed:
                result.high_watermark = result.last_stable_offset = -1
        if reading.to_filter is not None:
            _drop_empty_batches_from_results(reading.to_filter)
        # Clients pause after an error. That must not slow the partitions that have records.
        if not reading.size:
            for result in reading.store_failed:
                known = self.exchange.header.api_version >= STORAGE_ERROR_SINCE
                result.error_code = RemoteReadError.code if known else errors.NotLeaderOrFollowerError.code
        for route, results in reading.counted:
            _count_fetch_traffic(route.traffic, results)
        self.visit.finalize_response(reading.response, int(self.began * 1000))
        self.exchange.send_response(reading.response, reading.release_slices if reading.slices else None)

    def _request_leader_states(self, links: list[Link]) -> None:
        """Ask these leaders for their state, then try again."""
        self._open_questions = len(links)
        for link in links:
            link.source.request_leader_state(partial(self._on_leader_state, link.key))

    def _on_leader_state(self, key: Key, answered: bool) -> None:
        self.heard[key] = answered or self.heard.get(key, False)
        self._open_questions -= 1
        if not self._open_questions:
            self.try_complete()

    def _start_leadership_check(self, timeout_s: float, final: bool, began: float | None) -> None:
        """Have it confirmed that this node leads, then try again. A call does that once at most."""
        self._asked_quorum = True
        self._spawn(self._confirm_leadership_and_retry(timeout_s, final, began))

    async def _confirm_leadership_and_retry(self, timeout_s: float, final: bool, began: float | None) -> None:
        await self.cluster.confirmation.wait_for_confirmation(timeout_s, began=began)
        self.try_complete(final=final)

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        self._task = spawn(self.cluster.loop, work)

    def _wait_for_records(self) -> None:
        if self._woken:
            self.partitions.turn_end.schedule_fetch_retry(self.try_complete)
        else:
            self.partitions.parked_fetches.schedule(self)
            self.partitions.timers.schedule_wakeup(self.deadline_ms)


class LargeFetchCall(FetchCall):
    """A fetch of many partitions. Tasks do in steps what costs a system call or a message for each partition."""

    __slots__ = ()

    def try_complete(self, *, final: bool = False) -> None:
        if not self.exchange.closed:
            self._spawn(self._try_complete_in_steps(final))

    async def _try_complete_in_steps(self, final: bool) -> None:
        pace, reading = start_time_slicing(), self._begin_attempt(final)
        await self.exchange.connection.with_cpu_accounting(
            run_generator_time_sliced(reading.read_partitions_in_steps())
        )
        await pace.yield_to_loop()
        if self.exchange.closed:
            reading.release_slices()
            self._cancel_waits()
        else:
            self._respond_or_wait(reading)

    def _request_leader_states(self, links: list[Link]) -> None:
        self._spawn(self._request_states_in_steps(dict.fromkeys(links)))

    async def _request_states_in_steps(self, links: dict[Link, None]) -> None:
        self._open_questions = len(links)
        async for link in iter_yielding(links):
            link.source.request_leader_state(partial(self._on_leader_state, link.key))

    def _send_when_cached(self, reading: _Reading) -> None:
        self._spawn(self._preload_and_send_in_steps(reading))

    async def _preload_and_send_in_steps(self, reading: _Reading) -> None:
        missing: list[ByteRange] = []
        async for at in iter_yielding(range(0, len(reading.slices), SMALL)):
            missing += self.partitions.cold.uncached_slices(reading.slices[at : at + SMALL])
        if missing:
            self.partitions.loaded.load_then_send(
                self.exchange, reading.slices, missing, partial(self._send_response, reading)
            )
        else:
            self._send_response(reading)


class _Reading:
    """The result of one attempt: the response, and the slices that its file ranges point into."""

    __slots__ = (
        "beyond_end",
        "call",
        "complete",
        "counted",
        "failed",
        "filtered_size",
        "final",
        "leaders_to_ask",
        "leadership",
        "left_out",
        "response",
        "size",
        "slices",
        "store_failed",
        "to_filter",
        "unconfirmed",
    )

    def __init__(self, call: FetchCall, final: bool, leadership: Leadership) -> None:
        self.call = call
        # Whether it is too late to ask a leader: the client has waited long enough.
        self.final = final
        self.leadership = leadership
        self.failed = False
        # Whether waiting would be of no use: the response is full, or a slice is of a closed segment or a remote chunk.
        self.complete = False
        # The readable bytes that did not fit. They are counted only while the response is below ``min_bytes``.
        self.left_out = 0
        # The results whose remote records cannot be read now. The fetch still waits, because the store may come back.
        self.store_failed: list[FetchedPartition] = []
        self.size = 0
        self.slices: list[ByteRange] = []
        # The results that lose their empty batches once their slices are in the page cache.
        self.to_filter: list[tuple[FetchedPartition, ByteRange]] | None = None
        self.filtered_size = 0
        # What the decisions have left open: ASK_QUORUM, ASK_LEADER, and the watermarks that hold IF_CONFIRMED.
        self.beyond_end = False
        self.leaders_to_ask: list[Link] = []
        self.unconfirmed: list[FetchedPartition] = []
        self.counted: list[tuple[Route, list[FetchedPartition]]] = []
        self.response = Fetched()

    def read_partitions(self) -> None:
        """Fill the response."""
        call = self.call
        for name, partitions in call.visit.topics:
            route = call.partitions.topic_route(name, call.by_id)
            results, objection = self._add_topic_to_response(name, route), self._topic_error(name, route)
            for asked in partitions:
                self._read_partition_into_response(results, name, route, objection, asked)

    def read_partitions_in_steps(self) -> Generator[None]:
        """The same, with a yield before each topic and each partition."""
        call = self.call
        for name, partitions in call.visit.topics:
            yield
            route = call.partitions.topic_route(name, call.by_id)
            results, objection = self._add_topic_to_response(name, route), self._topic_error(name, route)
            for asked in partitions:
                yield
                self._read_partition_into_response(
                    results, name, call.partitions.refresh_route(route), objection, asked
                )

    def _add_topic_to_response(self, name: str, route: Route | None) -> list[FetchedPartition]:
        topic = FetchedTopic(name, self.call.by_id)
        self.response.responses.append(topic)
        if route is not None:
            self.counted.append((route, topic.partitions))
        return topic.partitions

    def _topic_error(self, name: str, route: Route | None) -> errors.KafkaError | None:
        """The error for all partitions of the topic that the client calls so."""
        call, access = self.call, self.call.cluster.access
        if route is None and call.by_id:
            return errors.UnknownTopicIdError("no topic has this id")
        if access is not None and (
            denial := access.authorization_error(
                call.exchange.connection.rights, READ, TOPIC, name if route is None else route.name
            )
        ):
            return denial
        return errors.UnknownTopicOrPartitionError("there is no such topic") if route is None else None

    def _read_partition_into_response(
        self,
        results: list[FetchedPartition],
        name: str,
        route: Route | None,
        objection: errors.KafkaError | None,
        asked: AskedPartition,
    ) -> None:
        result = FetchedPartition(asked.partition)
        try:
            if objection is not None:
                self._set_partition_error(result, objection, route)
            elif route is not None and not self._read_partition(name, route, asked, result):
                return
        except errors.KafkaError as error:
            self._set_partition_error(result, error, route)
        results.append(result)

    def _set_partition_error(self, result: FetchedPartition, error: errors.KafkaError, route: Route | None) -> None:
        self.failed = True
        result.error_code = error.code
        # Older versions have no room for the leader's address, and a client may have forgotten that node.
        has_room = self.call.exchange.header.api_version >= FETCH_HINTS_SINCE
        if has_room and route is not None and error.code == errors.NotLeaderOrFollowerError.code:
            cluster, local = self.call.cluster, self.call.exchange.connection.local
            add_leader_hint(cluster, local, route.topic.partitions.get(result.partition_index), result, self.response)

    def _read_partition(self, name: str, route: Route, asked: AskedPartition, result: FetchedPartition) -> bool:
        """Fill in the result. False: the partition sleeps in its session, and is no part of the response."""
        call = self.call
        link = call.partitions.link_if_leader(route, asked.partition)
        if link is None:
            return self._read_as_non_leader(name, route, asked, result)
        epoch, source = link.led_epoch, link.source
        if asked.current_leader_epoch not in (epoch, -1) or link.offline is not None:
            _check_leader_epoch_and_online(link, asked)
        answered = call.heard.get(link.key) if call.heard else None
        freshness = LIVE if source.live else _refresh_log_state(link, answered)
        question = self._leader_query_status(link, answered)
        state, offset = source.state, asked.fetch_offset
        if call.rack and self._try_redirect_to_follower(source, offset, result):
            return True
        exchange = call.exchange
        link.cursors.record_fetch(exchange.connection.address, exchange.header.client_id, offset, call.began)
        action, watermark = decide_fetch_action(state, offset, epoch, freshness, question, self.leadership)
        if state is not None:
            _set_result_offsets(result, state)
        if action is IDLE:
            if call.visit.session_size and call.visit.park_partition_if_unchanged(name, result, source.waiters):
                return False
        elif action is SEND_RECORDS:
            assert state is not None
            if watermark is SHOWN or not _sync_restores_watermark(route, asked.partition, state):
                self._add_records(source, state, asked, result)
        else:
            self._refuse_or_postpone(action, link, offset)
        self._register_waiter(source)
        if watermark is not SHOWN and not result.records:
            self._withhold_watermark(watermark, result)
        return True

    def _read_as_non_leader(self, name: str, route: Route, asked: AskedPartition, result: FetchedPartition) -> bool:
        """``_read_partition`` where this node does not lead. Raises ``KafkaError`` unless a follower may serve."""
        call, topic = self.call, route.topic
        if (
            call.rack
            and (followed := call.partitions.follower_reads.local_follower_source(topic, asked, call.rack)) is not None
        ):
            return self._read_from_follower(name, followed, asked, result)
        code = call.cluster.leader_error_code(topic.topic_id, asked.partition)
        raise errors.for_code(code)(f"partition {topic.name}-{asked.partition}")

    def _leader_query_status(self, link: Link, answered: bool | None) -> Question:
        """Whether the leader can still be asked for its state. ``answered`` is None if this fetch has not asked."""
        if answered is None and not self.final and (link.lane is not None or link.reachable):
            return POSSIBLE
        return Question.ANSWERED if answered and link.lane is not None else Question.IMPOSSIBLE

    def _refuse_or_postpone(self, action: Action, link: Link, offset: int) -> None:
        """Raise the partition's ``KafkaError``, or note whom to ask before the next attempt."""
        if action is Action.OUT_OF_RANGE:
            call, state = self.call, link.source.state
            if state is not None:
                client_id = call.exchange.header.client_id or ""
                cursor = link.cursors.by_peer.get(call.exchange.connection.address)
                call.partitions.gaps.record_out_of_range_fetch(
                    link.key, client_id, offset, state.log_start, call.cluster.loop.time(), cursor
                )
            raise errors.OffsetOutOfRangeError(f"offset {offset} is not in the log")
        if action is Action.ASK_LEADER:
            self.leaders_to_ask.append(link)
        elif action is Action.ASK_QUORUM:
            self.beyond_end = True
        elif action is Action.AWAIT_LEADER and self.call.cluster.monotonic_ms() >= self.call.deadline_ms:
            raise errors.NotLeaderOrFollowerError("the partition's leader is not ready yet")

    def _withhold_watermark(self, watermark: Watermark, result: FetchedPartition) -> None:
        """Hide the high watermark now, or when the response leaves without the quorum's confirmation."""
        if watermark is Watermark.HIDDEN:
            result.high_watermark = result.last_stable_offset = -1
        else:
            self.unconfirmed.append(result)

    def _try_redirect_to_follower(self, source: FetchSource, offset: int, result: FetchedPartition) -> bool:
        """Whether the client is sent to a follower in its rack. The response then leaves at once, as after an error."""
        call = self.call
        node = call.partitions.follower_reads.choose_read_replica(
            call.exchange.connection, call.rack, source, offset, call.began
        )
        if node >= 0:
            result.preferred_read_replica, self.failed = node, True
        return node >= 0

    def _read_from_follower(
        self, name: str, source: FetchSource, asked: AskedPartition, result: FetchedPartition
    ) -> bool:
        """``_read_partition`` at a follower. A client ahead of the follower's high watermark is not told of it."""
        call, state = self.call, source.state
        if state is not None and asked.fetch_offset <= state.high_watermark:
            _set_result_offsets(result, state)
            if asked.fetch_offset < state.high_watermark:
                try:
                    self._add_records(source, state, asked, result)
                except errors.KafkaError as error:
                    raise errors.NotLeaderOrFollowerError(str(error)) from error
            elif self.leadership is UNCONFIRMED:
                self.unconfirmed.append(result)
            elif call.visit.park_partition_if_unchanged(name, result, source.waiters):
                return False
        source.waiters[call] = None
        call.wait_lists.append(source.waiters)
        return True

    def _register_waiter(self, source: FetchSource) -> None:
        """Have the call woken by the next change of this source, unless it has enough records to be answered."""
        call = self.call
        if call.patient and self.size < call.request.min_bytes:
            source.waiters[call] = None
            call.wait_lists.append(source.waiters)
        if source.is_state_file_deferred or call.patient or call.visit.session_size:
            source.ensure_subscribed()

    def _add_records(
        self, source: FetchSource, state: Advanced, asked: AskedPartition, result: FetchedPartition
    ) -> None:
        """Put the records from an offset below the high watermark into the result, as far as they fit."""
        offset = asked.fetch_offset
        # The first batch of a response is sent whatever its size; otherwise a large one could never be read (KIP-74).
        request = self.call.request
        room = min(request.max_bytes, self.call.partitions.loaded.response_max) - self.size
        limit = min(asked.partition_max_bytes, room)
        if (limit <= 0 and self.size) or len(self.slices) == SLICES_MAX:
            self.complete |= room <= 0
            return
        committed = request.isolation_level == READ_COMMITTED
        if self.size < FROM_MEMORY_MAX and not (committed and state.last_abort >= offset):
            end = result.last_stable_offset if committed else result.high_watermark
            if records := source.read_tail(state, offset, end, limit):
                self.size += len(records)
                result.records = records
                return
        self._add_file_slice(source, state, offset, result, max(limit, 0), committed)

    def _add_file_slice(
        self, source: FetchSource, state: Advanced, offset: int, result: FetchedPartition, limit: int, committed: bool
    ) -> None:
        is_filtered = False
        try:
            piece, aborted = open_readable_slice(source, state, offset, limit, committed)
            version = self.call.exchange.header.api_version
            if piece is not None and version <= SKIP_EMPTY_BATCHES_UNTIL:
                is_filtered = version <= NO_EMPTY_BATCHES_UNTIL and may_have_empty_batches(source, state, piece, offset)
                if is_filtered:
                    limit = min(limit, max(FROM_MEMORY_MAX - self.filtered_size, 0))  # the slice passes through memory
                may_be_all_empty = not piece.size % HEADER_SIZE
                if (is_filtered and piece.size > limit) or (
                    (is_filtered or may_be_all_empty) and begins_with_empty_batch(piece)
                ):
                    piece.release()
                    piece, aborted = open_slice_behind_empty_batches(source, state, offset, limit, committed)
        except RemoteReadError:
            self.store_failed.append(result)
            return
        if piece is None:
            if empty := trailing_gap_batch(source.view, state, offset, committed):
                self.size += len(empty)
                result.records = empty
            return
        taken = 0 if self.size and piece.size > limit else piece.size
        if offset < state.local_start:
            self.complete = True
        elif self.size + taken < self.call.request.min_bytes:
            self._count_omitted_bytes(state, piece, taken, committed)
        if not taken:
            piece.release()
            return
        self.slices.append(piece)
        result.aborted_transactions = aborted
        self.size += piece.size
        result.records = FileRange(piece.fd, piece.position, piece.size)
        if is_filtered:
            if self.to_filter is None:
                self.to_filter = []
            self.to_filter.append((result, piece))
            self.filtered_size += piece.size

    def _count_omitted_bytes(self, state: Advanced, piece: ByteRange, taken: int, committed: bool) -> None:
        """Count the readable bytes behind the first ``taken`` bytes of this slice."""
        held = committed and state.unstable_from >= 0
        segment, end = (state.stable_segment, state.stable_position) if held else (state.segment, state.position)
        room = min(self.call.request.max_bytes, self.call.partitions.loaded.response_max) - self.size
        if piece.segment != segment or end - piece.position >= room:
            self.complete = True
        else:
            self.left_out += max(end - piece.position, piece.size) - taken  # compaction may have moved the end

    def release_slices(self) -> None:
        """The response was sent, or will not be."""
        self.call.partitions.loaded.release_response_memory(self.call.exchange)
        slices, self.slices = self.slices, []
        for piece in slices:
            piece.release()


def _check_leader_epoch_and_online(link: Link, asked: AskedPartition) -> None:
    """Raise ``KafkaError`` if the client names another leader epoch, or the leader is offline."""
    if error := leader_epoch_error(asked.current_leader_epoch, link.led_epoch):
        raise error
    if link.offline is not None:
        raise link.offline.with_traceback(None)  # the traceback would grow with each request


def _refresh_log_state(link: Link, answered: bool | None) -> Freshness:
    """Read the state file of a source that is not live. Returns how fresh the source's state is then."""
    source = link.source
    if source.refresh_from_state_file() or answered:
        return LIVE if source.live else CHECKED
    freshness = BEHIND if source.is_state_file_deferred else STALE
    # Also if other partitions have records enough, so that this attempt asks no leader: the next fetch knows.
    link.ensure_connecting()
    return freshness


def _sync_restores_watermark(route: Route, index: int, state: Advanced) -> bool:
    """Whether one sync will give the only replica the high watermark back that it has lost in a crash.

    Until then records would come with a high watermark that a client could take for the log's end.
    """
    partition = route.topic.partitions.get(index)
    return state.high_watermark < state.epoch_start and partition is not None and len(partition.replicas) == 1


def _set_result_offsets(result: FetchedPartition, state: Advanced) -> None:
    result.high_watermark, result.log_start_offset = state.high_watermark, state.log_start
    unstable_from = state.unstable_from
    result.last_stable_offset = result.high_watermark if unstable_from < 0 else unstable_from


def _drop_empty_batches_from_results(results: list[tuple[FetchedPartition, ByteRange]]) -> None:
    """A slice without empty batches still leaves by ``sendfile``."""
    for result, piece in results:
        with contextlib.suppress(OSError):  # sending meets the error again
            data = piece.read()
            if len(records := drop_empty_batches(data)) < len(data):
                result.records = records


def _count_fetch_traffic(traffic: Counters, results: list[FetchedPartition]) -> None:
    """Count one topic's part of a response. As in Kafka, each partition counts as a request."""
    traffic.fetches += len(results)
    size = 0
    for result in results:
        if records := result.records:
            size += len(records)
        elif result.error_code:
            traffic.failed_fetches += 1
    traffic.bytes_out += size


def handle_fetch(partitions: Partitions, exchange: Exchange, read: Fetch | FetchRequest) -> None:
    """Handler of Fetch, which the quick reader or the decoder has read."""
    cluster = partitions.cluster
    request = read if isinstance(read, Fetch) else convert_fetch_request(read, exchange.header.api_version)
    began = cluster.loop.time()
    try:
        visit = partitions.sessions.begin_fetch(request, exchange.header.api_version >= IDS_SINCE, int(began * 1000))
    except errors.KafkaError as error:
        exchange.send_response(Fetched(error.code))
        return
    cluster.confirmation.renew_if_due()
    if visit.session_size > SMALL:
        exchange.small = False
    if exchange.small:
        FetchCall(partitions, exchange, request, visit, began).try_complete()
    else:
        LargeFetchCall(partitions, exchange, request, visit, began).try_complete()


async def handle_large_fetch(partitions: Partitions, exchange: Exchange, request: FetchRequest) -> None:
    """Handler of a large Fetch. Not all versions have room for an error, so too large a fetch ends its connection."""
    most = max_items_per_request(partitions.cluster.config)
    for topics in (request.topics, request.forgotten_topics_data):
        named = sum([len(topics[at].partitions) or 1 async for at in iter_yielding(range(len(topics)))])
        if named > most:
            exchange.connection.close_with_warning(
                f"bad Fetch request: {named} partitions; {most} are allowed (limits.partitions)"
            )
            return
    handle_fetch(
        partitions,
        exchange,
        await run_generator_time_sliced(convert_fetch_in_steps(request, exchange.header.api_version)),
    )
