"""What a broker without authentication answers to clients of a secured cluster, and ours to transactions: they stop."""

from __future__ import annotations

import asyncio
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError as AiokafkaError
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient
from kafka import KafkaProducer
from kafka.errors import KafkaError as PythonError

from logeion.wire import apis
from logeion.wire.errors import UnknownSubscriptionIdError
from tests.harness.broker import running_broker
from tests.harness.peers import java
from tests.harness.wire_client import ask
from tests.interop.conftest import need_java

pytestmark = pytest.mark.second_tier

SASL = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";'


def output(*command: str) -> str:
    """What a program of Java's that is expected to fail says."""
    need_java()
    done = subprocess.run(java(*command), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=40)
    return done.stdout + done.stderr


def first_error(bootstrap: str, settings: dict[str, str]) -> KafkaError:
    """What librdkafka tells its program when it connects with these settings."""
    errors: list[KafkaError] = []
    admin = AdminClient({"bootstrap.servers": bootstrap, "error_cb": errors.append} | settings)
    until = time.monotonic() + 20
    while not errors:
        admin.poll(0.1)
        assert time.monotonic() < until
    return errors[0]


def test_librdkafka_with_sasl_is_told_that_there_is_none(bootstrap: str) -> None:
    error = first_error(bootstrap, SASL | {"sasl.username": "a", "sasl.password": "b"})
    assert error.name() == "_AUTHENTICATION" and "Request not valid in current SASL state" in error.str()


def test_librdkafka_with_tls_is_told_that_the_broker_has_closed(bootstrap: str) -> None:
    assert "SSL connection closed by peer" in first_error(bootstrap, {"security.protocol": "SSL"}).str()


@pytest.mark.skipif("KAFKA_BOOTSTRAP" in os.environ, reason="Apache Kafka lets Java's client try until its time-out")
def test_java_with_tls_ends_at_once(bootstrap: str, tmp_path: Path) -> None:
    config = tmp_path / "client.properties"
    config.write_text("security.protocol=SSL\n")
    command = ("org.apache.kafka.tools.TopicCommand", "--list", "--bootstrap-server", bootstrap)
    assert "SslAuthenticationException" in output(*command, "--command-config", str(config))


def test_java_with_sasl_ends_at_once_with_the_cause(bootstrap: str, tmp_path: Path) -> None:
    config = tmp_path / "client.properties"
    config.write_text("".join(f"{key}={value}\n" for key, value in (SASL | {"sasl.jaas.config": LOGIN}).items()))
    command = ("org.apache.kafka.tools.TopicCommand", "--list", "--bootstrap-server", bootstrap)
    assert "IllegalSaslStateException" in output(*command, "--command-config", str(config))


def test_java_is_told_that_there_are_no_access_control_lists(bootstrap: str) -> None:
    command = ("org.apache.kafka.tools.AclCommand", "--list", "--bootstrap-server", bootstrap)
    assert "SecurityDisabledException" in output(*command)


def test_no_client_is_asked_for_its_metrics(bootstrap: str) -> None:
    assert not {71, 72} & {api.api_key for api in ask(bootstrap, 18, 0, apis.ApiVersionsRequest()).api_keys}
    told = ask(bootstrap, 71, 0, apis.GetTelemetrySubscriptionsRequest())
    assert (told.error_code, list(told.requested_metrics), told.push_interval_ms) == (0, [], 300_000)
    assert told.client_instance_id != apis.ZERO_UUID
    push = apis.PushTelemetryRequest(
        client_instance_id=told.client_instance_id, subscription_id=told.subscription_id ^ 1
    )
    assert ask(bootstrap, 72, 0, push).error_code == UnknownSubscriptionIdError.code


@pytest.fixture
def without_transactions(tmp_path: Path) -> Iterator[str]:
    """A broker as after an upgrade, before transaction.version is finalised."""
    off = apis.FeatureUpdate(feature="transaction.version", max_version_level=0, upgrade_type=3)
    with running_broker(tmp_path) as broker:
        assert ask(broker.bootstrap, 57, 2, apis.UpdateFeaturesRequest(feature_updates=[off])).error_code == 0
        yield broker.bootstrap


def test_transactions_that_are_off_are_refused_so_that_every_client_stops(without_transactions: str) -> None:
    bootstrap = without_transactions
    refused = Producer({"bootstrap.servers": bootstrap, "transactional.id": "x"})
    with pytest.raises(KafkaException) as first:
        refused.init_transactions(20)
    error = first.value.args[0]
    assert error.fatal() and error.code() == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    assert "finalise transaction.version=2" in error.str()
    del refused, first  # or the producer would dial the broker after its end

    other = KafkaProducer(bootstrap_servers=bootstrap, transactional_id="x")
    with pytest.raises(PythonError, match="53"):
        other.init_transactions()
    other.close(1)

    async def begin() -> None:
        producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id="x")
        try:
            await asyncio.wait_for(producer.start(), 20)
        finally:
            await producer.stop()

    with pytest.raises(AiokafkaError, match="53"):
        asyncio.run(begin())
