"""Chains of authorities, spellings of host names, and what a reload of certificates refuses."""

from __future__ import annotations

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.gateway.port.tokens import _make_tls_context
from logeion.actors.lanes import pem, watched
from logeion.actors.lanes.bind import resolve_bind_address
from logeion.actors.lanes.tls import cluster_ssl_context, find_certificate_problems, listener_ssl_context
from logeion.actors.launch.secured import security_warnings
from logeion.actors.settings.addresses import is_wildcard_host
from logeion.addresses import canonical_host, is_loopback, is_valid_host
from logeion.admin_api.access import Guard, Need, parse_host_header
from logeion.client.security import security_from_settings
from logeion.wire.errors import ConfigError
from tests.authentication.company import CLIENT, SERVER, Signed
from tests.authentication.test_setup import certs, checked
from tests.harness.polling import until

HOST = "127.0.0.1"
SETTINGS = """
listeners = {protocol = "SSL", client_auth = "required"}
tls = {cert_file = "server.pem", key_file = "server.key", ca_file = "clients.pem"}
cluster = {voters = ["1@127.0.0.1:1"], cert_file = "node.pem", key_file = "node.key", ca_file = "nodes.pem"}
"""
Company = dict[str, Signed]


@pytest.fixture
def company(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Company:
    """A root with one authority for clients and one for nodes."""
    monkeypatch.chdir(tmp_path)
    made = {"root": Signed("root")}
    made |= {name: Signed(name, made["root"]) for name in ("clients", "nodes")}
    return made | {"server": Signed("server", made["clients"], HOST), "node": Signed("node", made["nodes"], HOST)}


def client(authority: str, own: str) -> ssl.SSLContext:
    files = {"ssl_cafile": f"{authority}.pem", "ssl_certfile": f"{own}.pem", "ssl_keyfile": f"{own}.key"}
    return security_from_settings({"security_protocol": "SSL", **files}).current_tls_context


def connects(dialler: ssl.SSLContext, port: ssl.SSLContext, host: str = HOST) -> bool:
    near, far = socket.socketpair()
    with ThreadPoolExecutor(2) as threads:
        ends = [
            threads.submit(dialler.wrap_socket, near, server_hostname=host),
            threads.submit(port.wrap_socket, far, server_side=True),
        ]
    return len([end.result().close() for end in ends if not end.exception()]) == 2


def test_an_intermediate_authority_is_trusted_without_its_root_and_its_sister_is_not(company: Company) -> None:
    for name, authority in (("server", "clients"), ("node", "nodes")):
        Path(f"{name}.pem").write_bytes(company[name].pem + company[authority].pem + company["root"].pem)
    config = checked(SETTINGS)
    listener, cluster = listener_ssl_context(config, config.listeners), cluster_ssl_context(config, dials=False)
    assert not find_certificate_problems(config) and not list(security_warnings(config))
    assert connects(client("clients", "server"), listener) and connects(
        cluster_ssl_context(config, dials=True), cluster
    )
    assert not connects(client("clients", "node"), listener) and not connects(client("nodes", "server"), cluster)
    assert not connects(client("nodes", "server"), listener)
    public = checked(SETTINGS.replace("required", "none"))
    assert connects(_make_tls_context("clients.pem"), listener_ssl_context(public, public.listeners))


@pytest.mark.parametrize("added", ["clients", "root", "a later edition"])
def test_no_reload_and_no_start_lets_clients_into_the_cluster(company: Company, added: str) -> None:
    Path("server.pem").write_bytes(company["server"].pem + company["clients"].pem)
    config = checked(SETTINGS)
    if added not in company:
        company[added] = company["clients"]
        Signed("clients", company["root"], key=company[added].key)
    Path("nodes.pem").write_bytes(company["nodes"].pem + company[added].pem)
    port = cluster_ssl_context(config, dials=False)
    assert connects(client("nodes", "node"), port) and not connects(client("nodes", "server"), port)
    with pytest.raises(ConfigError, match="every client could join"):
        checked(SETTINGS.replace("1@127.0.0.1", "1@127.0.0.2"))


def test_a_listener_does_not_reload_the_authority_of_the_cluster(company: Company) -> None:
    config = checked(SETTINGS)
    Path("clients.pem").write_bytes(company["clients"].pem + company["nodes"].pem)
    assert not connects(client("clients", "node"), listener_ssl_context(config, config.listeners))


@pytest.mark.parametrize("shown_in", ["server.pem", "node.pem", "http.pem"])
def test_a_long_chain_from_the_cluster_to_the_clients_is_seen_in_any_file(company: Company, shown_in: str) -> None:
    upper = Signed("upper", company["nodes"])
    lower = Signed("lower", upper)
    Signed("clients", lower)
    Signed("http", company["root"], HOST)
    Path(shown_in).write_bytes(Path(shown_in).read_bytes() + lower.pem + upper.pem)
    with pytest.raises(ConfigError, match="every client could join"):
        checked(SETTINGS + 'http = {cert_file = "http.pem", key_file = "http.key"}')


def test_two_authorities_may_have_the_same_name(company: Company) -> None:
    assert not pem.trusts_any(*(pem.extract_certificates(Signed("ca").pem) for _ in range(2)))


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("name", "by", "how", "cause"),
    [
        ("node", "nodes", {"uses": (SERVER,)}, "purpose"),
        ("node", "nodes", {"uses": (CLIENT,)}, "purpose"),
        ("node", "nodes", {"hours": (-2, -1)}, "has expired"),
        ("node", "nodes", {"hours": (1, 2)}, "not yet valid"),
        ("node", "nodes", {"host": "127.0.0.2"}, "mismatch"),
        ("node", "clients", {}, "issuer"),
        ("server", "clients", {"hours": (-2, -1)}, "has expired"),
        ("server", "clients", {"uses": (CLIENT,)}, "purpose"),
    ],
)
def test_a_certificate_that_peers_would_refuse_is_named_and_never_replaces_a_good_one(
    company: Company, caplog: pytest.LogCaptureFixture, name: str, by: str, how: dict[str, Any], cause: str
) -> None:
    Signed(name, company[by], **{"host": HOST} | how)
    config = checked(SETTINGS)
    [flaw] = find_certificate_problems(config)
    assert cause in flaw and f"{name}.pem" in flaw
    Signed(name, company["nodes" if name == "node" else "clients"], HOST)
    assert not find_certificate_problems(config)
    Signed(name, company[by], **{"host": HOST} | how)
    assert not find_certificate_problems(config) and f"the earlier content stays in use: {flaw}" in caplog.text


