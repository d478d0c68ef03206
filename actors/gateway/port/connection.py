"""One client's connection: requests in, responses out in the same order, with limits on both.

Produce, Fetch, ShareFetch and ShareAcknowledge (``Direct`` handlers) run as soon as they arrive, several at a time. Any
other request waits until all requests before it are answered, and later requests wait until it is answered, so that a
client that pipelines sees its own changes. Reading stops while too many requests or bytes are under way, or while the
client does not read its responses.

Responses leave at the end of the loop's turn (``turn_end``).

A large request is decoded, handled and encoded in steps (``pace``). The requests behind it wait until it has started.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable, Generator
from typing import TYPE_CHECKING, Any, Final

from logeion.wire.acls import Operation, ResourceType
from logeion.wire.apis import APIS, COPY_RECORDS
from logeion.wire.buffers import Buffer
from logeion.wire.codec import (
    API_VERSIONS,
    RequestHeader,
    decode_request_in_steps,
    decode_small_request,
    encode_api_versions_error,
    encode_response,
    encode_response_in_steps,
    parse_header,
)
from logeion.wire.errors import EncodeError, KafkaError, UnknownApiError, UnknownVersionError, WireError
from logeion.wire.integers import int16_at, int32_at
from logeion.wire.quick import QuickResponse

from ...lanes.buffers import FrameOwner
from ...lanes.stream import LARGE, Frame, FrameError
from ...lanes.taps import taps
from ...lanes.tasks import spawn
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import EVERYTHING, Permissions
from ...settings.listeners import ANONYMOUS, Listener
from ..core.pace import SMALL, run_generator_time_sliced, start_time_slicing
from .client_trace import trace_client_message
from .librdkafka import QUIET_S, LibrdkafkaFailover
from .load import Load
from .node_limits import NodeLimits
from .refused_clients import RefusedClients
from .throttle import FETCH, PRODUCE, Throttle
from .turn_end import Responder, TurnEnd
from .wrong_protocol import detect_foreign_protocol

if TYPE_CHECKING:
    from .sasl_session import SaslSession

log: logging.Logger = logging.getLogger(__name__)

PREFIX: Final = 4

# The shortest request header in bytes: API key, version and correlation id.
SHORTEST: Final = 8
# The most bytes of a request without records. Its strings and bytes are copied, but records are not.
COPIED_MAX: Final = 16_777_216
# The start of the complaint about an API or a version that is not served.
UNKNOWN_VERSION: Final = "the client is too old or too new"

# The first version of Produce with compact strings.
COMPACT_PRODUCE_SINCE: Final = 9

_RELEASED: Final = Frame(b"", None)


class Exchange(FrameOwner):
    """One request, and its response's place in the connection's order."""

    __slots__ = (
        "_body",
        "_on_sent",
        "closed",
        "connection",
        "frame",
        "header",
        "in_reserve",
        "on_closed",
        "request",
        "size",
        "small",
    )

    def __init__(self, connection: Connection, header: RequestHeader, frame: Frame, size: int) -> None:
        self.connection: Connection = connection
        self.header: RequestHeader = header
        # The request's frame, and its bytes. A reader that needs the frame beyond the answer retains it.
        self.frame: Frame = frame
        self.size: int = size
        # Whether ``Load`` counts these bytes in its reserve.
        self.in_reserve: bool = False
        self.request: Any = None
        # Whether the response is known to be so small that one step encodes it.
        self.small: bool = False
        # Called when the connection closes before the answer.
        self.on_closed: Callable[[], object] | None = None
        # Whether an answer is no longer needed: one was given, or the connection is closed.
        self.closed: bool = False
        self._body: Any = None
        self._on_sent: Callable[[], object] | None = None

    def send_response(self, body: Any, on_sent: Callable[[], object] | None = None) -> None:
        """Send this response after all earlier ones; nothing is sent if the connection is closed.

        ``on_sent`` is always called, once the file ranges in ``body`` are no longer needed.
        """
        if self.closed:
            if on_sent is not None:
                on_sent()
            return
        self._body, self._on_sent = body, on_sent
        self.closed, self.on_closed = True, None
        self.connection.on_response_ready(self, body)

    def finish_without_response(self) -> None:
        """Finish this request without a response (Produce with acks=0)."""
        self.send_response(None)

    def encode_response_steps(self) -> Generator[None]:
        """Encode the response in steps, so that ``pop_response_frame`` finds a frame. Raises EncodeError."""
        if self._body is not None and not isinstance(self._body, list):
            self._body = yield from encode_response_in_steps(self.header, self._body)

    def pop_response_frame(self) -> tuple[list[Buffer], Callable[[], object] | None]:
        """The response's frame (empty if there is none), and the function to call when it was sent.

        A body that is a list is an encoded frame already. Raises EncodeError, and then changes nothing.
        """
        header, body, on_sent = self.header, self._body, self._on_sent
        frame = (
            body.try_encode_frame(header.api_version, header.correlation_id)
            if isinstance(body, QuickResponse)
            else None
        )
        if frame is None:
            frame = body or [] if body is None or isinstance(body, list) else encode_response(header, body)
        self._body = self._on_sent = None
        return frame, on_sent

    def abandon(self) -> None:
        """End this exchange because the connection has closed."""
        if self._on_sent is not None:
            self._on_sent()
        elif self.on_closed is not None:
            self.on_closed()
        self.release_request_frame()

    def release_request_frame(self) -> None:
        """Release the request's bytes."""
        self.frame.release()
        self.frame, self.request = _RELEASED, None

    def on_frame_released(self) -> None:
        """The request's bytes are freed. A lane may have kept them beyond ``release_request_frame``."""
        self.connection.clients.load.release_request_bytes(self.size, self.in_reserve)


