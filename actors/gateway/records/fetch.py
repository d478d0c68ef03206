"""Fetch (1): the newest batches come from memory, others from segment files by ``sendfile``; at the end a fetch waits.

Each attempt reads all that was committed when the fetch came, as a rule without a request to the leader (``sources``).
A fetch that finds too little sleeps at its sources until ``min_bytes`` are there or ``max_wait_ms`` is over. An offset
beyond the known end is refused only after the leader has said how far its log reaches.

A client that gets no records takes the high watermark for the end of the acknowledged records. So the response carries
it only if this node is certain to lead, and only once it has reached what earlier leaders may have acknowledged;
otherwise it is -1, which means unknown.

A ``read_committed`` fetch ends at the last stable offset. It gets the records of aborted transactions too, with a list
of these transactions, and the client drops them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Generator
from functools import partial

from logeion.log.view import ByteRange, LogView
from logeion.wire import errors
from logeion.wire.apis import (
    AbortedTransaction,
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    PartitionData,
)
from logeion.wire.buffers import FileRange
from logeion.wire.records import build_batch

from ...lanes.kept_lane import raise_errors
from ...messages import Advanced, ReadFailed, Traffic
from ...metadata.image import Key, Topic
from ..core.brokers import tell_leader
from ..core.cluster_view import ClusterView
from ..core.confirmation import PROMPT_S
from ..core.pace import SMALL, begin_pace, finished, paced
from ..core.requests import most_named
from ..core.rights import READ, TOPIC
from ..port.connection import Exchange
from .fetch_sessions import Bed, Visit
from .links import Link, check_client_epoch
from .partitions import Partitions
from .sources import Source

# The first version that names topics by id.
IDS_SINCE = 13

READ_COMMITTED = 1

# How often a slice is taken if its segment is replaced meanwhile.
SLICE_ATTEMPTS = 3

# The most bytes of records in one response, whatever the client asks for (Kafka's fetch.max.bytes of the broker).
RESPONSE_MAX = 57_671_680
# The most partitions with records in one response. Each holds a file open until its records are sent.
SLICES_MAX = 2_048

# A response that has so many bytes takes further records from files: a slow client would hold them in memory.
FROM_MEMORY_MAX = 1024 * 1024

# The least time to confirm that this node leads, even if the client's own wait ends sooner.
SHORTEST_CONFIRM_S = 1.0

# The longest that a fetch is parked, whatever the client asks for.
LONGEST_MS = 300_000


class FetchCall:
    """One fetch request, tried again after each event that it waits for."""

    __slots__ = (
        "_asked",
        "_certain",
        "_confirming",
        "_listened",
        "_woken",
        "beds",
        "began",
        "by_id",
        "cluster",
        "deadline_ms",
        "exchange",
        "heard",
        "partitions",
        "patient",
        "request",
        "visit",
    )

    def __init__(self, partitions: Partitions, exchange: Exchange, request: FetchRequest, visit: Visit) -> None:
        self.partitions: Partitions = partitions
        self.cluster: ClusterView = partitions.cluster
        self.exchange: Exchange = exchange
        self.request: FetchRequest = request
        self.visit: Visit = visit
        self.began: float = self.cluster.loop.time()
        wait_ms = request.max_wait_ms if request.max_wait_ms > 0 else 0
        self.deadline_ms: int = int(self.began * 1000) + (wait_ms if wait_ms < LONGEST_MS else LONGEST_MS)
        self.by_id: bool = exchange.header.api_version >= IDS_SINCE
        # Whether the client would wait for records.
        self.patient: bool = request.max_wait_ms > 0 and request.min_bytes > 0
        # The partitions whose leader this call has asked for its state, and whether the leader has answered.
        self.heard: dict[Key, bool] = {}
        # The sleepers of the sources at which this call waits.
        self.beds: list[Bed] = []
        # Whether a source has changed since the last attempt began.
        self._woken = False
        self._listened = False
        self._asked = 0
        # Whether this node was confirmed to lead; None until this call has asked.
        self._certain: bool | None = None
        exchange.on_closed = self._end
        visit.attend(self.wake)

    def wake(self, _note: None, /) -> None:
        """A source has changed: try again soon."""
        if not self._woken:
            self._woken = True
            if self.partitions.parked_fetches.leave(self):
                self.partitions.turn_end.retry(self.attempt)

    def _get_up(self) -> None:
        for bed in self.beds:
            bed.pop(self, None)
        self.beds.clear()

    def _end(self) -> None:
        self._get_up()
        self.partitions.parked_fetches.leave(self)
        self.visit.attend(None)

    # One attempt ----------------------------------------------------------------------------------------------------

    def attempt(self, *, final: bool = False) -> None:
        """Answer if there are enough records, an error, or no time left; otherwise wait for more."""
        if self.exchange.closed or self._asked:
            return
        reading = self._begin(final)
        for _ in reading.read():
            pass
        self._decide(reading, final)

    def _begin(self, final: bool) -> _Reading:
        cluster = self.cluster
        if self.beds:
            self._get_up()
        # What is committed while the fetch waits comes by a notice, which wakes it.
        if final or not self._listened:
            self._listened = True
            self.partitions.sources.listen()
        # A partition that a session leaves out keeps the end that the client knows. So this node must be sure to lead.
        certain = cluster.confirmation.since(self.began)
        self.visit.renew(cluster.image.version if certain else -1)
        self._woken = False
        return _Reading(self, final, certain)

    def _decide(self, reading: _Reading, final: bool) -> None:
        enough = reading.failed or reading.size >= self.request.min_bytes or self.visit.empty
        enough = enough or len(reading.slices) == SLICES_MAX
        if not enough and not final and self.cluster.now_ms() < self.deadline_ms:
            if reading.slices:
                reading.release()
            if not self._find_out(reading):
                self._park()
            return
        if not (reading.size or reading.failed or final) and self._find_out(reading):
            return
        if reading.ends and self._certain is None and self.cluster.confirmation.soon(self.began):
            reading.release()
            self._be_certain(PROMPT_S, final=final)
            return
        if self.beds:
            self._get_up()
        self.visit.attend(None)
        self._send_warm(reading)

    def _send_warm(self, reading: _Reading) -> None:
        if not reading.slices or self.partitions.cold.warm(reading.slices, partial(self._send, reading)):
            self._send(reading)

    def _send(self, reading: _Reading) -> None:
        if self.exchange.closed:
            reading.release()
            return
        if reading.ends and not self.cluster.confirmation.since(self.began):
            for result in reading.ends:
                result.high_watermark = result.last_stable_offset = -1
        for topic, results in reading.counted:
            _count(self.partitions.traffic[topic.topic_id], results)
        self.visit.settle(reading.response, self.cluster.now_ms())
        self.exchange.answer(reading.response, reading.release if reading.slices else None)

    def _ask(self, links: list[Link]) -> None:
        """Ask these leaders for their state, then try again."""
        self._asked = len(links)
        for link in links:
            link.source.refresh(self._on_state(link.key))

    def _be_certain(self, timeout_s: float, *, final: bool = False) -> None:
        """Have it confirmed that this node leads, then try again."""

        async def confirm() -> None:
            self._certain = await self.cluster.confirmation.confirm(timeout_s)
            self._asked = 0
            self.attempt(final=final)

        self._asked = 1
        self._confirming = self.cluster.loop.create_task(confirm())

    def _find_out(self, reading: _Reading) -> bool:
        """Ask what this attempt could not be sure of; False if there is nothing to ask, and its result is final."""
        if reading.unsure:
            self._ask(reading.unsure)
        elif (reading.beyond or reading.ends) and self._certain is None and self._is_doubtful(reading):
            left_s = (self.deadline_ms - self.cluster.now_ms()) / 1000
            self._be_certain(max(left_s, SHORTEST_CONFIRM_S))
        else:
            return False
        return True

    def _is_doubtful(self, reading: _Reading) -> bool:
        """Whether it must be confirmed now that this node leads.

        A fetch that waits for records can do without: the confirmation that it began will be there before its answer.
        """
        return reading.beyond or not (self.patient or self.cluster.confirmation.since(self.began))

    def _on_state(self, key: Key) -> Callable[[bool], None]:
        def on_state(answered: bool) -> None:
            self.heard[key] = answered or self.heard.get(key, False)
            self._asked -= 1
            if not self._asked:
                self.attempt()

        return on_state

    def _park(self) -> None:
        if self._woken:
            self.partitions.turn_end.retry(self.attempt)
        else:
            self.partitions.parked_fetches.park(self, self.deadline_ms)
            self.partitions.timers.arm(self.deadline_ms)


class LargeFetchCall(FetchCall):
    """A fetch of many partitions. Tasks do in steps what costs a system call or a message for each partition."""

    __slots__ = ("_task",)

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        self._task = self.cluster.loop.create_task(work)
        self._task.add_done_callback(raise_errors)

    def attempt(self, *, final: bool = False) -> None:
        async def read() -> None:
            pace, reading = begin_pace(), self._begin(final)
            await self.exchange.connection.timing(finished(reading.read()))
            await pace.rest()
            self._asked = 0
            if self.exchange.closed:
                reading.release()
                self._end()
            else:
                self._decide(reading, final)

        if not self.exchange.closed and not self._asked:
            self._asked = 1
            self._spawn(read())

    def _ask(self, links: list[Link]) -> None:
        async def ask() -> None:
            async for link in paced(distinct):
                link.source.refresh(self._on_state(link.key))

        distinct = dict.fromkeys(links)
        self._asked = len(distinct)
        self._spawn(ask())

    def _send_warm(self, reading: _Reading) -> None:
        async def send() -> None:
            async for at in paced(range(0, len(reading.slices), SMALL)):
                warm = asyncio.Event()
                if not self.partitions.cold.warm(reading.slices[at : at + SMALL], warm.set):
                    await warm.wait()
            self._send(reading)

        self._spawn(send())


class _Reading:
    """The result of one attempt: the response, and the slices that its file ranges point into."""

    __slots__ = (
        "beyond",
        "call",
        "certain",
        "counted",
        "ends",
        "failed",
        "final",
        "response",
        "size",
        "slices",
        "unsure",
    )

    def __init__(self, call: FetchCall, final: bool, certain: bool) -> None:
        self.call = call
        # Whether it is too late to ask a leader: the client has waited long enough.
        self.final = final
        # Whether this node was sure to lead at some moment since the request came.
        self.certain = certain
        self.failed = False
        self.size = 0
        self.slices: list[ByteRange] = []
        # Whether an offset lies beyond the log's end. If another node leads by now, its log may be longer.
        self.beyond = False
        # Partitions whose leader must be asked before the answer may be "no records" or "offset out of range".
        self.unsure: list[Link] = []
        # Results that tell the client that there are no more records, although this node was not ``certain``.
        self.ends: list[PartitionData] = []
        self.counted: list[tuple[Topic, list[PartitionData]]] = []
        self.response = FetchResponse(responses=[])

    def read(self) -> Generator[None, None, None]:
        """Fill the response. Yields before each topic and each partition."""
        call = self.call
        cluster = call.cluster
        for name, partitions in call.visit.topics:
            yield
            results: list[PartitionData] = []
            if call.by_id:
                topic, answer = (
                    cluster.image.topics.get(name),
                    FetchableTopicResponse(topic_id=name, partitions=results),
                )
            else:
                topic, answer = cluster.image.topic(name), FetchableTopicResponse(topic=name, partitions=results)
            self.response.responses.append(answer)
            objection = None if topic is not None and cluster.access is None else self._objection(name, topic)
            if topic is not None:
                self.counted.append((topic, results))
            for asked in partitions:
                yield
                result = PartitionData(partition_index=asked.partition, high_watermark=-1)
                try:
                    if objection is not None:
                        self._refuse(result, objection, topic)
                    elif topic is not None and not self._read(name, topic, asked, result):
                        continue
                except errors.KafkaError as error:
                    self._refuse(result, error, topic)
                results.append(result)

    def _objection(self, name: str, topic: Topic | None) -> errors.KafkaError | None:
        """The error for all partitions of the topic that the client calls so."""
        call, access = self.call, self.call.cluster.access
        if topic is None and call.by_id:
            return errors.UnknownTopicIdError("no topic has this id")
        if access is not None and (
            denial := access.denial(call.exchange.connection.rights, READ, TOPIC, topic.name if topic else name)
        ):
            return denial
        return errors.UnknownTopicOrPartitionError("there is no such topic") if topic is None else None

    def _refuse(self, result: PartitionData, error: errors.KafkaError, topic: Topic | None) -> None:
        self.failed = True
        result.error_code = error.code
        if topic is not None and error.code == errors.NotLeaderOrFollowerError.code:
            cluster, local = self.call.cluster, self.call.exchange.connection.local
            tell_leader(cluster, local, topic.partitions.get(result.partition_index), result, self.response)

    def _read(self, name: str, topic: Topic, asked: FetchPartition, result: PartitionData) -> bool:
        """Fill in the result. False: the partition sleeps in its session, and is no part of the response."""
        call = self.call
        link = call.partitions.led(topic, asked.partition)
        if link is None:
            code = call.cluster.leader_code(topic.topic_id, asked.partition)
            raise errors.for_code(code)(f"partition {topic.name}-{asked.partition}")
        epoch = link.led_epoch
        if asked.current_leader_epoch not in (epoch, -1) and (
            error := check_client_epoch(asked.current_leader_epoch, epoch)
        ):
            raise error
        if link.offline is not None:
            raise link.offline.with_traceback(None)  # the traceback would grow with each request
        source = link.source
        sure = source.current or source.look() or call.heard.get(link.key, False)
        if not sure:
            # Also if other partitions have records enough, so that this attempt asks no leader: the next fetch knows.
            link.need()
        state = source.state
        if state is None:
            # Nothing is known of the log yet: ask its leader, or wait for one as for records.
            self._wait_at(source)
            if link.reachable and link.key not in call.heard and not self.final:
                self.unsure.append(link)
            elif call.cluster.now_ms() >= call.deadline_ms:
                raise errors.NotLeaderOrFollowerError("the partition's leader is not ready yet")
            return True
        high_watermark, offset = state.high_watermark, asked.fetch_offset
        result.high_watermark, result.last_stable_offset = high_watermark, state.last_stable
        result.log_start_offset = state.log_start
        # A new leader does not know yet how far the one before it had acknowledged records (KIP-207).
        knows_end = sure and state.epoch >= epoch and high_watermark >= state.epoch_start
        if offset < high_watermark:
            self._take(source, state, asked, result)
        elif offset > high_watermark or not sure:
            self._find_none(link, state, offset, sure)
        elif source.current and knows_end and self.certain and call.visit.sleeps(name, result, source.sleepers):
            return False
        self._wait_at(source)
        if not result.records:
            if not knows_end:
                result.high_watermark = result.last_stable_offset = -1
            elif not self.certain:
                self.ends.append(result)
        return True

    def _wait_at(self, source: Source) -> None:
        """Have the call woken by the next change of this source, unless it has enough records to be answered."""
        call = self.call
        if call.patient and self.size < call.request.min_bytes:
            source.sleepers[call] = None
            call.beds.append(source.sleepers)
        if not source.watched and (call.patient or call.visit.session_size):
            source.watch()

    def _find_none(self, link: Link, state: Advanced, offset: int, sure: bool) -> None:
        """No record is known at this offset: have the leader asked first, or raise OffsetOutOfRangeError."""
        if offset > state.end and self.call.heard.get(link.key) and link.lane is not None:
            if self.call.cluster.confirmation.confirmed:
                raise errors.OffsetOutOfRangeError(f"offset {offset} is beyond the log's end {state.end}")
            self.beyond = True
        elif link.reachable and link.key not in self.call.heard and (offset > state.end or not sure):
            self.unsure.append(link)

    def _take(self, source: Source, state: Advanced, asked: FetchPartition, result: PartitionData) -> None:
        """Put the records from an offset below the high watermark into the result, as far as they fit."""
        offset = asked.fetch_offset
        if offset < state.log_start:
            raise errors.OffsetOutOfRangeError(f"offset {offset} is before the log's start {state.log_start}")
        # The first batch of a response is sent whatever its size; otherwise a large one could never be read (KIP-74).
        request = self.call.request
        limit = min(asked.partition_max_bytes, request.max_bytes - self.size, RESPONSE_MAX - self.size)
        if (limit <= 0 and self.size) or len(self.slices) == SLICES_MAX:
            return
        committed = request.isolation_level == READ_COMMITTED
        if self.size < FROM_MEMORY_MAX and not (committed and state.last_abort >= offset):
            end = state.last_stable if committed else state.high_watermark
            if records := source.tail.read(state.epoch, offset, end, limit):
                self.size += len(records)
                result.records, result.aborted_transactions = records, []
                return
        self._slice(source, state, offset, result, max(limit, 0), committed)

    def _slice(
        self, source: Source, state: Advanced, offset: int, result: PartitionData, limit: int, committed: bool
    ) -> None:
        link, view = source.link, source.view
        try:
            if committed:
                piece, aborted = _committed(view, state, offset, limit)
            else:
                piece, aborted = _uncommitted(view, state, offset, limit), []
            if piece is not None and piece.first_offset > offset:
                _check_gap(link, piece, offset)
        except errors.StorageError as error:
            link.cluster.suspicion.tell(ReadFailed(topic_id=link.key[0], partition=link.key[1], offset=offset))
            raise errors.KafkaStorageError(str(error)) from error
        if piece is None:
            if empty := _last_gap(view, state, offset, committed):
                self.size += len(empty)
                result.records = empty
            return
        if self.size and piece.size > limit:
            piece.release()
            return
        self.slices.append(piece)
        result.aborted_transactions = aborted
        self.size += piece.size
        result.records = FileRange(piece.fd, piece.position, piece.size)

    def release(self) -> None:
        """The response was sent, or will not be."""
        slices, self.slices = self.slices, []
        for piece in slices:
            piece.release()


def _count(traffic: Traffic, results: list[PartitionData]) -> None:
    """Count one topic's part of a response. As in Kafka, each partition counts as a request."""
    traffic.fetches += len(results)
    for result in results:
        if result.records:
            traffic.bytes_out += len(result.records)
        elif result.error_code:
            traffic.failed_fetches += 1


