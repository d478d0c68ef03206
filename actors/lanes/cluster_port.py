"""Lanes between hosts. Each host has one cluster port, where a dialler must prove that it knows the cluster's secret.

Node owns the port. The dialler names the actor it wants. Once both sides have proved themselves (``handshake``), Node
hands the connection to that actor (``handover``) and is out of the path. Until then a connection is limited to a few
hundred bytes and five seconds. If there are too many such connections, the oldest is dropped: an honest dialler needs
only a moment. With certificates, all this happens inside TLS (``cluster_tls``).
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
import ssl
import time
from collections.abc import AsyncIterator
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import partial
from pathlib import Path

from logeion.host import enable_dead_peer_detection
from logeion.wire.errors import ConfigError

from ..messages import LEADER_SOCKETS
from ..settings.addresses import format_address
from ..settings.config import Config
from . import handshake
from .acceptor import start_accepting_tcp
from .cluster_tls import MARK, ClusterTls
from .handover import connect_inbox, send_socket
from .handshake import HandshakeError
from .lane import LaneError, LaneTimeout
from .lookups import resolve_host
from .new_connection import NewConnection
from .tls import format_tls_error
from .watched import read_configured_file

log: logging.Logger = logging.getLogger(__name__)

HANDSHAKE_S = 5.0
CONNECT_S = 2.0
# A peer that acknowledges nothing for this time is gone; an idle peer is probed after KEEP_IDLE_S.
USER_TIMEOUT_MS = 2_000
# A follower that waits for records learns only by a keepalive that the leader's host has given up their connection.
KEEP_IDLE_S, KEEP_INTERVAL_S, KEEP_PROBES = 1, 1, 3
# Limits for connections that have not proved themselves yet, and for connections that their actor has not taken yet.
STRANGERS_MAX, STRANGERS_PER_ADDRESS, PASSING_MAX = 1024, 512, 1024
# How long a connection is kept for a leader that does not listen yet: followers dial before their leader has started.
# The port looks for the leader whenever the run directory changes. A change younger than FRESH_NS may hide another
# change in the same tick of the clock.
HOLD_S = 1.5
LOOK_S = 0.005
FRESH_NS = 20_000_000
HELD: bytes = LEADER_SOCKETS.encode()
COMPLAIN_S = 1.0
# A peer that sends nothing and leaves within this time has only checked whether the port is open.
PORT_CHECK_S = 2.0
NO_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
SECRET_MIN, SECRET_MAX = 16, 4096
NOT_ACCEPTED = "the peer did not accept our proof: is the secret the same? Is cluster.generation?"


# The secret -------------------------------------------------------------------------------------------------------


def load_secret(config: Config) -> bytes:
    """Read the cluster's secret. Raises ``ConfigError`` that says what is wrong with the file.

    Only the file's owner and its group may use it. A mounted secret belongs to root, and has the node's group.
    """
    name = config.cluster.secret_file
    if not name:
        raise ConfigError(
            "cluster.voters needs cluster.secret_file, the same on all nodes; to make one: "
            "(umask 077; head -c 32 /dev/urandom | base64 > cluster.secret)"
        )
    secret = read_configured_file("cluster.secret_file", name, secret=True).strip()
    with contextlib.suppress(FileNotFoundError):
        found = os.stat(name)
        if found.st_gid not in (os.getegid(), *os.getgroups()):
            if found.st_uid not in (0, os.geteuid()):
                raise ConfigError(f"cluster.secret_file {name} belongs to another user (uid {found.st_uid}); chown it")
            if found.st_gid != 0 and found.st_mode & 0o070:
                raise ConfigError(
                    f"cluster.secret_file {name} is open to a group that is not the node's (gid {found.st_gid}); "
                    f"chmod 600 {name}"
                )
    if not SECRET_MIN <= len(secret) <= SECRET_MAX:
        raise ConfigError(
            f"cluster.secret_file {name} holds {len(secret)} bytes; {SECRET_MIN} to {SECRET_MAX} are wanted, "
            "32 random ones are good"
        )
    return secret


# The port ---------------------------------------------------------------------------------------------------------


class HostPort:
    """The listening side, in Node: accepts, verifies, hands over."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        sockets: list[socket.socket],
        run_dir: Path,
        secret: bytes,
        tls: ClusterTls | None = None,
    ) -> None:
        """``sockets`` listen already; they are closed by ``close``."""
        self.loop = loop
        self.run_dir = run_dir
        self.secret = secret
        self.tls: ClusterTls | None = tls
        # The TLS handshakes of strangers must not delay Node's heartbeats.
        self.thread: Executor = ThreadPoolExecutor(1, thread_name_prefix="handshakes")
        self._sockets = sockets
        # The connections that have not proved themselves, oldest first.
        self._strangers: dict[_Arrival, None] = {}
        self._of_address: dict[str, dict[_Arrival, None]] = {}
        self._passing: set[_Arrival] = set()
        # The connections whose actor does not listen yet, each with the time at which it is refused.
        self._waiting: dict[_Arrival, float] = {}
        self._looking: asyncio.TimerHandle | None = None
        self._looked_ns = 0
        self._complained = -COMPLAIN_S
        self._unsaid = 0
        for sock in sockets:
            sock.setblocking(False)
            start_accepting_tcp(loop, sock, self._on_connection)

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """Where other hosts connect."""
        return [sock.getsockname()[:2] for sock in self._sockets]

    def close(self) -> None:
        """Stop listening, and drop the connections that are not handed over yet."""
        for sock in self._sockets:
            if sock.fileno() >= 0:
                self.loop.remove_reader(sock.fileno())
                sock.close()
        for arrival in [*self._strangers, *self._passing]:
            arrival.close_without_reply("")
        if self._looking is not None:
            self._looking.cancel()
        self.thread.shutdown(wait=False)

    def _on_connection(self, sock: socket.socket, peer: tuple[str, int]) -> None:
        host, port = peer
        mates = self._of_address.get(host, {})
        if len(mates) >= STRANGERS_PER_ADDRESS:
            next(iter(mates)).close_without_reply(
                f"more than {STRANGERS_PER_ADDRESS} unproved connections from this address"
            )
        elif len(self._strangers) >= STRANGERS_MAX:
            next(iter(self._strangers)).close_without_reply(f"more than {STRANGERS_MAX} unproved connections")
        arrival = _Arrival(self, sock, host, port)
        self._strangers[arrival] = None
        self._of_address.setdefault(host, {})[arrival] = None
        arrival.start_handshake()

    def admit_authenticated(self, arrival: _Arrival) -> bool:
        """Note that this connection has proved itself. False if too many connections wait for their actors already."""
        self.forget_connection(arrival)
        if len(self._passing) >= PASSING_MAX:
            return False
        self._passing.add(arrival)
        return True

    def hold_until_actor_listens(self, arrival: _Arrival) -> bool:
        """Keep this connection until its actor listens; ``route_to_actor`` tries again. False if it waited too long."""
        now = self.loop.time()
        if now >= self._waiting.setdefault(arrival, now + HOLD_S):
            return False
        if self._looking is None:
            self._looked_ns = 0
            self._looking = self.loop.call_later(LOOK_S, self._retry_held_connections)
        return True

    def remove_waiting_connection(self, arrival: _Arrival) -> None:
        """Stop holding this connection: its actor listens."""
        self._waiting.pop(arrival, None)

    def _retry_held_connections(self) -> None:
        self._looking = None
        now = self.loop.time()
        changed_ns = self.run_dir.stat().st_mtime_ns
        new = changed_ns != self._looked_ns or time.time_ns() - changed_ns < FRESH_NS
        self._looked_ns = changed_ns
        for arrival, until in list(self._waiting.items()):
            if new or now >= until:
                arrival.route_to_actor()
        if self._waiting and self._looking is None:
            self._looking = self.loop.call_later(LOOK_S, self._retry_held_connections)

    def forget_connection(self, arrival: _Arrival) -> None:
        """Forget a connection that was closed or handed over."""
        self._passing.discard(arrival)
        self._waiting.pop(arrival, None)
        if arrival in self._strangers:
            del self._strangers[arrival]
            mates = self._of_address[arrival.host]
            del mates[arrival]
            if not mates:
                del self._of_address[arrival.host]

    def log_dropped_connection(self, arrival: _Arrival, cause: str, level: int) -> None:
        """Log why a connection was dropped, at most once in ``COMPLAIN_S``."""
        now = self.loop.time()
        if now - self._complained < COMPLAIN_S:
            self._unsaid += 1
            return
        more = f" ({self._unsaid} more like this since the last line)" if self._unsaid else ""
        self._complained, self._unsaid = now, 0
        peer = format_address(arrival.host, arrival.port)
        log.log(level, "cluster port dropped a connection peer=%s: %s%s", peer, cause, more)


