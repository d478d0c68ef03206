"""The sample of data formats 1 and 2, and of backup format 1. confluent-kafka writes and reads it.

It has every codec, headers, tombstones, several segments, a trimmed log, settings and a group's offsets. From format 2
on it also has transactions, a user, ACLs, a quota and a backup. ``expected.json`` says what a client must find.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_INVALID, Consumer, Producer, TopicPartition

import logeion
from tests.harness.command import run_logeion
from tests.released.nodes import WAIT_S, Nodes, running_nodes

BEGIN_MS = 1_700_000_000_000
SETTINGS = ("cleanup.policy", "segment.bytes", "retention.ms")


def write(folder: Path, count: int) -> None:
    (folder / "secured").touch()
    with running_nodes(folder, "-n", str(count)) as nodes:
        write_records(nodes)
        write_transactions(nodes)
        run_logeion("user", "create", "shop", "-b", nodes.bootstrap, given="only-a-sample\n").check_returncode()
        nodes.run("acl", "allow", "shop", "read,write", "--topic", "orders", "--group", "shop")
        nodes.run("quota", "set", "producer_byte_rate=10MB", "--user", "shop")
        nodes.run("backup", "create", folder / "backup")
        (folder / "expected.json").write_text(json.dumps({"nodes": count, "content": read_content(nodes)}, indent=1))


def check(folder: Path) -> None:
    sample = json.loads((folder / "expected.json").read_text())
    expected = sample["content"]
    with running_nodes(folder, "-n", str(sample["nodes"])) as nodes:
        if (folder / "backup").exists():
            nodes.run("backup", "restore", folder / "backup", "orders=restored", "--skip", "groups")
            for partition in range(3):
                expected[f"restored-{partition}"] = [*expected[f"orders-{partition}"][:4], OFFSET_INVALID]
        assert drop_new_fields(read_content(nodes), expected) == expected
        with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
            assert producer.send("orders", b"goes on", partition=0).result().offset == expected["orders-0"][2]


def write_records(nodes: Nodes) -> None:
    create_topic(nodes, "orders", "segment.bytes=20000", partitions=3)
    create_topic(nodes, "latest", "cleanup.policy=compact")
    create_topic(nodes, "trimmed", "segment.bytes=20000")
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        producer = Producer(nodes.confluent | {"compression.type": codec, "enable.idempotence": True})
        for number in range(200):
            value, at_ms, headers = f"{codec} {number} " * 5, BEGIN_MS + number, [("codec", codec), ("none", None)]
            producer.produce("orders", value, str(number), number % 3, headers=headers, timestamp=at_ms)
            producer.produce("latest", codec if number % 7 else None, str(number % 20), timestamp=at_ms)
            producer.produce("trimmed", value, timestamp=at_ms)
        assert producer.flush(WAIT_S) == 0
    with logeion.connect(nodes.bootstrap) as client:
        client.admin.delete_records("trimmed", 0, 300)
    with open_consumer(nodes) as consumer:
        offsets = [TopicPartition("orders", partition, 100 + partition) for partition in range(3)]
        consumer.commit(offsets=offsets, asynchronous=False)


def write_transactions(nodes: Nodes) -> None:
    create_topic(nodes, "ledger", "segment.bytes=4000")
    producer = Producer(nodes.confluent | {"transactional.id": "books"})
    producer.init_transactions(WAIT_S)
    with open_consumer(nodes) as consumer:
        for number in range(30):
            producer.begin_transaction()
            producer.produce("ledger", f"entry {number} " * 20)
            offsets = [TopicPartition("ledger", 0, number)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), WAIT_S)
            producer.flush(WAIT_S)
            (producer.abort_transaction if number % 3 == 2 else producer.commit_transaction)(WAIT_S)
    # A reader knows that it is at the end only by a last record.
    run_logeion("produce", "ledger", "-b", nodes.bootstrap, given="the end\n").check_returncode()


def create_topic(nodes: Nodes, name: str, *settings: str, partitions: int = 1) -> None:
    """A sample's topic keeps its records for ever."""
    nodes.run("topic", "create", name, "-p", partitions, *(f"-c{pair}" for pair in ("retention.ms=-1", *settings)))


def open_consumer(nodes: Nodes) -> contextlib.closing[Consumer]:
    settings = {"group.id": "billing", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    return contextlib.closing(Consumer(nodes.confluent | settings))


def read_content(nodes: Nodes) -> dict[str, Any]:
    """All that a client sees, in the form of ``expected.json``."""
    found: dict[str, Any] = {}
    with logeion.connect(nodes.bootstrap) as client, open_consumer(nodes) as consumer:
        for name, topic in consumer.list_topics(timeout=WAIT_S).topics.items():
            if not name.startswith("__"):
                found[name] = {row.name: row.value for row in client.admin.topic_configs(name) if row.name in SETTINGS}
                found |= {f"{name}-{number}": read_partition(consumer, name, number) for number in topic.partitions}
    if (nodes.folder / "secured").exists():
        found |= {f"{kind} ls": json.loads(nodes.run(kind, "ls", "-o", "json")) for kind in ("user", "acl", "quota")}
    return found


def read_partition(consumer: Consumer, topic: str, partition: int) -> list[int | str]:
    """The number of records, the start, the end, a digest of the records, and the group's offset."""
    start, end = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=WAIT_S)
    digest, count, position = hashlib.sha256(), 0, start
    consumer.assign([TopicPartition(topic, partition, start)])
    while position < end:
        record = consumer.poll(WAIT_S)
        assert record is not None, f"{topic}-{partition} has no record from offset {position} on"
        assert record.error() is None
        fields = record.offset(), record.key(), record.value(), record.headers(), record.timestamp()
        digest.update(repr(fields).encode())
        count, position = count + 1, record.offset() + 1
    (committed,) = consumer.committed([TopicPartition(topic, partition)], timeout=WAIT_S)
    return [count, start, end, digest.hexdigest(), committed.offset]


def drop_new_fields(found: Any, expected: Any) -> Any:
    """A later release may add fields to a JSON object."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {key: drop_new_fields(value, expected[key]) for key, value in found.items() if key in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return list(map(drop_new_fields, found, expected, strict=False))
    return found
