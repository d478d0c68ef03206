"""The registry's TLS, logins and rights, on a node with a listener of each kind."""

from __future__ import annotations

import base64
import http.client
import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from logeion import Acl
from logeion.actors.gateway.port.sasl_session import REFUSAL_DELAY_S
from logeion.actors.launch.claim import StartError
from logeion.actors.launch.options import require_secret_if_exposed
from logeion.actors.settings.config import Config
from logeion.actors.settings.loading import load_config
from logeion.testing import Broker, broker
from logeion.wire import apis
from logeion.wire.errors import ClusterAuthorizationFailedError
from tests.harness.polling import until
from tests.harness.registry import ANSWER_S, Rest, record
from tests.harness.secured import AUDIENCE, ISSUER, PASSWORDS, RULES, Secrets, Signer
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier


def basic(user: str, password: str = "") -> str:
    return "Basic " + base64.b64encode(f"{user}:{password or PASSWORDS[user]}".encode()).decode()


class Node:
    """The first listener has no login. alice is a super user, and the client without a login may only alter ACLs."""

    def __init__(self, running: Broker, secrets: Secrets) -> None:
        self.running, self.secrets = running, secrets
        self.url = running.registry_url()

    def rest(self, authorization: str = "", certificate: str = "") -> Rest:
        return Rest(self.url, authorization and {"Authorization": authorization}, self.secrets.context(certificate))

    def admin(self) -> logeion.Client:
        address = self.running.details["nodes"][0]["endpoints"]["SASL_PLAINTEXT"]["address"]
        login = {"sasl_mechanism": "PLAIN", "sasl_plain_username": "alice", "sasl_plain_password": PASSWORDS["alice"]}
        return logeion.connect(address, security_protocol="SASL_PLAINTEXT", **login)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    secrets = Secrets(folder := tmp_path_factory.mktemp("secrets"))
    more = [{"protocol": "SASL_PLAINTEXT"}, {"protocol": "SSL", "client_auth": "required"}]
    settings = {
        "registry.port": "0",
        "listeners.more": json.dumps([listener | {"port": 0, "bind": ["127.0.0.1"]} for listener in more]),
        "tls.cert_file": f"{folder}/node.pem",
        "tls.key_file": f"{folder}/node.key",
        "tls.ca_file": f"{folder}/ca.pem",
        "tls.principal_rules": RULES,
        "sasl.mechanisms": "PLAIN,OAUTHBEARER",
        "sasl.users_file": f"{folder}/users",
        "sasl.jwks_file": f"{folder}/jwks.json",
        "sasl.issuer": ISSUER,
        "sasl.audience": AUDIENCE,
        "acls.enabled": "true",
        "acls.super_users": "User:alice",
    }
    with broker(settings) as running:
        yield Node(running, secrets)


def test_a_password_a_token_and_a_certificate_each_name_the_user(node: Node) -> None:
    for user, code in (("alice", 200), ("bob", 40301)):
        token = node.secrets.signer.token(user)
        for rest in (node.rest(basic(user)), node.rest(f"bearer {token}"), node.rest(certificate=user)):
            answer = rest.ask("PUT", "/config", {"compatibility": "BACKWARD"})
            assert answer.code == code and (code == 200 or "User:bob" in answer.body["message"])
    with node.admin() as client:
        client.admin.set_user("carol", "pass:wörd")
    until(lambda: node.rest(basic("carol", "pass:wörd")).ask("GET", "/subjects").code == 200, ANSWER_S)


def test_a_failed_login_is_slow_and_tells_nothing(node: Node) -> None:
    expired, forged = node.secrets.signer.token(seconds=-3600), Signer().token()
    answers = set()
    for header in (basic("alice", "wrong"), basic("nobody", "x"), "Basic é", f"Bearer {expired}", f"Bearer {forged}"):
        began = time.monotonic()
        answer = node.rest(header, certificate="alice").ask("GET", "/subjects")
        assert time.monotonic() - began >= REFUSAL_DELAY_S
        answers.add((answer.status, answer.code, answer.body["message"]))
    assert [answer[:2] for answer in answers] == [(401, 40101)]
    assert "is refused" in node.running.log_text() and basic("alice", "wrong")[6:] not in node.running.log_text()
    assert node.rest().ask("GET", "/no/route").code == node.rest("Digest x").ask("GET", "/").code == 40101
    for stranger in (node.rest(certificate="stranger"), Rest(node.url, {"Authorization": basic("alice")})):
        with pytest.raises((OSError, http.client.HTTPException)):
            stranger.ask("GET", "/subjects")


