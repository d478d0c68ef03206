"""One connection between two processes, and the lanes that it carries: one for each pair of actors that talk.

The first frame of each side on a lane is ``Hello``, or ``Refused`` if the listener is not there. The last frame is
``LaneEnded``, which leaves after all other frames of the lane. Lane 0 begins with the connection. The side that has
dialled the connection opens lanes with odd numbers, the other side even ones, each number once. A side that cannot
share says so in its ``Hello``; then lane 0 is the only one, and ends with the connection.

A message of an unknown type comes from a newer release, and leaves the connection open: see ``_refuse_unknown_type``.
Any other frame that cannot be decoded closes it. So does an unknown first frame, or an unknown part of a ``Bundle``.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from abc import abstractmethod
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final, Protocol

import msgspec

from logeion.wire.buffers import Buffer, FileRange
from logeion.wire.errors import UnknownServerError, UnsupportedVersionError

from ..messages import AnyMessage, Bundle, Hello, LaneEnded, Message, Refused
from .bundles import BETWEEN_HOSTS, PARTS_MAX, PAYLOAD_MAX, WITHIN_HOST, NextBundle, is_valid_bundle
from .errors import LaneClosed, LaneError
from .frames import (
    ANSWER,
    LANE_MAX,
    LANE_SHIFT,
    REQUEST_MAX,
    decode_frame,
    decode_request_number,
    decode_unknown_frame,
    encode_frame,
    encode_frame_number,
    parse_frame_size,
)
from .send_order import QueuedFrame, SendOrder
from .stream import SOCKET_BUFFER, Frame
from .tls_stream import make_frame_stream
from .turn_ends import make_end_of_turn_scheduler

log: logging.Logger = logging.getLogger(__name__)

HELLO_S = 5.0
# A lane with more unsent bytes than this is congested.
CONGESTED = 8 * 1024 * 1024
# How many bytes are given to the socket at a time while several lanes wait for it.
ROOM = 128 * 1024

# The kernel's buffer for a connection that can be shared. A small request waits behind all bytes in that buffer.
SHARED_BUFFER = 512 * 1024

_WORDS = (Hello, LaneEnded, Refused, Bundle)
_OF_LANE: Final = ANSWER | REQUEST_MAX
# The bundles that pass within one process in one go. A Queue's write takes four: to its store, to the leader, and back.
RELAY_MAX = 4


@lru_cache(maxsize=256)
def warn_message_dropped_once(reason: str) -> None:
    """Log why a message that expects no answer was not handled."""
    log.warning("message dropped: %s", reason)


class Carried:
    """A lane, as its connection sees it."""

    __slots__ = ()

    @abstractmethod
    def receive_message(self, number: int, message: AnyMessage, frame: Frame, released: bool = False) -> None:
        """Take a message of the peer. ``number`` is the request's number, negative in an answer."""

    @abstractmethod
    def on_peer_closed(self, reason: str) -> None:
        """The peer has closed the lane, or the connection has ended."""


class Dialled(Protocol):
    """A lane that is not open yet. One of the two methods is called, once."""

    def on_hello(self, multiplexer: Multiplexer, number: int, hello: Hello) -> None:
        """The listener has answered: ``register_lane`` is to be called."""

    def on_open_failed(self, error: OSError | LaneError) -> None:
        """The lane could not be opened."""


Receive = Callable[["Multiplexer", int, Hello], bool]
"""(multiplexer, number of the peer's new lane, its Hello): calls ``register_lane``; False if nobody listens."""


