"""Certificates, passwords and tokens for tests, and a node that has a listener of each kind."""

from __future__ import annotations

import contextlib
import json
import secrets
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from logeion.certificates import LOOPBACK, Authority, cert_and_key_paths
from logeion.testing.secured import SecuredBroker
from logeion.wire import sasl, scram
from logeion.wire.apis import SaslAuthenticateRequest, SaslHandshakeRequest
from tests.harness.broker import Broker, running_broker
from tests.harness.wire_client import WireClient

MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
PASSWORDS = {"alice": "alices-password", "bob": "bobs-password"}
ISSUER, AUDIENCE = "the-issuer", "the-cluster"
RULES = "RULE:^CN=([a-z]+)$/$1/"


class Signer:
    """An identity provider's key."""

    def __init__(self, name: str = "first") -> None:
        self.name = name
        key = ec.generate_private_key(ec.SECP256R1())
        self.key = jwt.PyJWK(ECAlgorithm.to_jwk(key, as_dict=True))
        self.jwk = ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": name}
        self.jwks = json.dumps({"keys": [self.jwk]}).encode()

    def token(self, user: Any = "alice", seconds: int = 3600, **claims: Any) -> str:
        """A claim of None is left out."""
        now = int(time.time())
        claims = {"sub": user, "iss": ISSUER, "aud": AUDIENCE, "iat": now, "exp": now + seconds} | claims
        payload = json.dumps({name: value for name, value in claims.items() if value is not None}).encode()
        return jwt.PyJWS().encode(payload, self.key, "ES256", {"kid": self.name})


class Secrets:
    """The files of one folder. The certificates ``stranger`` (another authority) and ``expired`` claim to be alice."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.authority = Authority(folder)
        self.authority.issue_certificate("node", hosts=LOOPBACK)
        self.authority.issue_certificate("expired", hosts=LOOPBACK, subject="CN=alice", days=-1)
        for user in PASSWORDS:
            self.authority.issue_certificate(user)
        Authority(folder, "other-ca").issue_certificate("stranger", subject="CN=alice")
        self.signer = Signer()
        (folder / "jwks.json").write_bytes(self.signer.jwks)
        (folder / "users").touch(0o600)
        (folder / "users").write_text("".join(f"{user}={password}\n" for user, password in PASSWORDS.items()))

    def context(self, certificate: str = "", authority: str = "ca") -> ssl.SSLContext:
        """A client's context."""
        context = ssl.create_default_context(cafile=self.folder / f"{authority}.pem")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        if certificate:
            context.load_cert_chain(*cert_and_key_paths(self.folder, certificate))
        return context

    def pair(self, name: str) -> str:
        """The two settings that name this certificate."""
        return f'cert_file = "{self.folder}/{name}.pem"\nkey_file = "{self.folder}/{name}.key"\n'

    def settings(self) -> str:
        """The listeners beside PLAINTEXT. The last section is [sasl]."""
        more = '[[listeners.more]]\nport = 0\nbind = ["127.0.0.1"]\n'
        return (
            f'{more}protocol = "SSL"\nclient_auth = "required"\n'
            f'{more}protocol = "SASL_PLAINTEXT"\n'
            f'{more}protocol = "SASL_SSL"\n'
            f'{more}protocol = "SSL"\nname = "expired"\n{self.pair("expired")}'
            f'[tls]\n{self.pair("node")}ca_file = "{self.folder}/ca.pem"\nprincipal_rules = "{RULES}"\n'
            f'[sasl]\nmechanisms = {json.dumps(MECHANISMS)}\nusers_file = "{self.folder}/users"\n'
            f'jwks_file = "{self.folder}/jwks.json"\nissuer = "{ISSUER}"\naudience = ["{AUDIENCE}"]\n'
        )

    def conversation(self, mechanism: str, user: str = "alice", password: str = "") -> sasl.Conversation:
        """For OAUTHBEARER, ``password`` is the token."""
        if mechanism == "OAUTHBEARER":
            return sasl.bearer_client_exchange(password or self.signer.token(user))
        if mechanism == "PLAIN":
            return sasl.plain_client_exchange(user, password or PASSWORDS[user])
        return scram.scram_client_exchange(mechanism, user, password or PASSWORDS[user], secrets.token_hex())


class SecuredClient(WireClient):
    """A connection with TLS if there is a context."""

    def __init__(self, address: str, context: ssl.SSLContext | None = None) -> None:
        super().__init__(address)
        if context is not None:
            self.socket = context.wrap_socket(self.socket, server_hostname="localhost")

    def log_in(self, mechanism: str, conversation: sasl.Conversation) -> Any:
        """The broker's last answer."""
        answer = self.ask(17, 1, SaslHandshakeRequest(mechanism=mechanism))
        message = next(conversation)
        with contextlib.suppress(StopIteration):
            while not answer.error_code:
                answer = self.ask(36, 2, SaslAuthenticateRequest(auth_bytes=message))
                if not answer.error_code:
                    message = conversation.send(bytes(answer.auth_bytes))
        return answer

    def is_closed(self) -> bool:
        """Whether the broker closes the connection without another byte."""
        try:
            return not self.socket.recv(1)
        except ConnectionError, ssl.SSLError:
            return True


def addresses_of(broker: Broker, node: int = 1) -> dict[str, str]:
    """The address of each listener."""
    return {name: endpoint["address"] for name, endpoint in broker.details["nodes"][node - 1]["endpoints"].items()}


@contextlib.contextmanager
def secured_broker(files: Secrets, more: str = "", *flags: str) -> Iterator[Broker]:
    """``more`` continues the settings."""
    settings = files.folder / "node.toml"
    settings.write_text(files.settings() + more)
    with running_broker(files.folder / "broker", "--config", str(settings), *flags) as broker:
        yield broker


def profile(broker: SecuredBroker, settings: dict[str, str]) -> tuple[str, Path]:
    """The flag that makes a command log in with these settings."""
    path = broker.folder / f"{settings['sasl_plain_username']}.properties"
    path.write_text(
        "bootstrap.servers={bootstrap_servers}\nsecurity.protocol=SASL_SSL\nssl.ca.location={ssl_cafile}\n"
        "sasl.mechanism={sasl_mechanism}\nsasl.username={sasl_plain_username}\n"
        "sasl.password={sasl_plain_password}\n".format(**settings)
    )
    return "--profile", path
