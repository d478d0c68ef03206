"""ShareFetch (78) and ShareAcknowledge (79): the Queues decide, and the gateway sends the bytes.

A fetch asks one Queue after the other, so that it locks no more records than the member wants. Its first Acquire
follows its acknowledgements at once, and both share a write. The response waits until the acknowledgements are durable.
"""

from __future__ import annotations

import asyncio
from array import array
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from logeion.log.reading.view import ByteRange
from logeion.wire import apis, errors
from logeion.wire.buffers import Buffer, FileRange
from logeion.wire.errors import KafkaError
from logeion.wire.reasons import REQUEST_REASONS_MAX, make_bounded_reason

from ... import messages as m
from ...lanes.lane import Lane, LaneClosed, LaneError, LaneTimeout
from ...metadata.image import Key
from ...runtime.cluster.permissions import GROUP, READ
from ..core.brokers import add_leader_hint
from ..core.lane_errors import QUEUE, to_kafka_error
from ..core.pace import SMALL, iter_yielding
from ..core.requests import truncated_error_message
from ..port.connection import Connection, Exchange
from ..records.fetch import LONGEST_MS
from ..records.partitions import Partitions
from ..records.tails import BATCH_MAX
from .links import START_S, QueueLink, Ranges
from .routing import Queues
from .sessions import PARTITIONS_MAX, SESSIONS_LIMIT, ShareSession
from .worker import Worker

Request = apis.ShareFetchRequest | apis.ShareAcknowledgeRequest

# The most partitions with records in one response. Each costs a round trip to its Queue.
GRANTS_MAX = 32
# The most ranges and types in the acknowledgements of one request.
RANGES_MAX, TYPES_MAX = 25_000, 1_000_000
# Up to this size, records are read and sent with the rest of the response. Larger spans go by ``sendfile``.
COPIED_MAX = 64 * 1024

_SIZE, _IS_SPARSE = attrgetter("size"), attrgetter("sparse")

# Java's share consumer ends at any other error of a fetched partition.
_UNDERSTOOD = (
    errors.UnknownTopicIdError,
    errors.UnknownTopicOrPartitionError,
    errors.TopicAuthorizationFailedError,
    errors.KafkaStorageError,
    errors.CorruptMessageError,
    errors.InvalidRequestError,
)


class Grant(NamedTuple):
    """Records that are locked for the member: the lane that has the locks, and the bytes to send."""

    lane: Lane
    ranges: list[tuple[int, int, int]]
    records: list[Buffer]


class ShareCall:
    """One ShareAcknowledge request. ``FetchCall`` adds the records of a ShareFetch."""

    def __init__(self, partitions: Partitions, exchange: Exchange, worker: Worker) -> None:
        self._partitions = partitions
        self._cluster = partitions.cluster
        self._exchange = exchange
        self._worker = worker
        # The error of each partition's acknowledgements, and how many partitions have no answer yet.
        self._acknowledged: dict[Key, KafkaError | None] = {}
        self._unanswered = 0

    def send_acknowledgements(self, named: dict[Key, Ranges], renews: bool) -> None:
        """Send the request's acknowledgements."""
        for key, ranges in named.items():
            if ranges.typed:
                self._acknowledge_partition(key, ranges, renews)

    def _acknowledge_partition(self, key: Key, ranges: Ranges, renews: bool) -> None:
        worker = self._worker
        try:
            link = worker.served.get(key) or worker.get_or_create_link(key)
        except KafkaError as error:
            self._acknowledged[key] = error
            return
        if renews:
            self._worker.defer_idle_timeout(self._exchange.connection)
        self._unanswered += 1
        link.send_acknowledgements(worker.session.member, ranges, renews, partial(self._on_acknowledged, key))

    def _on_acknowledged(self, key: Key, reply: m.AnyMessage | LaneError) -> None:
        self._acknowledged[key] = None if type(reply) is m.ProgressStored else to_kafka_error(reply, QUEUE)
        self._unanswered -= 1
        if not self._unanswered:
            self.respond_when_ready()

    def respond_when_ready(self) -> None:
        """Answer, unless something is still under way."""
        if self._unanswered:
            return
        response = apis.ShareAcknowledgeResponse(acquisition_lock_timeout_ms=self._worker.settings.lock_ms)
        topics: dict[str, list[apis.ShareAcknowledgePartitionData]] = {}
        for key, error in self._acknowledged.items():
            result = apis.ShareAcknowledgePartitionData(partition_index=key[1])
            topics.setdefault(key[0], []).append(result)
            if error is not None:
                result.error_code, result.error_message = self._error_fields_with_leader_hint(
                    error, key, result, response
                )
        response.responses = [apis.ShareAcknowledgeTopicResponse(*topic) for topic in topics.items()]
        self._exchange.send_response(response)

    def _error_fields_with_leader_hint(
        self,
        error: KafkaError,
        key: Key,
        result: apis.ShareAcknowledgePartitionData | apis.ShareFetchPartitionData,
        response: apis.ShareAcknowledgeResponse | apis.ShareFetchResponse,
    ) -> tuple[int, str | None]:
        """The error's code and text. If another node leads the partition, the response names that node."""
        if isinstance(error, errors.LeaderNotAvailableError | errors.NotLeaderOrFollowerError):
            local = self._exchange.connection.local
            add_leader_hint(self._cluster, local, self._cluster.image.partition(*key), result, response)
            return errors.NotLeaderOrFollowerError.code, truncated_error_message(error)
        return error.code, truncated_error_message(error)


