"""Fills the topics that the clients read, and checks what they write, both with confluent-kafka."""

from __future__ import annotations

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from bench.micro.clients.process import MeasurementError
from bench.micro.clients.shapes import OUTPUT, OUTPUT_PARTITIONS, Shape, checksum
from tests.harness.raw_client import RawClient

WAIT_S = 60.0


class Topics:
    def __init__(self, bootstrap: str) -> None:
        self._bootstrap = bootstrap
        self._filled: set[str] = set()
        self._checked = [0] * OUTPUT_PARTITIONS  # the next offset of each partition
        self._create(OUTPUT, OUTPUT_PARTITIONS)
        settings = {"enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 1}
        self._reader = Consumer({"bootstrap.servers": bootstrap, "group.id": "check"} | settings)

    def close(self) -> None:
        self._reader.close()

    def _create(self, topic: str, partitions: int) -> None:
        with RawClient(self._bootstrap) as client:
            client.create_topic(topic, partitions)

    def fill(self, shape: Shape) -> None:
        """Does nothing if the shape's topic is there."""
        topic, data = shape.topic, shape.data
        if topic in self._filled:
            return
        self._filled.add(topic)
        self._create(topic, data.partitions)
        # The long linger makes the batches the same in each run.
        settings = {"linger.ms": 30_000, "batch.num.messages": data.batch_records, "compression.type": data.compression}
        producer = Producer({"bootstrap.servers": self._bootstrap, "queue.buffering.max.messages": 0} | settings)
        producer.list_topics(topic, WAIT_S)
        for number, (value, key) in enumerate(shape.rows()):
            partition = 0 if data.first_partition_only else number % data.partitions
            producer.produce(topic, value, key, partition, headers=headers_of(number) if data.headers else [])
        assert not producer.flush(WAIT_S), f"{topic} is not filled after {WAIT_S:g} s"

    def check_output(self, shape: Shape) -> None:
        """Fails unless the new records are the shape's, and the empty one with which each producer connects."""
        if self.read_output() != (shape.records + 1, checksum(shape)):
            raise MeasurementError("it has written wrong records")

    def read_output(self) -> tuple[int, int]:
        """The number and the checksum of the new records."""
        self._reader.assign([TopicPartition(OUTPUT, *place) for place in enumerate(self._checked)])
        before, total, ended = sum(self._checked), 0, set()
        while len(ended) < OUTPUT_PARTITIONS:
            record = self._reader.poll(WAIT_S)
            assert record is not None, f"{OUTPUT} is not read after {WAIT_S:g} s"
            if error := record.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                ended.add(record.partition())
                self._checked[record.partition()] = record.offset()
            else:
                total += len(record.key()) * len(record.value())
        self._reader.unassign()
        return sum(self._checked) - before, total


def headers_of(number: int) -> list[tuple[str, bytes]]:
    trace = b"00-%032x-%016x-00" % (number + 1, number + 1)
    return [("traceparent", trace), ("source", b"web-shop"), ("number", b"%d" % number)]