class _Arrival:
    """One connection until it is handed over."""

    host: str
    port: int

    def __init__(self, port: HostPort, sock: socket.socket, host: str, number: int) -> None:
        self._owner = port
        self._sock = sock
        self.host, self.port = host, number
        self._nonce = os.urandom(handshake.NONCE_SIZE)
        self._data = b""
        self._need = handshake.CLAIM_HEAD
        self._inbox: socket.socket | None = None
        self._closed = False
        self._secret = port.secret
        # The TLS handshake while it runs; the socket is then the task's.
        self._securing: asyncio.Task[bool] | None = None
        self._accepted_at: float = port.loop.time()
        self._timer = port.loop.call_later(HANDSHAKE_S, self._on_handshake_timeout)

    def start_handshake(self) -> None:
        owner = self._owner
        if owner.tls is None:
            self._send_challenge()
            return
        connection = NewConnection(owner.loop, self._sock)
        self._securing = owner.loop.create_task(owner.tls.accept_first_session(connection, owner.thread))
        self._securing.add_done_callback(partial(self._on_tls_handshake_done, connection))

    def _on_tls_handshake_done(self, connection: NewConnection, task: asyncio.Task[bool]) -> None:
        error = None if task.cancelled() else task.exception()
        if isinstance(error, EOFError):
            self._on_peer_disconnected("the peer began no TLS handshake: has it a cluster.cert_file?", logging.WARNING)
        elif error is not None:
            self.close_without_reply(f"TLS failed: {format_tls_error(error) if isinstance(error, OSError) else error}")
        if self._closed or task.cancelled():
            connection.close()
            return
        self._sock, self._securing = connection.sock, None
        if task.result() and self._owner.tls is not None:
            self._secret = self._owner.tls.key
        self._send_challenge()

    def _send_challenge(self) -> None:
        try:
            self._sock.setblocking(False)
            set_socket_options(self._sock)
            # The greeting always fits into the buffer of a fresh connection.
            self._sock.send(handshake.build_challenge(self._nonce))
        except OSError as error:
            self.close_without_reply(error.strerror or str(error), logging.INFO)
            return
        self._owner.loop.add_reader(self._sock.fileno(), self._on_readable)

    def _on_readable(self) -> None:
        try:
            data = self._sock.recv(self._need - len(self._data))
        except BlockingIOError, InterruptedError, ssl.SSLWantReadError:
            return
        except OSError as error:
            self._on_peer_disconnected(error.strerror or str(error))
            return
        if not data:
            self._on_peer_disconnected("the peer left during the handshake" if self._data else "the peer sent nothing")
            return
        self._data += data
        if len(self._data) < self._need:
            return
        try:
            if self._need == handshake.CLAIM_HEAD:
                self._need = handshake.client_proof_size(self._data)
                # Under TLS the rest may have left the socket already.
                self._on_readable()
                return
            self._theirs, self._target = handshake.verify_client_proof(self._secret, self._nonce, self._data)
        except HandshakeError as error:
            self.close_without_reply(str(error))
            return
        self._owner.loop.remove_reader(self._sock.fileno())
        if self._owner.admit_authenticated(self):
            self.route_to_actor()
        else:
            self._send_refusal_and_close(handshake.BUSY, "too many connections wait for their actors")

    def route_to_actor(self) -> None:
        """Hand the connection to its actor, now or as soon as the actor listens."""
        name = self._target.decode()
        if name.startswith(handshake.PROBE):
            self._answer_liveness_probe(name.removeprefix(handshake.PROBE))
            return
        try:
            self._inbox = connect_inbox(self._owner.run_dir / f"{name}.in")
        except OSError as error:
            absent = error.errno in (errno.ENOENT, errno.ECONNREFUSED)
            if absent and self._target.startswith(HELD) and self._owner.hold_until_actor_listens(self):
                return
            cause = error.strerror if error.errno not in (errno.ENOENT, errno.ECONNREFUSED) else "it does not run"
            self._send_refusal_and_close(handshake.NOT_THERE, f"no {name} here: {cause}")
            return
        self._owner.remove_waiting_connection(self)
        self._send_socket_to_actor()

    def _answer_liveness_probe(self, name: str) -> None:
        """Answer a probe: say whether the actor's process has ended.

        A socket that refuses connections proves that its process is gone. A missing socket proves nothing.
        """
        try:
            connect_inbox(self._owner.run_dir / f"{name}.in").close()
        except ConnectionRefusedError:
            self._send_refusal_and_close(handshake.ENDED, f"{name} has ended", logging.DEBUG)
        except OSError as error:
            self._send_refusal_and_close(handshake.NOT_THERE, f"no {name} here: {error.strerror}", logging.DEBUG)
        else:
            self._send_refusal_and_close(handshake.RUNS, f"{name} runs", logging.DEBUG)

    def _send_socket_to_actor(self) -> None:
        """Send the connection to the actor's inbox, and try again while the inbox is full."""
        assert self._inbox is not None
        loop = self._owner.loop
        welcome = handshake.build_server_reply(self._secret, self._nonce, self._theirs, self._target)
        mark = MARK if isinstance(self._sock, ssl.SSLSocket) else ""
        try:
            send_socket(self._inbox, self._sock, mark + self._target.decode(), welcome)
            if mark:
                self._sock.send(welcome)
        except BlockingIOError, InterruptedError:
            loop.add_writer(self._inbox.fileno(), self._send_socket_to_actor)
        except OSError as error:
            self._send_refusal_and_close(handshake.NOT_THERE, f"no {self._target.decode()} here: {error.strerror}")
        else:
            self._close()

    def _send_refusal_and_close(self, status: int, reason: str, level: int = logging.INFO) -> None:
        with contextlib.suppress(OSError):
            self._sock.send(
                handshake.build_server_reply(self._secret, self._nonce, self._theirs, self._target, status, reason)
            )
        log.log(level, "lane refused peer=%s: %s", format_address(self.host, self.port), reason)
        self._close()

    def _on_handshake_timeout(self) -> None:
        if self._inbox is not None:
            self._send_refusal_and_close(handshake.BUSY, f"{self._target.decode()} did not take the connection")
        elif self._securing is not None:
            self.close_without_reply(
                f"the peer finished no TLS handshake within {HANDSHAKE_S:.0f} s: has it a cluster.cert_file?"
            )
        else:
            self.close_without_reply(f"the peer sent no proof within {HANDSHAKE_S:.0f} s")

    def _on_peer_disconnected(self, cause: str, level: int = logging.INFO) -> None:
        """A check of the port is not logged: each node without a quorum makes one every few seconds."""
        has_sent = bool(self._data) or isinstance(self._sock, ssl.SSLSocket)
        is_check = not has_sent and self._owner.loop.time() < self._accepted_at + PORT_CHECK_S
        self.close_without_reply("" if is_check else cause, level)

    def close_without_reply(self, cause: str, level: int = logging.WARNING) -> None:
        """Close the connection without an answer; ``cause`` is for our log."""
        if cause:
            self._owner.log_dropped_connection(self, cause, level)
        self._close()

    def _close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._timer.cancel()
        self._owner.forget_connection(self)
        if self._securing is not None:
            self._securing.cancel()
            return
        self._owner.loop.remove_reader(self._sock.fileno())
        self._sock.close()
        if self._inbox is not None:
            self._owner.loop.remove_writer(self._inbox.fileno())
            self._inbox.close()