class GuestCall(ShareCall):
    """A ShareAcknowledge without a session at this Gateway. Some clients fetch and acknowledge on two connections.

    The Gateway that has the session counts the request. This one sends the acknowledgements, by a worker of its own.
    """

    def __init__(self, queues: Queues, partitions: Partitions, exchange: Exchange, request: Request) -> None:
        group, member = request.group_id or "", request.member_id or ""
        super().__init__(partitions, exchange, ShareSession(group, member, partial(Worker, queues.links)).served)
        self._queues = queues
        self._message = m.ContinueShareSession(
            group=group, member=member, epoch=request.share_session_epoch, renews=request.is_renew_ack
        )

    def check_session_and_acknowledge(self, named: dict[Key, Ranges]) -> None:
        """Have the request counted in its session, then send these acknowledgements."""
        self._queues.continue_remote_session(self._message, partial(self._on_session_checked, named))

    def _on_session_checked(self, named: dict[Key, Ranges], error: KafkaError | None) -> None:
        if error is not None:
            _send_error_response(self._exchange, error)
            return
        self._worker.refresh_served_partitions(self._exchange.connection.rights)
        self.send_acknowledgements(named, self._message.renews)
        self._worker.close_and_release_locks()
        self.respond_when_ready()

    def respond_when_ready(self) -> None:
        """Answer, unless something is still under way. A session closes only after its last acknowledgements."""
        answer = super().respond_when_ready
        if self._message.epoch != apis.CLOSE_SHARE_SESSION:
            answer()
        elif not self._unanswered:
            self._queues.continue_remote_session(replace(self._message, ends=True), lambda _: answer())


