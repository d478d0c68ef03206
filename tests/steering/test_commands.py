"""``tree``, ``actor``, ``trace`` and ``chaos`` against three real nodes."""

import json
import time
from pathlib import Path

import httpx
import pytest

import logeion
from logeion import host, testing
from tests.harness.raw_client import API_VERSIONS, RawClient
from tests.steering.conftest import Commands, eventually


@pytest.fixture
def send(cluster):
    with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
        yield producer.send


def http(cluster, *, token=True):
    node = cluster.details["nodes"][0]
    headers = {"authorization": "Bearer " + Path(node["token_file"]).read_text().strip()} if token else {}
    return httpx.Client(base_url=node["console"], headers=headers, timeout=20, trust_env=False)


def test_one_node_shows_the_actors_of_all_nodes_in_their_workers(cluster, run):
    topic = cluster.topic(2)
    cluster.wait_healthy()
    run.actor(f"partition/{topic}-0", lambda row: row["handler_s"] > 0)
    nodes = run.json(f"tree {topic}-0")["nodes"]
    assert [node["node"] for node in nodes] == [1, 2, 3]
    for node in nodes:
        worker, actor = node["actors"]
        assert actor["parent"] == worker["id"] and 1e6 < worker["memory"] < node["memory"]
    with http(cluster) as admin:
        assert admin.get(f"/api/tree?match={topic}&limit=1").json()["nodes"][0]["omitted"] == 1


def test_an_actor_comes_back_and_tells_why_it_ended(cluster, run, send):
    topic = cluster.topic(replication_factor=1, configs={"min.insync.replicas": "1"})
    acts = [
        ("actor restart", ""),
        ("actor kill", "killed on purpose"),
        ("chaos crash", "RuntimeError: crashed on purpose"),
    ]
    for name in (f"partition/{topic}-0", "gateway/3"):
        for act, error in acts:
            before = run.actor(name)["restarts"]
            run(f"{act} {name} --yes")
            found = run.actor(name, lambda row, before=before: row["restarts"] > before and row["state"] == "running")
            assert found["last_error"] == error
        assert "Traceback" in run(f"actor log {name}")
    run("chaos crash node/1 --yes")
    run.actor("node/1", lambda row: row["last_error"] == "crashed on purpose")
    send(topic, b"x").result(30)


@pytest.mark.second_tier
@pytest.mark.parametrize("of", ["", "worker-of:"])
def test_an_operators_pause_lasts_but_a_hang_is_mended(cluster, run, send, of):
    topic = cluster.topic(replication_factor=1, configs={"min.insync.replicas": "1"})
    name = f"partition/{topic}-0"
    send(topic, b"first").result(30)
    run(f"actor pause {of}{name} --yes")
    waiting = send(topic, b"second")
    run.actor(name, lambda row: row["state"] == "paused" and row["waiting"] > 0)
    time.sleep(2)  # nothing may happen
    assert not waiting.done()
    run(f"actor resume {of}{name}")
    assert waiting.result(30).offset == 1 and run.actor(name)["restarts"] == 0
    run(f"chaos pause {of}{name} --for 5m --yes")
    assert send(topic, b"third").result(40).offset == 2
    assert ("ended with worker/" if of else "no sign of life") in run.actor(name)["last_error"]


def test_a_pause_ends_with_the_node_actor_that_has_ordered_it(cluster, run):
    gateway, agent = cluster.actor("gateway/2"), cluster.actor("node/2")
    run("actor pause gateway/2 --for 10m --yes")
    eventually(lambda: host.is_process_suspended(gateway.pid), "the pause")
    cluster.kill(agent)
    assert run.actor("gateway/2")["pid"] == gateway.pid


@pytest.mark.second_tier
def test_a_trace_shows_requests_and_answers_but_no_record(cluster, run, send):
    topic = cluster.topic()
    for name, words in (
        (f"partition/{topic}-0", ["Append ", "Appended"]),
        (f"gateway/{cluster.leader(topic)}", ["Produce v"]),
    ):
        with http(cluster) as admin:

            def traced(name=name, words=words):
                send(topic, b"private value", key=b"private key").result(30)
                text = admin.get("/api/actor/trace", params={"target": name}).text
                return all(word in text for word in words) and text

            assert "private" not in eventually(traced, name)
    assert run("trace controller -n 2 -m HeartbeatAnswered").count("→") == 2


