"""A cluster with ACLs whose users reach both the console and the Kafka port."""

from __future__ import annotations

import base64
import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx

import logeion
from logeion.certificates import LOOPBACK, Authority
from logeion.testing.clusters import Cluster
from logeion.wire import apis, sasl
from tests.harness.browser import address, running, token
from tests.harness.polling import until
from tests.harness.registry import Rest
from tests.harness.secured import SecuredClient

PASSWORD, WITHIN_S = "a pässword", 60.0


class Users:
    """The first listener is that of a super user without a password. The consoles need a token or a login."""

    def __init__(self, nodes: Cluster, stack: contextlib.ExitStack) -> None:
        self.nodes, self._stack = nodes, stack
        self.root = stack.enter_context(logeion.connect(nodes.bootstrap))
        self.admin = self.root.admin

    def http(self, secret: str = "", node: int = 1, source: str = "127.0.0.1") -> httpx.Client:
        """A client of this node's console, with this token or login."""
        return self._stack.enter_context(
            httpx.Client(
                base_url=address(self.nodes, node),
                headers={"logeion-token": secret} if secret else {},
                transport=httpx.HTTPTransport(local_address=source, verify=False),
                trust_env=False,
                timeout=WITHIN_S,
            )
        )

    def with_token(self, node: int = 1) -> httpx.Client:
        return self.http(token(self.nodes), node)

    def add(self, user: str, *acls: tuple[Any, ...]) -> None:
        """Each ACL is as ``logeion.Acl`` takes it, without the user. Returns when all nodes know the user."""
        self.admin.create_acls(logeion.Acl(user, *acl) for acl in acls)
        self.admin.set_user(user, PASSWORD, mechanisms=["SCRAM-SHA-256"])
        for node in self.nodes.nodes:
            request = apis.DescribeUserScramCredentialsRequest([apis.UserName(user)])
            with SecuredClient(self.nodes.address(node)) as wire:
                until(lambda: not wire.ask(50, 0, request).results[0].error_code, WITHIN_S, user)  # noqa: B023

    def log_in(self, user: str, node: int = 1, source: str = "127.0.0.1") -> httpx.Client:
        http = self.http(node=node, source=source)
        answer = http.post("/api/login", json={"user": user, "password": PASSWORD})
        assert answer.status_code == 200, answer.text
        http.headers["logeion-token"] = answer.json()["token"]
        return http

    def listener(self, node: int) -> str:
        return str(self.nodes.details["nodes"][node - 1]["endpoints"]["SASL_PLAINTEXT"]["address"])

    def client(self, user: str, password: str = PASSWORD) -> logeion.Client:
        """A client of the Kafka port."""
        login = {"sasl_mechanism": "PLAIN", "sasl_plain_username": user, "sasl_plain_password": password}
        return logeion.connect(self.listener(1), security_protocol="SASL_PLAINTEXT", **login)

    def registry(self, user: str = "root") -> Rest:
        login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        return Rest(self.nodes.registry_url(), {"Authorization": f"Basic {login}"})

    def ask(self, user: str, key: int, version: int, request: apis.Struct) -> Any:
        """The Kafka port's answer to one request of this user."""
        with SecuredClient(self.listener(1)) as wire:
            assert not wire.log_in("PLAIN", sasl.plain_client_exchange(user, PASSWORD)).error_code
            return wire.ask(key, version, request)


@contextlib.contextmanager
def with_users(folder: Path, nodes: int = 2, settings: dict[str, str] | None = None) -> Iterator[Users]:
    """The nodes have TLS between them. The user ``root`` is a super user."""
    authority = Authority(folder / "certs")
    cert_file, key_file = authority.issue_certificate("node", hosts=LOOPBACK)
    secured = {
        "listeners.more": json.dumps([{"protocol": "SASL_PLAINTEXT", "port": 0, "bind": ["127.0.0.1"]}]),
        "sasl.mechanisms": "PLAIN",
        "acls.enabled": "true",
        "acls.super_users": "User:ANONYMOUS,User:root",
        "http.private": "true",
        "cluster.cert_file": str(cert_file),
        "cluster.key_file": str(key_file),
        "cluster.ca_file": str(authority.cert_file),
    }
    with running(folder, nodes, secured | (settings or {})) as cluster, contextlib.ExitStack() as stack:
        yield Users(cluster, stack)


def whole(http: httpx.Client, path: str) -> httpx.Response:
    """The first answer that lacks nothing. A console leaves out what a node does not tell within a second or less."""

    def asked() -> httpx.Response | None:
        answer = http.get(path)
        found = answer.json() if answer.status_code == 200 else None
        lacks = isinstance(found, dict) and (found.get("silent") or found.get("complete") is False)
        return None if lacks else answer

    return until(asked, WITHIN_S, path)


def all_routes(http: httpx.Client) -> set[str]:
    """Each route of a node as "METHOD PATH", by the node's own answers. The console's files are left out."""
    return {
        f"{method} {path}"
        for path in http.get("/nothing").json()["try"]
        for method in http.options(path).json()["error"].rpartition("only ")[2].split(" and ")
    }
