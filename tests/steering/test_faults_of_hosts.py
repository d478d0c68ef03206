"""Each fault of a disk, a clock, a processor or a network begins, and ends. Times are only ever lower bounds."""

import asyncio
import json
import math
import re
import time
from types import SimpleNamespace

import pytest

import logeion
from logeion.actors.lanes.network_faults import flapping_and_loss_delay_s, injected_delay_s
from logeion.actors.messages import Hello
from logeion.actors.runtime.faults.host_faults import HostFaults
from logeion.admin_api.steering import Fault, Target
from tests.harness.raw_client import serves
from tests.steering.conftest import eventually
from tests.steering.test_health import get

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def topic(shared):
    return shared.topic(
        configs={"message.timestamp.type": "LogAppendTime", "min.insync.replicas": "2", "logeion.flush": "ack"}
    )


@pytest.fixture
def send(cluster, topic):
    with logeion.connect(cluster.bootstrap) as client, client.producer() as producer:
        producer.send(topic, b"first").result(40)
        yield lambda: producer.send(topic, b"more").result(40)


def follower(cluster, topic):
    return cluster.leader(topic) % 3 + 1


def logged(cluster, *words):
    eventually(lambda: any(all(word in line for word in words) for line in cluster.log.read_text().splitlines()), words)


@pytest.mark.parametrize(
    ("verb", "words"),
    [
        ("disk-full", ["No space left"]),
        ("disk-read-only", ["Read-only file system"]),
        ("write-error", ["cannot append", "Input/output error"]),
        ("sync-error", ["cannot sync", "Input/output error"]),
    ],
)
def test_a_replica_on_a_failing_disk_leaves_the_isr_until_heal(cluster, run, topic, send, verb, words):
    node = follower(cluster, topic)
    run(f"chaos {verb} {node} --for 5m --yes")
    send()
    eventually(lambda: node not in cluster.isr(topic), cluster.log_text)
    logged(cluster, f"node-{node}/{topic}-0", "(on purpose)", *words)


def test_a_leader_with_a_full_disk_hands_over_and_its_node_learns_the_new_leader(cluster, topic, send):
    node = cluster.leader(topic)
    cluster.inject("disk-full", node)
    send()
    eventually(lambda: (f"partition/{topic}-0", node) not in [(a["id"], a["node"]) for a in cluster.actors()], "leads")
    assert cluster.leader(topic) != node


def test_a_slow_disk_delays_acknowledgements_and_the_operator_sees_it(cluster, run, topic, send):
    cluster.inject("disk-slow", 1, 2, 3, delay_ms=250)
    began = time.monotonic()
    send()
    assert time.monotonic() - began >= 0.25
    node = cluster.leader(topic)
    warning = f"warning: node {node} has a slow disk: an fsync takes"
    eventually(lambda: send() and warning in run("cluster health --wait 40"), warning)

    def verdicts():
        return {(row["where"], row["check"]): row["verdict"] for row in json.loads(run.attempt("doctor -o json")[1])}

    def slow_syncs():
        text, bucket = (
            get(cluster, "/metrics", node).text,
            r'logeion_disk_sync_seconds_bucket{worker="[\d.]+",le="%s"} (\d+)',
        )
        return sum(map(int, re.findall(bucket % ".Inf", text))) - sum(map(int, re.findall(bucket % "0.25", text)))

    eventually(lambda: verdicts().get((f"node {node}", "disk syncs")) == "warning", verdicts)
    eventually(slow_syncs, "the histogram")


def test_a_flipped_bit_is_found_and_mended(cluster, topic, send):
    before, leader = cluster.records(topic), cluster.actor(f"partition/{topic}-0")
    cluster.flip(leader)
    logged(cluster, f"{topic}-0 on node {leader.node} is restored")
    assert [record.value for record in cluster.records(topic)] == [record.value for record in before]


