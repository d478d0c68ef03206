"""A whole node is stopped, restarted, killed or paused on purpose. The node's command does that, and outlives it.

Node gives the order by a datagram. During the outage no actor can hear ``heal``. So the command waits for a datagram
from another node, at the UDP port with the number of the cluster port.
"""

from __future__ import annotations

import contextlib
import hmac
import logging
import select
import socket
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from logeion.host import short_socket_path

from ...lanes.handover import bind_unix_socket
from ...settings.config import Config

# JSON log lines show this name, and users filter by it.
log: logging.Logger = logging.getLogger("logeion.actors.runtime.node_faults")

SOCKET = "outage.in"
DATAGRAM_MAX = 256
POLL_S = 0.1


class Stop(msgspec.Struct, frozen=True, tag=True):
    """The node stops as after SIGTERM, and starts again if ``restart``."""

    restart: bool


class Outage(msgspec.Struct, frozen=True, tag=True):
    """The node's processes stand still for this long if ``paused``; otherwise they are dead for this long."""

    paused: bool
    seconds: float
    # The random bytes that end the outage early. Only the Nodes know them.
    key: bytes


def connect_to_launcher(run_dir: Path) -> socket.socket:
    """A socket for ``send_outage_request``. Raises ``OSError`` unless the command watches a node that is ready."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    sock.setblocking(False)
    try:
        with short_socket_path(run_dir / SOCKET) as name:
            sock.connect(name)
    except OSError:
        sock.close()
        raise
    return sock


def send_outage_request(command: socket.socket, outage: Outage | Stop) -> None:
    """Send the order, and close the socket. A command that has stopped listening ends the node anyway."""
    with command, contextlib.suppress(OSError):
        command.send(msgspec.msgpack.encode(outage))


def end_remote_outage(host: str, port: int, key: bytes) -> None:
    """Tell the command of another node to end its outage. This blocks while it looks up a host's name."""
    with contextlib.suppress(OSError):
        for family, kind, _, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM):
            with contextlib.suppress(OSError), socket.socket(family, kind) as sock:
                sock.sendto(key, address)


class Orders:
    """The command's end. It takes outages only where faults are allowed."""

    def __init__(self, config: Config, run_dir: Path, poll: select.poll) -> None:
        self._sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._sock.setblocking(False)
        self._decoder = msgspec.msgpack.Decoder(Outage | Stop if config.chaos.enabled else Stop)
        # A node on a full disk runs without this socket.
        with contextlib.suppress(OSError):
            bind_unix_socket(self._sock, run_dir / SOCKET)
            poll.register(self._sock, select.POLLIN)

    def receive(self) -> Outage | Stop | None:
        """The order that has come, if any."""
        try:
            return self._decoder.decode(self._sock.recv(DATAGRAM_MAX))
        except OSError, msgspec.DecodeError:
            return None

    def close(self) -> None:
        """Take no more orders."""
        self._sock.close()


def run_outage(config: Config, outage: Outage, begin: Callable[[], object], stopped: Callable[[], bool]) -> None:
    """Call ``begin``, and wait until the outage is over, another node ends it, or the command is ``stopped``."""
    log.warning("the node is %s on purpose for %g s", "paused" if outage.paused else "killed", outage.seconds)
    cluster, deadline = config.cluster, time.monotonic() + outage.seconds
    listening: Sequence[socket.socket] = ()
    with socket.socket(socket.AF_INET6 if ":" in cluster.bind else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        try:
            if cluster.voters:
                sock.bind((cluster.bind.strip("[]"), cluster.port))
                listening = [sock]
        except OSError as error:
            log.warning("`logeion chaos heal` cannot end this outage early: %s", error)
        begin()
        while not stopped() and (left := deadline - time.monotonic()) > 0:
            with contextlib.suppress(BlockingIOError):
                ready = select.select(listening, [], [], min(left, POLL_S))[0]
                if ready and hmac.compare_digest(sock.recv(DATAGRAM_MAX), outage.key):
                    return