@pytest.mark.second_tier
def test_a_delay_slows_answers_and_ends_by_itself(cluster, run, send):
    topic = cluster.topic()
    send(topic, b"first").result(30)
    cluster.delay(cluster.actor(f"partition/{topic}-0"), 0.4)
    began = time.monotonic()
    send(topic, b"late").result(30)
    assert time.monotonic() - began >= 0.4
    run("chaos delay 2 --by 1ms --for 200ms --yes")
    eventually(lambda: [fault["delay_ms"] for fault in run.json("tree")["faults"]] == [400], "the short delay to end")


def test_a_disconnected_node_drops_its_clients(cluster, run):
    with RawClient(cluster.address(2), timeout_s=20) as client:
        # An answer shows that the gateway has accepted the connection.
        client.send(API_VERSIONS, 0)
        assert client.receive()
        run("chaos disconnect 2 --yes")
        assert client.socket.recv(1) == b""


@pytest.mark.second_tier
@pytest.mark.parametrize(("verb", "state"), [("partition", "fenced"), ("pause", "paused"), ("kill", "down")])
def test_a_node_with_a_fault_loses_its_leaders_until_heal(cluster, run, verb, state):
    topic = cluster.topic(3)
    cluster.wait_healthy()
    gateway = cluster.actor("gateway/1").pid
    run(f"chaos {verb} 1 --for 10m --yes")
    others = Commands(cluster.address(2))
    with logeion.connect(others.bootstrap, request_timeout_ms=2000) as client:
        eventually(
            lambda: all(1 not in partition.in_sync for partition in client.admin.topic(topic).partitions),
            "smaller ISRs",
        )
    eventually(lambda: others.json("tree")["nodes"][0]["state"] == state, state)
    run("chaos heal")
    cluster.wait_healthy()
    assert bool(host.running_pids([gateway])) == (verb != "kill")


@pytest.mark.second_tier
def test_a_scenario_reports_its_gaps_and_leaves_nothing_behind(cluster, run, tmp_path):
    file = tmp_path / "scenario.toml"
    file.write_text(
        "max_gap_ms = 200\nload = {partitions = 1, rate = 20}\n"
        'step = [{do = "delay", target = "partition/{topic}-0", delay_ms = 400, seconds = 600, wait = 1}]'
    )
    code, out, err = run.attempt(f"chaos run {file} --yes -o json")
    assert out, err
    report = json.loads(out)
    assert code == 1 and len(report["problems"]) == 1 and "max_gap_ms" in report["problems"][0]
    assert report["steps"][1]["write_gap_ms"] > 200 and report["acknowledged"] > 20
    assert "chaos-" not in run("topic ls") + run("group ls") and not run.json("tree")["faults"]


def test_wrong_orders_are_refused_and_nothing_is_done(cluster, run):
    topic = cluster.topic()
    cluster.wait_healthy()
    with http(cluster, token=False) as admin:
        before = admin.get("/api/chaos").json()
        assert admin.post("/api/chaos", json={"verb": "kill", "targets": ["2"]}).status_code == 401
        for line, code, words in [
            ("chaos kill 2", 2, "add --yes"),
            ("chaos kill 2 9 -y", 3, "the nodes are 1, 2, 3"),
            (f"actor kill {topic}-0 -y", 3, "did you mean"),
            (f"actor kill replica/{topic}-0 -y", 2, f"name one: replica/{topic}-0@"),
            ("actor kill 2 -y", 2, "whole node"),
            ("actor pause node/2 -y", 2, "cannot pause itself"),
            ("chaos partition 1 2 3 -y", 2, "no other node"),
            ("chaos pause 2 --for nan -y", 2, "no time"),
            ("tree nothing-like-it", 3, "no actor has"),
        ]:
            found, _, said = run.attempt(line)
            assert found == code and words in said, (line, said)
        assert admin.get("/api/chaos").json() == before


@pytest.mark.second_tier
def test_a_node_that_allows_no_faults_still_obeys_its_operator():
    with testing.cluster(1, {"chaos.enabled": "false"}) as alone:
        run = Commands(alone.bootstrap)
        code, _, said = run.attempt("chaos kill gateway/1 --yes")
        assert code == 6 and "chaos.enabled" in said
        with http(alone) as admin:
            assert admin.post("/api/actor", json={"verb": "crash", "targets": ["gateway/1"]}).status_code == 400
        run("actor restart gateway/1 --yes")
        run.actor("gateway/1", lambda row: row["restarts"] == 1)
