"""Consumers read from the replica in their rack (KIP-392), on three real nodes. Node 1 leads all topics."""

from __future__ import annotations

import re
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import confluent_kafka
import pytest

import logeion
from logeion.compat.kafka import KafkaConsumer
from logeion.wire import apis, errors
from logeion.wire.records import read_records
from tests.harness.peers import KAFKA_LIBS, java
from tests.harness.polling import until
from tests.harness.served import Served, served
from tests.harness.tools import require_file
from tests.harness.wire_client import CREATE_TOPICS, FETCH, WITHIN_S, WireClient

pytestmark = pytest.mark.second_tier

SETTINGS = """
[replica]
selector = "rack"
lag_time_max_ms = 600000
[controller]
session_ms = 4000
[chaos]
enabled = true
"""
RACKS = {1: "a", 2: "b", 3: "c"}
SENT_BACK = errors.NotLeaderOrFollowerError.code
FOR_EVER_MS = 300_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    store = f'[tiering]\nurl = "{tmp_path_factory.mktemp("store").as_uri()}"\n'
    with served(tmp_path_factory.mktemp("racks"), list(RACKS.values()), SETTINGS + store) as nodes:
        yield nodes


def request(topic: str, offset: int, rack: str, wait_ms: int = FOR_EVER_MS, **fields: int) -> apis.FetchRequest:
    asked = apis.FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
    topics = [apis.FetchTopic(topic=topic, partitions=[asked])]
    return apis.FetchRequest(max_wait_ms=wait_ms, min_bytes=1, rack_id=rack, topics=topics, **fields)


def fetch(cluster: Served, node: int, *asked: Any, **fields: int) -> Any:
    """The partition's result, on a new connection."""
    return only(cluster.request(FETCH, 12, request(*asked, **fields), node))


def only(response: apis.FetchResponse) -> Any:
    return response.responses[0].partitions[0]


def offsets(result: Any) -> list[int]:
    return [record.offset for record in read_records(result.records or b"", max_bytes=1 << 20)]


def produce(cluster: Served, topic: str, count: int) -> None:
    with WireClient(cluster.listener(1)) as leader:
        leader.produce(topic, 0, count=count)


def create(cluster: Served, topic: str) -> None:
    """A topic with three records, which both followers serve."""
    placed = [apis.CreatableReplicaAssignment(0, list(RACKS))]
    created = cluster.request(CREATE_TOPICS, 7, apis.CreateTopicsRequest([apis.CreatableTopic(topic, -1, -1, placed)]))
    assert not created.topics[0].error_code
    produce(cluster, topic, 3)
    until(lambda: all(fetch(cluster, node, topic, 0, RACKS[node]).records for node in RACKS), WITHIN_S)


def test_the_leader_names_the_follower_at_once_and_serves_a_consumer_that_comes_back(cluster: Served) -> None:
    create(cluster, "named")
    for rack in ("", "a", "elsewhere"):
        assert offsets(fetch(cluster, 1, "named", 0, rack)) == [0, 1, 2]
    assert fetch(cluster, 1, "named", 3, "c").preferred_read_replica == 3
    assert fetch(cluster, 1, "named", 4, "c").error_code == errors.OffsetOutOfRangeError.code
    with WireClient(cluster.listener(1)) as leader:
        first, second = (only(leader.ask(FETCH, 12, request("named", 0, "b"))) for _ in range(2))
    assert (first.preferred_read_replica, offsets(first)) == (2, [])
    assert (second.preferred_read_replica, offsets(second)) == (-1, [0, 1, 2])


def test_a_session_tells_the_redirect_of_a_partition_that_joins_it(cluster: Served) -> None:
    create(cluster, "joins")
    with WireClient(cluster.listener(1)) as leader:
        session = leader.ask(FETCH, 12, request("unknown", 0, "b", session_epoch=0)).session_id
        answer = leader.ask(FETCH, 12, request("joins", 3, "b", session_id=session, session_epoch=1))
    assert {topic.topic: topic.partitions[0].preferred_read_replica for topic in answer.responses}["joins"] == 2


def test_a_follower_wakes_a_waiting_fetch_and_never_says_out_of_range(cluster: Served) -> None:
    create(cluster, "range")
    with WireClient(cluster.listener(2)) as follower:
        session = follower.ask(FETCH, 12, request("range", 0, "b", session_epoch=0)).session_id
        follower.send(FETCH, 12, request("range", 3, "b", session_id=session, session_epoch=1))
        produce(cluster, "range", 2)
        assert offsets(only(follower.receive(FETCH, 12))) == [3, 4]
    for offset, rack in ((0, ""), (0, "c"), (6, "b"), (-1, "b")):
        assert fetch(cluster, 2, "range", offset, rack).error_code == SENT_BACK
    with logeion.connect(cluster.bootstrap) as client, ThreadPoolExecutor() as threads:
        client.admin.delete_records("range", 0, 3)
        until(lambda: fetch(cluster, 2, "range", 0, "b").error_code == SENT_BACK, WITHIN_S)
        waiting = threads.submit(fetch, cluster, 2, "range", 5, "b")
        client.admin.delete_topic("range")
        assert waiting.result().error_code in (SENT_BACK, errors.UnknownTopicOrPartitionError.code)


