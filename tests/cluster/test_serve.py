"""``logeion serve``: what it refuses, and in which words."""

from __future__ import annotations

import socket
import subprocess
from pathlib import Path

import pytest

from logeion.actors.runtime.faults import node_faults
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.polling import until
from tests.harness.served import served

pytestmark = pytest.mark.second_tier

SECRET = "a secret that is long enough\n"
VOTERS = 'voters = ["1@10.77.0.1:9645", "2@10.77.0.2:9645", "3@10.77.0.3:9645"]'


def serve(folder: Path, text: str, secret: str | None = SECRET, mode: int = 0o600) -> subprocess.CompletedProcess[str]:
    if secret is not None:
        path = folder / "secret"
        path.write_text(secret)
        path.chmod(mode)
    (folder / "node.toml").write_text(text.replace("SECRET", str(folder / "secret")))
    return run_logeion("serve", "--config", str(folder / "node.toml"), "--data", str(folder / "data"), timeout=20)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (f"[node]\nid = 1\n[cluster]\n{VOTERS}\n", ["cluster.secret_file", "to make one", "umask 077"]),
        (f'[cluster]\n{VOTERS}\nsecret_file = "SECRET"\n', ["node.id is not set"]),
        (f'[node]\nid = 1\n[cluster]\n{VOTERS}\nsecret_file = "SECRET"\n', ["10.77.0.1", "cluster.bind is 127.0.0.1"]),
        (
            f'[node]\nid = 1\n[cluster]\n{VOTERS}\nsecret_file = "SECRET"\nbind = "10.77.0.1"\nport = 7\n',
            ["cluster port is 9645", "cluster.port is 7"],
        ),
        (
            f'[node]\nid = 4\n[cluster]\n{VOTERS}\nsecret_file = "SECRET"\nbind = "0.0.0.0"\n',
            ["every address", "cluster.advertise"],
        ),
        (
            f'[node]\nid = 1\n[cluster]\n{VOTERS}\nsecret_file = "SECRET"\nbind = "0.0.0.0"\n'
            '[listeners]\nbind = ["0.0.0.0"]\n',
            ["listeners.bind", "listeners.advertise"],
        ),
        ('[cluster]\nsecret_file = "SECRET"\n', ["cluster.voters", "is empty"]),
        ('[cluster]\nadvertise = "10.0.0.1"\n', ["cluster.voters", "is empty"]),
        ('[listeners]\nbind = ["127.0.0.1", "10.77.0.1"]\n', ["listeners.bind has 10.77.0.1", "cluster.secret_file"]),
        (
            '[listeners]\nbind = ["0.0.0.0"]\nadvertise = "10.77.0.1:9092"\n',
            ["listeners.bind", "other hosts can reach"],
        ),
        ('[http]\nbind = ["::"]\n', ["http.bind has ::", "cluster.secret_file"]),
        ('[cluster]\nbind = "10.77.0.1"\n', ["cluster.bind has 10.77.0.1", "cluster.secret_file"]),
        (
            f'[node]\nid = 1\n[cluster]\n{VOTERS}\nsecret_file = "/nowhere/secret"\n',
            ["/nowhere/secret", "No such file"],
        ),
    ],
)
def test_what_cannot_be_a_node_of_a_cluster_is_refused_with_its_cause(
    tmp_path: Path, text: str, words: list[str]
) -> None:
    done = serve(tmp_path, text)
    assert done.returncode == 1, done
    first, second = done.stderr.splitlines()
    assert first.startswith("logeion: ") and second.startswith("try: ")
    for word in words:
        assert word in first
    assert "config show" not in second or f"--config {tmp_path}/node.toml" in second
    assert not (tmp_path / "data").exists(), "refused before anything is made"


@pytest.mark.parametrize(("secret", "mode", "word"), [(SECRET, 0o644, "chmod 600"), ("short", 0o600, "16 to 4096")])
def test_a_secret_that_is_none_is_refused(tmp_path: Path, secret: str, mode: int, word: str) -> None:
    text = f'[node]\nid = 1\n[cluster]\n{VOTERS}\nsecret_file = "SECRET"\nbind = "10.77.0.1"\n'
    done = serve(tmp_path, text, secret, mode)
    assert done.returncode == 1 and word in done.stderr
    assert secret.strip() not in done.stderr.replace(str(tmp_path), "")


def test_what_to_do_about_a_missing_secret_is_said(tmp_path: Path) -> None:
    done = serve(tmp_path, '[listeners]\nbind = ["0.0.0.0"]\n', secret=None)
    hint = done.stderr.splitlines()[1]
    for word in ("cluster.voters", "cluster.secret_file", "0600", "logeion up --bind"):
        assert word in hint


def test_a_node_of_one_machine_may_be_opened_on_purpose(tmp_path: Path) -> None:
    with running_broker(tmp_path, "--bind", "0.0.0.0") as broker:
        port = broker.bootstrap.rpartition(":")[2]
        with socket.create_connection(("127.0.0.1", int(port)), 5):
            pass


def test_a_restart_into_settings_that_would_not_start_is_refused(tmp_path: Path) -> None:
    with served(tmp_path, ["a"]) as cluster:
        cluster.edit(1, "[http]", "[htpt]")
        run_dir = cluster.folder_of(1) / "run"
        until((run_dir / node_faults.SOCKET).exists, 60, "the launcher's socket")  # it opens after the node is ready
        command = node_faults.connect_to_launcher(run_dir)
        node_faults.send_outage_request(command, node_faults.Stop(restart=True))
        until(lambda: "the restart is refused" in cluster.tail(1) or "an operator restarts" in cluster.tail(1), 60)
        assert "the restart is refused" in cluster.tail(1) and "htpt" in cluster.tail(1)
        cluster.wait_healthy()


def test_a_file_is_needed() -> None:
    done = run_logeion("serve", timeout=20)
    assert done.returncode == 2 and "--config" in done.stderr
