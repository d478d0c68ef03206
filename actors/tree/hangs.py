"""The command's watch over the Supervisor and Node, which no other process watches: one that hangs is ended.

The command asks each of them for signs of life over a socket of its own. Node answers from its asyncio loop and the
Supervisor from Thespian's, so an answer proves that the loop runs. Node itself pings all other actors.
"""

from __future__ import annotations

import contextlib
import logging
import os
import select
import socket
from pathlib import Path

import msgspec

from logeion import host

from ..lanes.lane import ANSWER, decode_frame, encode_frame, parse_frame_size, socket_path
from ..lanes.stream import FrameError
from ..messages import Hello, Ping, Pong
from ..runtime.process.supervisor_lane import LIFE
from .hang_detector import HangDetector, Look

log: logging.Logger = logging.getLogger(__name__)

NEVER_S = 3600.0
FRAME_MAX = 1024 * 1024


class Line:
    """A connection over which one process is asked for signs of life. If the connection ends, it is dialled again."""

    def __init__(self, path: Path, poll: select.poll) -> None:
        self._path = path
        self._poll = poll
        self._sock: socket.socket | None = None
        # The process at the other end, 0 while it is not known.
        self.pid: int = 0

    @property
    def descriptor(self) -> int:
        """The descriptor that is readable when there is an answer; -1 while there is no connection."""
        return -1 if self._sock is None else self._sock.fileno()

    def send_ping(self) -> bool:
        """Ask for a sign of life. Returns False if no process can be asked."""
        try:
            if self._sock is None:
                self._dial()
            assert self._sock is not None
            self._sock.sendall(self._ping_bytes())
        except OSError:
            self.close()
            return False
        return True

    def _dial(self) -> None:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._sock = sock
        sock.setblocking(False)
        with host.short_socket_path(self._path) as name:
            sock.connect(name)
        self.pid = host.peer_pid(sock)
        self._poll.register(sock, select.POLLIN)
        sock.sendall(self._handshake_bytes())

    def read_pong(self) -> bool | None:
        """Whether what can be read now is an answer; None if the connection has ended."""
        assert self._sock is not None
        try:
            data = self._sock.recv(65536)
            if data:
                return self._parse_pong(data)
        except BlockingIOError:
            return False
        except (OSError, FrameError, msgspec.DecodeError) as error:
            log.debug("%s: %s", self._path, error)
        self.close()
        return None

    def close(self) -> None:
        """Close the connection; ``send_ping`` dials a new one."""
        if self._sock is not None:
            with contextlib.suppress(KeyError):
                self._poll.unregister(self._sock)
            self._sock.close()
        self._sock, self.pid = None, 0

    def _handshake_bytes(self) -> bytes:
        return b""

    def _ping_bytes(self) -> bytes:
        return b"?"

    def _parse_pong(self, data: bytes) -> bool:
        return True


class NodeLine(Line):
    """A ``Line`` to Node, which speaks the protocol of lanes."""

    _data = b""

    def _handshake_bytes(self) -> bytes:
        self._data = b""
        return _encode_frame(0, Hello(actor="watch", kind="command", node=0, pid=os.getpid()))

    def _ping_bytes(self) -> bytes:
        return _encode_frame(1, Ping())

    def _parse_pong(self, data: bytes) -> bool:
        self._data += data
        found = False
        while len(self._data) >= 8:
            size = parse_frame_size(memoryview(self._data))
            if size > FRAME_MAX:
                raise FrameError(f"a frame of {size} bytes")
            if len(self._data) < size:
                break
            number, message, _ = decode_frame(memoryview(self._data)[:size])
            if isinstance(message, Hello):
                self.pid: int = message.pid
            found = found or (number == 1 | ANSWER and isinstance(message, Pong))
            self._data = self._data[size:]
        return found


class Hangs:
    """The watch over the Supervisor and Node.

    ``poll`` is what the command waits with. ``hung_s`` 0 switches the watch off. During a stop ``node`` is False: then
    the Supervisor alone decides whether Node must be killed. ``name`` is Node's socket; the runner of a job has its
    Agent there.
    """

    def __init__(
        self,
        run_dir: Path,
        supervisor: int,
        hung_s: float,
        poll: select.poll,
        now: float,
        *,
        node: bool = True,
        name: str = "node",
    ) -> None:
        self._supervisor = supervisor
        self._watched: list[tuple[str, Line, HangDetector]] = []
        if hung_s:
            self._watched.append(("supervisor", Line(socket_path(run_dir, LIFE), poll), HangDetector(hung_s, now)))
        if hung_s and node:
            self._watched.append((name, NodeLine(socket_path(run_dir, name), poll), HangDetector(hung_s, now)))

    def ms_until_next_check(self, now: float) -> int:
        """The milliseconds until ``check_for_hung_processes`` has something to do."""
        due = min((hang_detector.due for _, _, hang_detector in self._watched), default=now + NEVER_S)
        return max(0, int(1000 * (due - now)) + 1)

    def close(self) -> None:
        """End the watch."""
        for _, line, _ in self._watched:
            line.close()

    def check_for_hung_processes(self, readable: set[int], now: float) -> str:
        """Read answers, ask for signs of life, and check the processes that owe one. Returns why the whole tree must
        end, or an empty text.

        A Node that hangs is killed here, and the Supervisor starts another one. If the Supervisor hangs, the whole tree
        must be started anew.
        """
        for name, line, hang_detector in self._watched:
            if line.descriptor in readable:
                answered = line.read_pong()
                if answered or answered is None:
                    hang_detector.on_ping_response(now)
            if hang_detector.due > now:
                continue
            if not hang_detector.is_ping_pending:
                hang_detector.on_ping_sent(now) if line.send_ping() else hang_detector.on_ping_response(now)
                continue
            pid = self._supervisor if name == "supervisor" else line.pid
            cause = hang_detector.check_for_hang(now, read_process_state(pid))
            if not cause:
                continue
            if name == "supervisor" or not pid:
                return f"the {name} hangs, {cause}"
            hang_detector.on_ping_response(now)
            line.close()
            self._kill_hung_node(name, pid, cause)
        return ""

    def _kill_hung_node(self, name: str, pid: int, cause: str) -> None:
        """Kill a Node that hangs, but only a child of the Supervisor: another process may have this pid by now."""
        if host.kill_child(pid, self._supervisor):
            log.error("%s hangs and is killed pid=%d cause=%s", name, pid, cause)


def read_process_state(pid: int) -> Look:
    """The state of a process now; empty if the process is gone."""
    return Look(*host.activity(pid))


def _encode_frame(number: int, message: Hello | Ping) -> bytes:
    # A frame without a payload is one piece.
    return b"".join(part for part in encode_frame(number, message, ())[0] if isinstance(part, bytes))