def _uncommitted(view: LogView, state: Advanced, offset: int, size: int) -> ByteRange | None:
    """The batches from ``offset`` up to the high watermark at most."""
    return view.slice(offset, size, end_segment=state.segment, end_position=state.position, log_start=state.log_start)


def _stable(view: LogView, state: Advanced, offset: int, size: int) -> ByteRange | None:
    """The batches from ``offset`` up to the last stable offset at most."""
    if state.unstable_from < 0:
        return _uncommitted(view, state, offset, size)
    if offset >= state.unstable_from:
        return None
    return view.slice(offset, size, end_segment=state.stable_segment, end_position=state.stable_position)


def _committed(
    view: LogView, state: Advanced, offset: int, size: int
) -> tuple[ByteRange | None, list[AbortedTransaction]]:
    """A stable slice, and the aborted transactions in it."""
    for _attempt in range(SLICE_ATTEMPTS):
        piece, aborted = _stable(view, state, offset, size), None
        if piece is None or state.last_abort < offset:
            return piece, []
        try:
            aborted = view.aborted(
                piece, last_stable=state.last_stable, last_abort=state.last_abort, end_segment=state.segment
            )
        finally:
            if aborted is None:
                piece.release()
        if aborted is not None:
            return piece, [
                AbortedTransaction(producer_id=transaction.producer_id, first_offset=transaction.first_offset)
                for transaction in aborted
            ]
    raise errors.KafkaStorageError(f"the segments of {view.directory} were replaced while they were read")