# Dialling ---------------------------------------------------------------------------------------------------------


async def connect_and_authenticate(
    loop: asyncio.AbstractEventLoop, host: str, port: int, target: str, *, secret: bytes, tls: ClusterTls | None = None
) -> socket.socket:
    """A connection to that actor, on which both sides have proved themselves.

    Raises ``OSError`` when no process listens there, ``LaneError`` when the other side does not belong to this cluster,
    has no such actor, or does not finish within ``HANDSHAKE_S``.
    """
    async with _handshake_timeout(target, host, port):
        connection = await _open_connection(loop, host, port, tls)
        try:
            answer, status, reason = await _run_client_handshake(connection, target, secret, tls)
            if status != handshake.OK:
                raise HandshakeError(reason)
            if tls is not None and isinstance(connection.sock, ssl.SSLSocket):
                await tls.dial_second_session(connection, host, answer)
        except BaseException:
            connection.close()
            raise
    return connection.sock


async def has_actor_ended(
    loop: asyncio.AbstractEventLoop, host: str, port: int, actor: str, *, secret: bytes, tls: ClusterTls | None = None
) -> bool:
    """Whether the process of this actor (its lane socket's name) has ended, as its own host sees it; no lane is opened.

    False: the process runs, or that host cannot tell. Raises as ``connect_and_authenticate`` does.
    """
    async with _handshake_timeout(actor, host, port):
        with contextlib.closing(await _open_connection(loop, host, port, tls)) as connection:
            _, status, _ = await _run_client_handshake(connection, handshake.PROBE + actor, secret, tls)
    return status == handshake.ENDED


