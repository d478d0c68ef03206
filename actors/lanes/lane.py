"""Lanes: how actors talk to each other, with requests, answers and a limit on the requests in flight.

A lane that closes fails its requests at once: that is the fastest failure detector there is. The bytes travel on the
lane's connection (``multiplexer``), which it may share with lanes of other actors. Unix peers must have our user id;
peers on other hosts have proved themselves before (``cluster_port``).
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, MutableSet, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from logeion.host import peer_is_same_user, short_socket_path
from logeion.wire.buffers import Buffer
from logeion.wire.errors import InvalidRequestError

from ..messages import AnyMessage, Hello, Message, Ping, Pong, Refused
from .acceptor import Acceptor
from .calls import Asker, Call, Calls, OnReply, OnSent
from .errors import LaneBusy, LaneClosed, LaneError, LaneTimeout, RefusedError
from .frames import (
    ANSWER,
    HEADER_MAX,
    PREFIX,
    decode_frame,
    encode_frame,
    encode_frame_number,
    parse_frame_size,
    refusal_if_too_large,
)
from .multiplexer import Multiplexer, warn_message_dropped_once
from .scopes import running, scope_of
from .stream import Frame
from .taps import taps

__all__ = [
    "ANSWER",
    "PREFIX",
    "Lane",
    "LaneBusy",
    "LaneClosed",
    "LaneError",
    "LaneListener",
    "LaneTimeout",
    "OnClosed",
    "OnLane",
    "OnMessage",
    "OnReply",
    "RefusedError",
    "connect_unix_socket",
    "dial",
    "set_process_hello",
    "current_actor_hello",
    "open_lane_on_socket",
    "parse_frame_size",
    "encode_frame",
    "refuse_unknown_message",
    "socket_path",
    "decode_frame",
]

OnMessage = Callable[["Lane", int, AnyMessage, Frame], object]
"""(lane, request number or 0, message, frame): ``frame.view`` is the payload; ``frame.retain_view()`` to keep it."""
OnLane = Callable[["Lane"], object]
OnClosed = Callable[["Lane", str], object]

# How many times a retired lane checks whether its last answers have come, and the pause between two checks.
# The checks are counted, not timed: a process that was not scheduled for a while has not read its sockets either.
LAST_LOOKS, LAST_LOOK_S = 100, 0.002

_myself: Hello | None = None


def set_process_hello(hello: Hello) -> None:
    """Set the ``Hello`` that this process sends on every lane from now on. The runtime calls this once."""
    global _myself
    _myself = hello


def current_actor_hello() -> Hello:
    """The ``Hello`` of the running actor: from the actor's loop in a worker, elsewhere from ``set_process_hello``."""
    return _hello_for_loop(running.loop or asyncio._get_running_loop())


def _hello_for_loop(loop: asyncio.AbstractEventLoop | None) -> Hello:
    own: Hello | None = getattr(loop, "hello", None)
    if own is not None:
        return own
    assert _myself is not None, "introduce() comes before the first lane"
    return _myself


def refuse_unknown_message(lane: Lane, request: int, message: AnyMessage, frame: Frame | None = None) -> None:
    """The one answer to a message that an actor does not know. The lane stays open: the peer may be a newer version."""
    reason = f"{lane.owner.actor} does not answer {type(message).__name__}"
    if request:
        lane.reply(request, Refused(code=InvalidRequestError.code, reason=reason))
    else:
        warn_message_dropped_once(reason)


def run_as_actor(loop: asyncio.AbstractEventLoop, callback: Callable[..., object], *arguments: object) -> None:
    """Run the callback as the actor that owns this loop. Only the loop of an actor in a worker has ``enter``."""
    enter = getattr(loop, "enter", None)
    if enter is None:
        callback(*arguments)
    else:
        enter(callback, *arguments)