def test_a_certificate_that_comes_early_is_used_once_it_is_valid(
    company: Company, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watched, "AGAIN_S", 0.2)
    config = checked(SETTINGS)
    before = cluster_ssl_context(config, dials=False)
    Signed("node", company["nodes"], HOST, hours=(1.5 / 3600, 1))
    until(lambda: cluster_ssl_context(config, dials=False) is not before, 30)
    assert not find_certificate_problems(config)


def test_a_chain_that_was_joined_wrongly_gets_its_own_advice(company: Company) -> None:
    leaf, middle, root = (company[name].pem for name in ("server", "clients", "root"))
    for chain, advice in ((root + middle + leaf, "own certificate first"), (leaf.strip() + middle, "a line break")):
        Path("server.pem").write_bytes(chain)
        with pytest.raises(ConfigError, match=advice):
            checked(SETTINGS)


def test_a_missing_name_and_an_open_key_are_warnings(company: Company) -> None:
    Signed("server", company["clients"], "127.0.0.2")
    Path("node.key").chmod(0o644)
    config = checked(SETTINGS)
    name, key = security_warnings(config)
    assert "advertises 127.0.0.1" in name and "node.key" in key and not find_certificate_problems(config)


@given(st.lists(st.binary() | st.sampled_from([b"-----BEGIN CERTIFICATE-----", b"-----END", b"MIIB", b"MA=="])))
def test_any_file_is_searched_for_certificates(parts: list[bytes]) -> None:
    text = b"".join(parts)
    assert len(pem.extract_certificates(text)) <= text.count(b"-----END")
    pem.diagnose_chain_order(text)


SPELLINGS = [
    ["kafka_1.example", "Kafka_1.EXAMPLE", "kafka_1.example."],
    ["xn--bcher-kva.example", "bücher.example", "BÜCHER.example."],
    ["fe80::1", "FE80:0::0001", "[fe80::1]", "fe80::1%lo"],
]


@pytest.mark.second_tier
@pytest.mark.parametrize("spellings", SPELLINGS)
def test_a_generated_certificate_fits_every_spelling_of_its_host(company: Company, spellings: list[str]) -> None:
    for written in spellings:
        assert not certs("--out", ".", "--renew", "--node", written).exit_code
        port = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        port.load_cert_chain("node-1.pem", "node-1.key")
        assert all(connects(client("ca", "node"), port, dialled) for dialled in spellings)
        assert not connects(client("ca", "node"), port, "other.example.")


@pytest.mark.parametrize("spellings", SPELLINGS[:2])
def test_the_console_knows_every_spelling_of_its_names(spellings: list[str]) -> None:
    guard = Guard(hosts=frozenset([parse_host_header(f"{spellings[-1]}:8443")]))
    assert not any(guard.denial_reason(Need.READ, {"host": f"{host}:80"}) for host in spellings)
    assert guard.denial_reason(Need.READ, {"host": "localhost.example."})


def test_special_addresses_are_known_in_every_spelling() -> None:
    assert all(map(is_loopback, ["LocalHost", "localhost.", "[::1]", "0::0:1", "::ffff:127.0.0.1"]))
    assert all(map(is_wildcard_host, ["::0", "[::]", "0:0:0:0:0:0:0:0"]))
    assert not any(map(is_valid_host, ["", ".", "a..b", "a b", "a:1", "-a", "x" * 64]))
    assert [resolve_bind_address(host, 1)[1][0] for host in ("[::1]", "*", "LOCALHOST")] == ["::1", "0.0.0.0", HOST]


@given(st.text() | st.text("aZü.-_:1%[]。") | st.ip_addresses().map(str))
def test_the_canonical_form_of_a_host_is_ascii_and_final(text: str) -> None:
    host = canonical_host(text)
    assert not is_valid_host(text) or (host.isascii() and is_valid_host(host) and canonical_host(host) == host)
