"""Parses and formats the network addresses in settings."""

from __future__ import annotations

import ipaddress
import re

from logeion.addresses import canonical_host
from logeion.wire.errors import ConfigError

from .listeners import Listener
from .section import INT_MAX


def parse_voter(text: str) -> tuple[int, tuple[str, int]]:
    """``ID@HOST:PORT``; raises ``ConfigError``."""
    number, at, address = text.partition("@")
    if not at or not (number.isascii() and number.isdigit() and int(number) <= INT_MAX):
        raise ConfigError(f"{text!r} is not ID@HOST:PORT, for example 1@10.0.0.1:9645")
    host, port = parse_address(address, 0)
    if not port:
        raise ConfigError(f"{text!r} has no port; the default cluster port is 9645")
    return int(number), (host, port)


def parse_address(text: str, default_port: int) -> tuple[str, int]:
    """``HOST[:PORT]``, an IPv6 address in brackets if a port follows; raises ``ConfigError``."""
    if "://" in text:
        raise ConfigError(f"{text!r}: write HOST:PORT without {text.partition('://')[0]}://")
    host, port = text, ""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or (rest and not rest.startswith(":")):
            raise ConfigError(f"{text!r} is not [HOST]:PORT")
        port = rest[1:]
    elif text.count(":") == 1:
        host, _, port = text.partition(":")
    if not host:
        raise ConfigError(f"{text!r} has no host")
    if not re.fullmatch(r"""[^\s:/,;@$"'{}\[\]]+""", host):
        try:
            ipaddress.IPv6Address(host)
        except ValueError:
            raise ConfigError(f"{host!r} is no host name and no IP address: write HOST:PORT") from None
    if not port:
        return host, default_port
    if not (port.isascii() and port.isdigit() and int(port) <= 65_535):
        raise ConfigError(f"{port!r} is not a port (0 to 65535)")
    return host, int(port)


def format_address(host: str, port: int) -> str:
    """``host:port``, an IPv6 host in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def advertised_host_port(listener: Listener) -> str:
    """The address that other nodes tell their clients for this listener, whose port is settled."""
    return format_address(*parse_address(listener.advertise or listener.bind[0] or "0.0.0.0", listener.port))


def is_wildcard_host(host: str) -> bool:
    """Whether this host stands for every address of a machine: one can listen on it, but never connect to it."""
    return canonical_host(host) in ("", "*", "0.0.0.0", "::")