# async def handle(exchange, request) -> response body (the class that ``APIS`` names); None closes the connection. A
# KafkaError that a handler raises closes the connection too, so handlers catch it where the response has a field for
# the code.
AsyncHandler = Callable[[Exchange, Any], Awaitable[Any]]
# (frame, position of the body, version, the most array elements) -> the request; None leaves it to the decoder.
QuickReader = Callable[[bytes, int, int, int], Any]


class Direct:
    """A handler without a task.

    ``call(exchange, request)`` ends in ``send_response(body)`` or ``finish_without_response()``, now or later.
    """

    def __init__(
        self, call: Callable[[Exchange, Any], object], in_steps: AsyncHandler, read: QuickReader | None = None
    ) -> None:
        self.call = call
        self.read = read
        # The same for a large request. The connection starts its next request when this has returned.
        self.in_steps = in_steps


class Clients:
    """What the connections of a gateway share: the handlers, the limits of all clients together, and counters."""

    def __init__(self, cluster: ClusterView) -> None:
        self.cluster = cluster
        # By API key; ``dispatch`` makes them.
        self.handlers: dict[int, AsyncHandler | Direct] = {}
        # Is called with each connection that has closed.
        self.on_lost: Callable[[Connection], object] = lambda connection: None
        self.turn_end: TurnEnd = TurnEnd(cluster.loop)
        self.load: Load = Load(cluster.config.memory_budget().max_in_flight_request_bytes, cluster.limit_reports)
        self.limits: NodeLimits = NodeLimits(cluster)
        self.refused: RefusedClients = RefusedClients(cluster.loop.time)
        self.librdkafka: LibrdkafkaFailover = LibrdkafkaFailover(cluster)
        self.failed_logins: dict[str, int] = {
            listener.effective_name: 0 for listener in cluster.config.listeners.all_listeners()
        }

    def close(self) -> None:
        """Forget the work that waits for a later turn."""
        self.turn_end.close()
        self.limits.close()


