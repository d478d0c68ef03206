"""Each way to delete records reaches the store of a real node."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

import logeion
from logeion.wire.apis import DESCRIBE_TIERS, DescribeTiersRequest
from tests.harness.broker import Broker
from tests.harness.polling import until
from tests.harness.stored_groups import days_ago
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

TIERED = {"remote.storage.enable": "true", "segment.bytes": str(2**20), "local.retention.bytes": "1"}
# Each record fills a segment.
VALUE, WAIT_S = bytes(600_000), 60


@pytest.fixture
def node(tmp_path_factory: pytest.TempPathFactory, tmp_path: Path) -> Iterator[Broker]:
    broker = Broker(tmp_path_factory.mktemp("node"), environment={"LOGEION_TIERING__URL": f"file://{tmp_path}"})
    try:
        broker.start()
        yield broker
        broker.stop()
    finally:
        broker.destroy()


def test_delete_records_retention_and_the_end_of_a_topic_delete_objects(node: Broker, tmp_path: Path) -> None:
    def objects() -> list[str]:
        return sorted(name for _, _, names in os.walk(tmp_path) for name in names)

    def reaches(log_start: int, local_start: int) -> None:
        remote = list(range(log_start, local_start))
        until(lambda: [wire.find("t", 0, which).offset for which in (-2, -4)] == [log_start, local_start], WAIT_S)
        until(lambda: [int(name[:20]) for name in objects() if name.endswith(".chunk")] == remote, WAIT_S)

    with logeion.connect(node.bootstrap) as client, client.producer() as producer, WireClient(node.bootstrap) as wire:
        client.admin.create_topic("t", partitions=1, configs=TIERED)
        for _ in range(8):
            producer.send("t", VALUE).result()
        reaches(0, 7)

        node.kill("tiering/1")
        client.admin.delete_records("t", 0, 2)
        reaches(2, 7)

        client.admin.alter_topic("t", set_values={"retention.bytes": str(4 * len(VALUE))})
        reaches(4, 7)
        (line,) = [line for line in node.log.read_text().splitlines() if "retention has deleted" in line]
        assert "offsets 2 to 3 of partition/t-0" in line and "retention.bytes=2400000" in line

        client.admin.alter_topic(
            "t", set_values={"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
        )
        client.admin.alter_topic("t", set_values=TIERED)
        producer.send("t", VALUE).result()
        reaches(7, 8)

        client.admin.delete_topic("t")
        until(lambda: not objects(), WAIT_S)


def test_health_names_a_future_timestamp_in_the_store_until_a_trim_deletes_it(node: Broker) -> None:
    def read_warnings() -> str:
        return "".join(wire.ask(DESCRIBE_TIERS, 0, DescribeTiersRequest()).warnings)

    with logeion.connect(node.bootstrap) as client, client.producer() as producer, WireClient(node.bootstrap) as wire:
        configs = TIERED | {"message.timestamp.after.max.ms": str(2**50), "retention.ms": "604800000"}
        client.admin.create_topic("t", partitions=1, configs=configs)
        for days in (0, -365, 0, 0):
            producer.send("t", VALUE, timestamp_ms=days_ago(days)).result()
        until(lambda: wire.find("t", 0, -4).offset == 3, WAIT_S)
        until(lambda: "stalls the retention of partition/t-0" in read_warnings(), WAIT_S)
        client.admin.delete_records("t", 0, 2)
        until(lambda: not read_warnings(), WAIT_S)