async def is_host_reachable(loop: asyncio.AbstractEventLoop, host: str, port: int) -> bool:
    """Whether that host's kernel accepts or refuses a connection. Also True if this process lacks the means to ask."""
    try:
        async with asyncio.timeout(HANDSHAKE_S):
            (await _connect_first_reachable_address(loop, host, port)).close()
    except OSError as error:
        return isinstance(error, ConnectionError) or error.errno in NO_RESOURCES
    return True


async def is_port_refusing(loop: asyncio.AbstractEventLoop, host: str, port: int, timeout_s: float) -> bool:
    """Whether that host's kernel says in this time that no process listens there."""
    try:
        async with asyncio.timeout(timeout_s):
            (await _connect_first_reachable_address(loop, host, port)).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return False


@contextlib.asynccontextmanager
async def _handshake_timeout(target: str, host: str, port: int) -> AsyncIterator[None]:
    """Limit a handshake to ``HANDSHAKE_S``, and turn its failures into ``LaneError``."""
    where = f"{target} at {format_address(host, port)}"
    try:
        async with asyncio.timeout(HANDSHAKE_S):
            yield
    except TimeoutError as error:
        raise LaneTimeout(f"{where}: no handshake in time") from error
    except HandshakeError as error:
        raise LaneError(f"{where}: {error}") from error
    except ssl.SSLError as error:
        raise LaneError(f"{where}: TLS failed: {format_tls_error(error)}") from error