class Multiplexer:
    """One end of the connection. Its lanes belong to actors; the connection belongs to the process."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        sock: socket.socket,
        *,
        dialled: Dialled | None = None,
        receive: Receive = lambda multiplexer, number, hello: False,
        process: str = "",
        on_begun: Callable[[Multiplexer], object] = lambda multiplexer: None,
        on_closed: Callable[[Multiplexer], object] = lambda multiplexer: None,
    ) -> None:
        """``dialled`` is lane 0 on the side that has dialled, None on the other. ``process`` is said in each ``Hello``
        of this side. ``on_begun`` is called when ``shared`` is known."""
        self.loop = loop
        self._plan_bundle = make_end_of_turn_scheduler(loop, self._send_bundle)
        # Whether further lanes can be opened; None until the peer has introduced itself.
        self.shared: bool | None = None
        # The other end, if this process has both ends, and how many frames this end has given to the socket.
        self.other_end: Multiplexer | None = None
        self._written = 0
        # Whether a hand-over is planned. A second one would double the messages of each further turn.
        self._handing_over = False
        self._process = process
        self._receive = receive
        self._on_begun, self._on_closed = on_begun, on_closed
        self._lanes: dict[int, Carried] = {}
        self._order = SendOrder()
        # The bundle that leaves after this turn of the loop, and the messages that it takes.
        self._bundle = NextBundle()
        self._bundled = WITHIN_HOST if sock.family == socket.AF_UNIX else BETWEEN_HOSTS
        # The last numbers that this side and the peer have given to lanes.
        self._ours, self._theirs = (-1, 0) if dialled else (0, -1)
        # Lanes whose first frame is awaited, and until when, in this order.
        self._awaited: dict[int, tuple[float, Dialled | None]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._stream = make_frame_stream(
            loop,
            sock,
            header_size=8,
            measure=parse_frame_size,
            on_frame=self._on_frame,
            on_closed=self._on_stream_closed,
            socket_buffer=SHARED_BUFFER if process else SOCKET_BUFFER,
        )
        self._expect_hello(0, dialled)

    @property
    def closed(self) -> bool:
        """Whether the connection has ended."""
        return self._stream.closed

    @property
    def is_out_of_lane_numbers(self) -> bool:
        """Whether all numbers of lanes are used up."""
        return self._ours + 2 > LANE_MAX

    def close(self, reason: str = "closed here") -> None:
        """End the connection, and with it all lanes."""
        self._send_bundle()
        self._stream.close(reason)

    # Lanes

    def open_lane(self, hello: Hello, dialled: Dialled) -> int:
        """Open a further lane to the listener ``hello.to``, and return its number.

        Call it only if ``shared`` and not ``is_out_of_lane_numbers``.
        """
        self._ours += 2
        self._expect_hello(self._ours, dialled)
        self.send_control_message(self._ours, hello)
        return self._ours

    def register_lane(self, number: int, lane: Carried) -> None:
        """Deliver the frames with this number to this lane from now on."""
        self._lanes[number] = lane

    def close_lane(self, number: int, reason: str) -> None:
        """Close the lane of this number on this side.

        The peer still gets the waiting frames, up to the first frame that needs a file: the actor may close its files
        now. A congested lane drops all its waiting frames.
        """
        self._lanes.pop(number, None)
        self._stop_expecting_hello(number)
        if not self.shared:
            self.close(reason)
            return
        self._stream.buffer_queued_file_ranges()
        leaves = not self.is_congested(number)
        for frame in self._order.drop_lane_frames(number):
            leaves = leaves and FileRange not in map(type, frame.buffers)
            if leaves:
                self._order.enqueue_frame(number, frame)
            elif frame.on_sent is not None:
                frame.on_sent()
        self.send_control_message(number, LaneEnded(reason=reason))

    # Out

    def send_control_message(self, lane: int, message: Message) -> None:
        """Send a message that is neither a request nor an answer."""
        self.send_frame(lane, *encode_frame(lane << LANE_SHIFT, message, ()), None)

    def send_frame(self, lane: int, buffers: list[Buffer], size: int, on_sent: Callable[[], object] | None) -> None:
        """Send a frame of this lane after those before it; ``on_sent`` as in ``FrameStream.write``."""
        if self._bundle.parts:
            self._send_bundle()
        stream, order = self._stream, self._order
        if not self.shared or not (stream.waiting or order.waiting):
            self._written += 1
            stream.write(buffers, on_sent)
            return
        if not order.waiting:
            stream.write((), self._write_queued_frames)
        order.enqueue_frame(lane, QueuedFrame(buffers, size, on_sent))

    def try_add_to_bundle(self, lane: int, number: int, message: Message, payload: bytes | Sequence[Buffer]) -> bool:
        """Put the message, with a copy of its payload, into the ``Bundle`` that leaves after this turn of the loop.

        ``number`` is as in ``Carried.receive_message``. False: the message needs a frame of its own. Such frames take
        turns on a connection that is behind, so that large ones hold back no other partition.
        """
        if type(message) not in self._bundled or not self.shared or self._stream.waiting or self._order.waiting:
            return False
        bundle = self._bundle
        if not bundle.try_add(lane, number, message, payload):
            return False
        if len(bundle.parts) == 1:
            if self.other_end is None:
                self._plan_bundle()
            elif not self._handing_over:
                self._handing_over = True
                self.loop.call_soon(self._deliver_local_bundles)
        elif len(bundle.parts) == PARTS_MAX or bundle.size >= PAYLOAD_MAX:
            self._send_bundle()
        return True

    def _send_bundle(self) -> None:
        if self._bundle.parts:
            self._written += 1
            self._stream.write(self._bundle.pop_frame())

    def _deliver_local_bundles(self) -> None:
        """Give the bundle to the other end. A lone message that follows from it passes in the same turn of the loop."""
        end, other, self._handing_over = self, self.other_end, False
        assert other is not None
        for _ in range(RELAY_MAX):
            end._pass_bundle_to(other)
            if len(other._bundle.parts) == 1:
                end, other = other, end
            elif len(end._bundle.parts) != 1:
                return

    def _pass_bundle_to(self, other: Multiplexer) -> None:
        """The bundle needs no socket, unless it would overtake a frame there."""
        bundle = self._bundle
        if other._stream.frames != self._written or other._stream.closed or self._stream.closed:
            self._send_bundle()
        elif bundle.parts:
            self._bundle = NextBundle()
            other._dispatch_bundle_parts(bundle.parts, b"".join(bundle.payloads), True)

    def is_congested(self, lane: int) -> bool:
        """Whether this lane's unsent bytes exceed the limit, which shows that the peer is not reading."""
        return self._order.queued_bytes(lane) > CONGESTED if self.shared else self._stream.congested

    def _write_queued_frames(self) -> None:
        stream, order, room = self._stream, self._order, ROOM
        if stream.closed:
            return
        while order.waiting and room > 0:
            frame = order.pop_next_frame()
            room -= frame.size
            self._written += 1
            stream.write(frame.buffers, frame.on_sent)
        if order.waiting:
            stream.write((), self._write_queued_frames)

    # In

    def _on_frame(self, frame: Frame) -> None:
        try:
            number, message, payload = decode_frame(frame.view)
        except msgspec.DecodeError as error:
            if self.shared is not None and (unknown := decode_unknown_frame(frame.view)) is not None:
                self._refuse_unknown_type(*unknown)
            else:
                self.close(f"the peer sent an unknown or damaged message: {error}")
            return
        frame.data = payload
        if self.shared:
            at = number >> LANE_SHIFT & LANE_MAX
            if not number & REQUEST_MAX and isinstance(message, _WORDS):
                if not isinstance(message, Bundle):
                    self._handle_control_message(at, message)
                elif is_valid_bundle(message, len(payload)):
                    self._dispatch_bundle_parts(message.parts, payload.tobytes(), frame.alone)
                else:
                    self.close("the parts of a bundle do not add up to its payload")
                return
            lane = self._lanes.get(at)
            if lane is not None:
                lane.receive_message(decode_request_number(number & _OF_LANE), message, frame)
            elif not self._was_opened(at):
                self.close(f"a frame has come for the unopened lane {at}")
        elif self.shared is None:
            self._handle_first_frame(message)
        elif (lane := self._lanes.get(0)) is not None:
            lane.receive_message(decode_request_number(number), message, frame)
        else:
            self.close(f"{type(message).__name__} has come before the lane was open")

    def _refuse_unknown_type(self, number: int, name: str) -> None:
        """Deal with a message of a newer release. Only its own request, or the lane that it would open, fails."""
        at = number >> LANE_SHIFT & LANE_MAX if self.shared else 0
        request = decode_request_number(number & _OF_LANE if self.shared else number)
        reason = f"a node of an older release does not know the message {name}: upgrade all nodes"
        refusal = Refused(code=UnsupportedVersionError.code, reason=reason)
        if (dialled := self._stop_expecting_hello(at)) is not None:
            dialled.on_open_failed(LaneClosed(reason))
            self.close_lane(at, reason)
        elif not self._was_opened(at):
            if self._is_peer_lane_number(at):
                self._theirs = at
                self.send_control_message(at, refusal)
            else:
                self.close(f"a frame has come for the unopened lane {at}")
        elif (lane := self._lanes.get(at)) is None:
            return
        elif request > 0:
            self.send_frame(at, *encode_frame(encode_frame_number(at, -request), refusal, ()), None)
        elif request < 0:
            lane.receive_message(request, refusal, Frame(b"", None, False))
        else:
            warn_message_dropped_once(reason)

    def _dispatch_bundle_parts(self, parts: list[tuple[int, Any, int]], payload: bytes, alone: bool) -> None:
        """Give each lane its part of a bundle. The parts of closed lanes are dropped."""
        alone = alone and len(parts) == 1
        at, empty = 0, Frame(b"", None, alone)
        message: Any = None
        for number, given, size in parts:
            at += size
            if given is not None:
                message = given
            if (lane := self._lanes.get(abs(number) & LANE_MAX)) is not None:
                piece = Frame(payload[at - size : at], None, alone) if size else empty
                lane.receive_message(number >> LANE_SHIFT if number >= 0 else -(-number >> LANE_SHIFT), message, piece)

    def _handle_first_frame(self, message: AnyMessage) -> None:
        """Handle the connection's first frame, which says whether the peer can share the connection."""
        _, dialled = self._awaited[0]
        if isinstance(message, Hello):
            self.shared = bool(self._process and message.process)
        elif isinstance(message, Refused) and dialled is not None:
            self.shared = bool(self._process)
        else:
            self.close(f"a lane begins with Hello, not with {type(message).__name__}")
            return
        if dialled is None:
            assert isinstance(message, Hello)
            self._stop_expecting_hello(0)
            self._accept_or_refuse_lane(0, message)
        else:
            self._handle_control_message(0, message)
        self._on_begun(self)

    def _handle_control_message(self, number: int, message: Hello | LaneEnded | Refused) -> None:
        """Handle the first or the last frame of a lane."""
        dialled = self._stop_expecting_hello(number)
        if dialled is not None:
            if isinstance(message, Hello):
                dialled.on_hello(self, number, message)
                return
            dialled.on_open_failed(
                ConnectionRefusedError(message.reason) if isinstance(message, Refused) else LaneClosed(message.reason)
            )
            if not self.shared:
                self.close(message.reason)
        elif isinstance(message, LaneEnded) and self._was_opened(number):
            lane = self._lanes.pop(number, None)
            if lane is not None:
                lane.on_peer_closed(message.reason)
        elif isinstance(message, Hello) and self._is_peer_lane_number(number) and number > self._theirs:
            self._theirs = number
            self._accept_or_refuse_lane(number, message)
        elif self._is_peer_lane_number(number) or number in self._lanes or not self._was_opened(number):
            # Any other frame is a late answer for a lane that was given up.
            self.close(f"{type(message).__name__} cannot come on lane {number}")

    def _accept_or_refuse_lane(self, number: int, hello: Hello) -> None:
        """The peer opens this lane."""
        if self._receive(self, number, hello):
            return
        reason = f"no actor listens here as {hello.to or 'what was dialled'}"
        self.send_control_message(number, Refused(code=UnknownServerError.code, reason=reason))
        if not self.shared:
            self.close(reason)

    def _was_opened(self, number: int) -> bool:
        """Whether a lane has ever had this number. Frames for a closed lane are dropped."""
        return number <= (self._theirs if self._is_peer_lane_number(number) else self._ours)

    def _is_peer_lane_number(self, number: int) -> bool:
        return number & 1 == self._theirs & 1

    # The first frame of a lane

    def _expect_hello(self, number: int, dialled: Dialled | None) -> None:
        self._awaited[number] = (self.loop.time() + HELLO_S, dialled)
        if self._timer is None:
            self._timer = self.loop.call_later(HELLO_S, self._on_hello_timeout)

    def _stop_expecting_hello(self, number: int) -> Dialled | None:
        """Stop waiting for the first frame of this lane."""
        _, dialled = self._awaited.pop(number, (0.0, None))
        if self._timer is not None and not self._awaited and not self.shared:
            # A loop wakes up to 10 us later while it has a timer. A shared connection keeps its timer, because a new
            # timer for each lane costs more.
            self._timer.cancel()
            self._timer = None
        return dialled

    def _on_hello_timeout(self) -> None:
        self._timer = None
        reason = f"no Hello within {HELLO_S:.0f} s"
        for number, (until, dialled) in list(self._awaited.items()):
            if until > self.loop.time():
                self._timer = self.loop.call_at(until, self._on_hello_timeout)
                return
            if dialled is not None:
                dialled.on_open_failed(LaneClosed(reason))
            self.close_lane(number, reason)

    def _on_stream_closed(self, reason: str) -> None:
        if self._timer is not None:
            self._timer.cancel()
        order, self._order = self._order, SendOrder()
        awaited, self._awaited = self._awaited, {}
        lanes, self._lanes = self._lanes, {}
        for frame in order.queued_frames():
            if frame.on_sent is not None:
                frame.on_sent()
        for _, dialled in awaited.values():
            if dialled is not None:
                dialled.on_open_failed(LaneClosed(reason))
        for lane in lanes.values():
            lane.on_peer_closed(reason)
        self._on_closed(self)
