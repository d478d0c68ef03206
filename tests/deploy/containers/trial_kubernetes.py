"""The pods of ``logeion generate kubernetes`` under a real kubelet, and the recipes of docs/operate/kubernetes.md."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import textwrap
import time
from collections.abc import Iterator
from functools import partial

import httpx
import pytest
from confluent_kafka.admin import AdminClient

from tests.console.dashboards import prometheus_in, without_data
from tests.deploy.containers import confinement
from tests.deploy.containers.control_plane import control_plane
from tests.deploy.containers.deployment import Deployment
from tests.deploy.containers.kubelet import OUTSIDE, Host, running_host
from tests.deploy.containers.load import Load
from tests.deploy.containers.pod_monitor import translate_pod_monitor
from tests.deploy.containers.podman import IMAGE
from tests.harness.polling import until
from tests.harness.soak import soak
from tests.harness.tools import ROOT

pytestmark = [pytest.mark.second_tier, pytest.mark.timeout(1800)]

MANUAL = (ROOT / "docs/operate/kubernetes.md").read_text()
THROTTLED = "follower.replication.throttled"


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    if obstacle := confinement.obstacle():
        pytest.skip(f"a kubelet cannot be confined: {obstacle}")
    with (
        control_plane(tmp_path_factory.mktemp("api")) as api,
        running_host(api, tmp_path_factory.mktemp("host")) as host,
    ):
        yield host


@pytest.fixture
def cluster(host: Host, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    host.set_zone(None)
    with contextlib.closing(Deployment(host, tmp_path_factory.mktemp("team"))) as cluster:
        yield cluster


def blocks(heading: str) -> list[str]:
    """The blocks of code in this section of the manual."""
    return re.findall(r"^```\w+\n(.*?)^```", MANUAL.partition(f"# {heading}\n")[2].partition("\n#")[0], re.S | re.M)


def status_of(url: str) -> int | None:
    with contextlib.suppress(httpx.TransportError):
        return httpx.get(url, trust_env=False).status_code
    return None


def racks(load: Load) -> list[str | None]:
    admin = AdminClient(load.settings)
    return [node.rack for node in admin.describe_cluster().result(60).nodes]


def test_one_small_pod_serves_and_keeps_its_records(cluster: Deployment) -> None:
    cluster.generate("--insecure", "--registry-port", "8081", replicas=1)
    cluster.apply()
    cluster.await_ready("the first start", 1)
    seen = cluster.shell("kubectl exec logeion-1 -- cat /proc/self/status /proc/mounts /proc/net/route")
    for applied in ("Uid:\t9092", f"CapBnd:\t{0:016}", "NoNewPrivs:\t1", " / overlay ro,"):
        assert applied in seen
    assert "eth0\t00000000" not in seen, "the pod has a default route"
    until(lambda: status_of(f"http://logeion.{cluster.namespace}.svc.cluster.local:8081/subjects") == 200, 90)
    forward = ["kubectl", "--kubeconfig", cluster.api.kubeconfig, "--cache-dir", cluster.api.folder / "cache"]
    with subprocess.Popen([*forward, "port-forward", "logeion-1", "9644"]) as process:
        try:
            until(lambda: status_of("http://localhost:9644/") == 200, 60)
        finally:
            process.kill()
    load = Load(cluster.client_settings(), replicas=1)
    cluster.edit("node.toml", "[topics]", "[topics]\npartitions = 2")
    soak(load, [lambda: cluster.update("a setting")])
    assert racks(load) == [None]
    cluster.command("cluster health --wait 60")


def test_the_recipes_for_outside_clients_prometheus_zones_and_larger_volumes(cluster: Deployment) -> None:
    cluster.host.set_zone("1")
    cluster.generate("--registry-port", "8081")
    variable, service = blocks("Clients outside Kubernetes")
    cluster.edit("logeion.yaml", "client.properties\n", "client.properties\n" + textwrap.indent(variable, " " * 12))
    with open(cluster.folder / "logeion.yaml", "a") as file:
        file.writelines(service.replace("-1", f"-{node}").replace("31001", f"3100{node}") for node in (1, 2, 3))
    cluster.edit("kustomization.yaml", "--node '", f"--node '{OUTSIDE},")
    cluster.shell("cd deploy; tail -n 1 kustomization.yaml | cut -c 3- | sh")
    cluster.apply()
    cluster.await_ready("the first start")
    load = Load(cluster.client_settings() | {"bootstrap.servers": f"{OUTSIDE}:31001,{OUTSIDE}:31002"})
    soak(load, [partial(step, cluster) for step in (scrape_metrics, enlarge_volumes)])
    brokers = AdminClient(load.settings).list_topics(timeout=60).brokers.values()
    assert {(broker.host, broker.port) for broker in brokers} == {(OUTSIDE, 31000 + node) for node in (1, 2, 3)}
    assert racks(load) == ["1"] * 3


def scrape_metrics(cluster: Deployment) -> None:
    (cluster.folder / "prometheus.yml").write_text(json.dumps(translate_pod_monitor(cluster)))
    wanted = ['sum(up{job=~"logeion.*"}) == 5', "min(kafka_brokers) == 3", 'logeion_memory_bytes{instance="logeion-3"}']
    with prometheus_in(cluster.folder) as evaluate:
        assert not without_data(evaluate, [*wanted, "count(up) == 5"], 120)


def enlarge_volumes(cluster: Deployment) -> None:
    before = cluster.containers()
    cluster.edit("logeion.yaml", "storage: 10Gi", "storage: 200Gi")
    cluster.shell(*blocks("Larger volumes"))
    cluster.api.kubectl("rollout", "status", "statefulset/logeion")
    claims = cluster.api.request("GET", f"{cluster.path}/persistentvolumeclaims")["items"]
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["200Gi"] * 3
    assert all(status["containerID"] == before[name]["containerID"] for name, status in cluster.containers().items())


def test_the_pods_lose_no_record_through_faults_and_a_change_of_their_number(cluster: Deployment) -> None:
    cluster.generate("--insecure")
    cluster.edit("node.toml", "[topics]", "[replica]\nfetch_max_bytes = 500\n[topics]")
    cluster.apply()
    cluster.await_ready("the first start")
    load = Load(cluster.client_settings())
    records = soak(load, [lambda: kill_and_throttle(cluster, load)])
    grow_and_shrink(cluster)
    swap_addresses(cluster)
    cluster.command("cluster health --wait 60")
    assert "restart" in cluster.command("actor restart partition/orders-0 --yes")
    assert load.judge() == records


def kill_and_throttle(cluster: Deployment, load: Load) -> None:
    """The killed container returns and serves. It is not ready while a throttle keeps it from catching up."""
    cluster.until(lambda: cluster.may_evict("logeion-1"), "a budget for one pod")
    cluster.command(f"topic config orders --set {THROTTLED}.replicas=*")
    cluster.command(f"cluster config --node 3 --set {THROTTLED}.rate=300")
    container = cluster.containers()["logeion-3"]["containerID"].removeprefix("containerd://")
    cluster.host.ctr("tasks", "kill", "--all", "--signal", "KILL", container)
    load.go_on()
    cluster.until(lambda: cluster.containers()["logeion-3"]["restartCount"], "the container's restart")
    cluster.until(lambda: status_of(f"http://{cluster.addresses()['logeion-3']}:9644/readyz") == 200, "it serves")
    time.sleep(8)  # nothing may happen
    assert not cluster.containers()["logeion-3"]["ready"] and not cluster.may_evict("logeion-1")
    cluster.command(f"cluster config --node 3 --unset {THROTTLED}.rate")
    cluster.await_ready("it has caught up")


def grow_and_shrink(cluster: Deployment) -> None:
    cluster.host.add_volume()
    cluster.scale(4)
    cluster.await_ready("a fourth pod", 4)
    cluster.command("cluster rebalance --yes")
    cluster.command("cluster drain 4 --yes")
    cluster.scale(3)
    cluster.await_ready("three pods again")
    cluster.command("cluster decommission 4 --yes")


def swap_addresses(cluster: Deployment) -> None:
    """All pods stop, and return with each other's addresses."""
    first, *others = cluster.addresses().values()
    cluster.scale(0)
    cluster.until(lambda: not cluster.pods(), "no pods")
    for node, address in enumerate([*others, first], 1):
        cluster.host.set_next_address(address)
        cluster.scale(node)
        cluster.until(lambda node=node: len(cluster.addresses()) == node, f"an address for pod {node}")
    assert list(cluster.addresses().values()) == [*others, first]
    cluster.await_ready("the restart of all pods")


def test_no_record_waits_for_dns_in_three_rolling_updates(cluster: Deployment) -> None:
    def update(name: str, old: str, new: str) -> None:
        cluster.edit(name, old, new)
        cluster.update(f"a change of {name}")
        print(f"the longest waits so far: {load.longest_waits()}")

    cluster.generate()
    cluster.apply()
    cluster.await_ready("the first start")
    cluster.host.ctr("images", "tag", IMAGE, f"{IMAGE}-2")
    load = Load(cluster.client_settings())
    steps = [
        load.forget_waits,
        lambda: update("node.toml", "[topics]", "[topics]\npartitions = 2"),
        lambda: update("logeion.yaml", IMAGE, f"{IMAGE}-2"),
        lambda: update("logeion.yaml", "memory: 2Gi", "memory: 3Gi"),
        lambda: cluster.until(load.has_preferred_leaders, "the return of the leaders"),
    ]
    # This is librdkafka's default, which the other loads shorten.
    soak(load, steps, **{"reconnect.backoff.max.ms": 10_000})
    print(f"the longest waits: {load.longest_waits()}")
    assert max(load.longest_waits().values()) <= 5
