"""A connection during its handshakes, before a stream takes its socket. The caller sets the deadline."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial

from .tls_socket import TlsSocket

# How long, and for how many reads, a refused peer may go on sending.
LINGER_S, LINGER_READS = 1.0, 16


class NewConnection:
    """Reads exactly the bytes that are asked for, so later bytes stay in ``sock``. Methods raise ``OSError``."""

    def __init__(self, loop: asyncio.AbstractEventLoop, sock: socket.socket) -> None:
        sock.setblocking(False)
        self.sock: socket.socket = sock
        self._loop = loop
        self._step: Future[None] | None = None

    async def peek(self) -> bytes:
        """The peer's first bytes, which stay unread; empty if the peer has left. Only before TLS."""
        return await self._retry_while_blocked(partial(self.sock.recv, 4, socket.MSG_PEEK))

    async def run_tls_handshake(
        self, context: ssl.SSLContext, *, host: str | None = None, thread: Executor | None = None
    ) -> None:
        """Do the TLS handshake: as the client of ``host``, else as the server. ``thread`` does the calculations."""
        context.sslsocket_class = TlsSocket
        sock = self.sock = context.wrap_socket(
            self.sock, server_side=host is None, server_hostname=host, do_handshake_on_connect=False
        )
        while True:
            try:
                if thread is None:
                    sock.do_handshake()
                else:
                    self._step = thread.submit(sock.do_handshake)
                    await asyncio.wrap_future(self._step, loop=self._loop)
                return
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as wish:
                writes = isinstance(wish, ssl.SSLWantWriteError)
            await self._wait_for_socket(writes)

    def drop_tls_layer(self) -> None:
        """Go back to the bare socket, on which another TLS handshake follows."""
        self.sock = socket.socket(fileno=self.sock.detach())
        self.sock.setblocking(False)

    async def read(self, size: int) -> bytes:
        """Read ``size`` bytes; raises ``ConnectionResetError`` if the peer leaves before."""
        data = bytearray()
        while len(data) < size:
            more = await self._retry_while_blocked(partial(self.sock.recv, size - len(data)))
            if not more:
                raise ConnectionResetError("the peer closed the connection")
            data += more
            if len(data) < size:
                # A peer that sends byte by byte must not keep the loop to itself.
                await asyncio.sleep(0)
        return bytes(data)

    async def pipe_to(self, other: NewConnection) -> None:
        """Copy all that arrives here into the other connection, until the peer leaves."""
        while data := await self._retry_while_blocked(partial(self.sock.recv, 65_536)):
            await other.write(data)

    async def write(self, data: bytes) -> None:
        """Send all these bytes."""
        while data:
            data = data[await self._retry_while_blocked(partial(self.sock.send, data), writes=True) :]

    async def drain_before_close(self) -> None:
        """Give the peer time to read why it is refused. Closing with unread bytes would reset the connection."""
        with contextlib.suppress(OSError):
            self.sock.shutdown(socket.SHUT_WR)
            async with asyncio.timeout(LINGER_S):
                for _ in range(LINGER_READS):
                    if not await self._retry_while_blocked(partial(self.sock.recv, 16_384)):
                        return

    def close(self) -> None:
        """Close the socket, as soon as no thread uses it. No method may still be waiting."""
        if self._step is None:
            self.sock.close()
        else:
            self._step.add_done_callback(lambda _: self.sock.close())

    async def _retry_while_blocked[T](self, call: Callable[[], T], *, writes: bool = False) -> T:
        while True:
            try:
                return call()
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as wish:
                writes = isinstance(wish, ssl.SSLWantWriteError)
            except BlockingIOError:
                pass
            await self._wait_for_socket(writes)

    async def _wait_for_socket(self, writes: bool) -> None:
        loop, descriptor = self._loop, self.sock.fileno()
        ready = loop.create_future()
        (loop.add_writer if writes else loop.add_reader)(descriptor, _resolve_future, ready)
        try:
            await ready
        finally:
            (loop.remove_writer if writes else loop.remove_reader)(descriptor)


def _resolve_future(ready: asyncio.Future[None]) -> None:
    if not ready.done():
        ready.set_result(None)
