"""The lane between Supervisor and Node. The Supervisor's end has no event loop; Node's end is an ordinary lane.

Thespian's messages are not used here: when both sides send at once, one side can wait for seconds (a leader once
started ten seconds late). The Supervisor has no asyncio, so it reads when Thespian reports a readable socket, and never
waits to write. A Node that does not read loses the lane, dials again, and asks for the list of processes.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec

from logeion.host import peer_is_same_user

from ...lanes.handover import bind_unix_socket
from ...lanes.kept_lane import KeptLane
from ...lanes.lane import Lane, decode_frame, dial, encode_frame, parse_frame_size, socket_path
from ...lanes.stream import FrameError
from ...messages import AnyMessage, Hello, ListActors, Message

# JSON log lines show this name, and users filter by it.
log: logging.Logger = logging.getLogger("logeion.actors.runtime.supervisor_lane")

NAME = "supervisor"
# The socket at which the command checks that the Supervisor is responsive.
LIFE = "life"
# The command needs two connections there: one sends pings, and one waits for the Supervisor's exit.
ASKING_MAX = 8
# How many bytes Node may leave unread before it loses the lane.
UNREAD_MAX = 8 * 1024 * 1024
FRAME_MAX = 1024 * 1024
# How many messages of Node may wait until the lane to the Supervisor is open.
UNSENT_MAX = 10_000


class Listener:
    """A listening socket of the Supervisor.

    Without a free descriptor a waiting connection keeps the socket readable. So the socket is ``stuck`` then, and is
    not watched until a later ``accept`` has worked.
    """

    def __init__(self, path: Path) -> None:
        self.stuck: bool = False
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.setblocking(False)
        bind_unix_socket(self._socket, path, backlog=8)

    @property
    def descriptors(self) -> list[int]:
        return [] if self.stuck else [self._socket.fileno()]

    def accept(self) -> socket.socket | None:
        """The next connection of our own user."""
        was_stuck, self.stuck = self.stuck, False
        while True:
            try:
                connection, _ = self._socket.accept()
            except BlockingIOError:
                return None
            except OSError as error:
                if not was_stuck:
                    log.warning("the supervisor cannot accept a connection, and tries again: %s", error)
                self.stuck = True
                return None
            if peer_is_same_user(connection):
                connection.setblocking(False)
                return connection
            log.warning("lane refused: the peer is another user")
            connection.close()


class NodeEnd(Listener):
    """The Supervisor's end. ``descriptors`` are to be watched; ``receive`` whenever one is readable, or might be."""

    def __init__(self, run_dir: Path, hello: Hello) -> None:
        super().__init__(socket_path(run_dir, NAME))
        self._hello = hello
        self._lane: socket.socket | None = None
        self._greeted = False
        self._in = b""
        self._out = bytearray()

    @property
    def descriptors(self) -> list[int]:
        """The descriptors of the listener and of the lane, if a lane is open."""
        return super().descriptors + ([] if self._lane is None else [self._lane.fileno()])

    @property
    def has_unsent_data(self) -> bool:
        """Whether ``flush`` is to be tried again in a moment."""
        return bool(self._out)

    def receive(self) -> list[AnyMessage]:
        """The messages that Node has sent since the last call."""
        messages = self._read_messages()
        while self._accept_lane():
            messages += self._read_messages()
        return messages

    def send(self, message: Message) -> None:
        """Send a message to Node. Without a lane the message is lost: the next Node asks for the list of processes."""
        if self._lane is not None:
            self._buffer_message(message)
            self.flush()

    def flush(self) -> None:
        """Write what did not fit before."""
        while self._lane is not None and self._out:
            try:
                del self._out[: self._lane.send(self._out)]
            except BlockingIOError, InterruptedError:
                if len(self._out) > UNREAD_MAX:
                    self._close_lane("the node agent does not read")
                return
            except OSError:
                # Node is gone. The lane stays open until Node's last messages are read.
                self._out.clear()

    def _buffer_message(self, message: Message) -> None:
        for part in encode_frame(0, message, ())[0]:
            assert isinstance(part, bytes)
            self._out += part

    def _accept_lane(self) -> bool:
        lane = self.accept()
        if lane is None:
            return False
        # There is only one Node, so an earlier lane belongs to a Node that is gone.
        self._close_lane("")
        self._lane = lane
        self._buffer_message(self._hello)
        self.flush()
        return True

    def _read_messages(self) -> list[AnyMessage]:
        while self._lane is not None:
            try:
                data = self._lane.recv(65536)
            except BlockingIOError, InterruptedError:
                break
            except ConnectionResetError:
                data = b""  # Node has ended before it read our last messages
            except OSError as error:
                self._close_lane(error.strerror or str(error))
                break
            if not data:
                last = self._parse_frames()
                self._close_lane("")
                return last
            self._in += data
        return self._parse_frames()

    def _parse_frames(self) -> list[AnyMessage]:
        messages: list[AnyMessage] = []
        while len(self._in) >= 8:
            try:
                size = parse_frame_size(memoryview(self._in))
                if size > FRAME_MAX:
                    raise FrameError(f"a frame of {size} bytes")
                if len(self._in) < size:
                    break
                _, message, _ = decode_frame(memoryview(self._in)[:size])
            except (FrameError, msgspec.DecodeError) as error:
                self._close_lane(str(error))
                break
            self._in = self._in[size:]
            if self._greeted:
                messages.append(message)
            elif isinstance(message, Hello):
                self._greeted = True
            else:
                self._close_lane(f"a lane begins with Hello, not with {type(message).__name__}")
        return messages

    def _close_lane(self, reason: str) -> None:
        if self._lane is not None:
            if reason:
                log.warning("the lane to the node agent is closed: %s", reason)
            self._lane.close()
        self._lane, self._greeted, self._in = None, False, b""
        self._out.clear()