class FetchCall(ShareCall):
    """One ShareFetch request. ``new`` are the partitions that the response must have even without news."""

    def __init__(
        self,
        partitions: Partitions,
        exchange: Exchange,
        worker: Worker,
        request: apis.ShareFetchRequest,
        new: list[Key],
    ) -> None:
        super().__init__(partitions, exchange, worker)
        self._new = new
        self._exact = request.share_acquire_mode == apis.RECORD_LIMIT
        self._records_left = request.max_records
        self._bytes_left = min(request.max_bytes, self._partitions.loaded.response_max)
        now = self._cluster.loop.time()
        # Until when the fetch waits for records, and until when for a Queue that starts.
        self._wait_until = now + (min(request.max_wait_ms, LONGEST_MS) / 1000 if request.min_bytes > 0 else 0)
        self._give_up_at = max(self._wait_until, now) + START_S
        self._grants: dict[Key, Grant] = {}
        self._slices: list[ByteRange] = []
        self._failures: dict[Key, KafkaError] = {}
        # Whether this fetch waits for a Queue's answer, or for the disk.
        self._busy = False
        # The links at which this fetch waits, and the timer that ends the wait.
        self._waiting_at: list[QueueLink] = []
        self._timer: asyncio.TimerHandle | None = None
        exchange.on_closed = self._cancel_and_return_records
        worker.hurry = self._stop_waiting

    def respond_when_ready(self) -> None:
        """Ask the next Queue, or wait, or answer."""
        if self._busy or self._exchange.closed:
            return
        if self._waiting_at:
            self._unregister_waiter()
        has_room = self._records_left > 0 and self._bytes_left > 0 and len(self._grants) < GRANTS_MAX
        if self._cluster.loop.time() < self._give_up_at and (
            self._acquire_or_wait() if has_room else self._wait_for_starting_queues()
        ):
            return
        if not self._unanswered:
            self._send_response()

    def _acquire_or_wait(self) -> bool:
        """Whether this fetch has asked a Queue, or waits for one."""
        worker = self._worker
        worker.refresh_served_partitions(self._exchange.connection.rights)
        idle, starting = [], set()
        for key, link in worker.served.items():
            if key in self._grants or key in self._failures:
                continue
            if not link.ensure_queue_started():
                starting.add(key)
            elif not link.dry:
                self._acquire_records(link)
                return True
            idle.append(link)
        until = self._give_up_at if starting else self._wait_until
        # A new partition's Queue fixes its start before the first answer, or "latest" would skip what is sent after it.
        may_answer = (self._grants or worker.has_news) and starting.isdisjoint(self._new)
        if may_answer or not worker.served or self._cluster.loop.time() >= until:
            return False
        self._register_waiter(idle, until)
        return True

    # Waiting

    def _wait_for_starting_queues(self) -> bool:
        """Whether this fetch waits for the Queue of a new partition. It does so even without room for records."""
        links = [self._worker.served.get(key) for key in self._new if key not in self._failures]
        starting = [link for link in dict.fromkeys(links) if link is not None and not link.ensure_queue_started()]
        if starting:
            self._register_waiter(starting, self._give_up_at)
        return bool(starting)

    def _register_waiter(self, links: list[QueueLink], until: float) -> None:
        self._waiting_at = links
        for link in links:
            link.waiters[self] = None
        if self._timer is not None:
            self._timer.cancel()
        # One millisecond later, so that rounding never wakes the fetch before its time.
        self._timer = self._cluster.start_timer(until + 0.001 - self._cluster.loop.time(), self.respond_when_ready)

    def _unregister_waiter(self) -> None:
        for link in self._waiting_at:
            del link.waiters[self]
        self._waiting_at = []

    def on_records_available(self, link: QueueLink) -> bool:
        """The link may have records. Returns whether this fetch has asked for them."""
        self._unregister_waiter()
        self._worker.refresh_served_partitions(self._exchange.connection.rights)
        if self._worker.served.get(link.key) is link and link.ensure_queue_started():
            self._acquire_records(link)
            return True
        # Not at once: this fetch might wait at the link again, and be offered its records for ever.
        self._cluster.loop.call_soon(self.respond_when_ready)
        return False

    def on_link_changed(self, link: QueueLink, failure: LaneError | None) -> None:
        """The link's Queue has started or ended, or could not start."""
        if failure is not None:
            self._failures[link.key] = errors.NotLeaderOrFollowerError(str(failure))
        self._unregister_waiter()
        self._cluster.loop.call_soon(self.respond_when_ready)

    def _stop_waiting(self) -> None:
        """The member's next request has come, or its session has ended. That must not wait for this fetch."""
        self._give_up_at = self._cluster.loop.time()
        self._unregister_waiter()
        self.respond_when_ready()

    # Records

    def _acquire_records(self, link: QueueLink) -> None:
        assert link.lane is not None
        self._busy = True
        on_reply = partial(self._on_acquired, link, link.lane)
        link.acquire_records(self._worker.session.member, self._records_left, self._bytes_left, self._exact, on_reply)

    def _on_acquired(self, link: QueueLink, lane: Lane, reply: m.AnyMessage | LaneError) -> None:
        self._busy = False
        if type(reply) is m.Acquired:
            if reply.ranges and not self._try_add_acquired_records(link, lane, reply):
                self._return_unsent_records(lane, reply.ranges)
        elif not isinstance(reply, LaneClosed):
            self._failures[link.key] = to_kafka_error(reply, QUEUE)
            connection = self._worker.session.connection
            if type(reply) is LaneTimeout and not self._worker.ended and isinstance(connection, Connection):
                # The late answer may have locks that the member never hears of. They end with the member's connection.
                connection.close_with_warning("a queue did not answer this member's fetch in time")
        self.respond_when_ready()

    def _try_add_acquired_records(self, link: QueueLink, lane: Lane, acquired: m.Acquired) -> bool:
        """Whether these records go into the response."""
        key, served, size = link.key, self._worker.served, sum(map(_SIZE, acquired.spans))
        if self._exchange.closed or key not in served:
            return False
        if self._grants and size > self._bytes_left:
            self._bytes_left = 0
            return False
        if link.recent is not None and link.recent[0] == acquired.spans:
            records = link.recent[1]
        else:
            try:
                records = self._read_acquired_records(link, lane, acquired)
            except (errors.StorageError, OSError) as error:
                self._failures[key] = errors.KafkaStorageError(str(error))
                return False
            if not records:
                return False
            if any(map(_IS_SPARSE, acquired.spans)):
                size = sum(map(len, records))
            elif size <= BATCH_MAX and not self._slices:
                link.recent = acquired.spans, records
        self._grants[key] = Grant(lane, acquired.ranges, records)
        self._worker.defer_idle_timeout(self._exchange.connection)
        for first, last, _ in acquired.ranges:
            self._records_left -= last - first + 1
        self._bytes_left -= size
        # The other partitions come first in the member's next fetch.
        served[key] = served.pop(key)
        traffic = self._partitions.traffic[key[0]]
        traffic.fetches += 1
        traffic.bytes_out += size
        return True

    def _read_acquired_records(self, link: QueueLink, lane: Lane, acquired: m.Acquired) -> list[Buffer]:
        """The bytes to send for these records; none if a file was replaced, or the topic deleted."""
        files = self._cluster.system.files
        records: list[Buffer] = []
        for span in acquired.spans:
            if span.sparse:
                cut = link.cutter.trim_to_acquired(
                    lane, span, acquired.ranges, partial(self._read_from_page_cache, link.key, span)
                )
                if cut:
                    records.append(cut)
                    continue
            piece = self._open_byte_range(link.key, span)
            if piece is None:
                return []
            if piece.size > COPIED_MAX or not files.is_in_page_cache(piece.fd, piece.position, piece.size):
                self._slices.append(piece)
                records.append(FileRange(piece.fd, piece.position, piece.size))
                continue
            # One read costs less than the further writes around a ``sendfile``.
            try:
                records.append(piece.read())
            finally:
                piece.release()
        return records

    def _open_byte_range(self, key: Key, span: m.FileSpan) -> ByteRange | None:
        topic = self._cluster.image.topics.get(key[0])
        if topic is None:
            return None
        if span.chunk:
            return self._partitions.sources.remote.open_span(span)
        view = self._partitions.get_or_create_link(topic, key[1]).source.view
        return view.reopen_range(span.segment, span.identity, span.position, span.size, span.first_offset)

    def _read_from_page_cache(self, key: Key, span: m.FileSpan, at: int, size: int) -> bytes:
        """A part of a span; no bytes unless it is in the page cache."""
        piece, position = self._open_byte_range(key, span), span.position + at
        if piece is None:
            return b""
        try:
            is_cached = self._cluster.system.files.is_in_page_cache(piece.fd, position, size)
            return piece.file.read(size, position) if is_cached else b""
        finally:
            piece.release()

    def _return_unsent_records(self, lane: Lane, ranges: list[tuple[int, int, int]]) -> None:
        # The end of a session releases all its locks. By now the member's next session may have these records.
        if not self._worker.ended:
            lane.tell(m.ReturnUnsent(member=self._worker.session.member, ranges=ranges))

    # The end

    def _send_response(self) -> None:
        worker = self._worker
        response = apis.ShareFetchResponse(acquisition_lock_timeout_ms=worker.settings.lock_ms)
        problems = {} if worker.ended else self._failures | worker.objections
        worker.has_news = False
        topics: dict[str, list[apis.ShareFetchPartitionData]] = {}
        for key in dict.fromkeys((*self._grants, *self._acknowledged, *problems, *self._new)):
            result = apis.ShareFetchPartitionData(partition_index=key[1])
            topics.setdefault(key[0], []).append(result)
            if (error := self._acknowledged.get(key)) is not None:
                refusal = self._error_fields_with_leader_hint(error, key, result, response)
                result.acknowledge_error_code, result.acknowledge_error_message = refusal
            grant = self._grants.get(key)
            if grant is not None and not grant.lane.closed and not worker.ended:
                result.records = grant.records
                result.acquired_records = [apis.AcquiredRecords(*acquired) for acquired in grant.ranges]
                self._exchange.small &= len(grant.ranges) <= SMALL
            elif (error := problems.get(key)) is not None:
                error = error if isinstance(error, _UNDERSTOOD) else errors.NotLeaderOrFollowerError(str(error))
                result.error_code, result.error_message = self._error_fields_with_leader_hint(
                    error, key, result, response
                )
        response.responses = [apis.ShareFetchTopicResponse(*topic) for topic in topics.items()]
        self._exchange.small &= len(problems) <= SMALL
        self._cancel_waits()
        self._busy, self._exchange.on_closed = True, None
        send = partial(self._exchange.send_response, response, self._release_slices if self._slices else None)
        if self._slices and (missing := self._partitions.cold.uncached_slices(self._slices)):
            self._partitions.loaded.load_then_send(self._exchange, self._slices, missing, send)
        else:
            send()

    def _cancel_and_return_records(self) -> None:
        self._cancel_waits()
        self._release_slices()
        for grant in self._grants.values():
            self._return_unsent_records(grant.lane, grant.ranges)

    def _cancel_waits(self) -> None:
        self._unregister_waiter()
        if self._timer is not None:
            self._timer.cancel()
        if self._worker.hurry == self._stop_waiting:
            self._worker.hurry = None

    def _release_slices(self) -> None:
        self._partitions.loaded.release_response_memory(self._exchange)
        slices, self._slices = self._slices, []
        for piece in slices:
            piece.release()


