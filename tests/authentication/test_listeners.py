"""A real node with a listener of each kind, asked request by request."""

from __future__ import annotations

import contextlib
import http.client
import os
import select
import socket
import ssl
import struct
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from logeion.actors.gateway.port.authentication import REQUESTS_MAX
from logeion.actors.node.http.tls import HANDSHAKES_MAX
from logeion.certificates import LOOPBACK
from logeion.wire import apis
from logeion.wire.codec import encode_request
from tests.harness.broker import Broker, reader_headers
from tests.harness.error_codes import Code
from tests.harness.polling import until
from tests.harness.secured import MECHANISMS, PASSWORDS, Secrets, SecuredClient, addresses_of, secured_broker

Connect = Callable[..., SecuredClient]
REAUTH_MS, HANDSHAKES = 600_000, 20
NO_TOPICS = apis.MetadataRequest(topics=[])


@pytest.fixture(scope="module")
def broker(files: Secrets) -> Iterator[Broker]:
    more = (
        f"max_reauth_ms = {REAUTH_MS}\nclock_skew_ms = 0\n[limits]\nhandshakes = {HANDSHAKES}\nhandshake_ms = 4000\n"
        f'[log]\nlevel = "debug"\n[http]\n{files.pair("node")}'
        '[[listeners.more]]\nname = "outside"\nprotocol = "SSL"\nclient_auth = "requested"\nport = 0\n'
        'advertise = "localhost"\n'
    )
    with secured_broker(files, more) as running:
        yield running
    said = running.log.read_text()
    # Every JWT begins with eyJ.
    assert not [word for word in (*PASSWORDS.values(), "a-wrong-password", "eyJhbG", "Traceback") if word in said]


@pytest.fixture
def connect(broker: Broker, files: Secrets) -> Iterator[Connect]:
    with contextlib.ExitStack() as stack:
        yield lambda listener, context=None: stack.enter_context(SecuredClient(addresses_of(broker)[listener], context))


def logged(broker: Broker, words: str) -> None:
    until(lambda: words in broker.log.read_text(), 10, words)


def told_address(client: SecuredClient) -> str:
    (broker,) = client.ask(3, 12, NO_TOPICS).brokers
    return f"{broker.host}:{broker.port}"


def test_each_listener_advertises_its_own_address(broker: Broker, files: Secrets, connect: Connect) -> None:
    for listener, context in (("PLAINTEXT", None), ("SSL", files.context("alice")), ("OUTSIDE", files.context())):
        assert told_address(connect(listener, context)) == addresses_of(broker)[listener]
    assert addresses_of(broker)["OUTSIDE"].startswith("localhost:")


def test_a_client_that_resets_its_connection_ends_no_other_one(files: Secrets, connect: Connect) -> None:
    context = files.context("alice")
    for _ in range(5):
        leaving = connect("SASL_SSL", context)
        assert not leaving.ask(17, 1, apis.SaslHandshakeRequest(mechanism="PLAIN")).error_code
        # The node answers only after it has checked the password, so its write meets the reset.
        leaving.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        leaving.send(36, 2, apis.SaslAuthenticateRequest(auth_bytes=next(files.conversation("PLAIN"))))
        leaving.socket.close()
        assert not connect("SASL_SSL", context).log_in("PLAIN", files.conversation("PLAIN")).error_code


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_tls_carries_the_same_records_as_plaintext(files: Secrets, connect: Connect, version: ssl.TLSVersion) -> None:
    context = files.context("alice")
    context.minimum_version = context.maximum_version = version
    secured, topic = connect("SSL", context), version.name
    secured.create(topic, 1)
    for count in (1, 500, 40_000):
        secured.produce(topic, 0, count=count)
    ours, plain = (
        client.fetch({(topic, 0): 0}).responses[0].partitions[0] for client in (secured, connect("PLAINTEXT"))
    )
    assert len(ours.records) > 500_000 and bytes(ours.records) == bytes(plain.records)


@pytest.mark.parametrize(
    ("listener", "certificate", "alert"),
    [
        ("SSL", "", "REQUIRED"),
        ("SSL", "stranger", "UNKNOWN_CA"),
        ("SSL", "expired", "EXPIRED"),
        ("OUTSIDE", "stranger", "UNKNOWN_CA"),
    ],
)
def test_a_refused_certificate_gets_its_alert(
    files: Secrets, connect: Connect, listener: str, certificate: str, alert: str
) -> None:
    with pytest.raises(ssl.SSLError, match=alert):
        told_address(connect(listener, files.context(certificate)))