class Lane(Asker):
    """One end of a lane. The callbacks run as the actor that owns ``loop``."""

    __slots__ = (
        "_calls",
        "_enter",
        "_home",
        "_multiplexer",
        "_number",
        "_scope",
        "_told_closed",
        "on_closed",
        "on_message",
        "peer",
    )

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        multiplexer: Multiplexer,
        number: int,
        peer: Hello,
        home: MutableSet[Any] | None,
    ) -> None:
        """The lane stays in the set ``home`` until the lane closes."""
        self.loop = loop
        self.peer: Hello | None = peer
        self.on_message: OnMessage = refuse_unknown_message
        self.on_closed: OnClosed | None = None
        self.requests_max = 0
        self._enter: Callable[..., object] | None = getattr(loop, "enter", None)
        self._scope = scope_of(loop)
        self._multiplexer: Multiplexer | None = multiplexer
        self._number = number
        self._calls: Calls | None = None
        self._told_closed = False
        self._home = home
        if home is not None:
            home.add(self)
        multiplexer.register_lane(number, self)

    @property
    def closed(self) -> bool:
        return self._multiplexer is None

    @property
    def multiplexer(self) -> Multiplexer | None:
        """The connection of the lane, while the lane is open."""
        return self._multiplexer

    @property
    def congested(self) -> bool:
        """Whether the lane's unsent bytes exceed the limit, which shows that the peer is not reading."""
        return self._multiplexer is not None and self._multiplexer.is_congested(self._number)

    @property
    def owner(self) -> Hello:
        """The actor at this end."""
        return _hello_for_loop(self.loop)

    @property
    def pending_request_count(self) -> int:
        """How many requests of this end wait for their answers."""
        return self._calls.pending_request_count if self._calls is not None else 0

    # Sending

    def call(
        self,
        message: Message,
        payload: Sequence[Buffer] = (),
        *,
        on_reply: OnReply,
        timeout_s: float,
        on_sent: OnSent | None = None,
    ) -> None:
        """Ask; ``on_reply`` is called exactly once, with the answer or a ``LaneError``, never before this returns.

        ``on_sent`` is called when the payload's buffers are not needed any more.
        """
        multiplexer = self._multiplexer
        if multiplexer is None:
            if on_sent is not None:
                on_sent()
            self.loop.call_soon(on_reply, LaneClosed("the lane is closed"))
            return
        if self._calls is None:
            self._calls = Calls(self, multiplexer, self._number)
        if on_sent is not None and self._enter is not None:
            on_sent = partial(self._enter, on_sent)
        number = self._calls.send_or_queue(message, payload, on_reply, timeout_s, on_sent)
        if taps.on:
            taps.trace_message("out", self, number, message, payload)

    def try_call_bundled(self, call: Call, message: Message, payload: bytes, now: float) -> bool:
        """``call`` for a small request on a lane that keeps up. False: nothing has happened, and ``call`` is needed."""
        call.size = len(payload)
        return (
            self._calls is not None and not taps.on and self._calls.try_send_in_bundle(call, message, payload, now) > 0
        )

    async def request(self, message: Message, payload: Sequence[Buffer] = (), *, timeout_s: float) -> AnyMessage:
        """Send a request and await the answer.

        Raises ``RefusedError``, ``LaneClosed``, ``LaneTimeout``, ``LaneBusy``.
        """
        future: asyncio.Future[AnyMessage] = self.loop.create_future()

        def on_reply(reply: AnyMessage | LaneError) -> None:
            if future.done():
                return
            if isinstance(reply, LaneError):
                future.set_exception(reply)
            else:
                future.set_result(reply)

        self.call(message, payload, on_reply=on_reply, timeout_s=timeout_s)
        return await future

    def tell(self, message: Message, payload: Sequence[Buffer] = (), on_sent: OnSent | None = None) -> None:
        """Send a message that has no answer. The message is lost if the lane closes."""
        if taps.on:
            taps.trace_message("out", self, 0, message, payload)
        self._send(0, message, payload, on_sent)

    def reply(
        self, request: int, message: Message, payload: Sequence[Buffer] = (), on_sent: OnSent | None = None
    ) -> None:
        """Answer this request, once. Does nothing for request 0 (no answer is expected) or on a closed lane."""
        if request:
            if taps.on:
                taps.trace_message("out", self, request, message, payload)
            self._send(-request, message, payload, on_sent)
        elif on_sent is not None:
            on_sent()

    def _send(self, number: int, message: Message, payload: Sequence[Buffer], on_sent: OnSent | None) -> None:
        if self._multiplexer is not None and not self._multiplexer.try_add_to_bundle(
            self._number, number, message, payload
        ):
            if on_sent is not None and self._enter is not None:
                # The connection may call ``on_sent`` while another actor's code runs.
                on_sent = partial(self._enter, on_sent)
            buffers, size = encode_frame(encode_frame_number(self._number, number), message, payload)
            if size > HEADER_MAX and number < 0 and (refusal := refusal_if_too_large(buffers)):
                buffers, size = encode_frame(encode_frame_number(self._number, number), refusal, ())
            self._multiplexer.send_frame(self._number, buffers, size, on_sent)
        elif on_sent is not None:
            on_sent()

    def close(self, reason: str = "closed here") -> None:
        """End the lane now; its requests fail with ``LaneClosed``.

        Earlier messages still arrive, if the connection lasts.
        """
        multiplexer = self._multiplexer
        if multiplexer is not None:
            self._multiplexer = None
            multiplexer.close_lane(self._number, reason)
            self._finish_closing(reason)

    def close_when_drained(self, reason: str, looks: int = LAST_LOOKS) -> None:
        """Close the lane after its last answers, or after a short wait for them.

        The news of a peer's end comes by another connection, and can overtake the answers that the peer has sent.
        """
        if looks and not self.closed and self.pending_request_count:
            self.loop.call_later(LAST_LOOK_S, self.close_when_drained, reason, looks - 1)
        else:
            self.close(reason)

    # Receiving

    def receive_message(self, number: int, message: AnyMessage, frame: Frame, released: bool = False) -> None:
        """Take a message that the connection has received for this lane, or that a fault has ``released``."""
        if taps.on and not taps.intercept_incoming(self, number, message, frame, released):
            return
        if number >= 0:
            if self._scope.held is None:
                self._scope.call_with_four_args(self.on_message, self, number, message, frame)
            elif isinstance(message, Ping) and self._scope.waits_for_disk():
                self.reply(number, Pong())
            else:
                run_as_actor(self.loop, self._deliver_held_message, number, message, frame)
        elif self._calls is not None:
            if (enter := self._enter) is None:
                self._calls.on_response(-number, message)
            else:
                enter(self._calls.on_response, -number, message)

    def _deliver_held_message(self, number: int, message: AnyMessage, frame: Frame) -> None:
        """The callbacks that were held before this one may have set ``on_message``, or closed the lane."""
        if not self._told_closed:
            self.on_message(self, number, message, frame)

    def on_peer_closed(self, reason: str) -> None:
        """The peer has closed the lane, or the connection has ended."""
        if self._multiplexer is not None:
            self._multiplexer = None
            self._finish_closing(reason)

    def _finish_closing(self, reason: str) -> None:
        if self._home is not None:
            self._home.discard(self)
        run_as_actor(self.loop, self._notify_closed, reason)
        if self._enter is not None and self.loop.is_closed():
            # The callbacks would form a cycle with the ended actor.
            self.on_message, self.on_closed = refuse_unknown_message, None

    def _notify_closed(self, reason: str) -> None:
        self._told_closed = True
        calls, self._calls = self._calls, None
        if calls is not None:
            calls.fail_all(reason)
        if self.on_closed is not None:
            self.on_closed(self, reason)


