"""One non-blocking stream socket, cut into frames on the way in and gathered on the way out.

The hot path of the product: lanes between actors and the Kafka port both stand on it. No asyncio transport is
involved: the loop only says when the socket is ready.

In: a small read gives bytes. Other reads share one scratch buffer a process. A frame that arrives whole in it is handed
over as a view of scratch, valid during the callback only. A larger one is received straight into a buffer of its own,
of which only what has really arrived takes memory, never what was claimed (``buffers``). A peer that is not ``trusted``
is held to what ``intake`` allows.
Out: bytes, views and file ranges leave in order, by ``sendmsg`` and ``sendfile``.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from logeion.host import MORE, configure_stream_socket, send_file
from logeion.wire.buffers import Buffer, FileRange

from .buffers import Frame, pool
from .intake import FIRST_BYTES, intake

__all__ = ["PEER_CLOSED", "Frame", "FrameError", "FrameStream", "Measure"]

# The reason for the end of a stream that its peer has closed, as opposed to a reset or a timeout.
PEER_CLOSED: Final = "the peer closed the connection"

SCRATCH: Final = 256 * 1024
# Frames of this size or more are received into a buffer of their own; smaller unfinished ones are copied out of
# scratch.
LARGE: Final = 64 * 1024
# After a large frame another is likely. Only this many bytes of the next frame pass through scratch; the rest goes
# straight to the frame's own buffer.
HEAD = 2048
SOCKET_BUFFER = 2 * 1024 * 1024
IOV_MAX: Final = 64
FILE_CHUNK = 1024 * 1024
# How much one socket may move in one turn of the loop before the others have theirs.
TURN_BYTES: Final = 4 * 1024 * 1024
# The minimum number of bytes counted for a system call that sends: a response may consist of thousands of small ranges.
CALL_BYTES = 8 * 1024
# An untrusted client may send only this many bytes of small requests in one turn, because each request costs far more
# than its bytes. The leaders' answers wait behind the requests of all clients. So do the pings of Node, which kills a
# process that answers too late.
TURN_SMALL: Final = 4096
# How many turns' reads follow at once after a failed write. They empty a full socket.
LAST_READS: Final = 64

_scratch_view: Final = memoryview(bytearray(SCRATCH))


class FrameError(Exception):
    """The peer's bytes cannot be a frame: raised by a ``measure`` function; the stream closes."""


Measure = Callable[[bytes | memoryview], int]
"""Given at least ``header_size`` bytes: the whole frame's size, prefix included; raises ``FrameError`` if insane."""


class FrameStream:
    """Reads and writes the frames of one socket.

    All callbacks come from the loop and may close the stream; their exceptions are not caught here. ``on_frame(frame)``
    for each frame; ``on_closed(reason)`` once, never from within ``write``; ``on_drained()`` when what waits to leave
    has fallen below ``low_water`` after it was above ``high_water`` (see ``congested``); ``on_last()`` when no
    further frame will come, while the stream can still write.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        sock: socket.socket,
        *,
        header_size: int,
        measure: Measure,
        on_frame: Callable[[Frame], object],
        on_closed: Callable[[str], object],
        on_drained: Callable[[], object] | None = None,
        on_last: Callable[[], object] | None = None,
        trusted: bool = True,
        first_bytes: int = FIRST_BYTES,
        high_water: int = 8 * 1024 * 1024,
        low_water: int = 1024 * 1024,
        socket_buffer: int = SOCKET_BUFFER,
    ) -> None:
        self.loop = loop
        self.sock = sock
        self.trusted = trusted
        self.frames: int = 0
        self.closed: bool = False
        self.last_read: float = loop.time()
        self._fd = sock.fileno()
        self._receive: Callable[[memoryview], int] = sock.recv_into
        self._read: Callable[[int], bytes] = sock.recv
        self._send: Callable[[Buffer], int] = sock.send  # type: ignore[assignment]  # never given a FileRange
        self._time = loop.time
        self._header_size = header_size
        self._measure = measure
        self._on_frame = on_frame
        self._on_closed = on_closed
        self._on_drained = on_drained
        self._on_last = on_last
        self._high, self._low = high_water, low_water
        self._first_bytes = max(first_bytes, header_size)
        # The unfinished frame: its buffer, what of it has arrived, its size (or the prefix's, while that is unknown).
        self._part: memoryview | None = None
        self._have = 0
        self._need = 0
        # How much is received into scratch at once, and how much of that after a small frame.
        self._most = SCRATCH if trusted else TURN_SMALL
        self._head = self._most if trusted else min(self._first_bytes, self._most)
        self._out: deque[Buffer | Callable[[], object]] = deque()
        # Bytes that wait to leave.
        self.waiting: int = 0
        # Whether more waits than the high water mark; ``on_drained`` tells when that is over.
        self.congested: bool = False
        self._broken = False
        # Reading is wanted by the user, and not held up by the intake.
        self._wanted = False
        self._held = False
        self._registered = False
        self._writing = False
        sock.setblocking(False)
        configure_stream_socket(sock, socket_buffer)
        self._tcp = sock.family in (socket.AF_INET, socket.AF_INET6)
        pool.loop = loop
        self.resume_reading()

    # In

    @property
    def missing_frame_bytes(self) -> int:
        """Bytes that the unfinished frame still lacks (0: there is none)."""
        return self._need - self._have if self._part is not None else 0

    def pause_reading(self) -> None:
        """Hand over no more frames after those that have arrived with the current one."""
        self._wanted = False
        self._update_read_registration()

    def resume_reading(self) -> None:
        """Read on."""
        if not self._wanted:
            self._wanted = True
            self._update_read_registration()

    def pause_for_memory(self) -> None:
        """The intake has no room for this frame yet."""
        self._held = True
        self._update_read_registration()

    def resume_after_memory_wait(self) -> None:
        """The intake has room now."""
        self._held = False
        self._update_read_registration()

    def _update_read_registration(self) -> None:
        reads = self._wanted and not self._held and not self.closed
        if reads and not self._registered:
            self._registered = True
            self.loop.add_reader(self._fd, self._on_readable)
        elif not reads and self._registered:
            self._registered = False
            self.loop.remove_reader(self._fd)

    def _on_readable(self) -> None:
        budget = TURN_BYTES
        while budget > 0 and self._registered:
            part, frames = self._part, self.frames
            most = self._head if part is None else self._need - self._have
            if most == SCRATCH and part is None and not self.trusted and intake.is_full():
                # Frames that arrive whole in scratch would not wait for memory.
                most = TURN_SMALL
            data: bytes | memoryview = b""
            try:
                if part is not None:
                    count = self._receive(part[self._have : self._need])
                elif most <= TURN_SMALL:
                    data = self._read(most)
                    count = len(data)
                else:
                    count = self._receive(_scratch_view if most == SCRATCH else _scratch_view[:most])
                    data = _scratch_view[:count]
            except BlockingIOError, InterruptedError:
                break
            except OSError as error:
                self.close(f"{error.strerror or error}")
                return
            if count == 0:
                self._on_eof(self._eof_reason())
                return
            budget -= count
            try:
                if part is None:
                    self._split_into_frames(data, count)
                    if pool.poisons and not isinstance(data, bytes):
                        pool.overwrite_freed_buffer(data)
                else:
                    self._have += count
                    self._on_partial_frame_data(part)
            except FrameError as error:
                self._on_eof(str(error))
                return
            # Small frames cost far more than their bytes, so one read of them is enough for a turn.
            if count < most or (self.frames > frames and (part is None or not self.trusted)):
                break
        self.last_read = self._time()

    def _eof_reason(self) -> str:
        """Why a read returned nothing. A reset looks like a FIN under TLS, or after a write has taken its error."""
        if self._tcp:
            try:
                self.sock.getpeername()
            except OSError:
                # EPIPE: the reset came after a FIN, in response to bytes of ours, such as a TLS alert.
                if self.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) != errno.EPIPE:
                    return "Connection reset by peer"
        return PEER_CLOSED

    def _on_eof(self, reason: str) -> None:
        if self._on_last is not None:
            self._on_last()
        self.close(reason)

    def _split_into_frames(self, data: bytes | memoryview, end: int) -> None:
        """Hand over the whole frames in these ``end`` bytes, and keep the beginning of the next frame."""
        at = 0
        header_size, measure = self._header_size, self._measure
        while end - at >= header_size:
            size = measure(data[at : at + header_size] if at else data)
            if end - at < size:
                self._begin_partial_frame(data[at:], size)
                return
            self._head = self._most if size <= TURN_SMALL else SCRATCH
            self.frames += 1
            frame = Frame(data if size == end else data[at : at + size], None, size == end)
            self._on_frame(frame)
            if frame.owner is not None:
                # Nothing else is to be done about a frame in scratch.
                frame.free_unless_retained()
            at += size
            if self.closed:
                return
        if at < end:
            self._begin_partial_frame(data[at:], header_size)

    def _begin_partial_frame(self, data: bytes | memoryview, need: int) -> None:
        have = len(data)
        self._have, self._need = have, need
        if need > TURN_SMALL:
            self._head = HEAD if need >= LARGE else SCRATCH
        if not self.trusted and need > self._first_bytes and not intake.try_admit_frame(self, need):
            # Until the intake has room, the frame holds no more than ``first_bytes``.
            self._part = memoryview(bytearray(data))
            self.pause_for_memory()
            return
        self._part = pool.acquire(need)
        self._part[:have] = data

    def on_frame_admitted(self) -> None:
        """The intake has let this frame in: give it a buffer, and read on."""
        old = self._part
        if old is not None and not self.closed:
            self._part = pool.acquire(self._need)
            self._part[: self._have] = old[: self._have]
            self.resume_after_memory_wait()

    def _on_partial_frame_data(self, part: memoryview) -> None:
        if self._have < self._need:
            if not self.trusted:
                intake.on_frame_progress(self, self._have)
            return
        if self._have == self._header_size:
            need = self._measure(part[: self._have])
            if self._have < need:
                head = bytes(part[: self._have])
                pool.release(part)
                self._begin_partial_frame(head, need)
                return
        self._part = None
        self._deliver_frame(Frame(part[: self._need], part))
        # Only now, so that the frame's memory is counted without a gap.
        if not self.trusted:
            intake.release_frame_memory(self)

    def _deliver_frame(self, frame: Frame) -> None:
        self.frames += 1
        self._on_frame(frame)
        frame.free_unless_retained()

    # Out

    def write(self, buffers: Iterable[Buffer], on_sent: Callable[[], object] | None = None) -> None:
        """Send these buffers in order; ``on_sent`` when the kernel has the last byte, or the stream closes."""
        if self.closed:
            if on_sent is not None:
                on_sent()
            return
        parts = buffers if isinstance(buffers, list) else list(buffers)
        size = sent = 0
        at_once = not self._out and not self._writing and not self._broken
        for part in parts:
            size += len(part)
            at_once = at_once and type(part) is not FileRange
        if size and at_once and len(parts) <= IOV_MAX:
            # Most messages leave at once and whole, without a place in the queue.
            try:
                sent = self._try_send_immediately(parts, size)
            except BlockingIOError, InterruptedError:
                pass
            except OSError as error:
                self._on_write_error(error)
            if sent == size:
                if on_sent is not None:
                    on_sent()
                return
        self._out.extend([part for part in parts if len(part)])
        self.waiting += size
        self._discard_sent_bytes(sent)
        if on_sent is not None:
            self._out.append(on_sent)
        if not self._writing:
            self._flush()
        if self.waiting > self._high:
            self.congested = True

    def _try_send_immediately(self, parts: list[Buffer], size: int) -> int:
        """Send what the socket takes of these ``size`` bytes in memory; returns how many."""
        return self.sock.sendmsg(parts) if len(parts) > 1 else self._send(parts[0])  # type: ignore[arg-type]

    def buffer_queued_file_ranges(self) -> None:
        """Read the file ranges that wait: from now on their files may be closed."""
        for at, part in enumerate(self._out):
            if not isinstance(part, FileRange):
                continue
            try:
                data = os.pread(part.fd, part.size, part.position)
            except OSError as error:
                self._on_write_error(error)
                return
            if len(data) < part.size:
                self._on_write_error(
                    OSError(0, f"the file ended {part.size - len(data)} bytes before the end of a range")
                )
                return
            self._out[at] = data

    def _on_write_error(self, error: OSError) -> None:
        """Close soon, but not now: the caller of ``write`` is not prepared for ``on_closed``."""
        self._broken = True
        self.loop.call_soon(self._drain_and_close, f"{error.strerror or error}")

    def _drain_and_close(self, reason: str) -> None:
        """A write to an actor that has ended fails while that actor's last answers are still unread."""
        for _ in range(LAST_READS if self.trusted else 0):
            frames = self.frames
            self._on_readable()
            if self.frames == frames:
                break
        self.close(reason)

    def _flush(self) -> None:
        budget = TURN_BYTES
        while self._out and budget > 0 and not self._broken:
            first = self._out[0]
            if callable(first):
                self._out.popleft()
                first()
                continue
            try:
                sent = self._send_file(first) if isinstance(first, FileRange) else self._send_memory_buffers()
                budget -= max(sent, CALL_BYTES)
            except BlockingIOError, InterruptedError:
                break
            except OSError as error:
                self._on_write_error(error)
        if self.closed:
            return
        if self._out and not self._broken:
            if not self._writing:
                self._writing = True
                self.loop.add_writer(self._fd, self._flush)
        elif self._writing:
            self._writing = False
            self.loop.remove_writer(self._fd)
        if self.congested and self.waiting <= self._low:
            self.congested = False
            if self._on_drained is not None:
                self._on_drained()

    def _send_memory_buffers(self) -> int:
        out = self._out
        batch: list[bytes | bytearray | memoryview] = []
        more = 0
        for buffer in out:
            if isinstance(buffer, FileRange):
                # The head of a response leaves in one segment with the file behind it.
                more = MORE if self._tcp else 0
                break
            if len(batch) == IOV_MAX:
                break
            if not callable(buffer):
                batch.append(buffer)
        sent = self.sock.sendmsg(batch, (), more)
        self._discard_sent_bytes(sent)
        return sent

    def _discard_sent_bytes(self, sent: int) -> None:
        """Remove the ``sent`` bytes of memory from the front of the queue."""
        out = self._out
        self.waiting -= sent
        left = sent
        while left:
            first = out[0]
            if callable(first):
                out.popleft()
                first()
                continue
            size = len(first)
            if left < size:
                assert not isinstance(first, FileRange)
                out[0] = memoryview(first)[left:]
                break
            left -= size
            out.popleft()

    def _send_file(self, part: FileRange) -> int:
        sent = send_file(self._fd, part.fd, part.position, min(part.size, FILE_CHUNK))
        if sent == 0:
            raise OSError(0, f"the file ended {part.size} bytes before the range it was asked for")
        self.waiting -= sent
        if sent == part.size:
            self._out.popleft()
        else:
            self._out[0] = FileRange(part.fd, part.position + sent, part.size - sent)
        return sent

    def close(self, reason: str) -> None:
        """Close the stream, unless it is closed. Unsent bytes are dropped, and their ``on_sent`` callbacks run."""
        if self.closed:
            return
        self.closed = True
        self._update_read_registration()
        if self._writing:
            self._writing = False
            self.loop.remove_writer(self._fd)
        self.sock.close()
        callbacks = [waiting for waiting in self._out if callable(waiting)]
        self._out.clear()
        self.waiting = 0
        if not self.trusted:
            intake.release_frame_memory(self)
        if self._part is not None:
            pool.release(self._part)
            self._part = None
        for callback in callbacks:
            callback()
        self._on_closed(reason)
