"""Apache Kafka loses or removes records in each way that must stop a mirror. Its other topics go on."""

from __future__ import annotations

import os
from pathlib import Path

import confluent_kafka
import pytest

import logeion
from logeion.wire import mirrors
from tests.harness.broker import running_broker
from tests.harness.polling import until
from tests.mirror.harness import PROMPT, WITHIN_S, assert_same, explained, mirror, read
from tests.mirror.sources import KafkaSource

EAGER = {"cleanup.policy": "compact", "segment.ms": "50", "min.cleanable.dirty.ratio": "0.001"}
CONFIGS = {"tombstone": EAGER | {"delete.retention.ms": "100"}, "compacted": EAGER}
STATES = {
    "shorter": mirrors.TRUNCATED,
    "regrown": mirrors.TRUNCATED,
    "recreated": mirrors.RECREATED,
    "trimmed": mirrors.DELETED,
    "tombstone": mirrors.COMPACTED,
    "damaged": mirrors.RETRYING,
    "compacted": mirrors.COPYING,
    "healthy": mirrors.COPYING,
}


def write(bootstrap: str, *topics: str, key: bytes = b"k", value: bytes | None = b"v") -> None:
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap} | PROMPT)
    for topic in topics:
        producer.produce(topic, value, key)
    assert producer.flush(WITHIN_S) == 0


@pytest.mark.release
def test_each_loss_at_the_source_stops_its_partition_and_changes_nothing_here(tmp_path: Path) -> None:
    def segment(topic: str) -> Path:
        return tmp_path / f"kafka/data/{topic}-0/{0:020}.log"

    def lose_the_last_batches() -> None:
        for path in map(segment, ("shorter", "regrown")):
            os.truncate(path, path.stat().st_size // 2)

    def tombstones_are_compacted() -> bool:
        write(source, *CONFIGS, key=b"other")
        return min(read(source, "tombstone")[0]) > 2 and min(read(source, "compacted")[0]) == 2

    def rows() -> dict[str, mirrors.PartitionStatus]:
        return {row.topic: row for name in ("live", "away") for row in here.describe_mirror(name).partitions}

    with (
        KafkaSource(tmp_path / "kafka") as kafka,
        running_broker(tmp_path / "target") as broker,
        logeion.Admin(bootstrap_servers=(source := kafka.bootstrap)) as there,
        logeion.Admin(bootstrap_servers=(target := broker.bootstrap)) as here,
        explained(target, "away", broker.log),
    ):
        for topic in STATES:
            there.create_topic(topic, partitions=1, configs=CONFIGS.get(topic))
        for key in (b"other", b"k"):
            write(source, *STATES, key=key)
        live = {"shorter", "recreated", "healthy"}
        mirror(target, "create", "live", "--from", source, *live)
        mirror(target, "create", "away", "--from", source, *STATES.keys() - live)
        assert_same(source, target, STATES)
        before = {topic: read(target, topic) for topic, state in STATES.items() if state != mirrors.COPYING}
        mirror(target, "pause", "away")

        kafka.restart(0, lose_the_last_batches)
        there.delete_topic("recreated")
        there.create_topic("recreated", partitions=1)
        for _ in range(3):
            write(source, "regrown", "recreated", "trimmed", "damaged", "healthy", value=b"new")
        there.delete_records("trimmed", 0, 3)
        with segment("damaged").open("r+b") as file:
            os.pwrite(file.fileno(), b"bad", file.read().index(b"new"))
        write(source, *CONFIGS, value=None)
        until(tombstones_are_compacted, WITHIN_S, "Kafka's compaction", pause_s=0.2)
        mirror(target, "resume", "away")

        until(lambda: {topic: row.state for topic, row in rows().items()} == STATES, WITHIN_S, rows, pause_s=0.1)
        assert "a batch of the source is refused" in rows()["damaged"].error
        assert {topic: read(target, topic) for topic in before} == before
        here.delete_topic("regrown")
        assert_same(source, target, ["healthy", "regrown"])
        assert read(target, "compacted")[0][2].value is None