def test_records_get_the_time_of_a_clock_that_has_jumped_or_stands(cluster, run, topic, send):
    def stamp():
        send()
        return cluster.records(topic)[-1].timestamp_ms / 1000

    run("chaos clock-jump 1 2 3 --by 2h --back --for 5m --yes")
    assert time.time() - 7201 < stamp() < time.time() - 7199
    run("chaos heal")
    began = time.time()
    run("chaos clock-drift 1 2 3 --percent -100 --for 5m --yes")
    stopped = time.time()
    eventually(lambda: time.time() > stopped + 0.5, "time passes")
    assert began - 0.2 < stamp() < stopped + 0.2


def test_a_node_without_open_files_answers_no_new_client_until_heal(cluster):
    def answers():
        return serves(cluster.address(2), 1.0)

    cluster.inject("no-files", 2)
    assert not answers()
    cluster.heal()
    eventually(answers, "the node stays deaf")


@pytest.mark.parametrize("fault", ["one-way {0}", "flap {0} --every 30s", "loss {0} --percent 100", "ring {0} {2} {1}"])
def test_a_bad_network_between_leader_and_follower_shrinks_the_isr(cluster, run, topic, send, fault):
    node, leader = follower(cluster, topic), cluster.leader(topic)
    run(f"chaos {fault.format(node, leader, 6 - node - leader)} --for 5m --yes")
    before = cluster.log.read_text().count("has left the ISR")
    send()
    eventually(lambda: len(cluster.isr(topic)) < 3 or cluster.log.read_text().count("has left the ISR") > before, fault)


def test_faults_that_destroy_data_ask_and_spare_the_last_copy(cluster, run, topic):
    def refusal(line):
        code, _, err = run.attempt(f"chaos {line}")
        assert code
        return err

    assert "--yes" in refusal("sync-error 1")
    assert "whole nodes" in refusal("disk-full gateway/1 --yes")
    assert "last copy" in refusal("write-error 1 2 3 --yes")
    run("chaos sync-error 1 2 --for 5m --yes")
    assert "last copy" in refusal("disk-read-only 3 --yes")
    alone = cluster.topic(3, replication_factor=1, configs={"min.insync.replicas": "1"})
    logged(cluster, "sync-error ends early")
    assert f"last copy of {alone}-0" in refusal(f"flip partition/{alone}-0 --yes")
    run(f"topic delete {alone} --yes")


def fault(verb, *nodes, **amounts):
    return Fault(id="", verb=verb, targets=[Target(node) for node in nodes], text="", at_ms=0, **amounts)


def at(node):
    return Hello(actor="controller", kind="controller", node=node, pid=node)


def test_the_shapes_of_bad_networks():
    def heard(peer, me):
        return [
            node for node in range(1, 6) if node != me and not math.isinf(injected_delay_s([peer], at(me), at(node)))
        ]

    assert [heard(fault("ring", 1, 2, 3, 4, 5), me) for me in (1, 3)] == [[2, 5], [2, 4]]
    assert [heard(fault("one-way", 1), me) for me in (1, 2)] == [[], [1, 3, 4, 5]]
    flap = [fault("flap", 1, delay_ms=1000)]
    assert [flapping_and_loss_delay_s(flap, at(1), at(2), now) for now in (250, 1500, 2500)] == [0.75, 0, 0.5]
    assert (
        700
        < sum(bool(flapping_and_loss_delay_s([fault("loss", 1, percent=20)], at(2), at(1), 0)) for _ in range(5000))
        < 1300
    )


def test_a_slow_processor_rests_four_times_as_long_as_it_works(monkeypatch):
    rests = []
    # Only for this module: other threads of the tests sleep too.
    clock = SimpleNamespace(sleep=rests.append, thread_time=time.thread_time)
    monkeypatch.setattr("logeion.actors.runtime.faults.host_faults.time", clock)
    loop = asyncio.new_event_loop()
    host_faults = HostFaults(loop, "worker")
    host_faults.set_faults([fault("slow-cpu", 1, factor=5)])
    end = time.thread_time() + 0.1
    while time.thread_time() < end:
        loop.run_until_complete(asyncio.sleep(0))
    host_faults.set_faults([])
    loop.close()
    assert 0.3 < sum(rests) < 0.5
