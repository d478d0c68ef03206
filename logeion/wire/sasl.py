"""The messages of SASL's mechanisms PLAIN (RFC 4616) and OAUTHBEARER (RFC 7628), for clients and brokers. Pure.

A malformed message raises ``SaslAuthenticationFailedError``. No error quotes a message, which may hold a secret.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Mapping

from .errors import SaslAuthenticationFailedError

PLAIN, OAUTHBEARER = "PLAIN", "OAUTHBEARER"

Conversation = Generator[bytes, bytes]
"""A client's side: it yields each message and is sent the broker's answer. It ends when the client is authenticated."""

# How often a group may repeat, because each repetition takes memory.
REPEATS = 16_384
# A user's name as RFC 5801 writes it, and the header that SCRAM and OAUTHBEARER share. Kafka has no channel binding.
NAME = rf"(?:[^\x00=,]++|=2C|=3D){{1,{REPEATS}}}"
GS2_HEADER = rf"[ny],(?:a=(?P<acts_as>{NAME}))?,"

_KEY, _VALUE = r"[A-Za-z]++", r"[\x20-\x7e\t\r\n]*+"
_BEARER_MESSAGE = rf"{GS2_HEADER}\x01(?P<pairs>(?:{_KEY}={_VALUE}\x01){{0,{REPEATS}}})\x01"
_BEARER = r"(?i:bearer) ++([A-Za-z0-9._~+/-]++=*+)"

# The client's answer to a broker that has refused its token.
BEARER_ACKNOWLEDGEMENT = b"\x01"


def malformed_error(what: str) -> SaslAuthenticationFailedError:
    """The error for a message that breaks its grammar."""
    return SaslAuthenticationFailedError(f"{what} is malformed")


def match_message_or_raise(pattern: str, message: bytes, what: str) -> re.Match[str]:
    """Match a whole message, which must be UTF-8."""
    try:
        found = re.fullmatch(pattern, message.decode())
    except UnicodeDecodeError:
        found = None
    if found is None:
        raise malformed_error(what)
    return found


def escape_username(name: str) -> str:
    """A user's name as ``NAME``."""
    return name.replace("=", "=3D").replace(",", "=2C")


def unescape_username(name: str) -> str:
    """The user's name that a ``NAME`` stands for."""
    return name.replace("=2C", ",").replace("=3D", "=")


def check_authorization_id(acts_as: str, user: str) -> None:
    """Refuse an authorization id other than the user's own name, as Kafka does."""
    if acts_as and acts_as != user:
        raise SaslAuthenticationFailedError("the authorization id differs from the user's name")


def plain_client_exchange(user: str, password: str) -> Conversation:
    """The client's side of PLAIN."""
    yield f"\0{user}\0{password}".encode()


def parse_plain_message(message: bytes) -> tuple[str, str]:
    """The user and the password of a PLAIN message."""
    acts_as, user, password = match_message_or_raise(
        r"([^\x00]*+)\x00([^\x00]++)\x00([^\x00]++)", message, "the PLAIN message"
    ).groups()
    check_authorization_id(acts_as, user)
    return user, password


def bearer_client_exchange(token: str, extensions: Mapping[str, str] | None = None) -> Conversation:
    """The client's side of OAUTHBEARER, with the extensions of KIP-342."""
    pairs = {"auth": f"Bearer {token}"}
    if not re.fullmatch(_BEARER, pairs["auth"]):
        raise malformed_error("the token")
    for key, value in (extensions or {}).items():
        if key in pairs or not re.fullmatch(_KEY, key) or not re.fullmatch(_VALUE, value):
            raise malformed_error(f"the SASL extension {key!r}")
        pairs[key] = value
    refusal = yield ("n,,\x01" + "".join(f"{key}={value}\x01" for key, value in pairs.items()) + "\x01").encode()
    if refusal:
        yield BEARER_ACKNOWLEDGEMENT
        raise SaslAuthenticationFailedError(f"the broker refused the token: {refusal[:200].decode(errors='replace')}")


def parse_bearer_message(message: bytes) -> tuple[str, str]:
    """The token and the authorization id (or "") of a client's first OAUTHBEARER message. Extensions are ignored."""
    found = match_message_or_raise(_BEARER_MESSAGE, message, "the OAUTHBEARER message")
    values = [pair.removeprefix("auth=") for pair in found["pairs"].split("\x01") if pair.startswith("auth=")]
    token = re.fullmatch(_BEARER, values[0]) if len(values) == 1 else None
    if token is None:
        raise malformed_error("the auth field of the OAUTHBEARER message")
    return token[1], unescape_username(found["acts_as"] or "")
