"""Broker addresses: parses ``host:port`` as users write it. Pure."""

from __future__ import annotations

import ipaddress
import re
from typing import NamedTuple

from logeion.wire.errors import ConfigError

DEFAULT_PORT = 9092
PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
SCHEMES = (*PROTOCOLS, "KAFKA")
# One label of a host name. Letters of all languages are allowed, and so is the underscore of container names.
LABEL = re.compile(r"\w[\w-]{0,62}")


class Address(NamedTuple):
    """A broker's address."""

    host: str
    """A name or an IP address; IPv6 without brackets."""
    port: int
    """The TCP port."""

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_bootstrap(text: str, protocol: str = "PLAINTEXT") -> list[Address]:
    """The addresses in ``host[:port],…``. The default port is 9092. Spaces separate addresses, too.

    The client's ``protocol`` and ``://`` may stand before a host, as in a broker's listeners. Raises ConfigError.

    >>> [str(address) for address in parse_bootstrap("a, [::1]:9093")]
    ['a:9092', '[::1]:9093']
    """
    found = [_parse_address(part, protocol) for part in text.replace(",", " ").split()]
    if not found:
        raise ConfigError("the list of bootstrap addresses is empty: write host:port")
    return found


def _parse_address(text: str, protocol: str) -> Address:
    scheme, mark, rest = text.partition("://")
    if mark:
        if scheme.upper() in PROTOCOLS and scheme.upper() != protocol:
            raise _bad_address_error(text, f"security_protocol is {protocol}; set it to {scheme.upper()}")
        if scheme.upper() not in SCHEMES:
            raise _bad_address_error(text, f"write host:port without {scheme}://")
        text = rest.removesuffix("/")
    if text.startswith("["):
        host, bracket, port = text[1:].partition("]")
        if not bracket or (port and not port.startswith(":")):
            raise _bad_address_error(text, "write [IPv6 address]:port")
        port = port[1:]
    elif text.count(":") > 1:
        host, port = _check_bare_ipv6(text), ""
    else:
        host, _, port = text.partition(":")
    if not host:
        raise _bad_address_error(text, "the host is missing: write host:port")
    if not _is_ipv6(host):
        _check_host_name(text, host)
    if not port:
        return Address(host, DEFAULT_PORT)
    if not (port.isascii() and port.isdecimal()) or len(port) > 5 or not 0 < int(port) < 65536:
        raise _bad_address_error(text, "the port must be a number from 1 to 65535")
    return Address(host, int(port))


def _bad_address_error(text: str, why: str) -> ConfigError:
    if set(text) & set(";\"'"):
        why += "; separate addresses by commas, without quotes"
    return ConfigError(f"bootstrap address {text[:300]!r}: {why}")


def _is_ipv6(host: str) -> bool:
    try:
        ipaddress.IPv6Address(host)
    except ValueError:
        return False
    return True


def _check_bare_ipv6(text: str) -> str:
    """An IPv6 address without brackets. Raises ConfigError if its last part may be meant as a port."""
    host, _, last = text.rpartition(":")
    if _is_ipv6(host) and last.isdecimal() and len(last) > 3:
        raise _bad_address_error(
            text, f"write [{host}]:{last}" + (f" or [{text}]:{DEFAULT_PORT}" if _is_ipv6(text) else "")
        )
    if not _is_ipv6(text):
        raise _bad_address_error(text, "write host:port, or [IPv6 address]:port")
    return text


def _check_host_name(text: str, host: str) -> None:
    labels = host.removesuffix(".").split(".")
    if host.isdecimal() and int(host) < 65536:
        # The system would read the number as an IPv4 address: 9092 is 0.0.35.132.
        raise _bad_address_error(text, f"{host} is a port without a host: write localhost:{host}")
    if len(host) > 253 or not all(LABEL.fullmatch(label) for label in labels):
        raise _bad_address_error(text, "this is not a valid host name: write host:port")
    if labels[-1].isdecimal() and not _is_ipv4(host):
        raise _bad_address_error(text, f"{host} is neither a name nor an IPv4 address")


def _is_ipv4(host: str) -> bool:
    try:
        ipaddress.IPv4Address(host)
    except ValueError:
        return False
    return True
