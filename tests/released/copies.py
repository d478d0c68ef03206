"""The sample of data formats 5 and 6, and of object format 1: two mirrors, and a tiered topic with its store.

One mirror is promoted, and one is paused. Most records of the tiered topic are only in the store.
"""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

import pytest
from confluent_kafka import Producer

import logeion
from logeion.tiering import names, objects
from logeion.tiering.manifest import Manifest
from tests.harness.in_process import values
from tests.harness.polling import until
from tests.released import topics
from tests.released.nodes import WAIT_S, Nodes, running_nodes

RECORDS = 3000
TIERED = (
    "remote.storage.enable=true",
    "segment.bytes=20000",
    "local.retention.bytes=30000",
    "logeion.remote.copy.max.lag.ms=1000",
)


def write(folder: Path) -> None:
    (folder / "store").mkdir()
    with tempfile.TemporaryDirectory() as other, running_nodes(Path(other)) as source, running_nodes(folder) as nodes:
        write_mirrors(source, nodes)
        write_tiered_topic(nodes)
        (folder / "expected.json").write_text(json.dumps(topics.read_content(nodes), indent=1))


def write_mirrors(source: Nodes, nodes: Nodes) -> None:
    def is_copied(topic: str) -> bool:
        return topic in nodes.run("topic", "ls") and values(nodes.bootstrap, topic) == values(source.bootstrap, topic)

    topics.write_records(source)
    topics.write_transactions(source)
    nodes.run("mirror", "create", "moved", "--from", source.bootstrap, "orders", "ledger")
    nodes.run("mirror", "create", "standby", "--from", source.bootstrap, "trimmed")
    until(lambda: all(map(is_copied, ("orders", "ledger", "trimmed"))), WAIT_S, "the copies")
    nodes.run("mirror", "promote", "moved", "--yes")
    nodes.run("mirror", "pause", "standby")


def write_tiered_topic(nodes: Nodes) -> None:
    def is_uploaded() -> bool:
        files = nodes.folder.glob(f"store/**/{names.MANIFEST}")
        return any(
            objects.decode_object(file.read_bytes(), Manifest, file.name).remote_end_offset == RECORDS for file in files
        )

    topics.create_topic(nodes, "history", *TIERED)
    producer = Producer(nodes.confluent | {"enable.idempotence": True, "batch.num.messages": 20})
    for number in range(RECORDS):
        producer.produce("history", f"entry {number} " * 5, timestamp=topics.BEGIN_MS + number)
    assert producer.flush(WAIT_S) == 0
    until(is_uploaded, 2 * WAIT_S, "the uploads")
    until(lambda: int(min(nodes.data.glob("history-0/*.log")).stem) > RECORDS // 2, 2 * WAIT_S, "local retention")


def check(folder: Path) -> None:
    expected = json.loads((folder / "expected.json").read_text())
    config = folder / "store.toml"
    config.write_text(f'[tiering]\nurl = "{(folder / "store").as_uri()}"\n')
    with running_nodes(folder) as nodes:
        assert topics.drop_new_fields(topics.read_content(nodes), expected) == expected
        mirrors = json.loads(nodes.run("mirror", "ls", "-o", "json"))
        assert {mirror["name"]: mirror["state"] for mirror in mirrors} == {"moved": "promoted", "standby": "paused"}
        nodes.run("tiering", "restore", "history=again", "--node-config", config)
        assert values(nodes.bootstrap, "again") == values(nodes.bootstrap, "history")
        with logeion.connect(nodes.bootstrap) as client, client.producer() as producer:
            producer.send("orders", b"new").result()
            with pytest.raises(logeion.errors.PolicyViolationError):
                producer.send("trimmed", b"new").result()