class Life(Listener):
    """The Supervisor's liveness socket: it echoes every byte that the command sends.

    This socket is separate from Node's lane, so that a hung Node does not make the Supervisor look hung. A connection
    also tells by its end that the Supervisor has ended.
    """

    def __init__(self, run_dir: Path) -> None:
        super().__init__(socket_path(run_dir, LIFE))
        self._connections: list[socket.socket] = []

    @property
    def descriptors(self) -> list[int]:
        """The descriptors of the listener and of the connections."""
        return super().descriptors + [connection.fileno() for connection in self._connections]

    def echo_probes(self) -> None:
        """Echo the bytes that have come. There is one command, so only the newest connections are kept."""
        if (new := self.accept()) is not None:
            self._connections.append(new)
        for connection in list(self._connections):
            try:
                data = connection.recv(64)
                if data:
                    connection.send(data)
                else:
                    self._disconnect(connection)
            except BlockingIOError, InterruptedError:
                pass
            except OSError:
                self._disconnect(connection)
        for connection in self._connections[:-ASKING_MAX]:
            self._disconnect(connection)

    def _disconnect(self, connection: socket.socket) -> None:
        connection.close()
        self._connections.remove(connection)


class SupervisorEnd:
    """Node's end. The first message opens the lane; each later lane begins by requesting the list of processes."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, run_dir: Path, on_message: Callable[[AnyMessage], None]
    ) -> None:
        self._loop = loop
        self._path = socket_path(run_dir, NAME)
        self._on_message = on_message
        self._unsent: deque[Message] = deque(maxlen=UNSENT_MAX)
        self._kept: KeptLane | None = None
        self._was_connected = False

    def send(self, message: Message) -> None:
        """Send this message as soon as the lane to the Supervisor is open."""
        if self._kept is not None and self._kept.lane is not None:
            self._kept.lane.tell(message)
            return
        self._unsent.append(message)
        if self._kept is None:
            self._kept = KeptLane(
                self._loop,
                partial(dial, self._loop, self._path),
                on_open=self._on_lane_opened,
                on_message=lambda lane, request, message, frame: self._on_message(message),
                on_closed=lambda lane, reason: log.warning("the lane to the supervisor is closed: %s", reason),
            )

    def _on_lane_opened(self, lane: Lane) -> None:
        if self._was_connected:
            lane.tell(ListActors())
        self._was_connected = True
        while self._unsent:
            lane.tell(self._unsent.popleft())
