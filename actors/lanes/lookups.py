"""Finds the addresses of other hosts, logs the names that cannot be found, and refuses stale addresses."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import math
import socket
from dataclasses import dataclass
from functools import lru_cache

from .errors import NotReached
from .lane import Lane

log: logging.Logger = logging.getLogger(__name__)

# How long all actors of a process take a failed look-up as their answer.
FAILED_S = 0.5
# A look-up that its caller gives up after this time counts as failed.
SLOW_S = 1.0
COMPLAIN_S = 60.0


@dataclass
class _Failures:
    cause: str = ""
    last: float = -math.inf
    logged: float = -math.inf


@lru_cache(maxsize=1024)
def _failure_record_for(subject: str) -> _Failures:
    return _Failures()


async def resolve_host(loop: asyncio.AbstractEventLoop, host: str, port: int) -> list[tuple[int, tuple[object, ...]]]:
    """Each address of the host, with its family. Raises ``OSError`` that names the host."""
    try:
        version = ipaddress.ip_address(host).version
    except ValueError:
        return await _resolve_dns_name(loop, host, port)
    return [(socket.AF_INET6 if version == 6 else socket.AF_INET, (host, port))]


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


async def _resolve_dns_name(
    loop: asyncio.AbstractEventLoop, host: str, port: int
) -> list[tuple[int, tuple[object, ...]]]:
    began = loop.time()
    if began - _failure_record_for(host).last >= FAILED_S:
        try:
            found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            return [(family, address) for family, _, _, _, address in found]
        except (OSError, UnicodeError) as error:
            _record_lookup_failure(host, getattr(error, "strerror", "this is no valid name"), loop.time())
        except asyncio.CancelledError:
            if loop.time() - began >= SLOW_S:
                _record_lookup_failure(host, "the name server has not answered", loop.time())
            raise
    raise socket.gaierror(socket.EAI_NONAME, _failure_record_for(host).cause)


def _record_lookup_failure(host: str, cause: str, now: float) -> None:
    failures = _failure_record_for(host)
    failures.cause, failures.last = f"the host {host} cannot be found: {cause}", now
    _warn_rate_limited(failures, failures.cause, now)


def _warn_rate_limited(failures: _Failures, cause: str, now: float) -> None:
    if now - failures.logged >= COMPLAIN_S:
        failures.logged = now
        log.warning("%s; the node keeps trying. Check DNS, cluster.voters and cluster.advertise", cause)
