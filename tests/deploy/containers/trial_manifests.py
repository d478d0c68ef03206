"""The files of ``logeion generate kubernetes`` in a real control plane. No container runs."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.deploy.containers.control_plane import Api, control_plane
from tests.harness.in_process import run
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

NAMES = ["logeion-1", "logeion-2", "logeion-3"]


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as api:
        # The scheduler prefers the large host. The reserved one must not block a fourth pod.
        for name, cores in {"a": 1000, "b": 4, "c": 4}.items():
            api.add_host(name, cores)
        api.add_host("reserved", 4, {"key": "reserved", "effect": "NoSchedule"})
        yield api


def test_the_pods_spread_over_the_hosts_and_share_one_if_they_must(api: Api, tmp_path: Path) -> None:
    def hosts() -> list[str]:
        pods = api.request("GET", "/api/v1/namespaces/spread/pods")["items"]
        return [pod["spec"]["nodeName"] for pod in pods if "nodeName" in pod["spec"]]

    api.add_namespace("spread")
    spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "spread"}
    for name in "abcd":
        volume = {"metadata": {"name": name}, "spec": spec | {"hostPath": {"path": str(tmp_path / name)}}}
        api.request("POST", "/api/v1/persistentvolumes", volume)
    run("generate", "kubernetes", "--out", tmp_path, "--namespace", "spread", "--storage-class", "spread")
    api.apply(tmp_path)
    until(lambda: sorted(hosts()) == ["a", "b", "c"], 90, hosts)
    api.kubectl("-n", "spread", "scale", "statefulset/logeion", "--replicas=4")
    until(lambda: len(hosts()) == 4, 90, hosts)


@pytest.mark.parametrize(
    ("namespace", "name", "flags"),
    [
        ("7", "no", "--insecure --storage 1.5Ti --storage-class 1 --image registry.example:5000/a/b:1.0"),
        ("n" * 63, "a" * 52, "--registry-port 8081 --cluster-domain k.test"),
    ],
    ids=["words of YAML", "longest names"],
)
def test_unusual_options_give_valid_pods(api: Api, namespace: str, name: str, flags: str, tmp_path: Path) -> None:
    api.add_namespace(namespace)
    flags += f" --namespace {namespace} --name {name} --replicas 5"
    run("generate", "kubernetes", "--out", tmp_path, *flags.split())
    api.apply(tmp_path)
    until(lambda: len(api.request("GET", f"/api/v1/namespaces/{namespace}/pods")["items"]) == 5, 60, "five pods")


def test_an_update_begins_while_a_pod_is_down_and_pauses_after_a_ready_pod(api: Api, tmp_path: Path) -> None:
    """Two statements of the manual about Kubernetes itself."""
    path = "/api/v1/namespaces/idle/pods"

    def uids() -> dict[str, str]:
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in api.request("GET", path)["items"]}

    def ready_since(name: str, seconds: int) -> None:
        since = datetime.now(UTC) - timedelta(seconds=seconds)
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": since.isoformat()}
        api.request("PATCH", f"{path}/{name}/status", {"status": {"phase": "Running", "conditions": [ready]}})

    def await_replaced(name: str) -> None:
        until(lambda: uids().get(name, old[name]) != old[name], 90, f"a new {name}")

    api.add_namespace("idle")
    run("generate", "kubernetes", "--out", tmp_path, "--namespace", "idle")
    api.apply(tmp_path)
    until(lambda: list(uids()) == NAMES, 60)
    old = uids()
    for name in NAMES[1:]:
        ready_since(name, 60)
    api.kubectl("-n", "idle", "rollout", "restart", "statefulset/logeion")
    await_replaced("logeion-3")
    ready_since("logeion-3", 0)
    time.sleep(2)  # nothing may happen
    assert uids().get("logeion-2") == old["logeion-2"]
    ready_since("logeion-3", 60)
    await_replaced("logeion-2")