def test_a_follower_holds_back_an_open_transaction_and_names_an_aborted_one(cluster: Served) -> None:
    create(cluster, "stable")
    with logeion.connect(cluster.bootstrap) as client, client.producer(transactional_id="stable") as producer:
        with pytest.raises(InterruptedError), producer.transaction():
            producer.send("stable", b"aborted")
            producer.flush()
            until(lambda: fetch(cluster, 2, "stable", 0, "b").high_watermark == 4, WITHIN_S)
            held = fetch(cluster, 2, "stable", 0, "b", isolation_level=1)
            raise InterruptedError
        assert (offsets(held), held.last_stable_offset) == ([0, 1, 2], 3)
        ended = fetch(cluster, 2, "stable", 3, "b", isolation_level=1)
    assert [transaction.first_offset for transaction in ended.aborted_transactions] == [3]


def test_only_the_leader_serves_the_remote_tier(cluster: Served) -> None:
    create(cluster, "tiered")
    with logeion.connect(cluster.bootstrap) as client:
        client.admin.alter_topic("tiered", set_values={"remote.storage.enable": "true", "local.retention.ms": "1"})
    until(lambda: offsets(fetch(cluster, 2, "tiered", 0, "b")) != [0, 1, 2], WITHIN_S, pause_s=0.05)
    assert fetch(cluster, 2, "tiered", 0, "b").error_code == SENT_BACK
    until(lambda: offsets(fetch(cluster, 1, "tiered", 0, "b")) == [0, 1, 2], WITHIN_S, pause_s=0.05)
    assert fetch(cluster, 1, "tiered", 3, "b").preferred_read_replica == 2


def test_a_follower_that_crashes_sends_its_reader_back_and_then_serves_again(cluster: Served) -> None:
    create(cluster, "crash")
    with WireClient(cluster.listener(2)) as follower:
        follower.send(FETCH, 12, request("crash", 3, "b"))
        cluster.ask("chaos", "kill", "replica/crash-0@2", "--yes")
        assert only(follower.receive(FETCH, 12)).error_code == SENT_BACK
    until(lambda: offsets(fetch(cluster, 2, "crash", 0, "b")) == [0, 1, 2], WITHIN_S)


# Each of these is a consumer in rack c. It yields a function that returns the offsets which have arrived meanwhile.
Polling = Iterator[Callable[[], list[int]]]


def ours(bootstrap: str, topic: str, folder: Path) -> Polling:
    with closing(
        KafkaConsumer(topic, bootstrap_servers=bootstrap, client_rack="c", auto_offset_reset="earliest")
    ) as consumer:
        yield lambda: [record.offset for records in consumer.poll(50).values() for record in records]


def confluent(bootstrap: str, topic: str, folder: Path) -> Polling:
    settings = {"bootstrap.servers": bootstrap, "client.rack": "c", "group.id": topic, "enable.auto.commit": False}
    with closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        yield lambda: [message.offset() for message in consumer.consume(100, 0.05)]


def javas(bootstrap: str, topic: str, folder: Path) -> Polling:
    require_file(KAFKA_LIBS, "make tools")
    options = f"--bootstrap-server {bootstrap} --topic {topic} --partition 0 --offset 0"
    options += " --command-property client.rack=c --formatter-property print.offset=true"
    command, path = java("org.apache.kafka.tools.consumer.ConsoleConsumer", *options.split()), folder / "printed"
    with path.open("w") as output, path.open() as printed, subprocess.Popen(command, stdout=output) as process:
        try:
            yield lambda: [int(offset) for offset in re.findall(r"\d+", printed.read())]
        finally:
            process.kill()


def bytes_out(cluster: Served, node: int, topic: str) -> float:
    (details,) = cluster.commands[node].read_node_details()["nodes"]
    with urllib.request.urlopen(f"http://{details['admin'][0]}/metrics", timeout=WITHIN_S) as answer:
        return sum(map(float, re.findall(rf'bytesout_total{{.*topic="{topic}".*}} (\S+)', answer.read().decode())))


def test_clients_read_in_their_rack_and_go_back_when_the_follower_is_cut_off(cluster: Served, tmp_path: Path) -> None:
    clients = {client.__name__: client for client in (ours, confluent, javas)}
    read: dict[str, list[int]] = {topic: [] for topic in clients}
    for topic in clients:
        create(cluster, topic)
    # ``create`` has read the batch once at node 3.
    size = len(fetch(cluster, 2, "ours", 0, "b").records)

    def all_have(count: int) -> bool:
        for topic, poll in polls.items():
            read[topic] += poll()
        return all(len(found) >= count for found in read.values())

    with ExitStack() as stack:
        polls = {
            topic: stack.enter_context(contextmanager(client)(cluster.bootstrap, topic, tmp_path))
            for topic, client in clients.items()
        }
        until(lambda: all_have(3), 2 * WITHIN_S, read)
        assert cluster.ask("consume", "ours", "--rack", "c").count("a value") == 3
        expected = {"ours": 3 * size, "confluent": 2 * size, "javas": 2 * size}
        until(lambda: {topic: bytes_out(cluster, 3, topic) for topic in clients} == expected, WITHIN_S)
        cluster.ask("chaos", "partition", "node/3", "--for", "120", "--yes")
        stack.callback(cluster.wait_healthy)
        stack.callback(cluster.ask, "chaos", "heal")
        for topic in clients:
            produce(cluster, topic, 3)
        until(lambda: all_have(6), WITHIN_S, read)
    assert read == {topic: [*range(6)] for topic in clients}
