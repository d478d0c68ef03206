"""OAUTHBEARER's tokens: signed JWTs, checked against a JSON Web Key Set from a file or from an address.

This module is imported only by a node that offers the mechanism.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
import logging
import math
import ssl
import time
from concurrent.futures import Executor, ThreadPoolExecutor
from typing import NamedTuple
from urllib.parse import SplitResult, urlsplit

import jwt

from logeion.addresses import is_loopback
from logeion.trust import new_ssl_context
from logeion.wire.errors import ConfigError, SaslAuthenticationFailedError

from ...lanes.tls import load_ca_certificates
from ...lanes.watched import FILE_MAX, Watched, read_configured_file
from ...settings.listeners import SaslSection

log: logging.Logger = logging.getLogger(__name__)

# The key decides the algorithm, never the token alone. Neither "none" nor a shared secret is among them.
ALGORITHMS: dict[str, list[str]] = {
    "RSA": ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
    "EC": ["ES256", "ES384", "ES512"],
    "OKP": ["EdDSA"],
}
RSA_BITS_MIN = 2048
FETCH_S = 5.0
# Tokens with unknown keys cause at most one fetch in this time.
FETCH_AGAIN_S = 5.0
# The start of the year 3000: a later expiry counts as this one, which fits into Kafka's numbers.
LATEST_S = 32_503_680_000

# What JSON of an unexpected shape raises in PyJWT.
_UNUSABLE = (jwt.PyJWTError, ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError)


class Key(NamedTuple):
    """A public key with one of its algorithms, and the key's id."""

    id: str | None
    public: jwt.PyJWK


class Bearer(NamedTuple):
    """The user of a valid token, and the token's expiry in milliseconds since 1970."""

    user: str
    expires_ms: int


class Tokens:
    """Checks tokens. The constructor raises ``ConfigError``, and fetches nothing."""

    def __init__(self, settings: SaslSection) -> None:
        name = settings.jwks_file
        if bool(name) == bool(settings.jwks_url):
            raise ConfigError("OAUTHBEARER needs the keys that sign tokens: set either sasl.jwks_file or sasl.jwks_url")
        self._settings = settings
        self._keys = (
            Watched(
                [name],
                lambda: parse_jwks_signing_keys(read_configured_file("sasl.jwks_file", name), f"sasl.jwks_file {name}"),
            )
            if name
            else FetchedKeys(settings)
        )
        if not settings.issuer:
            raise ConfigError(
                "OAUTHBEARER needs sasl.issuer, the claim iss of your tokens: other issuers may share their keys"
            )
        if not settings.audience:
            raise ConfigError(
                "OAUTHBEARER needs sasl.audience, the claim aud of your tokens: others are for other services"
            )

    async def validate_token(self, token: str, thread: Executor) -> Bearer:
        """Raises ``SaslAuthenticationFailedError``, and ``ConnectionError`` while an unknown key cannot be fetched."""
        loop = asyncio.get_running_loop()
        wanted = await loop.run_in_executor(thread, unverified_key_id, token)
        keys = (
            self._keys.get_or_reload()
            if isinstance(self._keys, Watched)
            else await self._keys.get_or_fetch_keys(wanted)
        )
        return await loop.run_in_executor(
            thread, verify_signature_and_claims, token, _keys_with_id(keys, wanted), self._settings
        )


def parse_jwks_signing_keys(data: bytes, where: str) -> list[Key]:
    """The signing keys of a JWKS. Other keys are left out (RFC 7517, section 5). Raises ``ConfigError``."""
    try:
        entries = list(json.loads(data)["keys"])
    except _UNUSABLE:
        raise ConfigError(f'{where} is no JSON Web Key Set: {{"keys": […]}}') from None
    keys = []
    for entry in entries:
        with contextlib.suppress(*_UNUSABLE):
            algorithms = [name for name in ALGORITHMS[entry["kty"]] if entry.get("alg", name) == name]
            signs = entry.get("use", "sig") == "sig" and "verify" in entry.get("key_ops", ["verify"])
            if algorithms and signs and "d" not in entry:
                public = jwt.PyJWK(entry)
                if entry["kty"] != "RSA":
                    # The curve allows only one algorithm.
                    algorithms = [name for name in algorithms if name == public.algorithm_name]
                elif public.key.key_size < RSA_BITS_MIN:
                    continue
                keys += [Key(entry.get("kid"), jwt.PyJWK(entry, name)) for name in algorithms]
    if not keys:
        raise ConfigError(f"{where} has no public key for signatures: RSA from {RSA_BITS_MIN} bits on, EC or OKP")
    return keys


def unverified_key_id(token: str) -> str | None:
    """The id of the key that the token claims to be signed with."""
    try:
        return jwt.get_unverified_header(token).get("kid")
    except _UNUSABLE:
        raise SaslAuthenticationFailedError("the token is no JWT") from None