# Meeting ----------------------------------------------------------------------------------------------------------


def socket_path(run_dir: Path, name: str) -> Path:
    """Where the actor of this name listens; ``name`` is made of ids, never of a user's words."""
    return run_dir / f"{name}.sock"


class LaneListener:
    """Accepts lanes at a unix path, and those of other hosts that Node hands over beside it.

    A stale socket there is replaced: locks elsewhere decide which process may bind.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, path: Path, on_lane: OnLane) -> None:
        self.loop = loop
        self.path = path
        self.lanes: set[Lane] = set()
        self._on_lane = on_lane
        self._multiplexers: set[Multiplexer] = set()
        self._acceptor = Acceptor(loop, path, self._on_connection)

    def _on_connection(self, sock: socket.socket, target: str) -> None:
        multiplexer = Multiplexer(self.loop, sock, receive=self.accept_lane, on_closed=self._multiplexers.discard)
        self._multiplexers.add(multiplexer)
        multiplexer.send_control_message(0, current_actor_hello())

    def accept_lane(self, multiplexer: Multiplexer, number: int, hello: Hello) -> bool:
        """Make this side's end of a lane that the peer opens."""
        run_as_actor(self.loop, self._on_lane, Lane(self.loop, multiplexer, number, hello, self.lanes))
        return True

    def close(self) -> None:
        """Stop listening and end every lane."""
        self._acceptor.close()
        for multiplexer in list(self._multiplexers):
            multiplexer.close()


