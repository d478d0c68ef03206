"""Every client with every protocol and mechanism, and the errors that it gets.

With KAFKA_PEER=kafka (`make kafka-peer`) the same expectations are tried on Apache Kafka.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from logeion.certificates import cert_and_key_paths
from tests.harness.secured import MECHANISMS, PASSWORDS, Secrets, Signer, addresses_of, secured_broker
from tests.harness.secured_kafka import PROTOCOLS, secured_kafka
from tests.harness.tools import marked
from tests.harness.wire_client import WireClient
from tests.interop.conftest import CLIENTS
from tests.interop.logins import ATTEMPTS, Login

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(300)]

TOPIC = "secured"
# bob has no rights. The anonymous user at PLAINTEXT prepares the broker.
OUR_ACLS = '[acls]\nenabled = true\nsuper_users = ["User:alice", "User:ANONYMOUS"]\n'
KAFKAS_ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:alice;User:ANONYMOUS",
}


class Place:
    """A secured broker with a topic."""

    def __init__(self, files: Secrets, addresses: dict[str, str]) -> None:
        self.files, self.addresses = files, addresses
        admin = AdminClient({"bootstrap.servers": addresses["PLAINTEXT"]})
        for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
            info = ScramCredentialInfo(mechanism, 4096)
            users = [UserScramCredentialUpsertion(user, info, word.encode()) for user, word in PASSWORDS.items()]
            for stored in admin.alter_user_scram_credentials(users).values():
                stored.result(30)
        # From here on Logeion knows the users only from its metadata log.
        (files.folder / "users").write_text("")
        with WireClient(addresses["PLAINTEXT"]) as client:
            client.create(TOPIC, 1)

    def login(
        self, listener: str, mechanism: str | None = None, user: str = "alice", ca: str = "ca", **more: Any
    ) -> Login:
        cert, key = map(str, cert_and_key_paths(self.files.folder, user)) if listener == "SSL" else (None, None)
        more.setdefault(
            "password", self.files.signer.token(user) if mechanism == "OAUTHBEARER" else PASSWORDS.get(user, "")
        )
        return Login(
            address=self.addresses[listener].replace("127.0.0.1", "localhost"),
            protocol=PROTOCOLS[listener],
            ca=f"{self.files.folder}/{ca}.pem",
            cert=cert,
            key=key,
            mechanism=mechanism,
            user=user,
            topic=TOPIC,
            **more,
        )


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    files = Secrets(tmp_path_factory.mktemp("secured"))
    with contextlib.ExitStack() as stack:
        if os.environ.get("KAFKA_PEER") == "kafka":
            _, addresses = stack.enter_context(secured_kafka(files, KAFKAS_ACLS))
        else:
            addresses = addresses_of(stack.enter_context(secured_broker(files, OUR_ACLS)))
        yield Place(files, addresses)


def need(name: str) -> None:
    if name in CLIENTS:
        CLIENTS[name][1]()


def refused_logins(place: Place) -> dict[str, Login]:
    logins = {
        "PLAIN password": place.login("SASL_SSL", "PLAIN", password="wrong"),
        "SCRAM password": place.login("SASL_PLAINTEXT", "SCRAM-SHA-512", password="wrong"),
        "token": place.login("SASL_SSL", "OAUTHBEARER", password=Signer().token()),
        "broker's authority": place.login("SASL_SSL", "PLAIN", ca="other-ca"),
        "broker expired": place.login("EXPIRED"),
        "client's authority": place.login("SSL", user="stranger"),
        "client expired": place.login("SSL", user="expired"),
    }
    for login in logins.values():
        login.patience_s = 5
    return logins | {"right": place.login("SSL", user="bob")}


# The errors as patterns. Java's TLS names a refused certificate less exactly than OpenSSL: its alerts stand last.
COMMON = {
    "PLAIN password": "Authentication failed: Invalid username or password",
    "SCRAM password": "failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512",
    "token": "invalid_token",
    "broker's authority": "certificate verify failed",
    "broker expired": "certificate verify failed",
    "client's authority": "alert:? (unknown.ca|bad.certificate|certificate.unknown)",
    "client expired": "alert:? (certificate.expired|certificate.unknown)",
    "right": "TopicAuthorization|Topic authorization failed",
}
OWN = {
    # kafka-python drops an answer that it reads together with the end of the connection.
    "kafka-python": {
        case: f"{COMMON[case]}|socket disconnected" for case in ("PLAIN password", "SCRAM password", "token")
    },
    # aiokafka and kafkajs overlook the refusal of a token, and ask for metadata. Logeion closes; Kafka answers first.
    "aiokafka": {"token": "closed|No broker metadata", "client's authority": "closed", "client expired": "closed"},
    "kafkajs": {
        "token": "Closed connection|current SASL state",
        "broker's authority": "unable to verify",
        "broker expired": "certificate has expired",
    },
    "confluent-kafka": {},
    "kcat": {},
    "logeion": {"broker's authority": "unable to get local issuer", "broker expired": "certificate has expired"},
    "java": {
        "broker's authority": "SslAuthenticationException.*unable to find valid certification path",
        "broker expired": "SslAuthenticationException.*validity check failed",
    },
}


@pytest.mark.parametrize("name", marked(pytest.mark.release, ATTEMPTS, but=ATTEMPTS.keys() - {"kafka-python"}))
def test_a_client_gets_in_by_every_way_and_gets_kafkas_errors(place: Place, name: str) -> None:
    need(name)
    ways = [
        ("SSL", None),
        *((listener, mechanism) for listener in ("SASL_PLAINTEXT", "SASL_SSL") for mechanism in MECHANISMS),
    ]
    logins = {f"{listener} {way}": place.login(listener, way) for listener, way in ways} | refused_logins(place)
    if name == "kcat":
        # kcat can only make unsigned tokens.
        logins = {case: login for case, login in logins.items() if login.mechanism != "OAUTHBEARER"}
    if name == "kcat" and os.environ.get("KAFKA_PEER") == "kafka":
        # Kafka 4 refuses the SCRAM nonce of librdkafka before 2.6.1.
        logins = {case: login for case, login in logins.items() if "SCRAM-SHA" not in case}
    outcomes = dict(zip(logins, ATTEMPTS[name](list(logins.values())), strict=True))
    expected = {case: login.value for case, login in logins.items()} | COMMON | OWN[name]
    assert not {case: outcome for case, outcome in outcomes.items() if not re.search(expected[case], outcome)}


@pytest.mark.release
def test_clients_renew_their_sessions_in_time(tmp_path: Path) -> None:
    """aiokafka and Debian's kcat cannot do that: they connect again."""
    names, files = ["logeion", "kafka-python", "confluent-kafka", "kafkajs", "java"], Secrets(tmp_path)
    for name in names:
        need(name)
    with secured_broker(files, "max_reauth_ms = 6000\n") as broker, ThreadPoolExecutor(len(names)) as threads:
        place = Place(files, addresses_of(broker))
        # No request leaves shortly before the end of a session: a slow broker would read it after the end.
        login = place.login("SASL_SSL", "SCRAM-SHA-256", pauses_ms=(0, 6000, 0))
        assert list(threads.map(lambda name: ATTEMPTS[name]([login]), names)) == [[login.value]] * len(names)
    # A client may give up a connection that it no longer needs, in the middle of the handshake.
    assert not re.findall(r"was refused: (?!TLS failed: unexpected eof).*", broker.log.read_text())
