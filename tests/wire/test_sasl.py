"""SASL's messages: the example of RFC 7677, both sides against each other, and arbitrary bytes."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Callable

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from logeion.wire import sasl, scram
from logeion.wire.errors import SaslAuthenticationFailedError

# The example of RFC 7677, section 3.
SALT = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
OURS, THEIRS = "rOprNGfwEbeRWgbNEkqO", "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
EXAMPLE = [
    f"n,,n=user,r={OURS}".encode(),
    f"r={OURS}{THEIRS},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096".encode(),
    f"c=biws,r={OURS}{THEIRS},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=".encode(),
    b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
]

texts = st.text(st.sampled_from("=,2C3D") | st.characters(codec="utf-8", min_codepoint=1), min_size=1, max_size=12)
pieces = st.sampled_from([b"n,,", b"n=", b",r=", b",p=", b"c=biws", b"\0", b"\1", b"auth=Bearer ", b"=", b",", b"a"])
noise = st.lists(pieces | st.binary(max_size=3), max_size=10).map(b"".join)


def keys(mechanism: str = scram.SHA_256, password: str = "pencil") -> scram.Credential:
    return scram.derive_credential(mechanism, scram.salted_password(mechanism, password, SALT, 4096), SALT, 4096)


def converse(
    mechanism: str, user: str, password: str, carry: Callable[[int, bytes], bytes] = lambda number, message: message
) -> list[bytes]:
    """The four messages of a conversation that both sides accept. ``carry`` may change each message."""
    client = scram.scram_client_exchange(mechanism, user, password, OURS)
    said = [carry(0, next(client))]
    server = scram.ScramServer(mechanism, said[0], THEIRS)
    said.append(carry(1, server.build_challenge(SALT, 4096)))
    said.append(carry(2, client.send(said[1])))
    said.append(carry(3, server.verify_client_proof(said[2], keys(mechanism, password))))
    with pytest.raises(StopIteration):
        client.send(said[3])
    assert server.user == user
    return said


def test_both_sides_of_scram_say_what_the_rfc_says() -> None:
    assert converse(scram.SHA_256, "user", "pencil") == EXAMPLE


@pytest.mark.second_tier
@given(st.sampled_from(list(scram.HASHES)), texts, texts)
def test_any_name_and_password_get_through(mechanism: str, user: str, password: str) -> None:
    converse(mechanism, user, password)
    assert sasl.parse_plain_message(next(sasl.plain_client_exchange(user, password))) == (user, password)


@pytest.mark.second_tier
@given(st.integers(0, 3), st.integers(0, 200), st.integers(0, 255))
def test_scram_fails_if_a_byte_changes_on_the_way(which: int, at: int, byte: int) -> None:
    changed = bytearray(EXAMPLE[which])
    # The last letter of base64 has bits without a meaning.
    changed[at % (len(changed) - 2)] = byte
    assume(changed != EXAMPLE[which])
    with pytest.raises(SaslAuthenticationFailedError):
        converse(scram.SHA_256, "user", "pencil", lambda number, said: bytes(changed) if number == which else said)


@pytest.mark.parametrize(("nonce", "password"), [("another", "pencil"), (THEIRS, "pen")])
def test_a_proof_holds_only_for_its_nonce_and_password(nonce: str, password: str) -> None:
    with pytest.raises(SaslAuthenticationFailedError):
        scram.ScramServer(scram.SHA_256, EXAMPLE[0], nonce).verify_client_proof(EXAMPLE[2], keys(password=password))


@pytest.mark.parametrize(
    "first", [b"p=tls-unique,,n=u,r=a", b"n,,m=x,n=u,r=a", b"n,,n=u,r=a,m=x", b"n,a=root,n=u,r=a", b"n,,n=u=2,r=a"]
)
def test_scram_refuses_what_it_cannot_honour(first: bytes) -> None:
    with pytest.raises(SaslAuthenticationFailedError):
        scram.ScramServer(scram.SHA_256, first, THEIRS)


@pytest.mark.parametrize("challenge", [b"r=ab,s=AAAA,i=4095", b"r=ab,s=AAAA,i=2000000000", b"r=a,s=AAAA,i=4096"])
def test_the_client_refuses_a_weak_or_endless_challenge(challenge: bytes) -> None:
    client = scram.scram_client_exchange(scram.SHA_256, "u", "p", "a")
    next(client)
    with pytest.raises(SaslAuthenticationFailedError):
        client.send(challenge)


@pytest.mark.second_tier
@given(st.text("aZ09._~+/-", min_size=1), st.dictionaries(st.text("abX", min_size=1), st.text("auth= ,\t")))
def test_a_token_gets_through_beside_any_extensions(token: str, extensions: dict[str, str]) -> None:
    assert sasl.parse_bearer_message(next(sasl.bearer_client_exchange(token, extensions))) == (token, "")


@given(noise)
def test_arbitrary_bytes_raise_only_kafkas_error(message: bytes) -> None:
    client = scram.scram_client_exchange(scram.SHA_256, "u", "p", "a")
    next(client)
    server = scram.ScramServer(scram.SHA_256, EXAMPLE[0], THEIRS)
    for read in (
        sasl.parse_plain_message,
        sasl.parse_bearer_message,
        client.send,
        lambda m: scram.ScramServer(scram.SHA_256, m, "b"),
    ):
        with contextlib.suppress(SaslAuthenticationFailedError):
            read(message)
    with pytest.raises(SaslAuthenticationFailedError):
        server.verify_client_proof(message, scram.Credential(SALT, bytes(32), bytes(32), 4096))
