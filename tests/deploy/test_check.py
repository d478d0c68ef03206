"""``serve --check`` beside a running node, which has an expired certificate at its admin HTTP."""

from __future__ import annotations

import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from logeion.actors.launch import command
from logeion.certificates import LOOPBACK, Authority
from logeion.cli.lifecycle.joining import Joining
from logeion.console import probe
from logeion.log.formats.checkpoints import encode_topic_id
from tests.harness.in_process import run
from tests.harness.served import Served

pytestmark = pytest.mark.second_tier

Check = Callable[..., str]
TLS = 'cert_file = "{0}/node.pem"\nkey_file = "{0}/node.key"\nca_file = "{0}/ca.pem"\n'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """Node 1 is the voter, and runs. Node 2 has never started."""
    folder = tmp_path_factory.mktemp("check")
    made = Served(folder, "ab")
    cert, key = Authority(folder).issue_certificate("expired", hosts=LOOPBACK, days=-1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LOGEION_HTTP__CERT_FILE", str(cert))
        patch.setenv("LOGEION_HTTP__KEY_FILE", str(key))
        made.start(1)
    yield made
    made.stop(1)


@pytest.fixture
def check(cluster: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Check:
    """Checks a node's settings, in which the first match of ``old`` is replaced."""
    # The real function would freeze the objects of the test's own process.
    monkeypatch.setattr(command, "preload_actor_modules", lambda config: None)

    def checked(node: int, old: str = "", new: str = "", *flags: object, code: int = 1) -> str:
        text = re.sub(old, new, (cluster.folder / f"node-{node}.toml").read_text(), count=1)
        (tmp_path / "node.toml").write_text(text)
        return run("serve", "--check", "--config", tmp_path / "node.toml", *flags, code=code)

    return checked


def test_good_settings_pass_and_nothing_is_changed(cluster: Served, check: Check) -> None:
    for node in cluster.nodes:
        said = check(node, "", "", "--ready-file", cluster.folder / "ready-1", code=0)
        assert said == f"node {node} passes the checks\n"
    assert (cluster.folder / "ready-1").exists() and not (cluster.folder / "data-2").exists()


def test_a_port_that_is_taken_or_named_twice_is_refused(cluster: Served, check: Check) -> None:
    assert "needed twice" in check(1, "port = 0", f"port = {cluster.ports[1]}")
    assert "in use" in check(2, "port = 0", f"port = {cluster.ports[1]}")
    with socket.create_server(("127.0.0.1", 0)) as other:
        assert "in use" in check(1, "port = 0", f"port = {other.getsockname()[1]}")


def test_places_that_a_start_cannot_use_are_refused(cluster: Served, check: Check, tmp_path: Path) -> None:
    assert "Not a directory" in check(2, "data-2", "secret/data")
    assert "the ready file" in check(2, "", "", "--ready-file", tmp_path / "absent/ready")
    (tmp_path / "orders-0").mkdir()
    (tmp_path / "orders-0/partition.metadata").write_bytes(encode_topic_id("1" * 32))
    assert "meta.properties is missing" in check(2, "", "", "--data", tmp_path)


def test_options_of_a_join_that_a_start_would_refuse_are_refused(check: Check, tmp_path: Path) -> None:
    assert "fast" in check(2, "", "", "--join", "--throttle", "fast", code=2)
    assert "cannot read the profile" in check(2, "", "", "--join", "--profile", tmp_path / "gone", code=2)


def test_what_the_running_voter_would_refuse_is_refused(check: Check, tmp_path: Path) -> None:
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text("another secret of enough bytes")
    assert "is the secret the same" in check(2, "secret_file.*", f'secret_file = "{tmp_path}/secret"')
    assert "generation" in check(2, r"\Z", "generation = 1")
    Authority(tmp_path).issue_certificate("node", hosts=LOOPBACK)
    assert "TLS failed" in check(2, r"\Z", TLS.format(tmp_path))
    assert "warning" not in check(2, r"\Z", TLS.format(tmp_path) + "tls_optional = true", code=0)


def test_a_voter_that_does_not_run_is_only_a_warning(cluster: Served, check: Check) -> None:
    assert "voter 1 could not be asked" in check(2, r"1@[\d.:]+", f"1@{cluster.listener(2)}", code=0)


def test_a_voter_without_a_valid_address_of_its_own_is_refused(check: Check) -> None:
    assert "a..b" in check(2, "1@127.0.0.1", "1@a..b")
    assert "two spellings" in check(2, r"1@127.0.0.1(:\d+)", r'1@localhost\1", "3@LOCALHOST\1')


def test_an_expired_certificate_fails_the_check_and_is_logged_at_a_start(
    cluster: Served, check: Check, tmp_path: Path
) -> None:
    Authority(tmp_path).issue_certificate("node", hosts=LOOPBACK, days=-1)
    assert "has expired" in check(1, r"\Z", TLS.format(tmp_path))
    assert re.search("WARNING.*http.cert_file.*has expired", (cluster.folder / "log-1").read_text())


def test_the_health_check_of_a_container_finds_https_at_any_port(cluster: Served, tmp_path: Path) -> None:
    assert probe.why_not_ready(str(cluster.folder / "data-1")) == probe.why_not_ready(str(cluster.folder)) == ""
    assert "no node" in probe.why_not_ready(str(tmp_path))
    assert "does not answer" in probe.why_not_ready(str(tmp_path), f"http://{cluster.listener(2)}")


def test_joining_a_secured_cluster_asks_for_a_profile(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    Joining([]).start_rebalance_once(tmp_path, {"endpoints": {"INSIDE": {"protocol": "SASL_SSL"}}})
    assert "--join needs --profile" in capsys.readouterr().err
