"""Transactions of our client while requests are refused or lose their answers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

import logeion
from logeion import TopicPartition, TransactionFailedError, TransactionPendingError, TransactionStateError
from logeion.testing import Broker
from logeion.testing.faults import Faults
from tests.client.transactions import committed, member

pytestmark = pytest.mark.second_tier

STEPS = [(1, "AddPartitionsToTxn"), (1, "AddOffsetsToTxn")]
STEPS += [(version, api) for version in (1, 2) for api in ("Produce", "TxnOffsetCommit", "EndTxn")]


@pytest.fixture
def client(logeion_broker: Broker) -> Iterator[logeion.Client]:
    with logeion.connect(logeion_broker.bootstrap) as made:
        yield made


@pytest.fixture
def name(logeion_broker: Broker) -> Iterator[str]:
    yield (topic := logeion_broker.topic())
    logeion_broker.delete_topics([topic])


def write(producer: logeion.Producer, name: str, number: int) -> None:
    with producer.transaction():
        producer.send(name, b"%d" % number).result()
        producer.send_offsets_to_transaction({TopicPartition(name, 0): number}, name)


def impatient(client: logeion.Client, name: str, **settings: Any) -> logeion.Producer:
    """A producer that soon stops retrying. Another producer has waited for the coordinator's start."""
    client.producer(transactional_id=name).init_transactions()
    return client.producer(transactional_id=name, max_block_ms=5000, **settings)


@pytest.mark.parametrize(("version", "api"), [*STEPS, (2, "InitProducerId")])
def test_a_lost_answer_changes_nothing(
    logeion_broker: Broker, client: logeion.Client, faults: Faults, name: str, version: int, api: str
) -> None:
    producer = client.producer(transactional_id=name, max_transaction_version=version)
    fault = faults.disconnect(api, at="response").once()
    write(producer, name, 1)
    write(producer, name, 2)
    assert fault.hits == 1
    assert committed(logeion_broker.bootstrap, name) == [b"1", b"2"]
    assert member(client, name, name).committed() == {(name, 0): 2}
    if (version, api) == (1, "EndTxn"):
        assert client.admin.transaction(name).producer_epoch == 1, "a late EndTxn must not end the next transaction"


@pytest.mark.parametrize(("version", "api"), STEPS)
def test_a_refused_step_aborts_and_the_producer_goes_on(
    logeion_broker: Broker, client: logeion.Client, faults: Faults, name: str, version: int, api: str
) -> None:
    producer = client.producer(transactional_id=name, max_transaction_version=version)
    write(producer, name, 1)
    faults.error(api, "TRANSACTION_ABORTABLE").once()
    with pytest.raises(TransactionFailedError):
        write(producer, name, 2)
    assert member(client, name, name).committed() == {(name, 0): 1}
    write(producer, name, 3)
    assert committed(logeion_broker.bootstrap, name) == [b"1", b"3"]


def test_a_commit_without_a_result_can_only_be_repeated(
    logeion_broker: Broker, client: logeion.Client, faults: Faults, name: str
) -> None:
    producer = impatient(client, name)
    faults.disconnect("EndTxn", at="response")
    with pytest.raises(TransactionPendingError), producer.transaction():
        producer.send(name, b"once")
    for call in (producer.abort_transaction, producer.begin_transaction):
        with pytest.raises(TransactionStateError, match="may be committed"):
            call()
    faults.clear()
    producer.commit_transaction()
    assert committed(logeion_broker.bootstrap, name) == [b"once"]


def test_the_next_transaction_finishes_an_abort_and_no_record_is_skipped(
    logeion_broker: Broker, client: logeion.Client, faults: Faults, name: str
) -> None:
    logeion_broker.produce(name, b"in")
    producer, consumer = impatient(client, name), member(client, name, name)
    faults.error("EndTxn", "COORDINATOR_LOAD_IN_PROGRESS")
    for error in (ZeroDivisionError, TransactionFailedError):
        assert next(iter(consumer)).offset == 0
        with pytest.raises(error), producer.transaction(consumer):
            producer.send(name, b"aborted").result()
            raise ZeroDivisionError
    faults.clear()
    assert next(iter(consumer)).offset == 0
    with producer.transaction(consumer):
        producer.send(name, b"out")
    assert committed(logeion_broker.bootstrap, name) == [b"in", b"out"]


@pytest.mark.parametrize("version", [1, 2])
def test_a_record_that_arrives_after_its_abort_does_not_join_the_next_transaction(
    logeion_broker: Broker, client: logeion.Client, faults: Faults, name: str, version: int
) -> None:
    producer = client.producer(transactional_id=name, max_transaction_version=version, delivery_timeout_ms=6000)
    write(producer, name, 1)
    faults.delay("Produce", 25).once()
    with pytest.raises(TransactionFailedError, match="not delivered"):
        write(producer, name, 2)
    with producer.transaction():
        producer.send(name, b"3")
        faults.clear()
    assert committed(logeion_broker.bootstrap, name) == [b"1", b"3"]
