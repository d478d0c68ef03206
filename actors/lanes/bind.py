"""Listening sockets for the TCP ports of a node, with errors that say what to do about a port that is taken."""

from __future__ import annotations

import errno
import logging
import socket
from typing import Any

from logeion.wire.errors import ConfigError

from ..settings.addresses import format_address, is_wildcard_host

log: logging.Logger = logging.getLogger(__name__)

BACKLOG = 1024

# Addresses that a host may lack: listening there is skipped if another address remains.
MISSING = frozenset((errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT))

# For the setting of each port, the setting of its address.
ADDRESS_OF = {
    "--port": "--bind",
    "--admin-port": "http.bind",
    "listeners.port": "listeners.bind",
    "http.port": "http.bind",
    "cluster.port": "cluster.bind",
    "--registry-port": "registry.bind",
    "registry.port": "registry.bind",
}


def bind(
    addresses: list[str], port: int, *, shared: bool = False, setting: str = "listeners.port"
) -> list[socket.socket]:
    """Listening sockets on all these addresses, with one port; port 0 is any that is free on all of them.

    The bind is exclusive unless ``shared`` (SO_REUSEPORT). Raises ConfigError that names the address and the
    ``setting`` of the port.
    """
    for _attempt in range(20):
        sockets: list[socket.socket] = []
        chosen = port
        try:
            for address in addresses:
                sock = _bind_address(address, chosen, shared)
                if sock is None:
                    continue
                sockets.append(sock)
                chosen = sock.getsockname()[1]
        except OSError as error:
            for sock in sockets:
                sock.close()
            if error.errno == errno.EADDRINUSE and not port:
                continue
            if isinstance(error, socket.gaierror):
                setting = ADDRESS_OF.get(setting, "address")
            raise ConfigError(
                f"cannot listen on {format_address(address, chosen)}: {error.strerror}; "
                f"{'end what listens there, or ' if error.errno == errno.EADDRINUSE else ''}choose another {setting}"
            ) from error
        if sockets:
            return sockets
        raise ConfigError(
            f"this host has none of the addresses {', '.join(addresses)}; choose another "
            f"{ADDRESS_OF.get(setting, 'address')}"
        )
    raise ConfigError(f"found no port that is free on all of {', '.join(addresses)}; choose one with {setting}")


def resolve_bind_address(host: str, port: int) -> tuple[int, tuple[Any, ...]]:
    """The family and the address to bind for a name or an address. Of a name, IPv4 is preferred. Raises ``OSError``."""
    host = "0.0.0.0" if is_wildcard_host(host) and ":" not in host else host.removeprefix("[").removesuffix("]")
    try:
        found = socket.getaddrinfo(host.encode("ascii" if host.isascii() else "idna"), port, type=socket.SOCK_STREAM)
    except UnicodeError as error:
        raise socket.gaierror(socket.EAI_NONAME, "this is no valid name") from error
    family, _, _, _, address = min(found, key=lambda address: address[0] != socket.AF_INET)
    return family, address


def _bind_address(address: str, port: int, shared: bool) -> socket.socket | None:
    family, place = resolve_bind_address(address, port)
    try:
        sock = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        if error.errno in MISSING:
            return None
        raise
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if shared:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind(place)
        sock.listen(BACKLOG)
        sock.setblocking(False)
    except OSError as error:
        sock.close()
        if error.errno in MISSING:
            log.info("not listening on %s: %s", format_address(address, port), error.strerror)
            return None
        raise
    return sock