def test_a_subject_without_a_rule_is_refused(broker: Broker, files: Secrets, connect: Connect) -> None:
    files.authority.issue_certificate("odd", subject="CN=alice,O=other")
    assert connect("SSL", files.context("odd")).is_closed()
    logged(broker, "give no user for the client's certificate: 'CN=alice,O=other'")


def test_a_new_certificate_is_used_and_a_broken_one_is_not(broker: Broker, files: Secrets, connect: Connect) -> None:
    def shown() -> set[bytes]:
        with contextlib.closing(http.client.HTTPSConnection(broker.admin, context=files.context())) as admin:
            admin.request("GET", "/metrics", headers=reader_headers(broker.details["nodes"][0]))
            assert admin.getresponse().status == 200
            return {sock.getpeercert(True) for sock in (admin.sock, connect("OUTSIDE", files.context()).socket)}

    open_before, old = connect("OUTSIDE", files.context()), shown()
    (files.folder / "node.pem").write_bytes((files.folder / "bob.pem").read_bytes())
    assert shown() == old
    logged(broker, "the earlier content stays in use")
    new = files.authority.issue_certificate("node", hosts=LOOPBACK).cert_file
    assert shown() == {ssl.PEM_cert_to_DER_cert(new.read_text())} != old
    assert told_address(open_before)


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_user_authenticates_again_but_stays_the_same(files: Secrets, connect: Connect, mechanism: str) -> None:
    client = connect("SASL_SSL", files.context())
    for _ in range(2):
        answer = client.log_in(mechanism, files.conversation(mechanism))
        assert (answer.error_code, answer.session_lifetime_ms) == (0, REAUTH_MS) and told_address(client)
    assert client.log_in(mechanism, files.conversation(mechanism, "bob")).error_code == Code.SASL_AUTHENTICATION_FAILED
    assert client.is_closed()


@pytest.mark.second_tier
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_an_unknown_user_fails_as_a_wrong_password_does(files: Secrets, connect: Connect, mechanism: str) -> None:
    answers = []
    for user in ("alice", "unknown"):
        client = connect("SASL_PLAINTEXT")
        answers.append(client.log_in(mechanism, files.conversation(mechanism, user, "a-wrong-password")))
        assert client.is_closed()
    assert answers[0] == answers[1] and answers[0].error_code == Code.SASL_AUTHENTICATION_FAILED


def test_the_users_file_is_read_again(files: Secrets, connect: Connect) -> None:
    users = files.folder / "users"
    before = users.read_text()
    for text, code in ((before + "carol = a=b\n", 0), (before, Code.SASL_AUTHENTICATION_FAILED)):
        users.write_text(text)
        assert connect("SASL_PLAINTEXT").log_in("PLAIN", files.conversation("PLAIN", "carol", "a=b")).error_code == code


@pytest.mark.second_tier
def test_a_session_ends_with_its_token_unless_it_is_renewed(files: Secrets, connect: Connect) -> None:
    lazy, renewing = connect("SASL_PLAINTEXT"), connect("SASL_PLAINTEXT")
    for client in (lazy, renewing):
        answer = client.log_in("OAUTHBEARER", files.conversation("OAUTHBEARER", password=files.signer.token(seconds=8)))
        assert 0 < answer.session_lifetime_ms <= 8000
    end = time.monotonic() + answer.session_lifetime_ms / 1000 + 0.1
    until(lambda: time.monotonic() > end, 30)
    lazy.send(3, 12, NO_TOPICS)
    assert lazy.is_closed()
    assert not renewing.log_in("OAUTHBEARER", files.conversation("OAUTHBEARER")).error_code and told_address(renewing)


def test_no_other_request_is_served_within_an_exchange(files: Secrets, connect: Connect) -> None:
    new, known = connect("SASL_PLAINTEXT"), connect("SASL_PLAINTEXT")
    known.log_in("PLAIN", files.conversation("PLAIN"))
    for client in (new, known):
        assert not client.ask(17, 1, apis.SaslHandshakeRequest(mechanism="PLAIN")).error_code
        client.send(3, 12, NO_TOPICS)
        assert client.is_closed()


def test_no_api_is_served_before_authentication(broker: Broker, connect: Connect) -> None:
    for key in apis.APIS.keys() - {17, 18, 36}:
        with connect("SASL_PLAINTEXT") as client:
            client.send(key, apis.APIS[key].max_version, apis.APIS[key].request())
            assert client.is_closed(), key
    logged(broker, "set the client's security.protocol to SASL_PLAINTEXT")