def _parse_acknowledgements(request: Request) -> dict[Key, Ranges]:
    """The request's partitions, each with its acknowledgements."""
    found: dict[Key, Ranges] = {}
    reasons = 0
    for topic in request.topics:
        for partition in topic.partitions:
            ranges = found.setdefault((topic.topic_id, partition.partition_index), Ranges([], {}, set(), {}))
            for batch in partition.acknowledgement_batches:
                types = array("b", batch.acknowledge_types).tobytes()
                ranges.typed.append((batch.first_offset, batch.last_offset, types))
                if batch.unstarted:
                    ranges.unstarted.add(batch.first_offset)
                if batch.postponed_ms > 0:
                    ranges.postponed_ms[batch.first_offset] = batch.postponed_ms
                if (batch.exception or batch.reason) and reasons < REQUEST_REASONS_MAX:
                    ranges.reasons[batch.first_offset] = make_bounded_reason(batch.exception, batch.reason)
                    reasons += 1
    return found


def _validate_share_fetch_request(request: apis.ShareFetchRequest, acknowledges: bool) -> None:
    if acknowledges and request.share_session_epoch == apis.OPEN_SHARE_SESSION:
        raise errors.InvalidRequestError("the request that opens a session cannot have acknowledgements")
    if request.is_renew_ack and (request.max_wait_ms or request.min_bytes or request.max_bytes or request.max_records):
        raise errors.InvalidRequestError("a fetch that renews locks must have its wait, bytes and records at 0")
    if request.share_acquire_mode not in (apis.BATCH_OPTIMIZED, apis.RECORD_LIMIT):
        raise errors.InvalidRequestError(f"{request.share_acquire_mode} is no mode of acquiring records")


