"""confluent-kafka, set up as a user would for bulk work."""

import contextlib
from collections.abc import Iterator

from confluent_kafka import Consumer, Message, Producer, TopicPartition

# By default the consumer fetches nothing for a second once its buffer is full.
READING = {"group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10, "fetch.wait.max.ms": 20}
WRITING = {"enable.idempotence": True, "queue.buffering.max.messages": 0}


def new_producer(bootstrap: str, settings: dict[str, object] | None = None) -> Producer:
    return Producer({"bootstrap.servers": bootstrap} | WRITING | (settings or {}))


def read_batches(bootstrap: str, topic: str, count: int) -> Iterator[list[Message]]:
    """The first ``count`` records, up to 1,000 at a time. The consumer joins no group."""
    with contextlib.closing(Consumer({"bootstrap.servers": bootstrap} | READING)) as consumer:
        partitions = consumer.list_topics(topic).topics[topic].partitions
        consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])
        while count:
            if batch := consumer.consume(min(count, 1000), 0.05):
                count -= len(batch)
                yield batch
