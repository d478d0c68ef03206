"""Five requests in flight while the leader dies, with three foreign producers: order, and exactly once a sequence.

    python -m tests.soak.in_flight --kills 50 [--clients librdkafka,java,kafka-python]

Each client sends as fast as it can in batches so small that many requests are needed; its leader is killed again and
again meanwhile. Then every value must stand in the log once and in the order of the sends, and the sequences in the
batch headers must follow each other.
"""

from __future__ import annotations

import argparse
import itertools
import random
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any, NamedTuple

import kafka
from confluent_kafka import Producer

from tests.harness.cluster import Cluster, running_cluster
from tests.harness.histories import create_replicated
from tests.harness.peers import fetch_kafka
from tests.harness.polling import until
from tests.harness.soak import Workload, run_folder, soak
from tests.harness.stored_batches import batches
from tests.interop.clients.bridge import Java

# How many values a client is given at a time.
VALUES = 4_000
BATCH_BYTES = 200
BETWEEN_S = (0.05, 0.6)
SEQUENCES = 2**31


class Outcome(NamedTuple):
    """What a client went through."""

    client: str
    kills: int
    values: int
    batches: int
    producers: int


def librdkafka(bootstrap: str, topic: str, rounds: Callable[[], Sequence[bytes] | None]) -> None:
    """confluent-kafka; a failed delivery is an error."""
    failures: list[Any] = []
    settings = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "batch.size": BATCH_BYTES, "linger.ms": 0}
    producer = Producer({**settings, "max.in.flight.requests.per.connection": 5, "delivery.report.only.error": True})
    while values := rounds():
        for value in values:
            while True:
                try:
                    producer.produce(topic, value, partition=0, on_delivery=lambda error, _: failures.append(error))
                    break
                except BufferError:
                    producer.poll(0.01)
        left = producer.flush(60)
        assert not left, f"{left} records have no answer"
    assert not failures, failures[:3]


def kafka_python(bootstrap: str, topic: str, rounds: Callable[[], Sequence[bytes] | None]) -> None:
    """kafka-python; a failed future raises."""
    producer = kafka.KafkaProducer(
        bootstrap_servers=bootstrap.split(","),
        enable_idempotence=True,
        max_in_flight_requests_per_connection=5,
        batch_size=BATCH_BYTES,
        linger_ms=0,
    )
    try:
        while values := rounds():
            for future in [producer.send(topic, value, partition=0) for value in values]:
                future.get(60)
    finally:
        producer.close(5)


def java(bootstrap: str, topic: str, rounds: Callable[[], Sequence[bytes] | None]) -> None:
    """Apache Kafka's own, with a producer a round; idempotent and with five in flight by default."""
    fetch_kafka()
    client = Java(bootstrap)
    try:
        while values := rounds():
            client.produce_in_flight(topic, 0, values)
    finally:
        client.close()


CLIENTS = {"librdkafka": librdkafka, "java": java, "kafka-python": kafka_python}


class Sending(Workload):
    """One client that sends numbers to a topic of one partition, in a thread."""

    def __init__(self, cluster: Cluster, name: str, seed: int) -> None:
        self.cluster, self.name = cluster, name
        self.topic = f"in-flight-{name}-{seed}"
        self.chance = random.Random(seed)
        self.sent: list[bytes] = []
        self.kills = 0
        self._over = threading.Event()
        self._thread = ThreadPoolExecutor(1)

    def _next_values(self) -> list[bytes] | None:
        if self._over.is_set():
            return None
        self.sent += [b"%d" % number for number in range(len(self.sent), len(self.sent) + VALUES)]
        return self.sent[-VALUES:]

    def start(self) -> None:
        create_replicated(self.cluster, self.topic, 1)
        self._client = self._thread.submit(CLIENTS[self.name], self.cluster.bootstrap, self.topic, self._next_values)
        until(
            lambda: self._client.done() or self._end_offset() > 0,
            30,
            lambda: f"the first record of {self.name}\n{self.cluster.log_tail()}",
        )

    def kill_leader(self) -> None:
        cluster, key = self.cluster, f"{self.topic}-0"
        if self._client.done():
            return  # ``finish`` raises the client's error
        leader = cluster.leader(key)
        cluster.kill(leader)
        self.kills += 1
        until(lambda: cluster.leader(key).epoch > leader.epoch, 30, cluster.log_tail)
        time.sleep(self.chance.uniform(*BETWEEN_S))
        if self.kills % 4 == 0:
            cluster.wait_healthy()

    def finish(self) -> None:
        self._over.set()
        until(self._client.done, 90, lambda: f"the end of {self.name}\n{self.cluster.log_tail()}")
        self._client.result()
        self.cluster.wait_healthy()

    def end(self) -> None:
        self._over.set()
        self._thread.shutdown(wait=False)  # a client that hangs must not keep the cluster from ending

    def _consumer(self, **settings: Any) -> closing[kafka.KafkaConsumer]:
        return closing(kafka.KafkaConsumer(bootstrap_servers=self.cluster.bootstrap.split(","), **settings))

    def _end_offset(self) -> int:
        where = kafka.TopicPartition(self.topic, 0)
        with self._consumer() as consumer:
            return int(consumer.end_offsets([where])[where])

    def judge(self) -> Outcome:
        """Everything that was sent stands there once, in order, and each producer's sequences are without a gap."""
        name, sent = self.name, self.sent
        with self._consumer(auto_offset_reset="earliest", consumer_timeout_ms=15_000) as consumer:
            consumer.assign([kafka.TopicPartition(self.topic, 0)])
            read = [record.value for record in itertools.islice(consumer, len(sent))]
        assert self._end_offset() == len(sent), f"{name}: {len(sent)} sent, the log ends at {self._end_offset()}"
        wrong = [(at, mine, theirs) for at, (mine, theirs) in enumerate(zip(sent, read, strict=True)) if mine != theirs]
        assert not wrong, f"{name}: at {wrong[0][0]} {wrong[0][2]!r} instead of {wrong[0][1]!r}, {len(wrong)} places"
        found = batches(self.cluster.listener(self.cluster.partition(f"{self.topic}-0").leader), self.topic, 0)
        expected: dict[int, int] = {}
        for batch in found:
            assert batch.producer_id >= 0, f"{name} does not send as an idempotent producer"
            assert batch.base_sequence == expected.get(batch.producer_id, 0), f"{name}: {batch}, not {expected}"
            expected[batch.producer_id] = (batch.base_sequence + batch.count) % SEQUENCES
        assert sum(batch.count for batch in found) == len(sent)
        return Outcome(name, self.kills, len(sent), len(found), len(expected))


def run(cluster: Cluster, name: str, *, kills: int, seed: int) -> Outcome:
    """Kill the leader ``kills`` times while the client sends; AssertionError if anything is lost, doubled or moved."""
    sending = Sending(cluster, name, seed)
    return soak(sending, [sending.kill_leader] * kills)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--clients", default=",".join(CLIENTS))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--nodes", type=int, default=3)
    wanted = parser.parse_args()
    with run_folder() as folder, running_cluster(folder, wanted.nodes) as cluster:
        for name in wanted.clients.split(","):
            print(run(cluster, name, kills=wanted.kills, seed=wanted.seed), flush=True)


if __name__ == "__main__":
    main()