async def _open_connection(
    loop: asyncio.AbstractEventLoop, host: str, port: int, tls: ClusterTls | None
) -> NewConnection:
    """A connection to the port, with TLS if this node has it. If TLS is optional and fails, one without it."""
    connection = NewConnection(loop, await _connect_first_reachable_address(loop, host, port))
    if tls is not None:
        try:
            await tls.dial_first_session(connection, host)
        except BaseException as error:
            connection.close()
            if tls.optional and isinstance(error, OSError) and not isinstance(error, ssl.SSLCertVerificationError):
                return await _open_connection(loop, host, port, None)
            raise
    return connection


async def _run_client_handshake(
    connection: NewConnection, target: str, secret: bytes, tls: ClusterTls | None
) -> tuple[bytes, int, str]:
    """Do the dialler's side of the handshake. Returns the port's answer, with its status and its reason."""
    if tls is not None and isinstance(connection.sock, ssl.SSLSocket):
        secret = tls.key
    theirs = handshake.parse_challenge(
        await _read_handshake_bytes(connection, handshake.GREETING_SIZE, "the peer closed before its greeting")
    )
    nonce = os.urandom(handshake.NONCE_SIZE)
    await connection.write(handshake.build_client_proof(secret, theirs, nonce, target))
    head = await _read_handshake_bytes(connection, handshake.ANSWER_HEAD, NOT_ACCEPTED)
    rest = handshake.server_reply_size(head) - len(head)
    answer = head + await _read_handshake_bytes(connection, rest, "the peer closed in the middle of its answer")
    return answer, *handshake.verify_server_reply(secret, theirs, nonce, target, answer)


async def _read_handshake_bytes(connection: NewConnection, size: int, otherwise: str) -> bytes:
    try:
        return await connection.read(size)
    except ConnectionResetError:
        raise HandshakeError(otherwise) from None


async def _connect_first_reachable_address(loop: asyncio.AbstractEventLoop, host: str, port: int) -> socket.socket:
    """A connection to the first address of the host that accepts one."""
    last: OSError = OSError(errno.EADDRNOTAVAIL, f"{host} has no address")
    for family, address in await resolve_host(loop, host, port):
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            set_socket_options(sock)
            async with asyncio.timeout(CONNECT_S):
                await loop.sock_connect(sock, address)
            return sock
        except OSError as error:
            sock.close()
            last = error
        except BaseException:
            sock.close()
            raise
    raise last


def set_socket_options(sock: socket.socket) -> None:
    """Set up the socket so that small frames leave at once and a lost peer is noticed."""
    enable_dead_peer_detection(
        sock, unanswered_ms=USER_TIMEOUT_MS, idle_s=KEEP_IDLE_S, interval_s=KEEP_INTERVAL_S, probes=KEEP_PROBES
    )
