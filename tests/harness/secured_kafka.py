"""Apache Kafka with the listeners and the secrets that ``secured`` gives to Logeion."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from unittest import mock

from logeion.certificates import cert_and_key_paths
from tests.harness.peers import KAFKA_JVM, Peer, kafka_broker, wait_ready
from tests.harness.ports import free_ports
from tests.harness.secured import AUDIENCE, ISSUER, MECHANISMS, PASSWORDS, RULES, Secrets

PROTOCOLS = {name: name for name in ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")}
PROTOCOLS |= {"EXPIRED": "SSL", "CONTROLLER": "PLAINTEXT"}
PACKAGE = "org.apache.kafka.common.security"


def keystore(files: Secrets, name: str) -> str:
    """Kafka wants a key and its certificate in one file."""
    store = files.folder / f"{name}.keystore"
    store.write_text("".join(file.read_text() for file in reversed(cert_and_key_paths(files.folder, name))))
    return str(store)


def sasl_settings(listener: str) -> dict[str, str]:
    users = " ".join(f'user_{user}="{password}"' for user, password in PASSWORDS.items())
    classes = {
        "plain.sasl.jaas.config": f"plain.PlainLoginModule required {users};",
        "scram-sha-256.sasl.jaas.config": "scram.ScramLoginModule required;",
        "scram-sha-512.sasl.jaas.config": "scram.ScramLoginModule required;",
        "oauthbearer.sasl.jaas.config": "oauthbearer.OAuthBearerLoginModule required;",
        "oauthbearer.sasl.server.callback.handler.class": "oauthbearer.OAuthBearerValidatorCallbackHandler",
    }
    return {f"listener.name.{listener}.{key}": f"{PACKAGE}.{value}" for key, value in classes.items()}


@contextlib.contextmanager
def secured_kafka(
    files: Secrets, more: Mapping[str, str], jvm: list[str] = KAFKA_JVM
) -> Iterator[tuple[Peer, dict[str, str]]]:
    """The broker, and the address of each listener. It has no SCRAM users yet."""
    ports = dict(zip(PROTOCOLS, free_ports(len(PROTOCOLS)), strict=True))
    addresses = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    listeners = ",".join(f"{name}://{address}" for name, address in addresses.items())
    jwks = f"file:{files.folder}/jwks.json"
    settings = {
        "listeners": listeners,
        "advertised.listeners": listeners,
        "listener.security.protocol.map": ",".join(map(":".join, PROTOCOLS.items())),
        "controller.quorum.bootstrap.servers": addresses["CONTROLLER"],
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": keystore(files, "node"),
        "listener.name.expired.ssl.keystore.location": keystore(files, "expired"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(files.authority.cert_file),
        "listener.name.ssl.ssl.client.auth": "required",
        "ssl.principal.mapping.rules": RULES,
        "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "sasl.oauthbearer.jwks.endpoint.url": jwks,
        "sasl.oauthbearer.expected.issuer": ISSUER,
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "group.initial.rebalance.delay.ms": "0",
        "offsets.topic.num.partitions": "1",
        **sasl_settings("sasl_plaintext"),
        **sasl_settings("sasl_ssl"),
        **more,
    }
    with (
        mock.patch.dict(os.environ, JDK_JAVA_OPTIONS=f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={jwks}"),
        kafka_broker(
            files.folder / "kafka", settings, ready=lambda peer, _: wait_ready(peer, ports["PLAINTEXT"]), jvm=jvm
        ) as peer,
    ):
        yield peer, addresses
