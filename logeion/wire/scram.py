"""SCRAM (RFC 5802, RFC 7677): its arithmetic, and both sides of its four messages. Pure: callers bring the nonces.

Names and passwords are taken as UTF-8 without SASLprep, as Kafka and its clients take them. Every failure raises
``SaslAuthenticationFailedError``.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from dataclasses import dataclass, field

from .errors import SaslAuthenticationFailedError
from .sasl import (
    GS2_HEADER,
    NAME,
    REPEATS,
    Conversation,
    check_authorization_id,
    escape_username,
    match_message_or_raise,
    unescape_username,
)

SHA_256, SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"
HASHES: dict[str, str] = {SHA_256: "sha256", SHA_512: "sha512"}
# The mechanisms' numbers in DescribeUserScramCredentials and AlterUserScramCredentials.
NUMBERS: dict[str, int] = {SHA_256: 1, SHA_512: 2}
MECHANISMS: dict[int, str] = {number: mechanism for mechanism, number in NUMBERS.items()}
# Kafka's limits for a stored credential.
ITERATIONS_MIN, ITERATIONS_MAX = 4096, 16_384
# A client follows other brokers further, but a broker cannot keep it calculating for minutes.
CLIENT_ITERATIONS_MAX = 1_000_000

_NONCE = r"r=(?P<nonce>[\x21-\x2b\x2d-\x7e]++)"
_BASE64 = rf"(?:[A-Za-z0-9+/]{{4}}){{0,{REPEATS}}}(?:[A-Za-z0-9+/]{{3}}=|[A-Za-z0-9+/]{{2}}==)?"
# Unknown extensions are ignored. The attribute m marks an extension that must not be ignored, and p is the proof.
_EXTENSIONS = rf"(?:,(?![mp]=)[A-Za-z]++=[^\x00,]++){{0,{REPEATS}}}"
_CLIENT_FIRST = rf"(?P<header>{GS2_HEADER})(?P<bare>n=(?P<user>{NAME}),{_NONCE}{_EXTENSIONS})"
_SERVER_FIRST = rf"{_NONCE},s=(?P<salt>{_BASE64}),i=(?P<iterations>[1-9][0-9]{{0,9}}){_EXTENSIONS}"
_CLIENT_FINAL = rf"(?P<bare>c=(?P<header>{_BASE64}),{_NONCE}{_EXTENSIONS}),p=(?P<proof>{_BASE64})"
_SERVER_FINAL = rf"(?:v=(?P<signature>{_BASE64})|e=(?P<error>[\x20-\x2b\x2d-\x7e]{{1,200}})){_EXTENSIONS}"


@dataclass(frozen=True)
class Credential:
    """What a broker keeps of a password."""

    salt: bytes = field(repr=False)
    stored_key: bytes = field(repr=False)
    server_key: bytes = field(repr=False)
    iterations: int


def salted_password(mechanism: str, password: str, salt: bytes, iterations: int) -> bytes:
    """The RFC's SaltedPassword, which AlterUserScramCredentials carries. It takes milliseconds."""
    return hashlib.pbkdf2_hmac(HASHES[mechanism], password.encode(), salt, iterations)


def derive_credential(mechanism: str, salted: bytes, salt: bytes, iterations: int) -> Credential:
    """The credential for a salted password."""
    digest = HASHES[mechanism]
    stored_key = hashlib.new(digest, _client_key(digest, salted)).digest()
    return Credential(salt, stored_key, hmac.digest(salted, b"Server Key", digest), iterations)


def scram_client_exchange(mechanism: str, user: str, password: str, nonce: str) -> Conversation:
    """The client's side. ``nonce`` is fresh, random and printable, without a comma: ``secrets.token_urlsafe()``."""
    digest = HASHES[mechanism]
    first = f"n={escape_username(user)},r={nonce}"
    challenge = match_message_or_raise(
        _SERVER_FIRST, (yield f"n,,{first}".encode()), "the broker's first SCRAM message"
    )
    salt, iterations = base64.b64decode(challenge["salt"]), int(challenge["iterations"])
    if not challenge["nonce"].startswith(nonce) or challenge["nonce"] == nonce:
        raise SaslAuthenticationFailedError("the broker's SCRAM nonce does not continue the client's nonce")
    if not ITERATIONS_MIN <= iterations <= CLIENT_ITERATIONS_MAX:
        raise SaslAuthenticationFailedError(
            f"the broker asks for {iterations} iterations; {ITERATIONS_MIN} to {CLIENT_ITERATIONS_MAX} are allowed"
        )
    salted = salted_password(mechanism, password, salt, iterations)
    keys = derive_credential(mechanism, salted, salt, iterations)
    final = f"c={_encode_base64(b'n,,')},r={challenge['nonce']}"
    signed = f"{first},{challenge[0]},{final}".encode()
    proof = _xor(_client_key(digest, salted), hmac.digest(keys.stored_key, signed, digest))
    last = match_message_or_raise(
        _SERVER_FINAL, (yield f"{final},p={_encode_base64(proof)}".encode()), "the broker's last SCRAM message"
    )
    if last["error"]:
        raise SaslAuthenticationFailedError(f"the broker refused the credentials: {last['error']}")
    if not hmac.compare_digest(base64.b64decode(last["signature"]), hmac.digest(keys.server_key, signed, digest)):
        raise SaslAuthenticationFailedError("the broker did not prove that it knows this user's credential")


class ScramServer:
    """The broker's side, from the client's first message on: ``build_challenge``, then ``verify_client_proof``."""

    def __init__(self, mechanism: str, first: bytes, nonce: str) -> None:
        self._digest = HASHES[mechanism]
        self._first = match_message_or_raise(_CLIENT_FIRST, first, "the client's first SCRAM message")
        self._nonce = self._first["nonce"] + nonce
        self.user: str = unescape_username(self._first["user"])
        check_authorization_id(unescape_username(self._first["acts_as"] or ""), self.user)

    def build_challenge(self, salt: bytes, iterations: int) -> bytes:
        """The broker's first message."""
        return f"r={self._nonce},s={_encode_base64(salt)},i={iterations}".encode()

    def verify_client_proof(self, message: bytes, keys: Credential) -> bytes:
        """Check the client's proof, and return the broker's last message."""
        final = match_message_or_raise(_CLIENT_FINAL, message, "the client's last SCRAM message")
        if base64.b64decode(final["header"]) != self._first["header"].encode():
            raise SaslAuthenticationFailedError("the client's two SCRAM messages have different headers")
        # librdkafka before 2.6.1 writes its own nonce twice. The proof covers the broker's fresh nonce in both forms.
        if final["nonce"] not in (self._nonce, self._first["nonce"] + self._nonce):
            raise SaslAuthenticationFailedError("the client's last SCRAM message has a wrong nonce")
        challenge = self.build_challenge(keys.salt, keys.iterations)
        signed = b",".join((self._first["bare"].encode(), challenge, final["bare"].encode()))
        proof, signature = base64.b64decode(final["proof"]), hmac.digest(keys.stored_key, signed, self._digest)
        if len(proof) != len(signature) or not hmac.compare_digest(
            hashlib.new(self._digest, _xor(proof, signature)).digest(), keys.stored_key
        ):
            raise SaslAuthenticationFailedError("the user is unknown or the password is wrong")
        return f"v={_encode_base64(hmac.digest(keys.server_key, signed, self._digest))}".encode()


def _client_key(digest: str, salted: bytes) -> bytes:
    return hmac.digest(salted, b"Client Key", digest)


def _xor(first: bytes, other: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(first, other, strict=True))


def _encode_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
