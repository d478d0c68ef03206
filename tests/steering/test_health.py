"""Health says whether leaders could take records, not only whether the metadata names leaders."""

import json
import re

import httpx
import pytest

import logeion
from tests.steering.conftest import eventually


def get(cluster, path, node=1):
    return httpx.get(cluster._node_details(node)["console"].rstrip("/") + path, timeout=30)


def shown(cluster):
    """The stalled partitions on the console's first page."""
    overview = get(cluster, "/api/overview").json()
    return [f"{row['topic']}-{row['partition']}" for row in overview["stalled"]["rows"] if not overview["healthy"]]


def stalled(run):
    """The errors by partition, from ``cluster health``."""
    code, out, _ = run.attempt("cluster health --timeout 2 -o json")
    found = json.loads(out)["stalled"] if code == 10 else ()
    return {f"{row['topic']}-{row['partition']}": row["error"] for row in found}


@pytest.mark.second_tier
def test_a_leader_that_does_not_answer_is_named_and_the_check_writes_nothing(cluster, run):
    run("topic create silent --partitions 6 --replication-factor 1")
    run("cluster health --wait 40")
    run("group reset waiting -t silent --to-offset 0 --yes")
    run("actor pause partition/silent-4 --for 10m --yes")
    eventually(lambda: stalled(run) == {"silent-4": "REQUEST_TIMED_OUT"}, lambda: stalled(run))
    eventually(lambda: shown(cluster) == ["silent-4"], lambda: shown(cluster))
    leader = cluster.leader("silent", 4)
    eventually(lambda: "\nlogeion_partitions_stalled 1\n" in get(cluster, "/metrics", leader).text, "the metric")
    eventually(lambda: "(1 stalled)" in run("top --once"), "the headline of top")
    [line] = run.json("group lag waiting --timeout 2")
    assert (line["topic"], line["partitions"], line["lag"], line["progress"]) == ("silent", 6, None, "unknown")
    assert run.json("group describe waiting --timeout 2")["lag"] is None
    run("actor resume partition/silent-4")
    run("cluster health --wait 40")
    assert [line["lag"] for line in run.json("group lag waiting")] == [0]
    run("group delete waiting --yes")
    assert {partition["end"] for partition in run.json("topic describe silent")["partitions"]} == {0}


@pytest.mark.second_tier
def test_a_full_disk_is_unhealthy_before_any_producer_has_tried(cluster, run):
    run("topic create full --partitions 1 --replication-factor 1")
    run("cluster health --wait 40")
    cluster.inject("disk-full", cluster.leader("full"))
    eventually(lambda: stalled(run).get("full-0") == "KAFKA_STORAGE_ERROR", lambda: stalled(run))
    eventually(lambda: "full-0" in shown(cluster), lambda: shown(cluster))
    eventually(lambda: f"! The disk of node {cluster.leader('full')} is full" in run("top --once"), "the finding")
    assert run.json("topic describe full")["partitions"][0]["state"] == "stalled" in run("topic describe full")
    run("chaos heal")
    run("cluster health --wait 40")


def lags(cluster):
    """The lag of the one group: for console and top, and for Prometheus."""
    samples = re.findall(r"^kafka_consumergroup_lag\{.* (\d+)$", get(cluster, "/metrics/cluster").text, re.MULTILINE)
    return [*(row["lag"] for row in get(cluster, "/api/groups").json()["rows"]), *map(int, samples)]


@pytest.mark.second_tier
def test_markers_and_aborted_records_at_the_end_are_no_lag(cluster, run):
    topic = cluster.topic()
    with logeion.connect(cluster.bootstrap) as client, client.producer(transactional_id="lag") as producer:
        with producer.transaction():
            producer.send(topic, b"kept")
        producer.begin_transaction()
        for _ in range(5):
            producer.send(topic, b"dropped").result(30)
        producer.abort_transaction()

    def check(position, expected):
        run(f"group reset reader -t {topic} --to-offset {position} --yes")
        eventually(lambda: lags(cluster) == [expected] * 2, lambda: lags(cluster))
        assert run.json("group lag reader")[0]["lag"] == expected

    check(0, 1)
    check(1, 0)
