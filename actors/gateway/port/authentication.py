"""The way from a secured listener to a ``Connection``: the TLS handshake, then SASL.

The bytes of a client that has not authenticated itself reach only this module. Such a client can send ApiVersions,
SaslHandshake and SaslAuthenticate: a few requests of limited size, one at a time, within ``limits.handshake_ms``.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Any

from logeion.host import configure_stream_socket
from logeion.wire.apis import APIS
from logeion.wire.codec import (
    API_VERSIONS,
    RequestHeader,
    decode_request,
    encode_api_versions_error,
    encode_response,
    parse_header,
)
from logeion.wire.errors import LogeionError, WireError

from ...component import Component
from ...lanes.new_connection import NewConnection
from ...lanes.tls import format_tls_error, listener_ssl_context
from ...settings.listeners import ANONYMOUS, Listener
from .connection import Clients
from .identities import Identities
from .revocation import Revocation
from .sasl_session import AUTHENTICATE, HANDSHAKE, MESSAGE_MAX, REFUSAL_DELAY_S, SaslSession
from .subjects import certificate_subject, map_subject_to_user
from .versions import discards_brokers, gateway_versions_response, is_from_librdkafka
from .wrong_protocol import TLS, detect_foreign_protocol

log: logging.Logger = logging.getLogger(__name__)

# SCRAM needs three requests. Before them a client may try several versions of ApiVersions.
REQUESTS_MAX = 8
# The most bytes of a request before a mechanism is chosen.
GREETING_MAX = 4_096
_TLS_HANDSHAKE = b"\x16"


class RefusalError(LogeionError):
    """The client is not let in; the message is for the log."""


class Applicant:
    """One client during its handshakes."""

    def __init__(
        self,
        clients: Clients,
        identities: Identities,
        listener: Listener,
        sock: socket.socket,
        peer: tuple[str, int],
    ) -> None:
        self.peer: tuple[str, int] = peer
        self.connection: NewConnection = NewConnection(clients.cluster.loop, sock)
        self.principal: str = ANONYMOUS
        self.sasl: SaslSession | None = None
        self.client_id: str | None = None
        self.complaint: str = ""
        self.is_librdkafka: bool = False
        self.discards_brokers: bool = False
        self._clients, self._cluster = clients, clients.cluster
        self._identities = identities
        self._listener = listener

    async def run_handshakes(self) -> bool:
        """Whether the client has passed all handshakes of its listener."""
        most_ms = self._cluster.config.limits.handshake_ms
        try:
            async with asyncio.timeout(most_ms / 1000):
                configure_stream_socket(self.connection.sock, 0)
                if self._listener.uses_tls:
                    await self._run_tls_handshake()
                if self._listener.uses_sasl:
                    await self._run_sasl_exchange()
                else:
                    await self._set_principal_from_certificate()
                # This raises if the client has left meanwhile.
                self.connection.sock.getpeername()
            return True
        except TimeoutError:
            self.complaint = f"the client did not authenticate itself within {most_ms} ms (limits.handshake_ms)"
            return False
        except RefusalError as error:
            self.complaint = self.complaint or str(error)
        except WireError as error:
            self.complaint = f"the client sent a bad request before its authentication: {type(error).__name__}"
        except ssl.SSLError as error:
            self.complaint = f"TLS failed: {format_tls_error(error)}"
        except OSError:
            # Some clients hang up as soon as their token is refused.
            self._clients.failed_logins[self._listener.effective_name] += bool(self.complaint)
            return False
        self._clients.failed_logins[self._listener.effective_name] += 1
        await self.connection.drain_before_close()
        return False

    def _wrong_protocol_error(self, what: str) -> RefusalError:
        return RefusalError(f"{what}: set the client's security.protocol to {self._listener.protocol}")

    async def _run_tls_handshake(self) -> None:
        # OpenSSL's buffers are taken only for a client that begins a handshake.
        first = await self.connection.peek()
        if not first:
            raise ConnectionResetError("the client sent nothing")
        if not first.startswith(_TLS_HANDSHAKE):
            raise self._wrong_protocol_error("the client does not use TLS")
        context = listener_ssl_context(self._cluster.config, self._listener)
        await self.connection.run_tls_handshake(context, thread=self._identities.first_thread)

    async def _set_principal_from_certificate(self) -> None:
        assert isinstance(self.connection.sock, ssl.SSLSocket)
        certificate = self.connection.sock.getpeercert(binary_form=True)
        if certificate is None:
            return
        try:
            subject = await self._cluster.loop.run_in_executor(
                self._identities.first_thread, certificate_subject, certificate
            )
        except ValueError as error:
            raise RefusalError(f"the subject of the client's certificate cannot be read: {error}") from error
        user = map_subject_to_user(self._identities.rules, subject)
        if not user:
            raise RefusalError(f"tls.principal_rules give no user for the client's certificate: {subject!r}")
        self.principal = f"User:{user}"

    async def _run_sasl_exchange(self) -> None:
        session = self.sasl = SaslSession(self._cluster, self._identities, self._listener)
        handshake: RequestHeader | None = None
        for _ in range(REQUESTS_MAX):
            frame = await self._read_frame(GREETING_MAX if handshake is None else MESSAGE_MAX)
            if handshake is not None and handshake.api_version == 0:
                await self._answer_raw_sasl_token(session, frame)
            else:
                header = parse_header(frame)
                self.client_id = header.client_id
                await self.connection.write(b"".join(await self._answer_handshake_request(session, header, frame)))
                handshake = header if header.api_key == HANDSHAKE else handshake
            self.complaint = session.bad_token
            if session.failure:
                # kafka-python drops an answer that it reads together with the end of the connection.
                await asyncio.sleep(REFUSAL_DELAY_S)
                raise RefusalError(session.failure)
            if session.user:
                self.principal = f"User:{session.user}"
                return
        raise RefusalError(f"the client did not authenticate itself within {REQUESTS_MAX} requests")

    async def _read_frame(self, most: int) -> bytes:
        head = await self.connection.read(4)
        size = int.from_bytes(head)
        if size <= most:
            return await self.connection.read(size)
        protocol = detect_foreign_protocol(head)
        if protocol is None:
            raise RefusalError(f"a request before authentication is too large: {size} bytes, {most} are allowed")
        await self.connection.write(protocol.answer)
        raise self._wrong_protocol_error("the client uses TLS") if protocol is TLS else RefusalError(protocol.what)

    async def _answer_handshake_request(self, session: SaslSession, header: RequestHeader, frame: bytes) -> list[Any]:
        key = header.api_key
        if key not in (API_VERSIONS, HANDSHAKE, AUTHENTICATE):
            raise self._wrong_protocol_error("the client does not use SASL")
        if key == API_VERSIONS and not 0 <= header.api_version <= APIS[key].max_version:
            return encode_api_versions_error(header.correlation_id)
        request: Any = decode_request(header, memoryview(frame))
        if key == API_VERSIONS:
            self.is_librdkafka, self.discards_brokers = is_from_librdkafka(request), discards_brokers(request)
            return encode_response(header, gateway_versions_response(self._clients, header, request))
        if key == HANDSHAKE:
            return encode_response(header, session.handle_sasl_handshake(request.mechanism))
        return encode_response(header, await session.handle_sasl_authenticate(request.auth_bytes))

    async def _answer_raw_sasl_token(self, session: SaslSession, message: bytes) -> None:
        """After version 0 of SaslHandshake, messages have only a length, and a refusal only closes the connection."""
        answer = (await session.handle_sasl_authenticate(message)).auth_bytes
        if not session.failure:
            await self.connection.write(len(answer).to_bytes(4) + answer)


class Authentication(Component):
    """All applicants of a Gateway. Each ends in one call of ``on_admitted`` or of ``on_refused``.

    Raises ``ConfigError``.
    """

    def __init__(
        self, clients: Clients, on_admitted: Callable[[Applicant], None], on_refused: Callable[[Applicant], None]
    ) -> None:
        super().__init__(clients.cluster.loop)
        self._clients, self._cluster = clients, clients.cluster
        self._identities = Identities(self._cluster.config)
        self.revocation: Revocation = Revocation(self._cluster, self._identities.passwords)
        self._on_admitted, self._on_refused = on_admitted, on_refused
        # The applicants of each address, oldest first.
        self._waiting: dict[str, dict[Applicant, asyncio.Task[bool]]] = {}
        self._count = 0

    def start_handshakes(self, listener: Listener, sock: socket.socket, peer: tuple[str, int]) -> None:
        """Begin the handshakes. At this Gateway's share of the limit, the busiest address loses its oldest one."""
        config = self._cluster.config
        most = max(1, config.limits.handshakes // max(1, config.node.gateways))
        if self._count >= most:
            oldest, task = next(iter(max(self._waiting.values(), key=len).items()))
            oldest.complaint = f"more than {most} connections have not authenticated themselves (limits.handshakes)"
            self._cluster.limit_reports.report_refusal(
                "limits.handshakes", f"a gateway has {most:,} unfinished handshakes"
            )
            self._remove_pending_handshake(oldest)
            task.cancel()
        applicant = Applicant(self._clients, self._identities, listener, sock, peer)
        task = self._waiting.setdefault(peer[0], {})[applicant] = self.spawn(self._authenticate(applicant))
        self._count += 1
        task.add_done_callback(partial(self._on_handshakes_done, applicant))

    async def _authenticate(self, applicant: Applicant) -> bool:
        try:
            return await applicant.run_handshakes()
        except Exception:
            # An error in one client's handshake must not end the Gateway of all clients.
            log.exception("the handshake with %s failed", applicant.peer[0])
            return False

    def _remove_pending_handshake(self, applicant: Applicant) -> None:
        mates = self._waiting.get(applicant.peer[0], {})
        if mates.pop(applicant, None) is not None:
            self._count -= 1
            if not mates:
                del self._waiting[applicant.peer[0]]

    def _on_handshakes_done(self, applicant: Applicant, task: asyncio.Task[bool]) -> None:
        self._remove_pending_handshake(applicant)
        if not task.cancelled() and task.result():
            self._on_admitted(applicant)
        else:
            applicant.connection.close()
            self._on_refused(applicant)

    def close(self) -> None:
        """End all handshakes."""
        self.cancel_tasks()
        self.revocation.cancel_tasks()
        self._identities.first_thread.shutdown(wait=False)
        self._identities.again_thread.shutdown(wait=False)
