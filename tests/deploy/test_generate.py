"""The generated files, as far as they can be checked quickly. ``make deploying`` runs them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from logeion.actors.settings.config import advertised, load
from tests.harness.in_process import run


@pytest.mark.parametrize("kind", ["systemd", "ansible", "compose"])
def test_each_host_gets_valid_settings_and_the_secret_is_never_replaced(kind: str, tmp_path: Path) -> None:
    hosts = ["127.0.0.2", "::1", "c.example", "d.example"]
    run("generate", kind, *hosts, "--out", tmp_path)
    for node, host in enumerate(hosts, 1):
        config = load(tmp_path / f"node-{node}.toml").config
        assert (config.node.id, config.cluster_address(), list(config.voters())) == (node, (host, 9645), [1, 2, 3])
        assert host in advertised(config.listeners) and not config.registry.on
    assert (tmp_path / (".env" if kind == "compose" else "cluster.secret")).stat().st_mode & 0o077 == 0
    assert "exists" in run("generate", kind, *hosts, "--out", tmp_path, code=1)


@pytest.mark.parametrize(
    ("words", "url"),
    [
        ("systemd a b c", "http://b:8081"),
        ("ansible a b 127.0.0.3", "http://b:8081"),
        ("compose a b c", "http://b:8081"),
        ("compose", "http://127.0.0.1:8082"),
    ],
)
def test_every_node_gets_the_registry_on_request(words: str, url: str, tmp_path: Path) -> None:
    run("generate", *words.split(), "--registry-port", "8081", "--out", tmp_path)
    configs = [load(tmp_path / f"node-{node}.toml").config for node in (1, 2, 3)]
    assert [config.registry.port for config in configs] == [8081] * 3
    assert configs[1].registry_url(configs[1].listeners.advertise) == url
    assert words != "compose" or '"127.0.0.1:8082:8081"' in (tmp_path / "compose.yaml").read_text()


@pytest.mark.parametrize("hosts", ["a b", "a b a", "a b c:9092", "a b 0.0.0.0", 'a b c"'])
def test_bad_hosts_are_refused(hosts: str, tmp_path: Path) -> None:
    run("generate", "systemd", *hosts.split(), "--out", tmp_path, code=2)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("registry", [False, True])
def test_the_installer_chooses_the_extra_schemas_only_for_a_registry(registry: bool, tmp_path: Path) -> None:
    """Only the lines that choose the release run here. The others need root and systemd."""
    run("generate", "systemd", "a", "b", "c", *(["--registry-port", "8081"] if registry else []), "--out", tmp_path)
    script = (tmp_path / "install.sh").read_text()
    choice = script[script.index("\nrelease=") : script.index('if [ ! -e "$release/complete" ]')]
    (tmp_path / "a.whl").touch()
    lines = f'set -eu; settings=node-1.toml source=a.whl {choice} echo "$release" "$source"'
    release, source = subprocess.check_output(["sh", "-c", lines], cwd=tmp_path, text=True).split()
    assert (release.endswith("-schemas"), source) == (registry, "a.whl[schemas]" if registry else "a.whl")


def test_the_installer_says_how_it_is_used(tmp_path: Path) -> None:
    run("generate", "systemd", "a", "b", "c", "--out", tmp_path)
    subprocess.run(["sh", "-n", tmp_path / "install.sh"], check=True)
    assert b"usage" in subprocess.run([tmp_path / "install.sh"], capture_output=True).stderr
