"""Leaders move between real nodes as planned, and each record of a producer without idempotence is there once."""

import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from tests.harness.polling import until
from tests.harness.raw_client import RawClient
from tests.harness.served import served

pytestmark = pytest.mark.second_tier

TOPIC, PARTITIONS = "orders", 6
# A busy machine must not turn a planned move into a failover.
SETTINGS = "[controller]\nrebalance_ms = 0\nsession_ms = 10000\n"


def produce_until(done, bootstrap, acked):
    """Keeps a few records in flight for each partition, so that the leaders are always ahead of their followers."""
    settings = {"acks": 1, "linger.ms": 0, "retry.backoff.ms": 10, "log_level": 0}
    producer = Producer({"bootstrap.servers": bootstrap, **settings})

    def on_delivery(error, message):
        if error is None:
            acked.add(message.value())

    for number in itertools.count():
        while len(producer) >= 5 * PARTITIONS and not done.is_set():
            producer.poll(0.01)
        if done.is_set():
            break
        producer.produce(TOPIC, b"%d" % number, partition=number % PARTITIONS, on_delivery=on_delivery)
    assert producer.flush(60) == 0
    last = Producer({"bootstrap.servers": bootstrap, "log_level": 0})
    for partition in range(PARTITIONS):
        last.produce(TOPIC, b"last", partition=partition)
    assert last.flush(60) == 0


def read_values(bootstrap):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "nobody", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    values, ended = Counter(), set()

    def has_read_all():
        for message in consumer.consume(50_000, 0.1):
            if message.value() == b"last":
                ended.add(message.partition())
            else:
                values[message.value()] += 1
        return len(ended) == PARTITIONS

    try:
        until(has_read_all, 60, "the last record of each partition")
    finally:
        consumer.close()
    return values


def test_elections_a_reassignment_and_a_stop_lose_and_double_no_record(tmp_path):
    acked, done = set(), threading.Event()
    with served(tmp_path, "abc", SETTINGS, voters=3) as nodes, ThreadPoolExecutor(1) as pool:
        with RawClient(nodes.listener(1)) as client:
            client.create_topic(TOPIC, PARTITIONS, {"min.insync.replicas": "2"}, factor=3)

        def wait_until_led_by(*leaders):
            """Also waits for more acknowledgements, so that the next move happens under load."""

            def is_led():
                found = nodes.view(1).partitions
                return all(found[f"{TOPIC}-{number}"].leader in leaders for number in range(PARTITIONS))

            until(is_led, 60, f"leaders on {leaders}")
            before = len(acked)
            until(lambda: len(acked) > before + 300, 60, "more acknowledgements")
            nodes.wait_healthy(60)

        producing = pool.submit(produce_until, done, nodes.bootstrap, acked)
        try:
            wait_until_led_by(1, 2, 3)
            for order in ("2,3,1", "3,1,2"):
                nodes.ask("cluster", "reassign", TOPIC, "--to", order, "--wait")
                nodes.ask("cluster", "elect", TOPIC)
                wait_until_led_by(int(order[0]))
            nodes.stop(3)
            nodes.start(3)
            wait_until_led_by(1)
            nodes.ask("cluster", "reassign", TOPIC, "--to", "2,3", "--wait")
            wait_until_led_by(2)
        finally:
            done.set()
        producing.result()
        stored = read_values(nodes.bootstrap)
        assert (acked - stored.keys(), stored - Counter(acked)) == (set(), {})