def verify_signature_and_claims(token: str, keys: list[Key], settings: SaslSection) -> Bearer:
    """Check the signature and the claims. No error quotes the token."""
    for key in keys:
        try:
            claims = jwt.decode(
                token,
                key.public,
                [key.public.algorithm_name],
                options={"require": ["exp"]},
                audience=settings.audience,
                issuer=settings.issuer,
                leeway=settings.clock_skew_ms / 1000,
            )
        except jwt.InvalidSignatureError, jwt.InvalidAlgorithmError, jwt.InvalidKeyError:
            continue
        except _UNUSABLE as error:
            raise SaslAuthenticationFailedError(_format_jwt_error(error)) from None
        user = claims.get(settings.user_claim)
        if not isinstance(user, str) or not user.strip() or not user.isprintable():
            raise SaslAuthenticationFailedError(f"the token has no user's name in its claim {settings.user_claim}")
        return Bearer(user, min(int(claims["exp"]), LATEST_S) * 1000)
    raise SaslAuthenticationFailedError("no key of the JWKS has signed the token")


def _format_jwt_error(error: Exception) -> str:
    if isinstance(error, jwt.MissingRequiredClaimError):
        return f"the token lacks the claim {error.claim}"
    causes: dict[type[Exception], str] = {
        jwt.ExpiredSignatureError: "the token has expired",
        jwt.ImmatureSignatureError: "the token is not valid yet",
        jwt.InvalidAudienceError: "the token's audience is not in sasl.audience",
        jwt.InvalidIssuerError: "the token's issuer is not sasl.issuer",
    }
    return causes.get(type(error), "the token is malformed")


def _keys_with_id(keys: list[Key], wanted: str | None) -> list[Key]:
    return [key for key in keys if wanted in (None, key.id)]


class FetchedKeys:
    """The keys at ``sasl.jwks_url``. They are fetched when a token needs them, and kept while the address fails."""

    def __init__(self, settings: SaslSection) -> None:
        self._url = _validate_jwks_url(settings.jwks_url)
        self._context = Watched([settings.jwks_ca_file], lambda: _make_tls_context(settings.jwks_ca_file))
        self._refresh_s = settings.jwks_refresh_ms / 1000
        self._keys: list[Key] = []
        self._tried = -math.inf
        self._failed = False
        self._fetching: asyncio.Future[None] | None = None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="jwks")

    async def get_or_fetch_keys(self, wanted: str | None) -> list[Key]:
        """The keys, fetched first if they are old or lack the wanted id."""
        lacks = not _keys_with_id(self._keys, wanted)
        # The provider may have published the key just after the last fetch. So the token waits for the next fetch.
        due = self._tried + min(FETCH_AGAIN_S, self._refresh_s)
        while lacks and not self._failed and time.monotonic() < due:
            await asyncio.sleep(due - time.monotonic())
        age = time.monotonic() - self._tried
        if age >= self._refresh_s or ((lacks or self._failed) and age >= FETCH_AGAIN_S):
            if self._fetching is None or self._fetching.done():
                self._fetching = asyncio.get_running_loop().run_in_executor(self._thread, self._refresh_keys)
            if lacks or not self._failed:
                await asyncio.wait([self._fetching], timeout=FETCH_S)
        is_current = not self._failed and self._fetching is not None and self._fetching.done()
        if not is_current and not _keys_with_id(self._keys, wanted):
            # Clients try again after a closed connection, but give up after a refusal.
            raise ConnectionError("the token's key is unknown, and sasl.jwks_url has not given the current keys")
        return self._keys

    def _refresh_keys(self) -> None:
        try:
            self._keys, self._failed = parse_jwks_signing_keys(self._download_jwks(), "the answer"), False
        except (OSError, ValueError, http.client.HTTPException, ConfigError) as error:
            self._failed = True
            log.warning("sasl.jwks_url %s cannot be read: %s", self._url.geturl(), error)
        self._tried = time.monotonic()

    def _download_jwks(self) -> bytes:
        """Redirections are not followed: they could lead away from TLS."""
        url, deadline = self._url, time.monotonic() + FETCH_S
        connection = (
            http.client.HTTPSConnection(url.netloc, timeout=FETCH_S, context=self._context.get_or_reload())
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc, timeout=FETCH_S)
        )
        with contextlib.closing(connection):
            connection.request("GET", url.path or "/", headers={"User-Agent": "logeion"})
            with connection.getresponse() as response:
                if response.status != http.client.OK:
                    raise ConnectionError(f"the answer has status {response.status}")
                data = b""
                while more := response.read1(65_536):
                    data += more
                    if len(data) > FILE_MAX or time.monotonic() > deadline:
                        raise ConnectionError(f"the answer takes more than {FILE_MAX} bytes or {FETCH_S:.0f} s")
                return data


def _validate_jwks_url(address: str) -> SplitResult:
    with contextlib.suppress(ValueError):
        url = urlsplit(address)
        safe = url.scheme == "https" or (url.scheme == "http" and is_loopback(url.hostname or ""))
        if safe and url.hostname and url.port != 0:
            return url
    raise ConfigError("sasl.jwks_url must be https://HOST[:PORT]/PATH; http is allowed for loopback addresses only")


def _make_tls_context(ca_file: str) -> ssl.SSLContext:
    context = new_ssl_context(dials=True)
    if ca_file:
        load_ca_certificates(context, "sasl.jwks_ca_file", ca_file)
    else:
        context.load_default_certs()
    return context