def test_a_subject_has_the_rights_of_its_topic(node: Node) -> None:
    alice, bob = node.rest(basic("alice")), node.rest(basic("bob"))
    hidden, shown = alice.register("hidden-value", record("Hidden")), alice.register("orders-value", record())
    body, path = {"schema": record("Order", "a")}, "/subjects/orders-value"
    needs = {
        "describe": [
            ("GET", f"/schemas/ids/{shown['id']}", None),
            ("GET", f"/schemas/guids/{shown['guid']}", None),
            ("GET", f"{path}/versions/1", None),
            ("GET", "/mode/orders-key?defaultToGlobal=true", None),
            ("POST", path, {"schema": record()}),
            ("POST", f"/compatibility{path}/versions", body),
        ],
        "write": [("POST", f"{path}/versions", body)],
        "alter_configs": [("PUT", "/config/orders-value", {"normalize": False})],
        "delete": [("DELETE", f"{path}/versions/latest", None)],
    }
    with node.admin() as client:
        for operation, requests in needs.items():
            assert {bob.ask(*request).code for request in requests} == {40301}, operation
            client.admin.create_acls([Acl("User:bob", operation, "topic", "orders")])
            until(lambda requests=requests: {bob.ask(*request).code for request in requests} == {200}, ANSWER_S)

    reference = {"name": "Hidden", "subject": "hidden-value", "version": 1}
    alice.register("hidden-key", record())
    assert bob.get("/subjects") == bob.get(f"/schemas/ids/{shown['id']}/subjects") == ["orders-value"]
    assert bob.get("/schemas") == [shown]
    for request in (
        ("GET", f"/schemas/ids/{hidden['id']}/schema"),
        ("GET", "/subjects/unknown/versions"),
        ("POST", f"{path}/versions", {"schema": '["Hidden"]', "references": [reference]}),
        ("POST", f"{path}/versions", body | {"id": 2**31 - 1}),
        ("PUT", "/mode", {"mode": "READONLY"}),
        ("DELETE", "/config/:.:"),
    ):
        assert bob.ask(*request).code == 40301, request


def test_a_client_without_rights_learns_the_address_and_no_other_setting(node: Node) -> None:
    def described(*keys: str) -> apis.DescribeConfigsResult:
        resource = apis.DescribeConfigsResource(resource_type=4, resource_name="1", configuration_keys=list(keys))
        with WireClient(node.running.details["nodes"][0]["listeners"][0]) as client:
            return client.ask(32, 4, apis.DescribeConfigsRequest(resources=[resource])).results[0]

    assert [config.value for config in described("logeion.registry.url").configs] == [node.url]
    assert node.url.startswith("https://127.0.0.1:")
    denied = ClusterAuthorizationFailedError.code
    assert described().error_code == described("logeion.registry.url", "log.dirs").error_code == denied


def test_a_listener_that_needs_a_certificate_and_a_password_makes_the_registry_need_both(node: Node) -> None:
    folder = node.secrets.folder
    settings = {
        "registry.port": "0",
        "listeners.protocol": "SASL_SSL",
        "listeners.client_auth": "required",
        "listeners.cert_file": f"{folder}/node.pem",
        "listeners.key_file": f"{folder}/node.key",
        "tls.ca_file": f"{folder}/ca.pem",
        "sasl.users_file": f"{folder}/users",
    }
    with broker(settings) as running:
        strict = Node(running, node.secrets)
        assert strict.rest(basic("bob"), "alice").get("/subjects") == []
        assert strict.rest(certificate="alice").ask("GET", "/subjects").code == 40101
        with pytest.raises((OSError, http.client.HTTPException)):
            strict.rest(basic("bob")).ask("GET", "/subjects")


def test_serve_opens_the_registry_to_other_hosts_only_with_logins_or_a_secret(tmp_path: Path) -> None:
    def config(**flags: object) -> Config:
        given = {"registry.port": 8081, "registry.bind": ["0.0.0.0"], "listeners.protocol": "SASL_PLAINTEXT"}
        return load_config(flags=given | {name.replace("__", "."): value for name, value in flags.items()}).config

    require_secret_if_exposed(config())
    for open_to_all in (config(registry__anonymous=True), config(listeners__protocol="PLAINTEXT")):
        with pytest.raises(StartError, match=r"registry\.bind"):
            require_secret_if_exposed(open_to_all)
    assert config(tls__cert_file="a.pem").registry_url("::1") == "https://[::1]:8081"
    assert config(tls__cert_file="a.pem", registry__tls=False).registry_url() == "http://localhost:8081"
    assert config(registry__bind=["127.0.0.9"]).registry_url("kafka") == "http://127.0.0.9:8081"
