"""A ``FrameStream`` on a socket whose TLS handshake is done.

What waits to leave is gathered into one buffer a process, file ranges too, and is encrypted from there. So a connection
holds no copy of a response. If the socket is full, OpenSSL keeps one record and must be offered the same bytes again.
Those bytes stay at the front of the queue until then.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from typing import Any

from logeion.host import pread_into_buffer, set_receive_low_watermark, set_tcp_cork
from logeion.wire.buffers import Buffer, FileRange

from .stream import FrameStream

# The most bytes in a TLS record.
RECORD = 16_384
# How many bytes must arrive to wake the loop inside a large frame: librdkafka sends records of about 2 KB one by one.
PORTION = 65_536

_gathered = memoryview(bytearray(16 * RECORD))


def make_frame_stream(loop: asyncio.AbstractEventLoop, sock: socket.socket, **options: Any) -> FrameStream:
    """The stream for a socket with or without TLS."""
    return TlsStream(loop, sock, **options) if isinstance(sock, ssl.SSLSocket) else FrameStream(loop, sock, **options)


class TlsStream(FrameStream):
    """Frames over TLS."""

    waiting: int

    def __init__(self, loop: asyncio.AbstractEventLoop, sock: ssl.SSLSocket, **options: Any) -> None:
        self._tls = sock
        self._reads_soon = False
        self._wakes_at = 1
        super().__init__(loop, sock, **options)
        self._receive = self._decrypt_into
        self._read = self._decrypt_record

    # In

    def _on_readable(self) -> None:
        super()._on_readable()
        # OpenSSL may have taken a record of the missing bytes from the socket already.
        size = PORTION if self.missing_frame_bytes > PORTION + 2 * RECORD else 1
        if size != self._wakes_at and self._tcp and not self.closed:
            self._wakes_at = size
            set_receive_low_watermark(self._tls, size)

    def _decrypt_record(self, most: int) -> bytes:
        """One record holds a small request. A read of a further one would fail, and that costs as much again."""
        try:
            data: bytes = self._tls.read(most)
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise BlockingIOError from None
        if len(data) == most:
            self._schedule_pending_tls_read()
        return data

    def _decrypt_into(self, room: Any) -> int:
        read: Any = self._tls.read
        have, size = 0, len(room)
        try:
            while have < size and (count := read(size - have, room[have:])):
                have += count
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            if not have:
                raise BlockingIOError from None
        except OSError as error:
            if not have:
                raise
            self._on_write_error(error)
        if have == size:
            self._schedule_pending_tls_read()
        return have

    def _update_read_registration(self) -> None:
        super()._update_read_registration()
        self._schedule_pending_tls_read()

    def _schedule_pending_tls_read(self) -> None:
        """The rest of a record waits in OpenSSL, where the loop does not see it."""
        if self._registered and not self._reads_soon and self._tls.pending():
            self._reads_soon = True
            self.loop.call_soon(self._read_pending_tls_bytes)

    def _read_pending_tls_bytes(self) -> None:
        self._reads_soon = False
        if self._registered and self._tls.pending():
            self._on_readable()

    # Out

    def _try_send_immediately(self, parts: list[Buffer], size: int) -> int:
        if size > RECORD:
            return 0
        try:
            return self._tls.write(b"".join(parts))  # type: ignore[arg-type]  # none is a FileRange
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            return 0

    def _send_file(self, part: FileRange) -> int:
        return self._send_memory_buffers()

    def _send_memory_buffers(self) -> int:
        data = _gathered[: self._fill_send_buffer()]
        write, sent, size = self._tls.write, 0, len(data)
        # Each record is a system call. Corked, the records leave in large segments.
        corked = self._tcp and size > RECORD
        if corked:
            set_tcp_cork(self._tls, True)
        try:
            while sent < size:
                sent += write(data[sent : sent + RECORD])
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise BlockingIOError from None
        finally:
            if corked:
                set_tcp_cork(self._tls, False)
            self._discard_sent_bytes(sent)
        return sent

    def _fill_send_buffer(self) -> int:
        """Copy the front of the queue into the buffer; returns the number of bytes."""
        have = 0
        for part in self._out:
            if callable(part):
                continue
            room = _gathered[have : have + len(part)]
            if not isinstance(part, FileRange):
                room[:] = memoryview(part)[: len(room)]
            elif pread_into_buffer(part.fd, room, part.position) < len(room):
                raise OSError(0, "the file ended before the end of a range")
            have += len(room)
            if have == len(_gathered):
                break
        return have

    def _discard_sent_bytes(self, sent: int) -> None:
        """Remove the ``sent`` bytes from the queue. The callbacks between them stay at its front."""
        out, due = self._out, []
        self.waiting -= sent
        while sent:
            first = out.popleft()
            if callable(first):
                due.append(first)
            elif len(first) <= sent:
                sent -= len(first)
            elif isinstance(first, FileRange):
                out.appendleft(FileRange(first.fd, first.position + sent, first.size - sent))
                break
            else:
                out.appendleft(memoryview(first)[sent:])
                break
        out.extendleft(reversed(due))

    def close(self, reason: str) -> None:
        """Send TLS's close_notify if the socket has room, and close."""
        if not self.closed:
            with contextlib.suppress(OSError):
                self._tls.unwrap()
        super().close(reason)