@pytest.mark.parametrize(("password", "served"), [(PASSWORDS["alice"], True), ("a-wrong-password", False)])
def test_a_request_behind_the_password_waits_for_it(
    files: Secrets, connect: Connect, password: str, served: bool
) -> None:
    client = connect("SASL_SSL", files.context())
    client.ask(17, 1, apis.SaslHandshakeRequest(mechanism="PLAIN"))
    login = apis.SaslAuthenticateRequest(auth_bytes=f"\0alice\0{password}".encode())
    client.socket.sendall(b"".join(encode_request(36, 2, 1, "", login) + encode_request(3, 12, 1, "", NO_TOPICS)))
    client.receive(36, 2)
    assert client.is_closed() != served


def test_requests_out_of_order_get_kafkas_errors(connect: Connect) -> None:
    answer = connect("SASL_PLAINTEXT").ask(17, 1, apis.SaslHandshakeRequest(mechanism="GSSAPI"))
    assert (answer.error_code, answer.mechanisms) == (Code.UNSUPPORTED_SASL_MECHANISM, MECHANISMS)
    assert connect("SASL_PLAINTEXT").ask(36, 2, apis.SaslAuthenticateRequest()).error_code == Code.ILLEGAL_SASL_STATE


def test_version_0_of_the_handshake_is_followed_by_bare_messages(files: Secrets, connect: Connect) -> None:
    client, message = connect("SASL_PLAINTEXT"), next(files.conversation("PLAIN"))
    client.ask(17, 0, apis.SaslHandshakeRequest(mechanism="PLAIN"))
    client.socket.sendall(len(message).to_bytes(4) + message)
    assert client.socket.recv(4) == bytes(4) and told_address(client)


def test_size_and_number_of_requests_before_authentication_are_limited(broker: Broker, connect: Connect) -> None:
    with connect("SASL_PLAINTEXT") as large, connect("SASL_PLAINTEXT") as many, connect("SSL") as plain:
        large.socket.sendall((1 << 20).to_bytes(4))
        plain.send(18, 0, apis.ApiVersionsRequest())
        for _ in range(REQUESTS_MAX):
            many.ask(18, 0, apis.ApiVersionsRequest())
        assert large.is_closed() and many.is_closed() and plain.is_closed()
    for words in ("is too large", f"within {REQUESTS_MAX} requests", "does not use TLS"):
        logged(broker, words)


@pytest.mark.second_tier
def test_half_open_handshakes_make_room_and_end_in_time(broker: Broker, files: Secrets, connect: Connect) -> None:
    descriptors = f"/proc/{broker.pid_of('gateway')}/fd"
    before = len(os.listdir(descriptors))
    silent = [connect("SASL_SSL") for _ in range(3 * HANDSHAKES)]
    silent[-1].socket.sendall(b"\x16\x03\x01")
    with connect("SASL_SSL", files.context()) as client:
        assert not client.log_in("PLAIN", files.conversation("PLAIN")).error_code
    assert len(select.select([client.socket for client in silent], [], [], 0)[0]) >= 2 * HANDSHAKES
    assert all(client.is_closed() for client in silent)
    logged(broker, "limits.handshake_ms")
    until(lambda: len(os.listdir(descriptors)) <= before, 10, "the sockets are closed")


@pytest.mark.second_tier
def test_the_log_says_why_a_token_is_refused_if_the_client_overlooks_it(tmp_path: Path) -> None:
    files = Secrets(tmp_path)
    with secured_broker(files) as broker, SecuredClient(addresses_of(broker)["SASL_PLAINTEXT"]) as client:
        client.ask(17, 1, apis.SaslHandshakeRequest(mechanism="OAUTHBEARER"))
        message = next(files.conversation("OAUTHBEARER", password=files.signer.token(seconds=-60)))
        assert b"invalid_token" in bytes(client.ask(36, 2, apis.SaslAuthenticateRequest(auth_bytes=message)).auth_bytes)
        client.send(3, 12, NO_TOPICS)
        assert client.is_closed()
        logged(broker, "the token has expired")


def test_the_admin_http_limits_its_handshakes_too(broker: Broker, files: Secrets) -> None:
    with contextlib.ExitStack() as stack:
        silent = [stack.enter_context(SecuredClient(broker.admin)).socket for _ in range(HANDSHAKES_MAX + 5)]
        silent.pop().sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        silent.pop().close()
        admin = stack.enter_context(
            contextlib.closing(http.client.HTTPSConnection(broker.admin, context=files.context()))
        )
        admin.request("GET", "/metrics", headers=reader_headers(broker.details["nodes"][0]))
        assert admin.getresponse().status == 200
        assert len(select.select(silent, [], [], 0)[0]) >= 4
