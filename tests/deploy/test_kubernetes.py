"""``logeion generate kubernetes`` without Kubernetes. ``make containers`` has an API server and runs the pods."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from logeion.actors.launch.options import check_cluster_settings
from logeion.actors.launch.secured import check_listeners, security_warnings
from logeion.actors.node.http.access import configured_admin_token, create_guard_and_save_tokens
from logeion.actors.settings.addresses import advertised_host_port
from logeion.actors.settings.loading import load_config
from logeion.cli.kit import profiles
from tests.deploy.pod_environment import INDEX, ZONE, environment
from tests.harness.in_process import run


def generate(out: Path, *flags: str, code: int = 0) -> str:
    return run("generate", "kubernetes", "--out", out, *flags, code=code)


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.second_tier
@pytest.mark.parametrize(
    "flags", ["--replicas 1 --insecure", "--replicas 1", "--replicas 5 --insecure", "--registry-port 8081"]
)
def test_each_pod_and_a_later_one_have_valid_settings(
    flags: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    out = tmp_path / "deploy"
    # YAML would read these names as a boolean and a number.
    generate(out, "--name", "no", "--namespace", "7", "--cluster-domain", "k.test", *flags.split())
    *_, stateful_set = yaml.safe_load_all((out / "logeion.yaml").read_text())
    kustomization = yaml.safe_load((out / "kustomization.yaml").read_text())
    assert (stateful_set["metadata"]["name"], kustomization["namespace"]) == ("no", "7")
    for name in kustomization["secretGenerator"][0]["files"]:
        Path(shutil.copy(out / name, tmp_path)).chmod(0o440)
    assert not list(tmp_path.glob("*ca.key"))
    monkeypatch.chdir(tmp_path)
    spec = stateful_set["spec"]
    hosts = {node: f"no-{node}.{spec['serviceName']}.7.svc.k.test" for node in range(1, spec["replicas"] + 2)}
    for node, host in hosts.items():
        pod = spec["template"] | {"metadata": {"labels": {INDEX: str(node)} | ({ZONE: "2"} if node > 1 else {})}}
        config = load_config(out / "node.toml", environment(pod)).config
        check_listeners(config)
        check_cluster_settings(config)
        assert not list(security_warnings(config))
        assert config.has_private_http() == ("--insecure" not in flags)
        assert (config.node.id, config.cluster_address(), config.max_workers(64)) == (node, (host, 9645), 1)
        assert config.voter_addresses() == {voter: (hosts[voter], 9645) for voter in list(hosts)[:-1]}
        assert config.node.rack == ("2" if node > 1 else None)
        assert config.topics.configs["min.insync.replicas"] == str(min(2, spec["replicas"]))
        ports = {port["name"]: port["containerPort"] for port in pod["spec"]["containers"][0]["ports"]}
        assert advertised_host_port(config.listeners) == f"{host}:{ports['kafka']}"
        assert (config.http.bind, config.http.port) == (["0.0.0.0"], ports["admin"])
        assert config.registry.port == ports.get("registry")
        assert profiles.load_profile("./client.properties").admin_token == configured_admin_token(config)
        for endpoint in yaml.safe_load((out / "podmonitor.yaml").read_text())["spec"]["podMetricsEndpoints"]:
            assert ports[endpoint["port"]] == config.http.port
            if config.has_private_http():
                token = out / endpoint["authorization"]["credentials"]["key"]
                assert token.read_text() == create_guard_and_save_tokens(config, out / "certs").read_token


@pytest.mark.parametrize("flags", ["", "--insecure"])
def test_secrets_are_private_and_never_replaced(flags: str, tmp_path: Path) -> None:
    said = generate(tmp_path, *flags.split())
    before = contents(tmp_path)
    public = said + "".join(text.decode() for path, text in before.items() if path.stat().st_mode & 0o077)
    assert not re.search("[0-9a-f]{32}|PRIVATE KEY", public)
    assert "apply them again" in generate(tmp_path, code=1)
    assert contents(tmp_path) == before


def test_the_folder_has_the_command_that_renews_its_certificates(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    generate(tmp_path)
    before = contents(tmp_path)
    monkeypatch.chdir(tmp_path)
    run(*shlex.split(Path("kustomization.yaml").read_text().partition("# logeion ")[2]))
    after = contents(tmp_path)
    assert {path.stem for path in after if after[path] != before[path]} == {"node-1", "cluster-1"}
    old, new = (x509.load_pem_x509_certificate(files[tmp_path / "certs/node-1.pem"]) for files in (before, after))
    assert old.extensions.get_extension_for_class(x509.SubjectAlternativeName) in new.extensions


@pytest.mark.parametrize(
    "flags",
    [
        *(("--name", name) for name in ("", "Log", "1st", "a-", "a.b", "a_b", "ä", "a\n", "a" * 53)),
        *(("--namespace", name) for name in ("", "-a", "a.b", "a" * 64)),
        *(("--image", image) for image in ("", "a b", 'a"', "Logeion", "a:", "https://a/b")),
        *(("--storage", size) for size in ("10", "10GB", "0Gi", "0.0G", "500m", "-1Gi")),
        *(("--cluster-domain", domain) for domain in ("local.", ".local", "a.1")),
        ("--storage-class", "Fast SSD"),
        ("--replicas", "2"),
        ("--registry-port", "9644"),
        ("--registry-port", "9093"),
        ("--name", "a" * 52, "--cluster-domain", ".".join(["b" * 50] * 3)),
    ],
)
def test_a_bad_option_is_named_and_nothing_is_written(flags: tuple[str, ...], tmp_path: Path) -> None:
    assert flags[0] in generate(tmp_path, *flags, code=2)
    assert not list(tmp_path.iterdir())
