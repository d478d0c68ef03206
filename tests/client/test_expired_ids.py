"""Transactional producers whose id the broker has forgotten."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import logeion
from logeion import TransactionFailedError, TransactionFatalError
from logeion.client.producer import transaction_requests
from tests.client.transactions import committed
from tests.harness.broker import running_broker
from tests.harness.peers import KAFKA_LIBS, QUICK_JVM, kafka_broker
from tests.harness.polling import until
from tests.harness.tools import require_file

pytestmark = pytest.mark.second_tier
EXPIRY_MS = 5000


@pytest.fixture(params=["logeion", pytest.param("kafka", marks=pytest.mark.release)])
def forgetful(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("forgetful")
    if request.param == "kafka":
        require_file(KAFKA_LIBS, "make tools")
        settings = {
            "transactional.id.expiration.ms": str(EXPIRY_MS),
            "transaction.remove.expired.transaction.cleanup.interval.ms": "500",
            "transaction.state.log.num.partitions": "1",
        }
        with kafka_broker(folder, settings, jvm=[*QUICK_JVM, "-Xmx512M"]) as peer:
            yield peer.bootstrap
    else:
        (config := folder / "node.toml").write_text(f"[transactions]\nid_expiration_ms = {EXPIRY_MS}\n")
        with running_broker(folder, "--config", str(config)) as broker:
            yield broker.bootstrap


def test_a_producer_outlives_its_id_unless_it_is_fenced(forgetful: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(producer: logeion.Producer, value: bytes) -> None:
        with producer.transaction():
            producer.send("t", value)

    def start_pair(name: str) -> list[logeion.Producer]:
        pair = [client.producer(transactional_id=f"{name}-{n}", max_transaction_version=n) for n in (1, 2)]
        for producer in pair:
            write(producer, b"start")
        return pair

    with logeion.connect(forgetful) as client:
        client.admin.create_topic("t", partitions=1)
        monkeypatch.setattr(transaction_requests, "QUIET_S", 0.1)
        quiet, surprised, fenced, replaced = map(start_pair, ("quiet", "surprised", "fenced", "replaced"))
        successors = start_pair("fenced")
        until(lambda: not client.admin.transactions(), 120, "the expiry of all ids")
        for producer in fenced:
            with pytest.raises(TransactionFatalError, match="no other producer"):
                write(producer, b"zombie")
        for producer in quiet + successors:
            write(producer, b"at once")
        # From here on, the ids have expired sooner than their producers check them.
        monkeypatch.setattr(transaction_requests, "QUIET_S", 3600)
        for producer in surprised:
            with pytest.raises(TransactionFailedError):
                write(producer, b"lost")
            write(producer, b"repeated")
        for producer, newer in zip(replaced, start_pair("replaced"), strict=True):
            with pytest.raises(TransactionFatalError, match="no other producer"):
                write(producer, b"zombie")
            write(newer, b"newer")
    values = [value for value in committed(forgetful, "t") if value != b"start"]
    assert values == [b"at once"] * 4 + [b"repeated"] * 2 + [b"newer"] * 2
