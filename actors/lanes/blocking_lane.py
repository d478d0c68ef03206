"""A blocking lane for the command, which has no event loop and sends its Node one request at a time."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from pathlib import Path

from logeion.host import short_socket_path

from ..messages import AnyMessage, Hello, Message, decode
from .frames import ANSWER, PREFIX, encode_frame, parse_frame_size


class BlockingLane:
    """The command's lane: one question at a time, without a loop. A context manager."""

    def __init__(self, path: Path, actor: str) -> None:
        """Raises ``OSError`` when no process listens at ``path``."""
        self._sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            with short_socket_path(path) as name:
                self._sock.connect(name)
        except OSError:
            self._sock.close()
            raise
        hello = Hello(actor=actor, kind="command", node=0, pid=os.getpid(), to=path.stem)
        self._sock.sendall(encode_frame(0, hello, ())[0][0])  # type: ignore[arg-type]

    def __enter__(self) -> BlockingLane:
        return self

    def __exit__(self, *_: object) -> None:
        self._sock.close()

    def request(self, message: Message, waits: Iterator[float]) -> AnyMessage:
        """Send a request and return the answer.

        ``waits`` yields how long to wait, again and again, and ends the wait by raising.

        Raises ``EOFError`` when the peer closes, ``OSError`` when the socket fails.
        """
        self._sock.sendall(encode_frame(1, message, ())[0][0])  # type: ignore[arg-type]
        while True:
            prefix = self._receive_exactly(PREFIX.size, waits)
            header, _, number = PREFIX.unpack(prefix)
            body = self._receive_exactly(parse_frame_size(memoryview(prefix)) - PREFIX.size, waits)
            if number == 1 | ANSWER:
                return decode(body[: header - 8])

    def _receive_exactly(self, size: int, waits: Iterator[float]) -> bytes:
        data = b""
        while len(data) < size:
            self._sock.settimeout(next(waits))
            try:
                more = self._sock.recv(size - len(data))
            except TimeoutError:
                continue
            if not more:
                raise EOFError("the peer closed the lane")
            data += more
        return data