def connect_unix_socket(path: Path) -> socket.socket:
    """A connection to the process that listens at ``path``; raises ``OSError`` if none listens now."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    # A peer that is stopped fills its backlog; to wait for it would stop this loop too.
    sock.setblocking(False)
    try:
        with short_socket_path(path) as name:
            sock.connect(name)
        if not peer_is_same_user(sock):
            raise PermissionError(f"{path} is served by another user")
    except OSError:
        sock.close()
        raise
    return sock


async def dial(
    loop: asyncio.AbstractEventLoop,
    path: Path,
    *,
    on_message: OnMessage | None = None,
    on_closed: OnClosed | None = None,
) -> Lane:
    """A lane to the listener at ``path``, once the peer has introduced itself (``lane.peer``).

    Raises ``OSError`` when no process listens there now, ``LaneClosed`` when the peer ends before its Hello. Without
    ``on_message``, any message that is not an answer is refused.
    """
    hello = msgspec.structs.replace(current_actor_hello(), to=path.stem)
    return await open_lane_on_socket(
        loop, connect_unix_socket(path), hello=hello, on_message=on_message, on_closed=on_closed
    )


async def open_lane_on_socket(
    loop: asyncio.AbstractEventLoop,
    sock: socket.socket,
    *,
    hello: Hello | None = None,
    on_message: OnMessage | None = None,
    on_closed: OnClosed | None = None,
) -> Lane:
    """A lane over a connection, once the peer has introduced itself; raises ``LaneClosed`` like ``dial``."""
    opening = Opening(loop, on_message, on_closed)
    return await opening.open_first_lane(Multiplexer(loop, sock, dialled=opening), hello or current_actor_hello())


class Opening:
    """A lane that is dialled, until it is open."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        on_message: OnMessage | None,
        on_closed: OnClosed | None,
        home: MutableSet[Any] | None = None,
    ) -> None:
        """The set ``home`` holds this attempt while it lasts, and then the open lane."""
        self._loop = loop
        self._on_message, self._on_closed = on_message, on_closed
        self._home = home
        self._opened: asyncio.Future[Lane] = loop.create_future()
        self._place: tuple[Multiplexer, int] | None = None

    async def open_first_lane(self, multiplexer: Multiplexer, hello: Hello) -> Lane:
        """The lane with which this connection begins."""
        multiplexer.send_control_message(0, hello)
        return await self.wait_until_open(multiplexer, 0)

    async def wait_until_open(self, multiplexer: Multiplexer, number: int) -> Lane:
        """The lane of this number, once the listener has introduced itself."""
        self._place = multiplexer, number
        if self._home is not None:
            self._home.add(self)
        try:
            return await self._opened
        except asyncio.CancelledError:
            self.close("given up")
            raise
        finally:
            if self._home is not None:
                self._home.discard(self)

    def on_hello(self, multiplexer: Multiplexer, number: int, hello: Hello) -> None:
        """The listener has answered."""
        lane = Lane(self._loop, multiplexer, number, hello, self._home)
        if self._on_message is not None:
            lane.on_message = self._on_message
        lane.on_closed = self._on_closed
        if self._opened.done():
            lane.close("given up")
        else:
            self._opened.set_result(lane)

    def on_open_failed(self, error: OSError | LaneError) -> None:
        """The lane could not be opened."""
        if not self._opened.done():
            self._opened.set_exception(error)

    def close(self, reason: str) -> None:
        """Give up the attempt, and close the lane if it has opened already."""
        if self._opened.done() and not self._opened.cancelled():
            if self._opened.exception() is None:
                self._opened.result().close(reason)
            return
        self._opened.cancel()
        if self._place is not None:
            multiplexer, number = self._place
            multiplexer.close_lane(number, reason)
