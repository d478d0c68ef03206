"""Which tokens are accepted, and how their keys are fetched."""

from __future__ import annotations

import asyncio
import contextlib
import http.server
import json
import ssl
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from hypothesis import given
from hypothesis import strategies as st
from jwt.utils import base64url_encode
from msgspec.structs import replace

from logeion.actors.gateway.port import tokens
from logeion.actors.gateway.port.tokens import (
    ALGORITHMS,
    Key,
    Tokens,
    parse_jwks_signing_keys,
    unverified_key_id,
    verify_signature_and_claims,
)
from logeion.actors.settings.listeners import SaslSection
from logeion.certificates import cert_and_key_paths
from logeion.wire.errors import ConfigError, SaslAuthenticationFailedError
from tests.harness.secured import AUDIENCE, ISSUER, Secrets, Signer

SIGNER = Signer()
KEYS = parse_jwks_signing_keys(SIGNER.jwks, "the keys")
SETTINGS = SaslSection(issuer=ISSUER, audience=["another", AUDIENCE])
CLAIMS = {"sub": "alice", "iss": ISSUER, "aud": AUDIENCE, "exp": 2**32}

values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3) | st.sampled_from(["ES256", "RSA"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=2), inner, max_size=2),
    max_leaves=3,
)


def fields(names: str) -> st.SearchStrategy[dict[str, Any]]:
    return st.dictionaries(st.sampled_from(names.split()), values, min_size=1, max_size=2)


@pytest.mark.parametrize(
    ("claims", "cause"),
    [
        ({"seconds": -60}, "has expired"),
        ({"exp": None}, "lacks the claim exp"),
        ({"nbf": 2**32}, "not valid yet"),
        ({"aud": "a third"}, "audience"),
        ({"aud": None}, "lacks the claim aud"),
        ({"iss": ISSUER[:3]}, "issuer"),
        ({"user": None}, "no user's name"),
        ({"user": "a\nb"}, "no user's name"),
    ],
)
def test_a_signed_token_needs_the_right_claims(claims: dict[str, Any], cause: str) -> None:
    with pytest.raises(SaslAuthenticationFailedError, match=cause):
        verify_signature_and_claims(SIGNER.token(**claims), KEYS, SETTINGS)


def test_the_settings_choose_claim_skew_and_audience() -> None:
    assert (
        verify_signature_and_claims(SIGNER.token(seconds=-5, azp="app"), KEYS, replace(SETTINGS, user_claim="azp")).user
        == "app"
    )
    with pytest.raises(SaslAuthenticationFailedError, match="audience"):
        verify_signature_and_claims(SIGNER.token(), KEYS, replace(SETTINGS, audience=["another"]))


def test_only_a_key_of_the_set_can_sign() -> None:
    shared = jwt.PyJWK({"kty": "oct", "k": base64url_encode(SIGNER.jwk["x"].encode()).decode()})
    for token in (Signer().token(), jwt.encode(CLAIMS, None, "none"), jwt.encode(CLAIMS, shared, "HS256")):
        with pytest.raises(SaslAuthenticationFailedError, match="no key"):
            verify_signature_and_claims(token, KEYS, SETTINGS)


def test_each_algorithm_signs_unless_the_key_names_another() -> None:
    private = dict.fromkeys(ALGORITHMS["RSA"], rsa.generate_private_key(65537, 2048)) | {
        "ES256": ec.generate_private_key(ec.SECP256R1()),
        "ES384": ec.generate_private_key(ec.SECP384R1()),
        "ES512": ec.generate_private_key(ec.SECP521R1()),
        "EdDSA": ed25519.Ed25519PrivateKey.generate(),
    }

    def keys_with(jwk: dict[str, Any]) -> list[Key]:
        return parse_jwks_signing_keys(json.dumps({"keys": [SIGNER.jwk, {"kty": "new"}, jwk]}).encode(), "the keys")

    for algorithm, key in private.items():
        to_jwk = jwt.get_algorithm_by_name(algorithm).to_jwk
        token = jwt.encode(CLAIMS, jwt.PyJWK(to_jwk(key, as_dict=True), algorithm), algorithm)
        jwk = to_jwk(key.public_key(), as_dict=True)
        for named in ({}, {"alg": algorithm}):
            assert verify_signature_and_claims(token, keys_with(jwk | named), SETTINGS) == ("alice", 2**32 * 1000)
        with pytest.raises(SaslAuthenticationFailedError, match="no key"):
            verify_signature_and_claims(
                token, keys_with(jwk | {"alg": "PS256" if algorithm == "RS256" else "RS256"}), SETTINGS
            )


def test_a_short_rsa_key_is_left_out() -> None:
    jwk = jwt.get_algorithm_by_name("RS256").to_jwk(rsa.generate_private_key(65537, 1024).public_key(), as_dict=True)
    with pytest.raises(ConfigError, match="no public key"):
        parse_jwks_signing_keys(json.dumps({"keys": [jwk]}).encode(), "the keys")