def _begin_share_call(
    queues: Queues, partitions: Partitions, exchange: Exchange, request: Request, named: dict[Key, Ranges]
) -> tuple[ShareCall, Worker]:
    """Count the request in its session. Raises ``KafkaError``, and then changes nothing."""
    connection, epoch = exchange.connection, request.share_session_epoch
    member = (request.group_id or "", request.member_id or "")
    queues.check_share_groups_enabled()
    if denial := connection.rights.authorization_error(READ, GROUP, member[0]):
        raise denial
    if isinstance(request, apis.ShareFetchRequest):
        _validate_share_fetch_request(request, any(ranges.typed for ranges in named.values()))
        forgotten = [(topic.topic_id, number) for topic in request.forgotten_topics_data for number in topic.partitions]
        session, new = queues.sessions.open_or_continue(*member, epoch, connection, named, forgotten)
    elif epoch == apis.OPEN_SHARE_SESSION:
        raise errors.InvalidShareSessionEpochError("only a fetch can open a session")
    else:
        session, new = queues.sessions.open_or_continue(*member, epoch, connection)
    worker = session.served
    if worker.hurry is not None:
        worker.hurry()
    worker.refresh_served_partitions(connection.rights)
    if isinstance(request, apis.ShareFetchRequest):
        return FetchCall(partitions, exchange, worker, request, new), worker
    return ShareCall(partitions, exchange, worker), worker


