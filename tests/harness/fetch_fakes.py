"""A leader and clients that a test plays for a gateway. Lanes and exchanges are real: compiled code takes no fakes."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from logeion.actors.gateway.port.connection import Connection, Exchange
from logeion.actors.gateway.records.links import Link
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.buffers import Frame
from logeion.actors.lanes.lane import Lane, LaneError, encode_frame, open_lane_on_socket
from logeion.actors.messages import Advanced, Hello, Message
from logeion.wire.buffers import FileRange
from logeion.wire.codec import RequestHeader
from logeion.wire.quick_fetch import Fetched


class Leader:
    """A leader of epoch 3 that answers only when the test says so."""

    def __init__(self, lane: Lane, other_end: socket.socket) -> None:
        self.lane, self._other_end = lane, other_end

    @classmethod
    async def of(cls, link: Link, first: Advanced) -> Leader:
        """Connect a leader to this link, and tell its first state."""
        ours, theirs = socket.socketpair()
        hello = Hello(actor="partition", kind="partition", node=1, pid=os.getpid())
        theirs.sendmsg(encode_frame(0, hello, ())[0])
        leader = cls(await open_lane_on_socket(asyncio.get_running_loop(), ours, hello=hello), theirs)
        link.on_connected(leader.lane, 3)
        leader.answer(first)
        return leader

    def answer(self, reply: Message | LaneError) -> None:
        """Answer the newest open request."""
        calls: Any = self.lane._calls
        calls._pop_and_send_queued(max(calls._calls)).on_response(reply)

    def close(self) -> None:
        self.lane.multiplexer.close()
        self._other_end.close()


def _exchange(connection: Connection) -> Exchange:
    return Exchange(connection, RequestHeader(1, 12, 1, "c", 0), Frame(b"", None), 0)


def stalled_connection(gateway: GatewayState) -> Connection:
    """A connection without a socket. It sends no response, because its first request is never answered."""
    ours, theirs = socket.socketpair()
    with theirs:
        connection = Connection(gateway.clients, ours, ("127.0.0.1", 1), lambda _: None, local=("127.0.0.1", 9092))
        connection.close("the test takes the responses")
    connection._exchanges.append(_exchange(connection))
    return connection


class Request:
    """One request, which starts at once. Records from files are read before they are released."""

    def __init__(
        self,
        gateway: GatewayState,
        handler: Callable[..., object],
        body: Any,
        *,
        small: bool = True,
        connection: Connection | None = None,
    ) -> None:
        self.exchange = _exchange(connection or stalled_connection(gateway))
        self.exchange.small, self.from_files = small, False
        handler(gateway.partitions, self.exchange, body)

    @property
    def answers(self) -> list[Any]:
        """The response, if there is one yet."""
        body, on_sent = self.exchange._body, self.exchange._on_sent
        if isinstance(body, Fetched) and on_sent is not None:
            for row in [row for topic in body.responses for row in topic.partitions]:
                if isinstance(place := row.records, FileRange):
                    row.records, self.from_files = os.pread(place.fd, place.size, place.position), True
            on_sent()
        return [] if body is None else [body]

    def leave(self) -> None:
        """The client closes its connection."""
        self.exchange.closed = True
        if self.exchange.on_closed is not None:
            self.exchange.on_closed()


def state(end: int, epoch: int = 3) -> Advanced:
    return Advanced(epoch=epoch, epoch_start=0, log_start=0, high_watermark=end, end=end, segment=0, position=0)


def open_below(folder: Path) -> int:
    return sum(link.resolve().is_relative_to(folder) for link in Path("/proc/self/fd").iterdir())
