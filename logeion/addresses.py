"""What nodes and commands both need to know about a host's address."""

from __future__ import annotations

import contextlib
import ipaddress
import re

# The names of containers may have underscores.
_NAME = re.compile(r"[a-z0-9_][a-z0-9_-]{0,62}(\.[a-z0-9_][a-z0-9_-]{0,62})*")
_NAME_MAX = 253


def parse_ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """The address that this text spells, without brackets and zone. None for a name."""
    if ":" in host:
        host = host.removeprefix("[").removesuffix("]").partition("%")[0]
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def canonical_host(host: str) -> str:
    """One text for all spellings of a host, as certificates have it: ASCII, in lower case, without a final dot.

    This form is for comparisons. A look-up takes the host as it was written, because the final dot counts there.
    """
    if (address := parse_ip(host)) is not None:
        return str(address)
    if not host.isascii():
        with contextlib.suppress(UnicodeError):
            host = host.encode("idna").decode()
    return host.lower().removesuffix(".")


def is_valid_host(text: str) -> bool:
    """Whether this is a host's name or address, without a port."""
    name = canonical_host(text)
    return parse_ip(text) is not None or (len(name) <= _NAME_MAX and _NAME.fullmatch(name) is not None)


def is_loopback(host: str) -> bool:
    """Whether only this machine can connect to this host. A name other than ``localhost`` is not looked up: False."""
    address = parse_ip(host)
    if address is None:
        return canonical_host(host) == "localhost"
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback
