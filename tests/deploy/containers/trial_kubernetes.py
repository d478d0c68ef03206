"""The files of ``logeion generate kubernetes`` in a real control plane, and their pods as real containers."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from logeion.cli.kit import profiles
from tests.deploy.containers.control_plane import Api, control_plane
from tests.deploy.containers.load import Load
from tests.deploy.containers.podman import podman
from tests.deploy.containers.pods import Pods
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.soak import soak

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(1200)]

NAMES = ["logeion-1", "logeion-2", "logeion-3"]
THROTTLED = "follower.replication.throttled"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as api:
        # The scheduler prefers the large host. The reserved one must not block a fourth pod.
        for name, cores in {"a": 1000, "b": 4, "c": 4}.items():
            api.add_host(name, cores)
        api.add_host("reserved", 4, {"key": "reserved", "effect": "NoSchedule"})
        yield api


class Deployment(Pods):
    """A generated folder, and what an operator or an accident does to its cluster."""

    def create(self, *flags: str) -> None:
        self.api.add_namespace(self.namespace)
        run("generate", "kubernetes", "--namespace", self.namespace, "--out", self.folder, *flags)
        # Only the readiness probe holds an update back.
        self.edit("logeion.yaml", "minReadySeconds: 30", "minReadySeconds: 0")
        self.await_ready("the first start")
        assert sorted(pod.manifest["spec"]["nodeName"] for pod in self.running.values()) == ["a", "b", "c"]
        seen = podman("exec", self.running["logeion-1"].container, "cat", "/proc/self/status", "/proc/mounts")
        for applied in ("Uid:\t9092", f"CapBnd:\t{0:016}", "NoNewPrivs:\t1", " / overlay ro,"):
            assert applied in seen

    def edit(self, name: str, old: str, new: str) -> None:
        text = (self.folder / name).read_text()
        assert old in text
        (self.folder / name).write_text(text.replace(old, new))
        self.api.apply(self.folder)

    def await_ready(self, what: str, pods: int = 3) -> None:
        self.until(lambda: [pod.ready for pod in self.running.values()] == [True] * pods, what)

    def command(self, line: str) -> str:
        """As ``kubectl exec logeion-1 -- logeion …``."""
        return podman("exec", self.running["logeion-1"].container, "logeion", *line.split())

    def may_evict(self, name: str) -> bool:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        answer = self.api.http.post(f"{self.path}/pods/{name}/eviction?dryRun=All", json=eviction)
        assert answer.is_success or "disruption budget" in answer.text, answer.text
        return answer.is_success

    def kill_a_container(self, load: Load) -> None:
        self.until(lambda: self.may_evict("logeion-1"), "a budget for one pod")
        self.kill("logeion-2")
        load.go_on()
        others = [self.running[name] for name in ("logeion-1", "logeion-3")]
        self.until(lambda: all(pod.answers("readinessProbe") for pod in others), "two ready pods")
        self.until(lambda: not self.may_evict("logeion-1"), "a spent budget")
        podman("start", self.running["logeion-2"].container)
        self.await_ready("the return of the killed container")

    def update(self) -> None:
        """A changed setting replaces all pods. The first new pod serves, but a throttle keeps it from catching up."""
        self.command(f"topic config orders --set {THROTTLED}.replicas=*")
        self.command(f"cluster config --node 3 --set {THROTTLED}.rate=300")
        self.edit("node.toml", "[topics]", "[replica]\nfetch_max_bytes = 500\n[topics]")
        self.until(lambda: self.stopped and len(self.running) == 3, "the first new pod")
        pod = self.running["logeion-3"]
        self.until(lambda: pod.answers("readinessProbe", "/readyz"), "the new pod serves")
        pod.results["readinessProbe"] = results = []
        self.until(lambda: len(results) >= 3, "three probes")
        assert not any(results) and self.stopped == ["logeion-3"] and not self.may_evict("logeion-1")
        self.command(f"cluster config --node 3 --unset {THROTTLED}.rate")
        self.until(lambda: self.stopped == NAMES[::-1], "the rolling update")
        self.await_ready("the last new pod")
        self.api.kubectl("-n", self.namespace, "rollout", "status", "statefulset/logeion", "--timeout=60s")

    def replace_all(self) -> None:
        """All pods return with each other's addresses, and DNS tells the old ones at first."""
        old = [self.running[name].address for name in NAMES]
        self.stale_dns = True
        podman("kill", "--signal", "TERM", *(pod.container for pod in self.running.values()))
        podman("wait", *(pod.container for pod in self.running.values()))
        self.edit("logeion.yaml", "replicas: 3", "replicas: 0")
        self.until(lambda: not self.running, "no pods")
        self.addresses = itertools.chain(old[1:], old[:1], self.addresses)
        self.edit("logeion.yaml", "replicas: 0", "replicas: 3")
        self.until(lambda: sum("readinessProbe" in pod.results for pod in self.running.values()) == 3, "live pods")
        self.stale_dns = False
        self.await_ready("the restart of all pods")

    def grow_and_shrink(self) -> None:
        self.edit("logeion.yaml", "replicas: 3", "replicas: 4")
        self.await_ready("a fourth pod", 4)
        self.command("cluster rebalance --yes")
        self.command("cluster drain 4 --yes")
        self.edit("logeion.yaml", "replicas: 4", "replicas: 3")
        self.await_ready("three pods again")
        self.command("cluster decommission 4 --yes")


@pytest.mark.parametrize("kind", ["plain", "secure"])
def test_the_pods_lose_no_record_through_a_kill_and_a_rolling_update(api: Api, kind: str, tmp_path: Path) -> None:
    with contextlib.closing(Deployment(api, kind, tmp_path)) as cluster:
        secure = kind == "secure"
        cluster.create(*(["--secure", "--registry-port", "8081"] if secure else []))
        settings = dict(profiles.load(str(tmp_path / "admin.properties")).properties) if secure else {}
        settings.pop("admin.token", None)
        settings["bootstrap.servers"] = f"logeion-nodes.{kind}.svc.cluster.local:{9093 if secure else 9092}"
        load = Load(settings)
        records = soak(load, [lambda: cluster.kill_a_container(load), cluster.update, load.go_on])
        if secure:
            cluster.grow_and_shrink()
        else:
            cluster.replace_all()
        cluster.command("cluster health --wait 60")
        assert "restart" in cluster.command("actor restart partition/orders-0 --yes")
        assert load.judge() == records


@pytest.mark.parametrize(
    ("namespace", "name", "flags"),
    [
        ("7", "no", "--storage 1.5Ti --storage-class 1 --image registry.example:5000/a/b:1.0"),
        ("n" * 63, "a" * 52, "--secure --registry-port 8081 --cluster-domain k.test"),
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
    """Two statements of the manual about Kubernetes itself. No container runs."""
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