class Connection(Responder):
    """The connection of one client."""

    def __init__(
        self,
        clients: Clients,
        sock: socket.socket,
        peer: tuple[str, int],
        on_closed: Callable[[Connection], object],
        principal: str = ANONYMOUS,
        sasl: SaslSession | None = None,
        local: tuple[str, int] | None = None,
    ) -> None:
        self.clients = clients
        cluster = clients.cluster
        self.cluster: ClusterView = cluster
        limits = cluster.config.limits
        # The address the client connected to and the client's own, as (host, port).
        self.local: tuple[str, int] = local or sock.getsockname()[:2]
        self.peer = peer
        # The same as one string, whose hash is cached.
        self.address: str = f"{peer[0]} {peer[1]}"
        self.listener: Listener = cluster.config.listeners.listener_at_port(self.local[1])
        # The authenticated user, as ACLs name it. It is the same for the connection's whole life.
        self.principal: str = principal
        self.rights: Permissions = (
            EVERYTHING if cluster.access is None else Permissions(cluster.access, principal, peer[0], self._on_denied)
        )
        # The SASL session, if the client must renew it.
        self.sasl: SaslSession | None = sasl
        # Whether the client has asked to change or delete its own password (``revocation``).
        self.changes_own_user: bool = False
        self.client_id: str | None = None
        # By group: the topics that the member has subscribed to here, and that did not exist.
        self.missing_topics: dict[str, list[str]] = {}
        # Whether the client has named librdkafka, or a binding of it, in ApiVersions.
        self.is_librdkafka: bool = False
        # For ``librdkafka``: whether its version is 2.10 or later, and whether it has sent ListGroups and
        # TxnOffsetCommit here.
        self.discards_brokers: bool = False
        self.lists_groups: bool = False
        self.has_committed_in_transaction: bool = False
        # The loop time of librdkafka's last request for metadata that named no topic, and so got no stand-ins.
        self.listed_brokers_at: float = -1.0
        # The loop time of the last response that has named stand-ins.
        self.hinted_at: float = -1.0
        # The loop time of the last response to a Produce of librdkafka.
        self._acknowledged_at: float = -1.0
        # Whether new requests are ignored (``try_hang_up``).
        self.is_leaving: bool = False
        # Whether the last response from the disk took long to leave (``loaded_fetches``).
        self.reads_slowly: bool = False
        self.closed: bool = False
        # Why the client was sent away, if its operator can mend that: another protocol, or too large a request.
        self.complaint: str = ""
        # The loop time until which the client may be silent, because it has locks that would end with the connection.
        self.holds_locks_until: float = 0.0
        self._opened = cluster.loop.time()
        self._on_closed = on_closed
        # The requests whose response is not sent yet, in their order, and how many at the end have not started.
        self._exchanges: list[Exchange] = []
        self._unstarted = 0
        self._in_flight = 0
        self._frame_max = limits.frame_bytes
        self._bytes_max = cluster.config.memory_budget().connection_request_bytes
        self._memory_part: float = self._bytes_max / cluster.config.memory_budget().max_in_flight_request_bytes
        self._waits_for_memory = False
        self._requests_max = limits.in_flight_requests
        self._task: asyncio.Task[None] | None = None
        # The task that encodes the next response, if that is large.
        self._encoding: asyncio.Task[None] | None = None
        # Whether a large Produce or Fetch is being started. A client with acks=0 may have closed its end already.
        self._starting = False
        self._load = clients.load
        # Whether this connection has as many requests or bytes in flight as it may.
        self._at_limit = False
        self._handlers = clients.handlers
        # Made at the first request after the cluster has got a quota.
        self._throttle: Throttle | None = None
        self._stream = cluster.system.stream(
            cluster.loop,
            sock,
            header_size=PREFIX,
            measure=self._parse_frame_size,
            on_frame=self._on_frame,
            on_closed=self._on_connection_lost,
            on_drained=self._start_ready_requests,
            on_last=self._on_client_eof,
            trusted=False,
        )

    @property
    def idle_since(self) -> float:
        """Loop time of the last bytes from the client; the present time while the client waits for a response.

        Before the first whole frame it is the time when the connection opened. So a client that speaks another protocol
        cannot keep the connection open by sending a byte now and then.
        """
        if not self._stream.frames:
            return self._opened
        return self.cluster.loop.time() if self._exchanges else max(self._stream.last_read, self.holds_locks_until)

    @property
    def pending_request_count(self) -> int:
        """How many requests wait for their responses."""
        return len(self._exchanges)

    def close(self, reason: str) -> None:
        """End the connection now, after the responses that are ready; ``reason`` is logged."""
        if not self.closed:
            self._write_responses()
            self._stream.close(reason)

    def close_with_warning(self, complaint: str) -> None:
        """End the connection now, for a reason that the operator should see."""
        self.complaint = complaint
        self.close(complaint)

    def try_hang_up(self) -> bool:
        """End the connection so that no record is lost or repeated. Call this again until it returns True.

        It waits until no request but a fetch needs a response. Later ones are ignored, so the client can safely repeat
        them. Only the sending side is closed, because records with acks=0 are read until the client closes.
        """
        if self.closed:
            return True
        now = self.cluster.loop.time()
        # A producer with retries=0 would give up an ignored batch, so it must have stopped sending.
        may_send = self._acknowledged_at >= 0 and (
            now < max(self._acknowledged_at, self._stream.last_read) + QUIET_S
            or self._waits_for_memory
            or (self._throttle is not None and self._throttle.paused)
        )
        # A queue's worker would lose its locks with the connection, and its records would be delivered again.
        if not self.is_leaving and (may_send or self.holds_locks_until > now):
            return False
        if self._stream.waiting or any(map(_owes_response, self._exchanges)):
            return False
        self.is_leaving = True
        with contextlib.suppress(OSError):
            # The method of a TLS socket would also end the decryption.
            socket.socket.shutdown(self._stream.sock, socket.SHUT_WR)
        return True

    def _on_denied(self, operation: Operation, kind: ResourceType, name: str) -> None:
        self.clients.refused.record_denial(self, operation, kind, name)

    def _on_client_eof(self) -> None:
        """The client has sent all. The end of this turn would come too late for the responses that are ready, and for
        a Produce with acks=0 behind them."""
        self.flush_responses()
        self._write_responses()

    def _on_connection_lost(self, reason: str) -> None:
        self.closed = True
        if self.rights.on_denied is not None:
            # The cycle would keep this connection until a garbage collection.
            self.rights = self.rights._replace(on_denied=None)
        self._load.remove_waiter(self._apply_backpressure)
        self.cluster.limit_reports.end_wait(self)
        log.debug("connection %s of %s closed: %s", self.peer, self.client_id, reason)
        exchanges = self._exchanges.copy()
        self._exchanges.clear()
        self._unstarted = 0
        for exchange in exchanges:
            exchange.closed = True
        for exchange in exchanges:
            exchange.abandon()
        for task in filter(None, (self._task, self._encoding)):
            task.cancel()
        self.clients.on_lost(self)
        self._on_closed(self)

    # In -------------------------------------------------------------------------------------------------------------

    def _parse_frame_size(self, head: bytes | memoryview) -> int:
        size = int32_at(head if isinstance(head, bytes) else head[:PREFIX].tobytes(), 0)
        if not SHORTEST <= size <= self._frame_max:
            protocol = detect_foreign_protocol(bytes(head[:PREFIX])) if not self._stream.frames else None
            if protocol is not None:
                self.complaint = protocol.what
                self._stream.write([protocol.answer])
                raise FrameError(protocol.what)
            self.complaint = (
                f"bad size: a request of {size} bytes; {SHORTEST} to {self._frame_max} are allowed (limits.frame_bytes)"
            )
            raise FrameError(self.complaint)
        return PREFIX + size

    def _on_frame(self, frame: Frame) -> None:
        # The decoded request has views of the frame, so the frame is retained (a small one is copied) until the answer.
        frame.retain()
        size = len(frame.data)
        try:
            header = parse_header(frame.data, PREFIX)
        except WireError as error:
            unknown = isinstance(error, UnknownApiError | UnknownVersionError)
            if unknown:
                self.client_id = _peek_client_id(bytes(frame.data[PREFIX + SHORTEST : 512]))
            frame.release()
            self.close_with_warning(f"{UNKNOWN_VERSION}: {error}" if unknown else f"bad request: {error}")
            return
        if self.is_leaving and not _is_produce_without_acks(header, frame):
            frame.release()
            return
        self.client_id = header.client_id
        if taps.on:
            trace_client_message("in", self.peer, header, size)
        exchange = Exchange(self, header, frame, size)
        exchange.in_reserve = self._load.add_request_bytes(size)
        frame.owner = exchange
        self._exchanges.append(exchange)
        self._unstarted += 1
        self._in_flight += size
        self._start_ready_requests()

    def _start_ready_requests(self) -> None:
        """Start every request whose turn it is."""
        while self._unstarted and self._task is None and self._start_next_request():
            pass
        if not self.closed:
            self._apply_backpressure()

    def _apply_backpressure(self) -> None:
        """Stop reading while too much is under way; otherwise read on."""
        at_limit = self._in_flight > self._bytes_max or len(self._exchanges) >= self._requests_max
        if at_limit != self._at_limit:
            self._at_limit = at_limit
            self._report_in_flight_limit()
        busy = self._starting or at_limit
        if busy or self._stream.congested or (self._throttle is not None and self._throttle.paused):
            self._stream.pause_reading()
        elif not self._load.may_read(self._in_flight, self._memory_part):
            self._stream.pause_reading()
            self._waits_for_memory = True
            self._load.add_waiter(self._apply_backpressure)
        else:
            if self._waits_for_memory:
                self._waits_for_memory = False
                self._load.remove_waiter(self._apply_backpressure)
            self._stream.resume_reading()

    def _report_in_flight_limit(self) -> None:
        reports = self.cluster.limit_reports
        if not self._at_limit:
            reports.end_wait(self)
        elif self._in_flight > self._bytes_max:
            reports.begin_wait(self, "limits.in_flight_bytes", "a connection has too many bytes in flight")
        else:
            reports.begin_wait(self, "limits.in_flight_requests", "a connection has too many unanswered requests")

    def _start_next_request(self) -> bool:
        exchange = self._exchanges[-self._unstarted]
        handler = self._handlers.get(exchange.header.api_key)
        if not isinstance(handler, Direct) and exchange is not self._exchanges[0]:
            return False
        if not self.cluster.image.security.quotas:
            self._throttle = None
            self._start_request(exchange, handler)
            return True
        throttle = self._throttle = self._throttle or Throttle(
            self, self.clients.limits, self.clients.refused, self._start_ready_requests
        )
        if not throttle.try_admit_request(exchange.header):
            return False
        throttle.call_counting_cpu(self._start_request, exchange, handler)
        return True

    def _start_request(self, exchange: Exchange, handler: AsyncHandler | Direct | None) -> None:
        self._unstarted -= 1
        header = exchange.header
        if self.sasl is not None and (objection := self.sasl.refusal_reason(header.api_key)):
            self.close_with_warning(objection)
            return
        if handler is None:
            self.close(f"API {header.api_key} is not served")
            return
        if header.api_key == API_VERSIONS and not _is_supported_version(header):
            self._stream.write(encode_api_versions_error(header.correlation_id))
            self._finish_exchange(exchange)
            return
        if exchange.size > COPIED_MAX and header.api_key not in (PRODUCE, COPY_RECORDS):
            self._close_on_bad_request(header, f"{exchange.size} bytes; {COPIED_MAX} are allowed")
            return
        try:
            request = exchange.request = _decode_request_if_small(exchange, handler)
        except WireError as error:
            self._close_on_bad_request(header, error)
            return
        if self.cluster.cut_off_from and not _is_served_while_cut_off(header, request):
            self.close("the node is cut off")
            return
        if isinstance(handler, Direct) and request is not None:
            if self._throttle is not None:
                self._throttle.on_request_started(header, request, exchange.size)
            exchange.small = True
            handler.call(exchange, request)
            return
        self._starting = isinstance(handler, Direct)
        self._task = self.cluster.loop.create_task(self._run_async_handler(exchange, handler))
        self._task.add_done_callback(self._on_handler_done)

    def _on_handler_done(self, task: asyncio.Task[None]) -> None:
        """A bug in a handler ends only this connection. A client that retries must not end the gateway each time."""
        if task is self._task and not task.cancelled() and (error := task.exception()) is not None:
            log.error("the handler of a request from %s has failed", self.peer, exc_info=error)
            self.close("the request's handler has failed")

    def _close_on_bad_request(self, header: RequestHeader, cause: object) -> None:
        self.close_with_warning(f"bad {APIS[header.api_key].name} request of version {header.api_version}: {cause}")

    def with_cpu_accounting(self, work: Awaitable[Any]) -> Awaitable[Any]:
        """The same work, with its CPU time counted against the client's quota."""
        return work if self._throttle is None else self._throttle.await_counting_cpu(work)

    async def _run_async_handler(self, exchange: Exchange, handler: AsyncHandler | Direct) -> None:
        start_time_slicing()
        if exchange.request is None:
            steps = decode_request_in_steps(exchange.header, exchange.frame.view[PREFIX:])
            try:
                exchange.request = await self.with_cpu_accounting(run_generator_time_sliced(steps))
            except WireError as error:
                self._close_on_bad_request(exchange.header, error)
                return
        header = exchange.header
        if isinstance(handler, Direct):
            if self._throttle is not None:
                self._throttle.on_request_started(header, exchange.request, exchange.size)
            await self.with_cpu_accounting(handler.in_steps(exchange, exchange.request))
            self._task, self._starting = None, False
            self._start_ready_requests()
            return
        try:
            body = await self.with_cpu_accounting(handler(exchange, exchange.request))
        except EncodeError as error:
            self._on_encode_error(header, error)
            return
        except KafkaError as error:
            self.close(f"API {header.api_key} failed: {error}")
            return
        self._task = None
        if body is None:
            self.close(f"API {header.api_key} has no answer")
        else:
            exchange.send_response(body)

    # Out ------------------------------------------------------------------------------------------------------------

    def on_response_ready(self, exchange: Exchange, body: Any) -> None:
        """This exchange has its answer. If it is the next in order, it is sent at the end of this turn."""
        if self.is_librdkafka and exchange.header.api_key == PRODUCE and body is not None:
            self._acknowledged_at = self.cluster.loop.time()
        if self.discards_brokers and self.hinted_at < self.clients.librdkafka.silent_at:
            self.clients.librdkafka.add_hint(self, exchange.header.api_version, body)
        if self._throttle is not None:
            self._throttle.on_response_ready(exchange.header, body)
        if self._exchanges[0] is exchange:
            self.clients.turn_end.schedule_flush(self)

    def flush_responses(self) -> None:
        """Send every response whose turn it is, and start the requests that have waited for that."""
        self._write_responses()
        self._start_ready_requests()

    def _write_responses(self) -> None:
        """Responses leave by one write, as far as none of them has file ranges."""
        exchanges, throttle = self._exchanges, self._throttle
        buffers: list[Buffer] = []
        while exchanges and (exchange := exchanges[0]).closed and self._encoding is None:
            try:
                if not exchange.small and not self._start_encoding_response(exchange):
                    break
                if throttle is None:
                    response, on_sent = exchange.pop_response_frame()
                else:
                    response, on_sent = throttle.call_counting_cpu(exchange.pop_response_frame)
            except EncodeError as error:
                self._stream.write(buffers)
                self._on_encode_error(exchange.header, error)
                return
            if taps.on and response:
                trace_client_message("out", self.peer, exchange.header, sum(map(len, response)))
            buffers += response
            self._finish_exchange(exchange)
            if on_sent is not None:
                self._stream.write(buffers, on_sent)
                buffers = []
        if buffers:
            self._stream.write(buffers)

    def _start_encoding_response(self, exchange: Exchange) -> bool:
        """Whether one step has encoded the response. If not, a task does the other steps."""
        steps = exchange.encode_response_steps()
        if next(steps, True) if self._throttle is None else self._throttle.call_counting_cpu(next, steps, True):
            return True
        # Freeing a large request takes a step, and freeing its response another.
        exchange.request = None
        self._encoding = spawn(self.cluster.loop, self._finish_encoding_response(exchange.header, steps))
        return False

    async def _finish_encoding_response(self, header: RequestHeader, steps: Generator[None]) -> None:
        start_time_slicing()
        try:
            await self.with_cpu_accounting(run_generator_time_sliced(steps))
        except EncodeError as error:
            self._on_encode_error(header, error)
            return
        self._encoding = None
        self.flush_responses()

    def _on_encode_error(self, header: RequestHeader, error: EncodeError) -> None:
        """An answer that is too large or does not fit its version ends only this connection, not the gateway."""
        log.error("no answer to API %d version %d: %s", header.api_key, header.api_version, error)
        self._stream.close("the answer cannot be encoded")

    def _finish_exchange(self, exchange: Exchange) -> None:
        self._exchanges.pop(0)
        self._in_flight -= exchange.size
        exchange.release_request_frame()


