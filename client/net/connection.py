"""One connection to one broker: the only I/O of the client.

Requests are pipelined and answered in order, each with a deadline. A request that passes its deadline ends the
connection, because no later request can be answered before it. Versions are negotiated when the connection opens
(ApiVersions, KIP-35, KIP-511). After an answer with a throttle time nothing is written until that time is over
(KIP-219). Requests wait here meanwhile, and their deadlines begin when they are sent. Requests also wait while the
connection authenticates again, shortly before its session ends (KIP-368).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import struct
from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple, cast

from logeion.addresses import canonical_host, is_loopback
from logeion.late_imports import import_for_lookups
from logeion.wire.apis import APIS, DESCRIBE_TIERS, OWN_KEYS_FROM, ApiVersionsRequest, ApiVersionsResponse
from logeion.wire.codec import decode_response, encode_request
from logeion.wire.copies import MIRROR_VERSION
from logeion.wire.errors import LogeionError, UnsupportedVersionError, WireError, for_code
from logeion.wire.fields import Struct

from .. import clock
from ..errors import ClientError, ConnectError, ConnectionLostError, DeadlineError, said
from ..forks import detach_inherited_socket, register_for_fork
from ..security import PLAINTEXT, Login, Security
from .addresses import Address
from .authentication import NoTokenError, authenticate

API_VERSIONS = 18
UNSUPPORTED_VERSION = 35
FRAME_MAX = 256 * 1024 * 1024
SCRATCH = 256 * 1024
# A longer record batch is written by itself: a copy would cost more than the system call.
JOINED_MAX = 256 * 1024
# A host that has lost its power has closed no connection, and a JoinGroup may wait for five minutes. So the system asks
# after 3 s of silence, then every 2 s, and gives up after 15 questions. TCP_KEEPALIVE is macOS's name for TCP_KEEPIDLE.
KEEPALIVE = {"TCP_KEEPIDLE": 3, "TCP_KEEPALIVE": 3, "TCP_KEEPINTVL": 2, "TCP_KEEPCNT": 15}

# The last versions of these APIs that identify topics by name. The next one has only ids, and is used on request.
LAST_BY_NAME = {0: 12, 1: 12, 8: 9, 9: 9}

# From these versions on a throttled answer comes at once, and the client has to wait (KIP-219). In older versions the
# broker has waited itself. APIs that are not listed are newer than KIP-219.
THROTTLED_SINCE = {
    0: 6, 1: 8, 2: 3, 3: 6, 8: 4, 9: 4, 10: 2, 11: 3, 12: 2, 13: 2, 14: 2, 15: 2, 16: 2, 18: 2, 19: 3, 20: 2, 21: 1,
    22: 1, 24: 1, 25: 1, 26: 1, 28: 1, 29: 1, 30: 1, 31: 1, 32: 2, 33: 1, 34: 1, 35: 1, 37: 1, 42: 1,
}  # fmt: skip
# The longest throttle time obeyed. A broker asks for at most its quota window, ten seconds by default; a wrong value
# must not stop the client for days.
THROTTLE_MAX_S = 60.0
# The part of a session after which the next request renews the session, and the time for each step of that.
RENEW_AFTER, RENEW_S = 0.85, 60.0


def throttle_delay_s(api_key: int, version: int, body: Struct) -> float:
    """For how many seconds this answer asks the client to send nothing.

    >>> from logeion.wire.apis import MetadataResponse
    >>> answer = MetadataResponse(throttle_time_ms=1500)
    >>> throttle_delay_s(3, 6, answer), throttle_delay_s(3, 5, answer)
    (1.5, 0.0)
    """
    asked_ms: int = getattr(body, "throttle_time_ms", 0)
    if asked_ms <= 0 or version < THROTTLED_SINCE.get(api_key, 0):
        return 0.0
    return min(asked_ms / 1000, THROTTLE_MAX_S)


class _Waiting(NamedTuple):
    correlation_id: int
    api_key: int
    version: int
    answer: asyncio.Future[Struct]
    since: float  # when the request was sent, or will be
    timeout_s: float

    @property
    def deadline(self) -> float:
        return self.since + self.timeout_s


class Connection(asyncio.BufferedProtocol):
    """A connection to a broker, made by ``Connection.open``. ``request`` sends one request and awaits its answer."""

    def __init__(self, address: Address, client_id: str, learned_from: str = "") -> None:
        self.address = address
        self._peer = f"{address} (known from {learned_from})" if learned_from else str(address)
        self.client_id = client_id
        self.closed: bool = False
        self.versions: dict[int, int] = {}
        self.postpones_jobs: bool = False
        self.keeps_old_records: bool = False
        self._takes_ids: set[int] = set()  # the APIs in which the broker identifies topics by id, too
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._socket: asyncio.Transport | None = None  # the same transport, or the one below TLS
        self._login: Login | None = None
        self._renew_at: float | None = None
        self._renewing: asyncio.Task[None] | None = None
        self._waiting: deque[_Waiting] = deque()
        self._deadline_timer: clock.Timer | None = None
        self._next_id = 0
        self._throttled_until = 0.0
        self._held: list[bytes] = []
        self._held_requests = 0  # how many at the end of ``_waiting`` are not written yet
        self._release_timer: clock.Timer | None = None
        self._scratch = bytearray(SCRATCH)
        self._scratch_view = memoryview(self._scratch)
        self._used = 0
        self._frame: bytearray | None = None
        self._frame_view = memoryview(b"")
        self._filled = 0
        self._paused = False
        self._writers: set[Callable[[], object]] = set()
        self._ended = self._loop.create_future()

    @classmethod
    async def open(
        cls, address: Address, *, client_id: str, timeout_s: float, learned_from: str, security: Security = PLAINTEXT
    ) -> Connection:
        """Connects, negotiates versions and authenticates.

        Raises ConnectError (refused, not resolved, no answer in time, not trusted, or not a Kafka broker),
        SaslAuthenticationFailedError and UnsupportedSaslMechanismError.
        """
        import_for_lookups()
        loop = asyncio.get_running_loop()
        try:
            async with clock.timeout(timeout_s):
                _, connection = await loop.create_connection(
                    lambda: cls(address, client_id, learned_from), address.host, address.port
                )
        except TimeoutError:
            hint = "check the address and any firewall between here and there"
            raise ConnectError(str(address), learned_from, f"no connection within {timeout_s:g} s", hint) from None
        except OSError as cause:
            raise ConnectError(
                str(address), learned_from, _format_os_error(cause), _connect_failure_hint(cause, address, learned_from)
            ) from cause
        except UnicodeError as cause:  # Python's own check of a name, before it is looked up
            hint = _connect_failure_hint(socket.gaierror(), address, learned_from)
            raise ConnectError(str(address), learned_from, "this is not a valid host name", hint) from cause
        try:
            if (tls := security.current_tls_context) is not None:
                await connection._start_tls(tls, timeout_s)
            await connection._negotiate_api_versions(timeout_s)
            connection._login = security.login
            await connection._authenticate(timeout_s)
        except ssl.SSLCertVerificationError as cause:
            why = f"its certificate is not trusted: {cause.verify_message}"
            hint = "check that ssl_cafile has the broker's authority, and the certificate's names and dates"
            raise ConnectError(str(address), learned_from, why, hint) from cause
        except NoTokenError as cause:
            connection.close()
            raise ConnectError(str(address), learned_from, said(cause), "check the issuer of the tokens") from cause
        except (ConnectionLostError, DeadlineError, WireError, OSError) as cause:
            connection.close()
            hint = (
                f"check that a Kafka listener {'with' if security.current_tls_context else 'without'} "
                "TLS is at this port"
            )
            hint += (
                ", and whether it wants another client certificate"
                if security.current_tls_context
                else ", or set security_protocol"
            )
            why = f"no broker answers there: {said(cause) or type(cause).__name__}"
            raise ConnectError(str(address), learned_from, why, hint) from cause
        except BaseException:
            connection.close()
            raise
        return connection

    @classmethod
    async def from_socket(
        cls, sock: socket.socket, address: Address, *, client_id: str, timeout_s: float
    ) -> Connection:
        """A connection over a socket on which a broker knows its client already. Raises what ``request`` raises."""
        _, connection = await asyncio.get_running_loop().create_connection(lambda: cls(address, client_id), sock=sock)
        try:
            await connection._negotiate_api_versions(timeout_s)
        except BaseException:
            connection.close()
            raise
        return connection

    async def request(self, api_key: int, body: Struct, *, timeout_s: float, by_id: bool = False) -> Struct:
        """The answer to this request, in the newest version that both sides support.

        ``by_id`` says that each topic in the request has its id beside its name. If the broker takes ids, only they are
        sent, and the answer has no names.

        Raises UnsupportedVersionError, ConnectionLostError, DeadlineError, WireError. The caller has to check the error
        codes inside the answer.
        """
        if by_id and api_key in self._takes_ids:
            return await self._send_request(api_key, LAST_BY_NAME[api_key] + 1, body, timeout_s)
        return await self.send(api_key, body, timeout_s=timeout_s)

    def send(
        self, api_key: int, body: Struct, *, timeout_s: float, newest: int | None = None
    ) -> asyncio.Future[Struct]:
        """Like ``request``, but returns a future once the request is written, or queued until a throttle ends.

        ``newest`` limits the version of the request.
        """
        version = self.negotiated_version(api_key)
        return self._send_request(api_key, version if newest is None else min(version, newest), body, timeout_s)

    def send_without_response(self, api_key: int, body: Struct) -> None:
        """Sends a request that gets no answer: a Produce with acks=0."""
        self._write_request(api_key, self.negotiated_version(api_key), body)

    def negotiated_version(self, api_key: int) -> int:
        """The version of this API that the connection uses. Raises UnsupportedVersionError."""
        version = self.versions.get(api_key)
        if version is None:
            raise UnsupportedVersionError(
                f"{self.address} supports no version of {APIS[api_key].name} that this client supports"
            )
        return version

    @property
    def in_flight_count(self) -> int:
        """The number of requests without an answer."""
        return len(self._waiting)

    @property
    def oldest_request_age_s(self) -> float:
        """Seconds since the oldest unanswered request was sent; 0 if there is none."""
        return max(clock.now() - self._waiting[0].since, 0.0) if self._waiting else 0.0

    @property
    def writable(self) -> bool:
        """Whether the operating system has taken all bytes so far, and no request is held back."""
        return not self._paused and not self._is_holding_requests

    @property
    def _is_holding_requests(self) -> bool:
        return self._release_timer is not None or self._renewing is not None

    def call_when_writable(self, callback: Callable[[], object]) -> None:
        """Calls ``callback`` when the connection is ``writable`` or ends. Two registrations give one call."""
        if self.closed or self.writable:
            self._loop.call_soon(callback)
        else:
            self._writers.add(callback)

    async def wait_until_drained(self) -> None:
        """Waits until the connection is ``writable`` or ends."""
        while not (self.closed or self.writable):
            now = asyncio.Event()
            self._writers.add(now.set)
            await now.wait()
        # asyncio does not tell when the transport below TLS has sent its last bytes.
        while not self.closed and self._socket is not None and self._socket.get_write_buffer_size():
            await clock.sleep(0.005)

    def close(self, why: str = "") -> None:
        """Ends the connection now. Unanswered requests raise ConnectionLostError."""
        self._close_with_error(ConnectionLostError(why or f"the connection to {self._peer} was closed by this client"))

    async def wait_closed(self) -> None:
        """Waits until the socket is closed."""
        if self._transport is not None:
            await self._ended

    def forked(self) -> None:
        """Gives up the socket in a forked child: it belongs to the parent process."""
        self.closed = True
        if self._socket is not None:
            detach_inherited_socket(self._socket.get_extra_info("socket"))

    # Called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = self._socket = cast(asyncio.Transport, transport)
        register_for_fork(self)
        # 0: asyncio then reports any buffered byte, so that ``writable`` means an empty buffer.
        self._transport.set_write_buffer_limits(high=0)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            # macOS refuses this once the peer has gone, which the next read tells.
            with contextlib.suppress(OSError):
                for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
                    sock.setsockopt(socket.SOL_SOCKET, option, 1 << 20)
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                for name, value in KEEPALIVE.items():
                    if hasattr(socket, name):
                        sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)

    def get_buffer(self, sizehint: int) -> memoryview:
        if self._frame is not None:
            return self._frame_view[self._filled :]
        return self._scratch_view[self._used :]

    def buffer_updated(self, nbytes: int) -> None:
        if self._frame is not None:
            self._filled += nbytes
            if self._filled == len(self._frame):
                frame, self._frame = self._frame_view, None
                self._on_response(frame)
            return
        self._used += nbytes
        self._parse_frames()

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._notify_writers()

    def eof_received(self) -> None:
        self._close_with_error(ConnectionLostError(f"{self._peer} closed the connection", self._connection_loss_hint()))

    def connection_lost(self, exc: Exception | None) -> None:
        said = f": {_format_os_error(exc)}" if isinstance(exc, OSError) else ""
        self._close_with_error(
            ConnectionLostError(f"the connection to {self._peer} was lost{said}", self._connection_loss_hint())
        )
        if not self._ended.done():
            self._ended.set_result(None)

    # TLS and SASL

    async def _start_tls(self, context: ssl.SSLContext, timeout_s: float) -> None:
        assert self._socket is not None
        async with clock.timeout(timeout_s):
            secured = await self._loop.start_tls(
                self._socket, self, context, server_hostname=canonical_host(self.address.host)
            )
        if secured is None:
            raise ConnectionLostError(f"{self._peer} closed the connection")
        # This transport pauses at its limit, and not above it.
        secured.set_write_buffer_limits(high=1, low=0)
        self._transport = secured

    async def _authenticate(self, timeout_s: float) -> None:
        def send_sasl_request(api_key: int, body: Struct) -> asyncio.Future[Struct]:
            return self._send_request(api_key, self.negotiated_version(api_key), body, timeout_s, ahead=True)

        if self._login is not None and (session_s := await authenticate(send_sasl_request, self._login, self._peer)):
            self._renew_at = clock.now() + session_s * RENEW_AFTER

    async def _reauthenticate(self) -> None:
        try:
            await self._authenticate(RENEW_S)
        except LogeionError as error:
            # The requests are tried again on a new connection, which raises the error if it lasts.
            self.close(f"the session with {self._peer} could not be renewed: {said(error)}")
        self._renewing = None
        self._write_held_requests()

    def _connection_loss_hint(self) -> str:
        """A listener with SASL answers ApiVersions, and closes the connection at any other request."""
        if self._login is None and self._next_id == 2:
            return (
                "if this listener wants SASL, set security_protocol or use --profile; else look into the broker's log"
            )
        return "look into the broker's log"

    # The rest

    def _parse_frames(self) -> None:
        at = 0
        view = self._scratch_view
        while self._used - at >= 4 and not self.closed:
            (size,) = _LENGTH.unpack_from(view, at)
            if not 4 <= size <= FRAME_MAX:
                self._close_with_error(
                    ConnectionLostError(
                        f"{self._peer} sent a frame of {size} bytes", "check that this is the address of a Kafka broker"
                    )
                )
                return
            at += 4
            here = self._used - at
            if here >= size:
                # Copied, because records stay views of their frame, and the scratch buffer is reused.
                self._on_response(memoryview(bytes(view[at : at + size])))
                at += size
                continue
            if size > SCRATCH // 4:
                self._frame = bytearray(size)
                self._frame_view = memoryview(self._frame)
                self._frame_view[:here] = view[at : self._used]
                self._filled = here
                self._used = 0
                return
            at -= 4
            break
        if at:
            rest = bytes(view[at : self._used])
            self._used = len(rest)
            view[: self._used] = rest

    def _on_response(self, frame: memoryview) -> None:
        if not self._waiting:
            self._close_with_error(
                ConnectionLostError(
                    f"{self._peer} sent an answer without a request", "check that this is the address of a Kafka broker"
                )
            )
            return
        waiting = self._waiting.popleft()
        version = waiting.version
        if waiting.api_key == API_VERSIONS and len(frame) >= 6 and bytes(frame[4:6]) == b"\x00\x23":
            version = 0  # KIP-511: a version the broker does not know is refused in the form of version 0
        try:
            correlation_id, body = decode_response(waiting.api_key, version, frame)
        except WireError as cause:
            if not waiting.answer.done():
                waiting.answer.set_exception(cause)
            self._close_with_error(ConnectionLostError(f"an answer of {self._peer} cannot be read: {cause}"))
            return
        if correlation_id != waiting.correlation_id:
            lost = ConnectionLostError(
                f"{self._peer} answered request {correlation_id}, but request {waiting.correlation_id} was next"
            )
            if not waiting.answer.done():
                waiting.answer.set_exception(lost)
            self._close_with_error(lost)
            return
        if wait_s := throttle_delay_s(waiting.api_key, version, body):
            self._hold_requests_for_throttle(wait_s)
        if not waiting.answer.done():
            waiting.answer.set_result(body)

    def _hold_requests_for_throttle(self, wait_s: float) -> None:
        until = clock.now() + wait_s
        if self.closed or until <= self._throttled_until:
            return
        if self._release_timer is not None:
            self._release_timer.cancel()
            # The throttle got longer: requests that are held back leave later, so their deadlines move as well.
            held_from = self._throttled_until
            self._waiting = deque(
                entry._replace(since=until) if entry.since >= held_from else entry for entry in self._waiting
            )
        self._throttled_until = until
        self._release_timer = clock.Timer(until, self._on_throttle_ended)

    def _on_throttle_ended(self) -> None:
        self._release_timer = None
        self._write_held_requests()

    def _write_held_requests(self) -> None:
        if self._is_holding_requests:
            return
        held, self._held, self._held_requests = self._held, [], 0
        if held and not self.closed and self._transport is not None:
            self._transport.write(b"".join(held))
        if not self._paused:
            self._notify_writers()

    def _notify_writers(self) -> None:
        if self.writable or self.closed:
            writers, self._writers = self._writers, set()
            for callback in writers:
                callback()

    def _send_request(
        self, api_key: int, version: int, body: Struct, timeout_s: float, *, ahead: bool = False
    ) -> asyncio.Future[Struct]:
        """``ahead``: the request passes those that are held back."""
        correlation_id = self._write_request(api_key, version, body, ahead)
        answer: asyncio.Future[Struct] = self._loop.create_future()
        timeout_s = max(timeout_s, 0.001)
        leaves = clock.now() if self._release_timer is None else self._throttled_until
        self._deadline_timer = clock.call_by(leaves + timeout_s, self._check_deadlines, self._deadline_timer)
        entry = _Waiting(correlation_id, api_key, version, answer, leaves, timeout_s)
        if ahead:
            self._waiting.insert(len(self._waiting) - self._held_requests, entry)
        else:
            self._waiting.append(entry)
            self._held_requests += bool(self._held)
        return answer

    def _write_request(self, api_key: int, version: int, body: Struct, ahead: bool = False) -> int:
        transport = self._transport
        if self.closed or transport is None:
            raise ConnectionLostError(f"the connection to {self._peer} is closed")
        correlation_id = self._next_id
        self._next_id = (correlation_id + 1) & 0x7FFFFFFF
        frame = encode_request(api_key, version, correlation_id, self.client_id, body)
        if self._renew_at is not None and clock.now() >= self._renew_at:
            self._renew_at = None
            self._renewing = self._loop.create_task(self._reauthenticate())
        if ahead or not self._is_holding_requests:
            for part in _coalesce_writes(cast("list[bytes]", frame)):
                transport.write(part)
                if self._socket is not None and self._socket.is_closing():
                    break  # asyncio would warn of further writes
        else:
            self._held += cast("list[bytes]", frame)
        return correlation_id

    def _check_deadlines(self) -> None:
        if not self._waiting:
            return
        first = min(self._waiting, key=lambda entry: entry.deadline)
        if first.deadline > clock.now():
            self._deadline_timer = clock.Timer(first.deadline, self._check_deadlines)
            return
        self._close_with_error(
            DeadlineError(
                f"{self._peer} did not answer {APIS[first.api_key].name} within {first.timeout_s:g} s",
                "check the broker's load, or allow more time (--timeout, request_timeout_ms)",
            )
        )

    def _close_with_error(self, cause: ClientError) -> None:
        if self.closed:
            return
        self.closed = True
        self._held.clear()
        if self._renewing is not None:
            self._renewing.cancel()
        if self._release_timer is not None:
            self._release_timer.cancel()
            self._release_timer = None
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
        self._notify_writers()
        waiting, self._waiting = self._waiting, deque()
        for entry in waiting:
            if not entry.answer.done():
                entry.answer.set_exception(cause)
                entry.answer.exception()  # retrieved, or asyncio logs it if the caller has given up
        if self._socket is not None:
            self._socket.abort()

    async def _negotiate_api_versions(self, timeout_s: float) -> None:
        request = ApiVersionsRequest(client_software_name="logeion", client_software_version="0.1.0")
        answer = await self._send_request(API_VERSIONS, APIS[API_VERSIONS].max_version, request, timeout_s)
        if cast(ApiVersionsResponse, answer).error_code == UNSUPPORTED_VERSION:
            answer = await self._send_request(API_VERSIONS, 0, request, timeout_s)
        spoken = cast(ApiVersionsResponse, answer)
        if spoken.error_code:
            raise for_code(spoken.error_code)(f"{self.address} refused ApiVersions")
        self.postpones_jobs = spoken.postpones_jobs
        for theirs in spoken.api_keys:
            ours = APIS.get(theirs.api_key)
            if ours is None:
                continue
            newest = min(ours.max_version, theirs.max_version, LAST_BY_NAME.get(ours.key, ours.max_version))
            if newest >= max(ours.min_version, theirs.min_version):
                self.versions[ours.key] = newest
            if ours.key in LAST_BY_NAME and theirs.min_version <= LAST_BY_NAME[ours.key] + 1 <= theirs.max_version:
                self._takes_ids.add(ours.key)
        self.keeps_old_records = spoken.keeps_old_records
        features = [key.name for key in spoken.supported_features] + [key.name for key in spoken.finalized_features]
        if MIRROR_VERSION in features:
            self.versions.update({key: 0 for key in APIS if key >= OWN_KEYS_FROM})
        if "tiering.version" not in features:
            self.versions.pop(DESCRIBE_TIERS, None)


def _coalesce_writes(frame: list[bytes]) -> Iterator[bytes | memoryview]:
    """The frame in few writes. All that the caller could still change is copied."""
    start = 0
    for index, piece in enumerate(frame):
        if len(piece) > JOINED_MAX and type(piece) is bytes:
            yield b"".join(frame[start:index])
            yield memoryview(piece)  # asyncio slices it
            start = index + 1
    yield b"".join(frame[start:])


def _format_os_error(cause: OSError) -> str:
    if isinstance(cause, socket.gaierror | ssl.SSLError) or not cause.errno:
        return cause.strerror or str(cause) or type(cause).__name__
    return os.strerror(cause.errno)  # asyncio's own words repeat the address


START_A_BROKER = "start a broker with `logeion up`, or pass the address of a running one"
CHECK_THE_BROKER = "check that the broker runs and can be reached; name several brokers, so that one may be down"
BROKER_IS_GONE = "this broker has answered before, so check that it still runs"


def _connect_failure_hint(cause: OSError, address: Address, learned_from: str) -> str:
    if learned_from != "bootstrap":
        return (
            f"the bootstrap broker answered, but tells clients to use {address}, which this client cannot reach; "
            "if that broker runs, start it with an --advertise HOST:PORT that clients can reach"
        )
    if isinstance(cause, socket.gaierror):
        return f"check the spelling of {address.host!r}, or add it to the hosts file"
    return START_A_BROKER if is_loopback(address.host) else CHECK_THE_BROKER


_LENGTH = struct.Struct(">i")
