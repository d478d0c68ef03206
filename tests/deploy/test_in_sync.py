"""``/readyz/in-sync``, the readiness probe of the Kubernetes pods, on three real nodes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import logeion
from logeion.console import http_client
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.served import Served, served

pytestmark = pytest.mark.second_tier

SETTINGS = """
[topics]
configs = { "min.insync.replicas" = "2" }
[controller]
session_ms = 4000
[replica]
lag_time_max_ms = 600000
fetch_max_bytes = 1000
"""
RATE = "follower.replication.throttled.rate"


def reasons(cluster: Served, node: int, path: str = "/readyz/in-sync") -> list[str]:
    answer = http_client.send_http_request(cluster.commands[node].read_node_details()["nodes"][0]["admin"][0], path, 60)
    found = json.loads(answer.body).get("reasons", [])
    assert answer.status == (503 if found else 200)
    return found


def await_in_sync(cluster: Served, *nodes: int) -> None:
    until(lambda: not any(reasons(cluster, node) for node in nodes), 90, lambda: [reasons(cluster, n) for n in nodes])


@pytest.mark.release
def test_a_node_is_ready_once_it_has_caught_up_and_needs_only_a_majority_for_that(tmp_path: Path) -> None:
    with served(tmp_path, "abc", SETTINGS, voters=3) as cluster:
        await_in_sync(cluster, 1, 2, 3)
        with logeion.Admin(bootstrap_servers=cluster.bootstrap) as admin:
            admin.create_topic("orders", replication_factor=3, configs={"follower.replication.throttled.replicas": "*"})
        run("cluster", "config", "--set", f"{RATE}=1000", "-b", cluster.bootstrap)

        cluster.kill(3, lose=True)
        with logeion.Producer(bootstrap_servers=cluster.bootstrap) as producer:
            for _ in range(50):
                producer.send("orders", bytes(10_000))
                producer.flush()
        assert not reasons(cluster, 1) and not reasons(cluster, 2)

        cluster.start(3)
        assert not reasons(cluster, 3, "/readyz")
        assert reasons(cluster, 3) == ["replica/orders-0 is not in sync"]
        run("cluster", "config", "--unset", RATE, "-b", cluster.bootstrap)
        await_in_sync(cluster, 3)

        # Node 3 has had an empty disk. Now both its vote and its replica are needed.
        cluster.kill(2)
        with logeion.Producer(bootstrap_servers=cluster.bootstrap) as producer:
            producer.send("orders", b"last")
        assert not reasons(cluster, 1) and not reasons(cluster, 3)

        cluster.kill(1)
        until(lambda: reasons(cluster, 3) == ["no leader of the metadata quorum answers"], 60)
        assert not reasons(cluster, 3, "/livez")

        cluster.kill(3)
        cluster.start(1, 3)
        await_in_sync(cluster, 1, 3)
        until(lambda: sorted(cluster.partition("orders").isr) == [1, 3], 60)
