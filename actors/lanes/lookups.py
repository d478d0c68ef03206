"""Finds the addresses of other hosts, logs the names that cannot be found, and refuses stale addresses.

See docs/design/cluster.md#an-outage-of-the-name-server.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import math
import socket
import threading
import time
from concurrent.futures import Future
from dataclasses import dataclass
from functools import lru_cache

from .errors import NotReached
from .known_hosts import Addresses, KnownHosts
from .lane import Lane

log: logging.Logger = logging.getLogger(__name__)

# How long all actors of a process take a failed look-up as their answer.
FAILED_S = 0.5
# How long a look-up may take before the last good addresses are used.
SLOW_S = 0.25
# The same without such addresses. It is below the time for a handshake, so that the error names the cause.
SILENT_S = 4.5
COMPLAIN_S = 60.0

known_hosts: KnownHosts = KnownHosts()


@dataclass
class _Failures:
    logged: float = -math.inf


@lru_cache(maxsize=1024)
def _failure_record_for(subject: str) -> _Failures:
    return _Failures()


class _Lookup:
    """The newest look-up of a host. It has its own thread, so that a silent name server holds up no other work."""

    def __init__(self, host: str) -> None:
        self._host = host
        # The addresses, or why there are none.
        self.answer: Future[Addresses | str] = Future()
        self.began = self._failed = -math.inf
        self._thread: threading.Thread | None = None

    def start_unless_recent(self) -> None:
        # A fork has no threads.
        is_running = self._thread is not None and self._thread.is_alive() and not self.answer.done()
        if not is_running and time.monotonic() - self._failed >= FAILED_S:
            self.answer, self.began = Future(), time.monotonic()
            # From now on, a caller that gives up does not cancel the answer of the others.
            self.answer.set_running_or_notify_cancel()
            self._thread = threading.Thread(target=self._ask, args=(self.answer,), name="look-up", daemon=True)
            self._thread.start()

    async def wait(self, loop: asyncio.AbstractEventLoop, limit_s: float) -> Addresses | str:
        """``limit_s`` counts from the start of the look-up, so only its first callers wait for a silent server."""
        answer = self.answer
        if not answer.done() and (left_s := self.began + limit_s - time.monotonic()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await asyncio.wrap_future(answer, loop=loop)
        return answer.result() if answer.done() else "the name server has not answered"

    def _ask(self, answer: Future[Addresses | str]) -> None:
        try:
            found = socket.getaddrinfo(self._host, 0, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            self._failed = time.monotonic()
            answer.set_result(getattr(error, "strerror", None) or "this is no valid name")
            return
        addresses: Addresses = [(int(family), address) for family, _, _, _, address in found]  # type: ignore[misc]
        answer.set_result(addresses)
        known_hosts.store(self._host, addresses)


@lru_cache(maxsize=1024)
def _lookup_of(host: str) -> _Lookup:
    return _Lookup(host)


async def resolve_host(loop: asyncio.AbstractEventLoop, host: str, port: int) -> list[tuple[int, tuple[object, ...]]]:
    """Each address of the host, with its family. Raises ``OSError`` that names the host."""
    if (family := _family_of_address(host)) is not None:
        return [(family, (host, port))]
    return [(family, (address[0], port, *address[2:])) for family, address in await _resolve_dns_name(loop, host)]


def learn_addresses(host: str) -> None:
    """Look the host up in the background, so that its first dial can do without the name server."""
    if _family_of_address(host) is None:
        _lookup_of(host).start_unless_recent()


def _family_of_address(host: str) -> int | None:
    """None for a name."""
    try:
        return socket.AF_INET6 if ipaddress.ip_address(host).version == 6 else socket.AF_INET
    except ValueError:
        return None


def verify_peer_node(node: int, lane: Lane) -> Lane:
    """This new lane, if it leads to that node. Otherwise closes the lane, and raises ``NotReached``.

    DNS may still give a node's old address, which another node has by now. Such a lane would never close by itself.
    """
    if lane.peer is not None and lane.peer.node != node:
        reason = f"node {lane.peer.node} answers at the address of node {node}"
        _warn_rate_limited(_failure_record_for(reason), reason, asyncio.get_running_loop().time())
        lane.close(reason)
        raise NotReached(reason)
    return lane


async def _resolve_dns_name(loop: asyncio.AbstractEventLoop, host: str) -> Addresses:
    lookup = _lookup_of(host)
    lookup.start_unless_recent()
    if not isinstance(answer := await lookup.wait(loop, SLOW_S), str):
        return answer
    if known := known_hosts.read(host):
        cause = f"the host {host} cannot be looked up ({answer}), so its last address is used"
        _warn_rate_limited(_failure_record_for(host), cause, loop.time())
        return known
    if not isinstance(answer := await lookup.wait(loop, SILENT_S), str):
        return answer
    cause = f"the host {host} cannot be found: {answer}"
    _warn_rate_limited(_failure_record_for(host), cause, loop.time())
    raise socket.gaierror(socket.EAI_NONAME, cause)


def _warn_rate_limited(failures: _Failures, cause: str, now: float) -> None:
    if now - failures.logged >= COMPLAIN_S:
        failures.logged = now
        log.warning("%s; the node keeps trying. Check DNS, cluster.voters and cluster.advertise", cause)