def _last_gap(view: LogView, state: Advanced, offset: int, committed: bool) -> bytes:
    """An empty batch for a gap that no readable batch follows, as after ``log accept-loss``; else no bytes.

    Clients move on only by batches. Without this one they would not reach the partition's end before its next record.
    """
    held = committed and state.unstable_from >= 0
    end, segment = (state.unstable_from, state.stable_segment) if held else (state.high_watermark, state.segment)
    if not offset < end == segment:
        return b""
    try:
        view.check_gap(offset, end)
    except errors.StorageError:
        return b""  # this gap is damage, and a repair may bring its records back
    return build_batch([], base_offset=end - 1, last_offset=end - 1)


def _check_gap(link: Link, piece: ByteRange, offset: int) -> None:
    """Only compaction may let a consumer skip offsets. Raises ``StorageError``, and then releases the piece."""
    image = link.cluster.image
    topic = image.topic_by_id(link.key[0])
    try:
        if topic is not None and "compact" not in str(image.topic_config(topic.name, "cleanup.policy")):
            link.source.view.check_gap(offset, piece.first_offset)
    except errors.StorageError:
        piece.release()
        raise


def fetch(partitions: Partitions, exchange: Exchange, request: FetchRequest) -> None:
    """Handler of Fetch."""
    cluster = partitions.cluster
    try:
        visit = partitions.sessions.visit(request, exchange.header.api_version >= IDS_SINCE, cluster.now_ms())
    except errors.KafkaError as error:
        exchange.answer(FetchResponse(error_code=error.code, responses=[]))
        return
    cluster.confirmation.keep()
    if visit.session_size > SMALL:
        exchange.small = False
    (FetchCall if exchange.small else LargeFetchCall)(partitions, exchange, request, visit).attempt()


async def fetch_in_steps(partitions: Partitions, exchange: Exchange, request: FetchRequest) -> None:
    """Handler of a large Fetch. Not all versions have room for an error, so too large a fetch ends its connection."""
    most = most_named(partitions.cluster.config)
    for topics in (request.topics, request.forgotten_topics_data):
        named = sum([len(topics[at].partitions) or 1 async for at in paced(range(len(topics)))])
        if named > most:
            exchange.connection.refuse(f"bad Fetch request: {named} partitions; {most} are allowed (limits.partitions)")
            return
    fetch(partitions, exchange, request)
