"""The console of a node whose only Kafka listener needs a password, with ACLs, HTTPS and ``http.private``."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

import logeion
from logeion.cli.kit.admin_http import AdminNode
from logeion.cli.kit.common import CliError
from logeion.console import tokens
from tests.console.users import all_routes
from tests.harness.broker import running_broker
from tests.harness.secured import PASSWORDS, Secrets

pytestmark = pytest.mark.second_tier


def test_each_token_opens_only_its_part(tmp_path: Path) -> None:
    files = Secrets(tmp_path)
    (tmp_path / "node.toml").write_text(
        f'[listeners]\nprotocol = "SASL_PLAINTEXT"\n[sasl]\nusers_file = "{tmp_path}/users"\n'
        f'[acls]\nenabled = true\nsuper_users = ["User:alice"]\n[http]\nprivate = true\n{files.pair("node")}'
    )
    with running_broker(tmp_path / "broker", "--config", str(tmp_path / "node.toml")) as broker:
        with (
            logeion.connect(
                broker.bootstrap,
                security_protocol="SASL_PLAINTEXT",
                sasl_mechanism="SCRAM-SHA-256",
                sasl_plain_username="alice",
                sasl_plain_password=PASSWORDS["alice"],
            ) as client,
            client.producer() as producer,
        ):
            producer.send("salaries", b"a secret")
        node = broker.details["nodes"][0]
        with httpx.Client(base_url=node["console"], verify=files.context(), timeout=60) as http:
            routes = [route.split() for route in all_routes(http)]

            def refused() -> set[str]:
                return {path for method, path in routes if http.request(method, path).status_code == 401}

            public = {"/", "/livez", "/readyz", "/readyz/in-sync", "/api/access", "/api/login", "/api/logout"}
            assert {path for _, path in routes} - refused() == public
            login = http.post("/api/login", json={"user": "bob", "password": PASSWORDS["bob"]}).json()["token"]
            assert http.get("/api/records?topic=salaries", headers={"logeion-token": login}).status_code == 403
            http.headers["authorization"] = (
                f"Bearer {tokens.read_token_file(Path(node['token_file']).with_name(tokens.READ))}"
            )
            assert refused() >= {"/api/records", "/api/record", "/api/actor/log", "/api/actor/trace"}
            assert not refused() & {"/metrics", "/metrics/cluster", "/api/overview", "/api/groups", "/api/events"}
            assert http.post("/api/chaos", json={"verb": "heal"}).status_code == 401
            assert http.post("/api/node", json={"node": 1, "restart": False}).status_code == 401
            http.headers["authorization"] = f"Bearer {tokens.read_token_file(Path(node['token_file']))}"
            assert http.get("/api/records?topic=salaries").json()["records"][0]["value"]["text"] == "a secret"


def test_the_commands_trust_https_as_their_profile_says(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files, profile = Secrets(tmp_path), tmp_path / "client.properties"
    files.authority.issue_certificate("elsewhere", hosts=["127.0.0.2"])
    (tmp_path / "node.toml").write_text(f"[http]\n{files.pair('elsewhere')}")
    trust = "ssl.truststore.certificates=" + files.authority.cert_file.read_text().replace("\n", " ")
    with running_broker(tmp_path / "broker", "--config", str(tmp_path / "node.toml")) as broker:
        url = broker.details["nodes"][0]["console"]
        monkeypatch.setenv("LOGEION_PROFILE", str(profile))
        profile.write_text(trust)
        with pytest.raises(CliError, match=r"not trusted: .* mismatch"):
            AdminNode(url, 30).request("/livez")
        profile.write_text(f"{trust}\nssl.endpoint.identification.algorithm=")
        assert AdminNode(url, 30).request("/livez")