def _peek_client_id(rest: bytes) -> str:
    """The client id of a request that cannot be decoded. It follows the correlation id in all versions."""
    return rest[2 : 2 + max(int16_at(rest, 0), 0)].decode(errors="replace") if len(rest) > 2 else ""


def _is_produce_without_acks(header: RequestHeader, frame: Frame) -> bool:
    """Such a request begins with a null for the transactional id, and then has acks."""
    start = b"\0\0\0" if header.api_version >= COMPACT_PRODUCE_SINCE else b"\xff\xff\0\0"
    at = PREFIX + header.body_at
    return header.api_key == PRODUCE and bytes(frame.data[at : at + len(start)]) == start


def _owes_response(exchange: Exchange) -> bool:
    """Whether the client cannot do without the response. A batch that is not decoded yet counts too."""
    if exchange.header.api_key == PRODUCE:
        return exchange.request is None or bool(exchange.request.acks)
    return exchange.header.api_key != FETCH


def _decode_request_if_small(exchange: Exchange, handler: AsyncHandler | Direct) -> Any:
    """The request; None if it is not small. Raises ``WireError``."""
    header, frame = exchange.header, exchange.frame
    # The quick reader copies the records, which pays only in a small frame.
    if isinstance(handler, Direct) and handler.read is not None and exchange.size < LARGE:
        data = frame.data if isinstance(frame.data, bytes) else frame.data.tobytes()
        if (request := handler.read(data, PREFIX + header.body_at, header.api_version, SMALL)) is not None:
            frame.drop_bytes()
            return request
    return decode_small_request(header, frame.view[PREFIX:], SMALL)


def _is_served_while_cut_off(header: RequestHeader, request: Any) -> bool:
    """Only what a client needs to find the other brokers, and a command to find the admin HTTP."""
    name = APIS[header.api_key].name
    if name == "Metadata":
        # In version 0, an empty list asks for all topics.
        return request is not None and header.api_version > 0 and request.topics is not None and not request.topics
    return name in ("ApiVersions", "SaslHandshake", "SaslAuthenticate", "DescribeConfigs")


def _is_supported_version(header: RequestHeader) -> bool:
    api = APIS[header.api_key]
    return api.min_version <= header.api_version <= api.max_version
