"""A broker for tests that asks for what a production cluster asks for: TLS, a password, and permissions."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from logeion.certificates import LOOPBACK, Authority
from logeion.client.blocking.client import connect
from logeion.client.security import security_from_settings

from .running import Running, fetch_actors, temporary_folder

ADMIN, MECHANISM = "admin", "SCRAM-SHA-512"


class SecuredBroker(Running):
    """A broker of one node with SASL_SSL and ACLs. Its own calls, such as ``topic``, are those of a super user.

    ``admin`` has the settings of a client of that user, by kafka-python's names.
    """

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None) -> None:
        authority = Authority(folder / "certs")
        cert_file, key_file = authority.issue_certificate("node", hosts=LOOPBACK)
        self.ca_file: str = str(authority.cert_file)
        """The path of the CA certificate that clients must trust."""
        self._password = secrets.token_urlsafe()
        users = folder / "users"
        users.touch(mode=0o600)
        users.write_text(f"{ADMIN}={self._password}\n")
        secured = {
            "listeners.protocol": "SASL_SSL",
            "tls.cert_file": str(cert_file),
            "tls.key_file": str(key_file),
            "sasl.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "sasl.users_file": str(users),
            "acls.enabled": "true",
            "acls.super_users": f"User:{ADMIN}",
        }
        super().__init__(folder, settings)
        self._settings = secured | self._settings
        self._security = security_from_settings(self.admin)

    @property
    def admin(self) -> dict[str, Any]:
        """The settings of a client that may do everything."""
        return self._client_settings(ADMIN, self._password)

    def user(self, name: str) -> dict[str, Any]:
        """Creates a user, who has no permissions without ACLs. Returns the settings of that user's client."""
        password = secrets.token_urlsafe()
        with connect(**self.admin) as client:
            client.admin.set_user(name, password)
        return self._client_settings(name, password)

    def _client_settings(self, user: str, password: str) -> dict[str, Any]:
        return {
            "bootstrap_servers": self.bootstrap,
            "security_protocol": "SASL_SSL",
            "ssl_cafile": self.ca_file,
            "sasl_mechanism": MECHANISM,
            "sasl_plain_username": user,
            "sasl_plain_password": password,
        }

    def start(self) -> None:
        """Starts the broker. Returns when clients can be served. Raises BrokerError."""
        try:
            self._launch_server_process(*self._port_flags())
            self._await_ready()
        except BaseException:
            self.stop()
            raise
        self.bootstrap: str = self._launcher.read_listener_addresses()[0]

    def actors(self) -> list[dict[str, Any]]:
        """The actors as the admin HTTP API lists them. Raises OSError."""
        node = self.details["nodes"][0]
        return fetch_actors(str(node["admin"][0]), token_file=node["token_file"])


@contextlib.contextmanager
def secured_broker(settings: Mapping[str, object] | None = None) -> Iterator[SecuredBroker]:
    """A running secured broker for unittest and scripts; its data is deleted afterwards. Raises BrokerError."""
    with temporary_folder() as folder:
        running = SecuredBroker(folder, settings)
        running.start()
        try:
            yield running
        finally:
            running.stop()