@pytest.mark.parametrize("change", [{"use": "enc"}, {"alg": "HS256"}, {"kty": "oct", "k": "AAAA"}])
def test_a_key_for_another_purpose_is_left_out(change: dict[str, str]) -> None:
    with pytest.raises(ConfigError, match="no public key"):
        parse_jwks_signing_keys(json.dumps({"keys": [SIGNER.jwk | change]}).encode(), "the keys")


@pytest.mark.second_tier
@given(fields("alg kid crit b64 typ"), fields("sub exp nbf iat aud iss jti"), fields("kty crv x alg use key_ops kid"))
def test_json_of_any_shape_raises_only_our_errors(
    header: dict[str, Any], claims: dict[str, Any], jwk: dict[str, Any]
) -> None:
    changed = base64url_encode(json.dumps(header).encode()).decode() + "." + SIGNER.token().partition(".")[2]
    with pytest.raises(SaslAuthenticationFailedError):
        unverified_key_id(changed)
        verify_signature_and_claims(changed, KEYS, SETTINGS)
    with contextlib.suppress(SaslAuthenticationFailedError):
        assert (
            time.time() - 60
            < verify_signature_and_claims(SIGNER.token(**claims), KEYS, SETTINGS).expires_ms / 1000
            < 2**40
        )
    with contextlib.suppress(ConfigError):
        parse_jwks_signing_keys(json.dumps({"keys": [SIGNER.jwk | jwk]}).encode(), "the keys")


class Provider(http.server.BaseHTTPRequestHandler):
    """Answers with the server's ``jwks``, or fails if that is empty."""

    def do_GET(self) -> None:
        self.server.asked += 1
        self.send_response(200 if self.server.jwks and self.path == "/keys" else 503)
        self.send_header("Content-Length", str(len(self.server.jwks)))
        self.end_headers()
        self.wfile.write(self.server.jwks)


@pytest.fixture
def provider(files: Secrets) -> Iterator[Any]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*cert_and_key_paths(files.folder, "node"))
    with http.server.HTTPServer(("127.0.0.1", 0), Provider) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.jwks, server.asked = SIGNER.jwks, 0
        address = f"https://127.0.0.1:{server.server_port}/keys"
        server.settings = replace(SETTINGS, jwks_url=address, jwks_ca_file=str(files.authority.cert_file))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


async def accepts(checker: Tokens, signer: Signer) -> bool:
    with ThreadPoolExecutor(1) as thread, contextlib.suppress(SaslAuthenticationFailedError):
        return (await checker.validate_token(signer.token(), thread)).user == "alice"
    return False


@pytest.mark.asyncio
async def test_an_unknown_key_is_fetched_but_not_for_every_token(
    provider: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tokens, "FETCH_AGAIN_S", 0.5)
    checker, second = Tokens(provider.settings), Signer("second")
    assert await accepts(checker, SIGNER)
    provider.jwks = second.jwks
    assert await accepts(checker, second) and provider.asked == 2
    began = time.monotonic()
    assert not any(await asyncio.gather(*(accepts(checker, SIGNER) for _ in range(20))))
    assert 3 <= provider.asked <= 3 + (time.monotonic() - began) / tokens.FETCH_AGAIN_S


@pytest.mark.asyncio
async def test_old_keys_are_replaced_but_kept_while_the_provider_fails(provider: Any) -> None:
    checker, second = Tokens(replace(provider.settings, jwks_refresh_ms=0)), Signer("second")
    assert await accepts(checker, SIGNER)
    provider.jwks = second.jwks
    assert not await accepts(checker, SIGNER)
    provider.jwks = b""
    assert await accepts(checker, second) and provider.asked == 3


@pytest.mark.asyncio
@pytest.mark.parametrize("hangs", [False, True])
async def test_a_new_key_that_cannot_be_fetched_is_no_refusal(
    provider: Any, monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    monkeypatch.setattr(tokens, "FETCH_AGAIN_S", 0.0)
    checker, second, released = Tokens(provider.settings), Signer("second"), threading.Event()
    assert await accepts(checker, SIGNER)
    with monkeypatch.context() as patch:
        provider.jwks = b""
        if hangs:
            patch.setattr(tokens, "FETCH_S", 0.05)
            patch.setattr(tokens.FetchedKeys, "_download_jwks", lambda _: released.wait(60) and second.jwks)
        with pytest.raises(ConnectionError):
            await accepts(checker, second)
        assert await accepts(checker, SIGNER)
        assert not await accepts(checker, Signer(SIGNER.jwk["kid"]))
        provider.jwks = second.jwks
        released.set()
    # A token with a known key does not wait for the fetch that it starts, which may have been refused already.
    await checker._keys._fetching
    assert await accepts(checker, second)


@pytest.mark.asyncio
async def test_a_provider_of_another_authority_is_not_believed(provider: Any, files: Secrets) -> None:
    with pytest.raises(ConnectionError):
        await accepts(Tokens(replace(provider.settings, jwks_ca_file=f"{files.folder}/other-ca.pem")), SIGNER)
