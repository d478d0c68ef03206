"""Which requests of the admin HTTP need a token, and which may carry a password. Pure.

A token counts only in the header ``Authorization: Bearer``, or in ``Logeion-Token``, which leaves the first header to a
proxy's password. A browser never adds a token by itself, so a page of another site cannot send one. Such a page can
point its own DNS name at this port (DNS rebinding). So a request without a token must name a host that the node knows.
A user's login is a token too, and travels in the same headers.
"""

from __future__ import annotations

import enum
import hmac
from collections.abc import Iterable, Mapping

import msgspec

from logeion.addresses import canonical_host, is_loopback, parse_ip

_OF_PROXIES = ("forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip")
# A host's name with a final dot and a port.
_HOST_MAX = 260
# The start of each token that stands for a login.
LOGIN = "login."


class Need(enum.Enum):
    """What a route gives away, or does."""

    NOTHING = "nothing"
    """Signs of life, and the console's own files."""
    MONITOR = "monitor"
    """The routes that monitoring systems ask under any host name. A browser needs a known name here too."""
    READ = "read"
    """Names, states and figures."""
    RECORDS = "records"
    """The contents of records, of messages, or of log lines."""
    WRITE = "write"
    """Any change."""


class Caller(msgspec.Struct, frozen=True, kw_only=True):
    """Who has sent a request, from the address ``host``. ``needs`` are those that the caller's token meets.

    ``login`` is the token of a login, and ``user`` its user while the login lasts. A user meets all needs, but is
    limited by ACLs. ``exposure`` says why no password may travel as this request did. ``source`` is the browser's
    address as a proxy on this host tells it, else ``host``. ``token`` says that the caller has a token of the node.
    """

    host: str = ""
    source: str = ""
    token: bool = False
    needs: frozenset[Need] = frozenset()
    login: str = ""
    user: str = ""
    exposure: str = ""

    def __repr__(self) -> str:
        return "Caller()"


class Guard(msgspec.Struct, frozen=True, kw_only=True):
    """The rules of one node.

    ``token`` allows everything, ``read_token`` everything but records and changes; an empty one allows nothing.
    ``private``: all reading needs a token. ``open_records``: a client on this host may read records without a token.
    ``hosts`` are the node's DNS names, in their ``canonical_host`` form.
    """

    token: str = ""
    read_token: str = ""
    private: bool = False
    open_records: bool = False
    hosts: frozenset[str] = frozenset()

    def __repr__(self) -> str:
        return "Guard()"

    def denial_reason(self, need: Need, headers: Mapping[str, str]) -> str:
        """Why a request with these headers (names in lower case) is refused; empty if it is allowed."""
        given = _token_from_headers(headers)
        if need is Need.NOTHING or _token_matches(given, self.token):
            return ""
        reader = _token_matches(given, self.read_token)
        if reader and need in (Need.MONITOR, Need.READ):
            return ""
        reason = self._why_token_required(need, headers)
        return "the token is not this cluster's" if reason and given and not reader else reason

    def login_token(self, headers: Mapping[str, str]) -> str:
        """The token of a login that the request shows; empty if it shows none."""
        given = _token_from_headers(headers)
        return given if given.startswith(LOGIN) and not _token_matches(given, self.token) else ""

    def why_password_unsafe(self, headers: Mapping[str, str], peer: str, *, tls: bool) -> str:
        """Why no password may come with these headers from this address; empty if one may."""
        host, proxied = parse_host_header(headers.get("host", "")), any(name in headers for name in _OF_PROXIES)
        if _is_cross_site(headers):
            return "a page of another site may not send a password"
        if not tls and not is_loopback(peer):
            return "a password needs HTTPS: set http.cert_file and http.key_file"
        if proxied and headers.get("x-forwarded-proto", "").lower() != "https":
            return "a password needs HTTPS: the proxy must have it, and must send X-Forwarded-Proto: https"
        if tls or is_loopback(host):
            return ""
        if not proxied:
            return "a password needs HTTPS, or the address localhost"
        known = host in self.hosts or _is_safe_from_rebinding(host)
        return "" if known else f"no password is taken, because the host name {host!r} is not in http.hosts"

    def _why_token_required(self, need: Need, headers: Mapping[str, str]) -> str:
        host = parse_host_header(headers.get("host", ""))
        if need is Need.WRITE:
            return "a change needs the admin token"
        if need is Need.RECORDS:
            direct = not any(name in headers for name in _OF_PROXIES) and not _is_cross_site(headers)
            allowed = self.open_records and not self.private and direct and _is_safe_from_rebinding(host)
            return "" if allowed else "records need the admin token"
        if self.private:
            return "reading needs a token or a login on this node (http.private)"
        known = host in self.hosts or _is_safe_from_rebinding(host)
        if not known and (need is Need.READ or _may_be_dns_rebinding(headers)):
            return f"reading needs a token, because the host name {host!r} is not in http.hosts"
        return ""


def client_address(forwarded_for: Iterable[str], peer: str) -> str:
    """The address that a proxy on this host has added to the lines of X-Forwarded-For; else the peer's own."""
    added = parse_ip(",".join(forwarded_for).rpartition(",")[2].strip())
    return str(added) if added is not None and is_loopback(peer) else peer


def _token_from_headers(headers: Mapping[str, str]) -> str:
    scheme, _, given = headers.get("authorization", "").partition(" ")
    return headers.get("logeion-token", given if scheme.lower() == "bearer" else "").strip()


def _is_cross_site(headers: Mapping[str, str]) -> bool:
    """Whether a browser says that another page has caused the request. Another port of the same host counts too."""
    return headers.get("sec-fetch-site", "none") not in ("none", "same-origin")


def _may_be_dns_rebinding(headers: Mapping[str, str]) -> bool:
    """Whether a browser asks by plain HTTP.

    No page can remove ``Accept-Language`` or add ``Sec-Fetch-Mode``. Monitors send neither header, or both. Chromium's
    headless shell sends no language, but its pages cannot change the user agent.
    """
    is_browser = "accept-language" in headers or "HeadlessChrome/" in headers.get("user-agent", "")
    return is_browser and "sec-fetch-mode" not in headers


def _token_matches(given: str, token: str) -> bool:
    return bool(token) and hmac.compare_digest(given.encode(errors="replace"), token.encode())


def parse_host_header(header: str) -> str:
    """The ``canonical_host`` host of a ``Host`` header."""
    header = header[:_HOST_MAX]
    return canonical_host(header[1:].partition("]")[0] if header.startswith("[") else header.partition(":")[0])


def _is_safe_from_rebinding(host: str) -> bool:
    return host == "localhost" or parse_ip(host) is not None
