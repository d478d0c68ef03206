"""What asyncio's actors talk by, over simulated ports: lanes that look like the real ones, and clients' connections."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from logeion.actors.lanes.buffers import Frame
from logeion.actors.lanes.lane import (
    Lane,
    LaneClosed,
    LaneListener,
    LaneTimeout,
    OnLane,
    OnReply,
    RefusedError,
    refuse_unknown_message,
)
from logeion.actors.lanes.stream import PEER_CLOSED
from logeion.wire.buffers import Buffer, FileRange
from tests.sim.world.network import Port

if TYPE_CHECKING:
    from tests.sim.world.virtual_loop import AsyncProcess, VirtualLoop

# What carries the bytes of clients over a port: it stands for nothing.
BYTES = m.Ping()


class SimLane(Lane):
    """A lane over a ``Port``, whose peer has said who it is. Its process is told what comes and what goes."""

    def __init__(self, process: AsyncProcess, port: Port) -> None:
        self.loop = process.loop
        self.peer = port.other.hello
        self.on_message = refuse_unknown_message
        self.on_closed = None
        self.requests_max = 0
        self.port = port
        self._process = process
        self._reason = "the peer is gone"
        self._given_up = False
        port.on_message = self._heard
        port.on_closed = self._finish_closing

    @property
    def owner(self) -> m.Hello:
        return self._process.hello

    @property
    def closed(self) -> bool:
        return self._given_up or not self.port.open

    @property
    def congested(self) -> bool:
        return False

    @property
    def pending_request_count(self) -> int:
        return len(self.port._calls)

    def call(
        self,
        message: m.Message,
        payload: Sequence[Buffer] = (),
        *,
        on_reply: OnReply,
        timeout_s: float,
        on_sent: Callable[[], None] | None = None,
    ) -> None:
        def answered(reply: m.Message | None) -> None:
            if isinstance(reply, m.Refused):
                on_reply(RefusedError(reply.code, reply.reason, reply.leader_epoch, reply.records))
            elif reply is not None:
                on_reply(reply)  # type: ignore[arg-type]  # one of all messages
            elif self.closed:
                on_reply(LaneClosed(self._reason))
            else:
                on_reply(LaneTimeout("no answer in time"))

        self._process.says(self, 0, message)
        self.port.call(message, answered, timeout_s, self._joined(payload, on_sent))

    def try_call_bundled(self, call: Any, message: m.Message, payload: bytes, now: float) -> bool:
        self.call(message, (payload,), on_reply=call.on_response, timeout_s=call.deadline - now)
        return True

    def tell(
        self, message: m.Message, payload: Sequence[Buffer] = (), on_sent: Callable[[], None] | None = None
    ) -> None:
        self._process.says(self, 0, message)
        self.port.tell(message, self._joined(payload, on_sent))

    def reply(
        self,
        request: int,
        message: m.Message,
        payload: Sequence[Buffer] = (),
        on_sent: Callable[[], None] | None = None,
    ) -> None:
        self._process.says(self, request, message)
        self.port.reply(request, message, self._joined(payload, on_sent))

    def close(self, reason: str = "closed here") -> None:
        if self.closed:
            return
        self._reason = reason
        late_s = self._process.late_s
        if not late_s:
            self.port.close()
            return
        # What had come already is handed on, as may happen to any process.
        self._given_up = True
        self._process.later(late_s, self.port.close)
        self._finish_closing(self.port)

    def _joined(self, payload: Sequence[Buffer], on_sent: Callable[[], None] | None) -> bytes:
        data = b"".join([read_buffer(self._process, buffer) for buffer in payload]) if payload else b""
        if on_sent is not None:
            on_sent()
        return data

    def _heard(self, port: Port, request: int, message: Any, payload: bytes) -> None:
        self._process.hears(self, request, message, payload)
        # Every other request had come alone.
        self.on_message(self, request, message, Frame(payload, None, alone=request % 2 == 0))

    def _finish_closing(self, port: Port) -> None:
        on_closed, self.on_closed = self.on_closed, None
        if on_closed is not None:
            on_closed(self, PEER_CLOSED if port.got_fin else self._reason)


def read_buffer(process: AsyncProcess, buffer: Buffer) -> bytes:
    """The bytes of a buffer, be it a range of a simulated file."""
    if not isinstance(buffer, FileRange):
        return bytes(buffer)
    assert process.files is not None
    data = process.files.pread(buffer.fd, buffer.size, buffer.position)
    if len(data) < buffer.size:
        raise OSError(0, f"the file ended {buffer.size - len(data)} bytes before the range it was asked for")
    return data


class Lanes(dict[Lane, None]):
    """A set in the order in which they came: a set of objects has another one in each run."""

    def add(self, lane: Lane) -> None:
        self[lane] = None

    def discard(self, lane: Lane) -> None:
        self.pop(lane, None)


class SimListener(LaneListener):
    """The socket on which a process listens."""

    def __init__(self, process: AsyncProcess, path: Path, on_lane: OnLane) -> None:
        self.loop = process.loop
        self.path = path
        self.lanes = Lanes()  # type: ignore[assignment]
        self._on_lane = on_lane
        self._process = process
        process.listener = self

    def welcome(self, port: Port) -> None:
        """Somebody has dialled."""
        lane = SimLane(self._process, port)
        self.lanes.add(lane)
        lane.on_closed = self._ended
        self._on_lane(lane)
        theirs = lane.on_closed
        if theirs is None or theirs == self._ended:
            return

        def ended(lane: Lane, reason: str) -> None:
            self.lanes.discard(lane)
            theirs(lane, reason)

        lane.on_closed = ended

    def _ended(self, lane: Lane, reason: str) -> None:
        self.lanes.discard(lane)

    def close(self) -> None:
        self._process.listener = None
        for lane in list(self.lanes):
            lane.close()


class SimSocket:
    """What a connection wants to know of its socket."""

    def __init__(self, port: Port) -> None:
        self.port = port

    def getsockname(self) -> tuple[str, int]:
        return f"host-{self.port.process.host}", 9092


class SimStream:
    """In place of ``FrameStream`` under a client's connection: whole frames, over a ``Port``.

    What is written leaves at once, or, to a client that reads slowly, later: file ranges are read then.
    """

    congested = False

    def __init__(
        self,
        loop: VirtualLoop,
        sock: SimSocket,
        *,
        header_size: int,
        measure: Callable[[memoryview], int],
        on_frame: Callable[[Frame], None],
        on_closed: Callable[[str], None],
        on_drained: Callable[[], None],
        on_last: Callable[[], None],
        trusted: bool,
    ) -> None:
        self.frames = 0
        self.closed = False
        self.last_read = loop.time()
        self._loop = loop
        self._process = loop.process
        self._port = sock.port
        self._on_frame, self._on_closed = on_frame, on_closed
        self._paused = False
        self._in: deque[bytes] = deque()
        self._out: deque[tuple[list[Buffer], Callable[[], None] | None]] = deque()
        self._slow = self._process.engine.random.random() < 0.2
        self._port.on_message = self._arrived
        self._port.on_closed = lambda _: self.close("the peer closed the connection")

    def _arrived(self, port: Port, request: int, message: Any, payload: bytes) -> None:
        self._in.append(payload)
        self._hand_over()

    def _hand_over(self) -> None:
        while self._in and not self._paused and not self.closed:
            self.frames += 1
            self.last_read = self._loop.time()
            frame = Frame(self._in.popleft(), None)
            self._on_frame(frame)
            frame.free_unless_retained()

    def pause_reading(self) -> None:
        self._paused = True

    def resume_reading(self) -> None:
        if self._paused:
            self._paused = False
            self._loop.call_soon(self._hand_over)

    def write(self, buffers: Iterable[Buffer], on_sent: Callable[[], None] | None = None) -> None:
        if self.closed:
            if on_sent is not None:
                on_sent()
            return
        self._out.append((list(buffers), on_sent))
        if not self._slow:
            self._flush()
        elif len(self._out) == 1:
            self._process.later(self._process.engine.random.uniform(0.001, 0.03), self._flush)

    def _flush(self) -> None:
        while self._out and not self.closed:
            buffers, on_sent = self._out[0]
            try:
                data = b"".join(read_buffer(self._process, buffer) for buffer in buffers)
            except OSError as error:
                # Not now: whoever writes is not prepared for ``on_closed``.
                self._loop.call_soon(self.close, str(error))
                return
            self._out.popleft()
            while data:
                size = 4 + int.from_bytes(data[:4])
                self._port.tell(BYTES, data[:size])
                data = data[size:]
            if on_sent is not None:
                on_sent()

    def close(self, reason: str) -> None:
        if self.closed:
            return
        self.closed = True
        waiting, self._out = self._out, deque()
        for _, on_sent in waiting:
            if on_sent is not None:
                on_sent()
        self._port.on_closed = None
        self._port.close()
        self._on_closed(reason)
