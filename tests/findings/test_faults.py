"""Real faults: what ``cluster health`` fails or warns of is in the list, in ``top``, the metric and the commands."""

import re
import socket
import time

import httpx
import pytest

import logeion
from logeion.findings.kinds import KINDS
from tests.harness.browser import address
from tests.steering.conftest import cluster, eventually, run, shared

__all__ = ["cluster", "run", "shared"]

pytestmark = pytest.mark.second_tier


def get(cluster, path):
    return httpx.get(address(cluster) + path, timeout=30)


def list_kinds(cluster, query=""):
    return {row["kind"] for row in get(cluster, f"/api/attention?{query}").json()["rows"]}


def assert_shown_everywhere(cluster, run, kind, said):
    eventually(lambda: said in "".join(run.attempt("cluster health --timeout 3")[1:]), f"health says {said!r}")

    def is_shown():
        titles = [row["title"] for row in get(cluster, "/api/attention").json()["rows"] if row["kind"] == kind]
        counts = re.findall(rf'^logeion_findings{{kind="{kind}".* (\d+)$', get(cluster, "/metrics/cluster").text, re.M)
        return titles and sum(map(int, counts)) == len(titles) and f"! {titles[0]}" in run("top --once -i 0.5s")

    eventually(is_shown, kind)
    assert get(cluster, "/api/overview").json()["state"] or not KINDS[kind].state


def test_a_dead_node_is_shown_until_it_is_muted_and_health_still_fails(cluster, run):
    topic = cluster.topic(replication_factor=3)
    cluster.kill(3)
    assert_shown_everywhere(cluster, run, "node_fenced", "node 3 is fenced")
    assert_shown_everywhere(cluster, run, "under_replicated", f"{topic}-0 is under-replicated")
    code, out, _ = run.attempt("doctor")
    assert code == 10 and "! Node 3 is fenced" in out and "! Node 3 is fenced" in run("cluster describe")
    run("mute add node 3 --for 1h")
    overview = get(cluster, "/api/overview").json()
    assert (overview["state"], overview["healthy"], run.attempt("cluster health")[0]) == ("", False, 10)
    assert list_kinds(cluster, "muted=true") == {"node_fenced", "under_replicated"}
    assert "! Node 3 is fenced" in run("mute ls") and "Node 3" not in run("top --once -i 0.5s")
    page = get(cluster, "/metrics").text
    assert 'logeion_muted_alerts{alert="LogeionNodeFenced"} 1' in page and "\nlogeion_node_muted 0" in page
    run("mute rm node 3")
    assert "node_fenced" in list_kinds(cluster) and "logeion_muted" not in get(cluster, "/metrics").text


def test_a_full_disk_is_shown(cluster, run):
    topic = cluster.topic(replication_factor=1)
    cluster.produce(topic, b"the log is open")
    cluster.inject("disk-full", cluster.leader(topic))
    assert_shown_everywhere(cluster, run, "disk_full", "its disk is full")
    eventually(lambda: "Its largest topic, " in get(cluster, "/api/attention").text, "the largest topic")
    assert_shown_everywhere(cluster, run, "stalled", f"{topic}-0 takes no records")


def test_a_warning_of_another_node_is_shown_and_changes_no_exit_code(cluster, run):
    topic = cluster.topic(3, replication_factor=1)
    partition = next(number for number in range(3) if cluster.leader(topic, number) != 1)
    run(f"topic config {topic} --set message.timestamp.after.max.ms={2**62} --set retention.ms=7d")
    with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
        producer.send(topic, b"early", partition=partition, timestamp_ms=int(time.time() + 10**9) * 1000).result(30)
    assert_shown_everywhere(cluster, run, "retention_stalled", "a future timestamp stalls")
    assert f"! Retention of {topic} has stalled" in run(f"topic describe {topic}")
    assert [row["kind"] for row in run.json(f"topic describe {topic}")["attention"]] == ["retention_stalled"]
    assert ("retention_stalled", "warning") in {(row["check"], row["verdict"]) for row in run.json("doctor")}
    run(f"topic delete {topic} --yes")


@pytest.mark.parametrize("noun", ["topic", "cluster"])
def test_a_description_hardly_waits_for_an_admin_port_behind_a_firewall(cluster, run, monkeypatch, noun):
    line, waits = f"topic describe {cluster.topic()}" if noun == "topic" else "cluster describe", []
    fields = run.json(line).keys()

    def drop(where, timeout_s, *more):
        waits.append(timeout_s)
        raise TimeoutError

    with monkeypatch.context() as firewall:
        firewall.setattr(socket, "create_connection", drop)
        assert run.json(line).keys() == fields
    assert 0 < sum(waits) < 1
