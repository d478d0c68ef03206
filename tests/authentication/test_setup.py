"""``logeion generate certs``, and the settings at which a node does not start."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from cryptography.hazmat.primitives import serialization

from logeion.actors.launch.options import resolve_paths
from logeion.actors.launch.ports import Ports
from logeion.actors.launch.secured import check_cluster_auth, check_listeners
from logeion.actors.launch.several_nodes import plan_node_configs
from logeion.actors.settings.config import Config
from logeion.actors.settings.loading import load_config
from logeion.cli.main import cli as root
from logeion.wire.errors import ConfigError
from tests.harness.secured import Secrets

SSL, SASL = 'listeners.protocol = "SSL"\n', 'listeners.protocol = "SASL_PLAINTEXT"\n'
PAIR = 'cert_file = "node.pem"\nkey_file = "node.key"\n'
BEARER = SASL + 'sasl.mechanisms = ["OAUTHBEARER"]\n'


@pytest.fixture(autouse=True)
def among_the_files(files: Secrets, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(files.folder)


def checked(settings: str) -> Config:
    Path("node.toml").write_text(settings)
    config, _ = resolve_paths(load_config(Path("node.toml")).config)
    check_listeners(config)
    if config.cluster.cert_file:
        check_cluster_auth(config)
    return config


def certs(*arguments: str) -> Result:
    return CliRunner().invoke(root, ["generate", "certs", *arguments])


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        (SSL, "logeion generate certs"),
        (SSL + 'tls.cert_file = "absent.pem"', "tls.cert_file .*absent.pem: No such file"),
        (SSL + 'tls.cert_file = "node.key"', "holds no certificate"),
        (SSL + 'tls.cert_file = "node.pem"', "set tls.key_file"),
        (SSL + 'tls.cert_file = "node.pem"\ntls.key_file = "bob.key"', "belong together"),
        (SSL + f'listeners.client_auth = "required"\n[tls]\n{PAIR}', "tls.ca_file must name"),
        (SSL + f'[tls]\n{PAIR}principal_rules = "RULE:(/x/"', "no regular expression"),
        ('listeners.client_auth = "required"', "need the protocol SSL"),
        ('listeners.name = "sasl_ssl"', "its protocol is PLAINTEXT"),
        ("[[listeners.more]]\nport = 1", "two listeners are called PLAINTEXT"),
        (SASL + "sasl.mechanisms = []", "sasl.mechanisms is empty"),
        (BEARER, "sasl.jwks_file or sasl.jwks_url"),
        (BEARER + 'sasl.jwks_url = "ftp://127.0.0.1/keys"', "must be https"),
        ('sasl.jwks_url = "https://127.0.0.1/keys?key=hidden"', "^(?!.*hidden).*neither a query"),
        (BEARER + 'sasl.jwks_url = "https://127.0.0.1/keys"\nsasl.audience = ["a"]', "needs sasl.issuer"),
        (BEARER + 'sasl.jwks_url = "https://127.0.0.1/keys"\nsasl.issuer = "a"', "needs sasl.audience"),
        (BEARER + 'sasl.jwks_file = "ca.pem"', "no JSON Web Key Set"),
        (f"[cluster]\n{PAIR}", "cluster.ca_file"),
        (f'[cluster]\n{PAIR}ca_file = "ca.pem"\ntls_optional = true', "cluster.secret_file"),
        (f'tls.ca_file = "ca.pem"\n[cluster]\n{PAIR}ca_file = "ca.pem"', "every client could join"),
    ],
)
def test_a_wrong_setting_is_named_before_the_start(settings: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words):
        checked(settings)


def test_an_encrypted_key_needs_its_password_in_a_private_file() -> None:
    key = serialization.load_pem_private_key(Path("node.key").read_bytes(), None)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"word")
    Path("locked.key").write_bytes(key.private_bytes(*form))
    settings = SSL + '[tls]\ncert_file = "node.pem"\nkey_file = "locked.key"\n'
    with pytest.raises(ConfigError, match="is encrypted"):
        checked(settings)
    settings += 'key_password_file = "word"'
    Path("word").write_text("word\n")
    Path("word").chmod(0o644)
    with pytest.raises(ConfigError, match="chmod 600"):
        checked(settings)
    Path("word").chmod(0o640)
    checked(settings)


def test_each_of_several_nodes_gets_its_own_port_for_each_listener(tmp_path: Path) -> None:
    environment = {"LOGEION_LISTENERS__MORE": '[{"name": "outside", "port": 0, "advertise": "localhost:7000"}]'}
    base = load_config(None, environment, {"listeners.port": 0, "http.port": 0}).config
    nodes = [config.listeners for config in plan_node_configs(base, tmp_path, 2, Ports())]
    assert len({listener.port for node in nodes for listener in node.all_listeners()}) == 4
    assert [node.more[0].advertise for node in nodes] == ["localhost:7000", "localhost:7001"]


def test_generated_certificates_fit_the_printed_settings_and_are_not_overwritten() -> None:
    made = certs("--node", "localhost", "--node", "7=::1", "--client", "admin")
    assert checked(made.output[made.output.index("[listeners]") :]).cluster.tls_only
    before = {file.name: file.read_bytes() for file in Path("certs").iterdir()}
    assert "cluster-7.pem" in before and not any(key.stat().st_mode & 0o077 for key in Path("certs").glob("*.key"))
    for refused in (["--client", "new", "--client", "admin"], ["--client", "../up"], ["--node", "9=localhost:9092"]):
        assert certs(*refused).exit_code
    assert not certs("--client", "admin", "--renew").exit_code
    changed = {file.name for file in Path("certs").iterdir() if before.get(file.name) != file.read_bytes()}
    assert changed == {"client-admin.pem", "client-admin.key"}
