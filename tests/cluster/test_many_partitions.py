"""A node with more partitions than its worker closes one by one."""

from __future__ import annotations

from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient

from logeion.actors.node.disk import clean_shutdown
from logeion.actors.tree.worker import MANY
from logeion.log.formats.names import CLEAN_SHUTDOWN
from tests.harness.broker import running_broker
from tests.harness.histories import create_topic
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

COUNT = MANY + 20


def write_to_each(bootstrap: str) -> set[int | None]:
    """The offsets of one new record in each partition. The record of partition 0 is large."""
    offsets: set[int | None] = set()

    def answered(error: KafkaError | None, message: Message) -> None:
        offsets.add(None if error else message.offset())

    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    producer.list_topics("many", 30)
    for partition in range(COUNT):
        producer.produce("many", bytes(10 if partition else 600_000), partition=partition, on_delivery=answered)
    assert producer.flush(30) == 0
    return offsets


@pytest.mark.parametrize("flush", ["ack", pytest.param("os", marks=pytest.mark.release)])
def test_many_partitions_stop_cleanly_keep_their_records_and_are_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flush: str
) -> None:
    monkeypatch.setenv("LOGEION_NODE__WORKERS", "1")
    with running_broker(tmp_path) as broker:
        create_topic(broker.bootstrap, "many", COUNT, 1, {"logeion.flush": flush})
        assert [write_to_each(broker.bootstrap) for _ in range(2)] == [{0}, {1}]
        assert broker.stop() == 0
        data = broker.data
        assert (data / clean_shutdown.NAME).exists()
        assert [path.parent.name for path in data.glob(f"many-*/{CLEAN_SHUTDOWN}")] == ["many-0"], "only the large log"
        broker.start()
        assert write_to_each(broker.bootstrap) == {2}
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        admin.delete_topics(["many"])["many"].result(30)
        until(lambda: not [*data.glob("many-*"), *data.glob("*.deleted")], 30, "the removal of the files")