def _send_error_response(exchange: Exchange, error: KafkaError) -> None:
    fetches = isinstance(exchange.request, apis.ShareFetchRequest)
    response = apis.ShareFetchResponse if fetches else apis.ShareAcknowledgeResponse
    if isinstance(error, errors.ShareSessionLimitReachedError):
        setting = SESSIONS_LIMIT if SESSIONS_LIMIT in str(error) else "the fixed limit on share sessions"
        exchange.connection.cluster.limit_reports.report_refusal(setting, str(error))
    exchange.send_response(response(error_code=error.code, error_message=truncated_error_message(error)))


def handle_share_request(queues: Queues, partitions: Partitions, exchange: Exchange, request: Request) -> None:
    """Handler of ShareFetch and ShareAcknowledge."""
    named = _parse_acknowledgements(request)
    try:
        call, worker = _begin_share_call(queues, partitions, exchange, request, named)
    except KafkaError as error:
        if isinstance(error, errors.ShareSessionNotFoundError) and isinstance(request, apis.ShareAcknowledgeRequest):
            GuestCall(queues, partitions, exchange, request).check_session_and_acknowledge(named)
        else:
            _send_error_response(exchange, error)
        return
    call.send_acknowledgements(named, request.is_renew_ack)
    if request.share_session_epoch == apis.CLOSE_SHARE_SESSION:
        queues.end_session(worker.session)
    call.respond_when_ready()


async def handle_large_share_request(
    queues: Queues, partitions: Partitions, exchange: Exchange, request: Request
) -> None:
    """Handler of a large ShareFetch or ShareAcknowledge. Within the limits, one step can handle it."""
    forgotten = request.forgotten_topics_data if isinstance(request, apis.ShareFetchRequest) else []
    named = max(
        sum([len(topic.partitions) or 1 async for topic in iter_yielding(request.topics)]),
        sum([len(topic.partitions) or 1 async for topic in iter_yielding(forgotten)]),
    )
    asked = [partition for topic in request.topics for partition in topic.partitions] if named <= PARTITIONS_MAX else []
    ranges = sum(len(partition.acknowledgement_batches) for partition in asked)
    batches = (batch for partition in asked for batch in partition.acknowledgement_batches)
    if (
        named > PARTITIONS_MAX
        or ranges > RANGES_MAX
        or sum(len(batch.acknowledge_types) for batch in batches) > TYPES_MAX
    ):
        most = f"{PARTITIONS_MAX} partitions, {RANGES_MAX} ranges and {TYPES_MAX} types of acknowledgements"
        _send_error_response(
            exchange, errors.InvalidRequestError(f"a request may have at most {most}: split it into several")
        )
    elif not exchange.closed:
        handle_share_request(queues, partitions, exchange, request)
