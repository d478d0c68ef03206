"""Produce and fetch through real processes: ``logeion up``, kafka-python, and ``kill -9``."""

from __future__ import annotations

import socket
import struct
import threading
from collections.abc import Iterator

import kafka
import pytest

from tests.harness.broker import Broker, running_broker
from tests.harness.error_codes import Code


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with running_broker(tmp_path_factory.mktemp("node")) as broker:
        yield broker


def consume(address: str, topic: str, count: int, *, start: int = 0) -> list[bytes]:
    """``count`` values of partition 0 from ``start`` on."""
    consumer = kafka.KafkaConsumer(bootstrap_servers=address, consumer_timeout_ms=15_000)
    partition = kafka.TopicPartition(topic, 0)
    consumer.assign([partition])
    consumer.seek(partition, start)
    values = []
    for record in consumer:
        values.append(record.value)
        if len(values) == count:
            break
    consumer.close()
    return values


def test_what_was_produced_is_read_back_in_order_from_any_offset(node: Broker) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all")
    futures = [producer.send("plain", b"%d" % number) for number in range(500)]
    assert [future.get(timeout=20).offset for future in futures] == list(range(500))
    producer.close()
    assert consume(node.bootstrap, "plain", 500) == [b"%d" % number for number in range(500)]
    assert consume(node.bootstrap, "plain", 3, start=497) == [b"497", b"498", b"499"]


def test_a_fetch_at_the_end_is_answered_as_soon_as_a_record_comes(node: Broker) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all")
    producer.send("tail", b"first").get(timeout=20)
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=node.bootstrap, fetch_max_wait_ms=120_000, request_timeout_ms=130_000
    )
    consumer.assign([kafka.TopicPartition("tail", 0)])
    consumer.seek_to_end()
    assert consumer.position(kafka.TopicPartition("tail", 0)) == 1
    for number in range(5):
        sent = threading.Timer(0.2, producer.send, ("tail", b"%d" % number))
        sent.start()
        (records,) = consumer.poll(timeout_ms=30_000).values()
        assert [record.value for record in records] == [b"%d" % number]
    consumer.close()
    producer.close()


def test_killing_the_partition_costs_an_idempotent_producer_a_pause_but_no_error_and_no_record(node: Broker) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all", enable_idempotence=True)
    producer.send("killed", b"0").get(timeout=20)
    errors: list[BaseException] = []
    count = 1
    for _ in range(3):
        for _ in range(300):
            producer.send("killed", b"%d" % count).add_errback(errors.append)
            count += 1
        node.kill("partition/killed-0")
        for _ in range(300):
            producer.send("killed", b"%d" % count).add_errback(errors.append)
            count += 1
        producer.flush(timeout=20)
    producer.close()
    assert errors == []
    assert consume(node.bootstrap, "killed", count) == [b"%d" % number for number in range(count)]


def test_a_parked_fetch_survives_the_kill_of_its_partition_and_of_nobody_else(node: Broker) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all", enable_idempotence=True)
    producer.send("parked", b"0").get(timeout=20)
    consumer = kafka.KafkaConsumer(bootstrap_servers=node.bootstrap, fetch_max_wait_ms=15_000)
    consumer.assign([kafka.TopicPartition("parked", 0)])
    consumer.seek_to_end()
    consumer.position(kafka.TopicPartition("parked", 0))
    gateways = node.pids("gateway")
    consumer.poll(timeout_ms=300)  # leaves a fetch parked at the gateway
    node.kill("partition/parked-0")
    producer.send("parked", b"1").get(timeout=20)
    (records,) = consumer.poll(timeout_ms=30_000).values()
    assert [record.value for record in records] == [b"1"]
    assert node.pids("gateway") == gateways
    consumer.close()
    producer.close()


def test_a_restarted_gateway_comes_back_on_its_port_with_everything_there(node: Broker) -> None:
    producer = kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all")
    producer.send("gateway", b"0").get(timeout=20)
    node.kill("gateway/1")
    producer.send("gateway", b"1").get(timeout=20)
    producer.close()
    assert consume(node.bootstrap, "gateway", 2) == [b"0", b"1"]


@pytest.mark.parametrize(
    ("name", "frame"),
    [
        ("an oversized frame", struct.pack(">i", 2**31 - 1) + b"x" * 100),
        ("a negative length", struct.pack(">i", -5) + b"x" * 100),
        ("an unknown key", struct.pack(">ihhih", 10, 999, 0, 1, -1)),
        ("an unknown version", struct.pack(">ihhih", 10, 3, 99, 1, -1)),
        ("a request cut short", struct.pack(">ihhih", 10, 0, 9, 1, -1)),
    ],
)
def test_bad_frames_close_the_connection_and_disturb_nobody(node: Broker, name: str, frame: bytes) -> None:
    gateways = node.pids("gateway")
    host, _, port = node.bootstrap.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=30) as sock:
        sock.sendall(frame)
        assert sock.recv(100) == b"", name
    assert node.pids("gateway") == gateways


def test_an_unknown_version_of_api_versions_is_answered_in_the_form_of_version_0(node: Broker) -> None:
    host, _, port = node.bootstrap.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=30) as sock:
        sock.sendall(struct.pack(">ihhih", 10, 18, 77, 4711, -1))
        size, correlation, code, count, key = struct.unpack(">iihih", sock.recv(100)[:16])
    assert (size, correlation, code, count, key) == (16, 4711, Code.UNSUPPORTED_VERSION, 1, 18)
