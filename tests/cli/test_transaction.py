"""``logeion transaction`` and the hanging transactions of ``cluster health``, against a real broker."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from logeion import Client, TopicPartition, TransactionFatalError, connect
from logeion.client.admin.transaction_info import ProducerInfo, TransactionInfo, find_hanging_transactions
from logeion.testing.plugin import TopicFactory
from tests.cli.commands import as_json, logeion
from tests.client.transactions import committed
from tests.harness.broker import running_broker


@pytest.mark.second_tier
def test_an_open_transaction_is_listed_described_and_aborted(
    kafka_bootstrap: str, logeion_client: Client, logeion_topic: TopicFactory
) -> None:
    name = logeion_topic()
    producer = logeion_client.producer(transactional_id=name)
    producer.begin_transaction()
    producer.send(name, b"open").result()
    assert name in [row["transactional_id"] for row in as_json(kafka_bootstrap, "transaction", "ls", "--open")]
    head, _, row = logeion(kafka_bootstrap, "transaction", "describe", name).stdout.splitlines()
    assert head.startswith(f"{name}: Ongoing, open for ") and row.split() == [name, "0"]
    assert "add --yes" in logeion(kafka_bootstrap, "transaction", "abort", name).stderr
    assert "fenced" in logeion(kafka_bootstrap, "transaction", "abort", name, "-y").stdout
    with pytest.raises(TransactionFatalError):
        producer.commit_transaction()
    assert "no transaction to abort" in logeion(kafka_bootstrap, "transaction", "abort", name, "-y").stderr
    unknown = logeion(kafka_bootstrap, "transaction", "describe", "unknown")
    assert unknown.returncode == 3 and "transaction ls" in unknown.stderr


@pytest.mark.second_tier
def test_a_transaction_that_its_coordinator_has_lost_is_reported_and_aborted(tmp_path: Path) -> None:
    with running_broker(tmp_path) as broker:
        with connect(broker.bootstrap) as client:
            client.admin.create_topic("orders", partitions=1)
            producer = client.producer(transactional_id="lost")
            producer.begin_transaction()
            producer.send("orders", b"hangs").result()
            client.producer().send("orders", b"blocked").result()
            broker.stop()
        for folder in list(tmp_path.rglob("__transaction_state-*")):
            shutil.rmtree(folder)
        broker.start()
        young = ("--older-than", "0")
        health = logeion(broker.bootstrap, "cluster", "health", *young)
        assert health.returncode == 10 and "orders-0 has a hanging transaction from offset 0" in health.stdout
        assert "no coordinator knows it" in logeion(broker.bootstrap, "transaction", "ls", "--hanging", *young).stdout
        assert as_json(broker.bootstrap, "transaction", "abort", "--hanging") == []
        assert [
            row["topic"] for row in as_json(broker.bootstrap, "transaction", "abort", "--hanging", "-y", *young)
        ] == ["orders"]
        assert committed(broker.bootstrap, "orders") == [b"blocked"]
        assert as_json(broker.bootstrap, "cluster", "health", *young)["hanging_transactions"] == []


@pytest.mark.parametrize(
    ("state", "partition", "now_ms", "ids"),
    [
        ("Ongoing", 0, 30_000, []),
        ("PrepareCommit", 0, 30_000, []),
        ("PrepareCommit", 0, 90_000, ["id"]),
        ("Ongoing", 1, 30_000, [None]),
        ("CompleteAbort", 0, 30_000, [None]),
    ],
)
def test_a_transaction_hangs_if_its_coordinator_lacks_the_partition_or_is_overdue(
    state: str, partition: int, now_ms: int, ids: list[str | None]
) -> None:
    info = TransactionInfo("id", state, 7, 1, 0, 10_000, 0, [TopicPartition("t", partition)])
    found = find_hanging_transactions([ProducerInfo("t", 0, 7, 0, 0, 0, 0, open_from=5)], [info], now_ms)
    assert [transaction.transactional_id for transaction in found] == ids
