"""Transactions of our client against a real broker, in both versions of the protocol. Also run against Apache Kafka."""

from __future__ import annotations

import asyncio
import copy
import time
import uuid
from collections.abc import Iterator
from typing import Any

import pytest

import logeion
from logeion import TopicPartition, TransactionFailedError, TransactionFatalError, TransactionStateError, errors
from logeion.client.aio import subscriber
from logeion.client.producer import transaction_requests
from logeion.client.producer.transaction_state import TransactionState
from tests.client.transactions import committed, member
from tests.harness.polling import until

pytestmark = pytest.mark.not_on_tansu("transactions are not tried there")


@pytest.fixture
def client(logeion_client: logeion.Client) -> logeion.Client:
    return logeion_client


@pytest.fixture
def name(logeion_topic: Any) -> str:
    """The name of a topic with two partitions; also the test's transactional id and group."""
    return str(logeion_topic(2, configs={"max.message.bytes": "2000"}))


@pytest.fixture(params=[1, 2])
def version(request: pytest.FixtureRequest) -> int:
    return int(request.param)


@pytest.fixture
def producer(client: logeion.Client, name: str, version: int) -> Iterator[logeion.Producer]:
    with client.producer(transactional_id=name, max_transaction_version=version) as made:
        yield made


@pytest.fixture
def source(client: logeion.Client, logeion_topic: Any) -> str:
    topic = str(logeion_topic())
    with client.producer() as plain:
        for value in (b"0", b"1", b"2", b"3"):
            plain.send(topic, value)
    return topic


def test_committed_records_are_read_and_aborted_ones_are_not(
    kafka_bootstrap: str, producer: logeion.Producer, name: str
) -> None:
    with producer.transaction():
        producer.send(name, b"a", partition=0)
        producer.send(name, b"b", partition=1)
    with pytest.raises(ZeroDivisionError), producer.transaction():
        producer.send(name, b"written", partition=0).result()
        unsent = producer.send(name, b"maybe written", partition=1)
        raise ZeroDivisionError
    assert unsent.done()
    with producer.transaction():
        pass
    with producer.transaction():
        producer.send(name, b"c", partition=1)
    assert committed(kafka_bootstrap, name) == [b"a", b"b", b"c"]


def test_only_version_2_has_an_epoch_for_each_transaction(
    client: logeion.Client, producer: logeion.Producer, name: str, version: int
) -> None:
    for _ in range(3):
        with producer.transaction():
            producer.send(name, b"x", partition=0)
    assert client.admin.transaction(name).producer_epoch == (3 if version == 2 else 0)


@pytest.mark.parametrize(
    ("size", "partition", "cause"),
    [(3000, 0, errors.MessageTooLargeError), (1, 9, errors.UnknownTopicOrPartitionError)],
)
def test_one_failed_record_fails_the_transaction_and_the_next_one_works(
    kafka_bootstrap: str, producer: logeion.Producer, name: str, size: int, partition: int, cause: type[Exception]
) -> None:
    with pytest.raises(TransactionFailedError) as raised, producer.transaction():
        producer.send(name, b"lost", partition=0).result()
        producer.send(name, bytes(size), partition=partition)
    assert isinstance(raised.value.__cause__, cause)
    with producer.transaction():
        producer.send(name, b"kept", partition=0)
    assert committed(kafka_bootstrap, name) == [b"kept"]


def test_a_transaction_may_be_larger_than_the_buffer(
    kafka_bootstrap: str, client: logeion.Client, name: str, version: int
) -> None:
    values = [b"%0100d" % number for number in range(300)]
    producer = client.producer(transactional_id=name, max_transaction_version=version, buffer_memory=8000)
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        for value in values:
            producer.send(name, value, partition=0)
        end()
    assert committed(kafka_bootstrap, name) == values


def test_a_new_producer_fences_the_old_one(
    kafka_bootstrap: str, client: logeion.Client, producer: logeion.Producer, name: str
) -> None:
    with pytest.raises(TransactionFatalError, match="no other producer"), producer.transaction():
        producer.send(name, b"zombie", partition=0).result()
        with client.producer(transactional_id=name) as newer, newer.transaction():
            newer.send(name, b"new", partition=0)
        producer.send(name, b"zombie", partition=0)
    with pytest.raises(TransactionFatalError):
        producer.begin_transaction()
    assert committed(kafka_bootstrap, name) == [b"new"]


def test_a_fenced_producer_that_wakes_after_a_pause_leaves_its_successors_transaction_alone(
    kafka_bootstrap: str, client: logeion.Client, producer: logeion.Producer, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    producer.init_transactions()
    with client.producer(transactional_id=name) as newer:
        newer.init_transactions()
        monkeypatch.setattr(transaction_requests, "QUIET_S", 0.001)
        monkeypatch.setattr(transaction_requests, "CHECK_S", 60)
        for value in (b"0", b"1"):
            with newer.transaction():
                newer.send(name, value, partition=0).result()
                with pytest.raises(TransactionFatalError, match="no other producer"):
                    producer.begin_transaction()
    assert committed(kafka_bootstrap, name) == [b"0", b"1"]


@pytest.mark.second_tier
def test_a_timeout_aborts_and_in_version_2_the_producer_goes_on(
    kafka_bootstrap: str, client: logeion.Client, name: str, version: int
) -> None:
    producer = client.producer(transactional_id=name, max_transaction_version=version, transaction_timeout_ms=5000)
    with pytest.raises(TransactionFailedError if version == 2 else TransactionFatalError), producer.transaction():
        producer.send(name, b"late").result()
        until(lambda: client.admin.transaction(name).state == "CompleteAbort", 30, "the timeout")
    if version == 2:
        producer.begin_transaction()
    assert committed(kafka_bootstrap, name) == []


def test_closing_aborts_an_open_transaction(kafka_bootstrap: str, producer: logeion.Producer, name: str) -> None:
    producer.begin_transaction()
    producer.send(name, b"open").result()
    producer.close()
    assert committed(kafka_bootstrap, name) == []
    with pytest.raises(logeion.ClosedError):
        producer.commit_transaction()


@pytest.mark.second_tier
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_offsets_are_committed_with_the_records_and_an_abort_rewinds(
    kafka_bootstrap: str, client: logeion.Client, producer: logeion.Producer, name: str, source: str, protocol: str
) -> None:
    consumer = member(client, source, name, group_protocol=protocol)
    seen = []
    for commit, record in zip([False, True, True, False, False, True], consumer, strict=False):
        seen.append(record.offset)
        producer.begin_transaction(consumer)
        producer.send(name, record.value, partition=0).result()
        producer.commit_transaction() if commit else producer.abort_transaction()
    assert seen == [0, 0, 1, 2, 2, 2]
    assert consumer.committed() == {(source, 0): 3}
    assert committed(kafka_bootstrap, name) == [b"0", b"1", b"2"]


@pytest.mark.second_tier
def test_a_transaction_fails_if_its_consumer_lost_the_partition_and_got_it_back(
    kafka_bootstrap: str, client: logeion.Client, name: str, source: str
) -> None:
    lost: list[Any] = []
    consumer = member(client, source, name, max_poll_interval_ms=1000, heartbeat_interval_ms=100, on_lost=lost.append)
    producer, records = client.producer(transactional_id=name), iter(consumer)
    with pytest.raises(TransactionFailedError, match="a rebalance"), producer.transaction(consumer):
        producer.send(name, next(records).value)
        until(lambda: lost, 30, "the loss of the partition")
        assert next(records).offset == 0, "the same record a second time"
    assert next(records).offset == 0
    assert committed(kafka_bootstrap, name) == []


def test_committed_waits_for_the_first_offset_of_a_transaction(
    kafka_bootstrap: str, name: str, source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def work() -> None:
        async with (
            logeion.aio.connect(kafka_bootstrap) as client,
            client.producer(transactional_id=name) as producer,
            member(client, source, name) as consumer,
        ):
            await consumer.batch(1)
            async with producer.transaction():
                await producer.send_offsets_to_transaction({TopicPartition(source, 0): 1}, name)
                monkeypatch.setattr(subscriber, "FIRST_COMMIT_S", 0.1)
                assert await asyncio.wait_for(consumer.committed(), 10) == {}, "an open transaction is no error"
                monkeypatch.setattr(subscriber, "FIRST_COMMIT_S", 30.0)
                asking = asyncio.create_task(consumer.committed())
                await asyncio.wait([asking], timeout=0.3)
                assert not asking.done()
            assert await asking == {(source, 0): 1}

    asyncio.run(work())


@pytest.mark.second_tier
def test_an_expelled_member_may_join_again_inside_its_next_transaction(
    client: logeion.Client, name: str, source: str
) -> None:
    lost: list[Any] = []
    settings = {"max_poll_interval_ms": 4000, "heartbeat_interval_ms": 100, "on_lost": lost.append}
    with member(client, source, name, **settings) as consumer, client.producer(transactional_id=name) as producer:
        producer.init_transactions()
        until(lambda: lost, 30, "the loss of the partition")
        with producer.transaction(consumer):
            producer.send(name, consumer.poll(30).value)
        assert consumer.committed() == {(source, 0): 1}


@pytest.mark.sparse("release")
@pytest.mark.second_tier
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("noticed", ["never", "before the transaction", "in the transaction"])
def test_an_expelled_member_commits_nothing_although_no_offset_moved(
    kafka_bootstrap: str, name: str, source: str, protocol: str, noticed: str
) -> None:
    async def expel(member: Any) -> None:
        """The member's task stands still, as in a frozen process, and the coordinator removes the member."""
        member._task.cancel()
        before = copy.deepcopy(member._membership)
        await member._leave_group()
        member._membership = before
        if noticed != "never":
            member._mark_expelled("a test")
            await member._drop_lost_partitions()

    async def work() -> None:
        async with (
            logeion.aio.connect(kafka_bootstrap) as client,
            client.producer(transactional_id=name) as producer,
            member(client, source, name, group_protocol=protocol) as consumer,
        ):
            await consumer.batch(1)
            for value in (b"moved", b"timer"):
                async with producer.transaction(consumer):
                    await producer.send(name, value, partition=0)
            if noticed != "in the transaction":
                await expel(consumer.member)
            with pytest.raises(TransactionFailedError):
                async with producer.transaction(consumer):
                    producer.send_nowait(name, b"zombie", partition=0)
                    if noticed == "in the transaction":
                        await expel(consumer.member)
            async with producer.transaction(consumer):
                pass
            assert await consumer.committed() == {(source, 0): 1}

    asyncio.run(work())
    assert committed(kafka_bootstrap, name) == [b"moved", b"timer"]


def test_an_unchanged_offset_does_not_replace_a_chosen_one(client: logeion.Client, name: str) -> None:
    with member(client, name, name) as consumer, client.producer(transactional_id=name) as producer:
        until(lambda: consumer.poll(0.05) or consumer.assignment, 30)
        with producer.transaction(consumer):
            producer.send_offsets_to_transaction({TopicPartition(name, 1): 5}, name)
        with producer.transaction(consumer):
            producer.send(name, b"timer")
        assert consumer.committed() == {(name, 0): 0, (name, 1): 5}


def test_an_offset_that_was_chosen_without_the_consumer_stays(client: logeion.Client, name: str) -> None:
    with member(client, name, name) as consumer, client.producer(transactional_id=name) as producer:
        until(lambda: consumer.poll(0.05) or consumer.assignment, 30)
        for offset, end in ((5, producer.commit_transaction), (7, producer.abort_transaction)):
            producer.begin_transaction()
            producer.send_offsets_to_transaction({TopicPartition(name, 1): offset}, name)
            end()
        for _ in range(2):
            with producer.transaction(consumer):
                producer.send(name, b"timer", partition=0)
            assert consumer.committed()[name, 1] == 5


def test_only_records_replace_a_chosen_offset_and_markers_do_not(kafka_bootstrap: str, name: str) -> None:
    async def work() -> None:
        async with (
            logeion.aio.connect(kafka_bootstrap) as client,
            client.producer(transactional_id=name) as producer,
            member(client, name, name) as consumer,
        ):
            await producer.begin_transaction()
            await producer.send(name, b"aborted", partition=1)
            await producer.abort_transaction()
            reading = asyncio.create_task(consumer.batch(1))
            while 2 not in consumer.member.commits.uncommitted_offsets().values():
                await asyncio.wait([reading], timeout=0.01)
            reading.cancel()
            async with producer.transaction(consumer):
                await producer.send_offsets_to_transaction({TopicPartition(name, 1): 9}, name)
            async with producer.transaction(consumer):
                await producer.send(name, b"record", partition=1)
            assert (await consumer.committed())[name, 1] == 9
            async with producer.transaction(consumer):
                await consumer.batch(1)
            assert (await consumer.committed())[name, 1] in (3, 4)

    asyncio.run(work())


def test_the_error_for_a_forgotten_producer_names_the_expiry() -> None:
    failure = TransactionState("idle").on_request_failed(
        "commit_transaction", errors.InvalidProducerIdMappingError("EndTxn")
    )
    assert "transactional.id.expiration.ms" in failure.hint


def test_chosen_offsets_count_only_with_their_commit(
    client: logeion.Client, producer: logeion.Producer, name: str
) -> None:
    for offset, end in ((5, producer.commit_transaction), (7, producer.abort_transaction)):
        producer.begin_transaction()
        producer.send_offsets_to_transaction({TopicPartition(name, 1): offset}, name)
        end()
    assert member(client, name, name).committed() == {(name, 1): 5}


def test_with_asyncio_a_cancelled_block_aborts_and_a_waiting_record_stays_out(
    kafka_bootstrap: str, name: str, source: str
) -> None:
    async def work() -> None:
        async with logeion.aio.Producer(bootstrap_servers=kafka_bootstrap, transactional_id=name) as producer:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(None) as limit, producer.transaction():
                    await producer.send(name, b"cancelled")
                    limit.reschedule(0)
                    await asyncio.Event().wait()
            async with producer.transaction():
                waiting = asyncio.create_task(producer.send(source, b"waits for metadata"))
                await asyncio.wait([waiting], timeout=0)
            async with producer.transaction():
                with pytest.raises(TransactionStateError, match="has ended"):
                    await waiting
                producer.send_nowait(name, b"kept")

    asyncio.run(work())
    assert committed(kafka_bootstrap, name) == [b"kept"]


def test_wrong_calls_say_what_to_do_and_leave_the_transaction_alone(
    kafka_bootstrap: str, client: logeion.Client, name: str
) -> None:
    with pytest.raises(TransactionStateError, match="transactional_id="):
        client.producer().begin_transaction()
    producer = client.producer(transactional_id=name)
    for call in (producer.commit_transaction, lambda: producer.send(name, b"outside")):
        with pytest.raises(TransactionStateError, match="no transaction is open"):
            call()
    with pytest.raises(logeion.ConfigError, match="enable_auto_commit=False"):
        producer.begin_transaction(client.consume(name, group=name))
    with pytest.raises(logeion.ConfigError, match="group="):
        producer.begin_transaction(client.consume(name))
    with producer.transaction():
        with pytest.raises(TransactionStateError, match="a transaction is open"), producer.transaction():
            pass
        producer.send(name, b"kept")
    assert committed(kafka_bootstrap, name) == [b"kept"]
    with pytest.raises(TransactionFatalError, match=r"transaction\.max\.timeout\.ms"):
        client.producer(transactional_id=name, transaction_timeout_ms=10**9).init_transactions()


@pytest.mark.parametrize(
    "wrong",
    [
        {"transactional_id": ""},
        {"acks": 1},
        {"enable_idempotence": False},
        {"transaction_timeout_ms": 0},
        {"max_transaction_version": 3},
    ],
)
def test_wrong_settings_are_refused_by_name(client: logeion.Client, wrong: dict[str, Any]) -> None:
    with pytest.raises(logeion.ConfigError, match=next(iter(wrong))):
        client.producer(**{"transactional_id": "any", **wrong})


def test_an_admin_sees_an_open_transaction_and_aborts_it(
    kafka_bootstrap: str, client: logeion.Client, producer: logeion.Producer, name: str
) -> None:
    admin, tp = client.admin, TopicPartition(name, 1)
    producer.begin_transaction()
    producer.send(name, b"open", partition=1).result()
    assert name in [transaction.transactional_id for transaction in admin.transactions(states=["Ongoing"])]
    assert name not in [transaction.transactional_id for transaction in admin.transactions(states=["Empty"])]
    info = admin.transaction(name)
    assert (info.state, info.partitions, info.timeout_ms) == ("Ongoing", [tp], 60_000)
    assert info.started_ms == pytest.approx(time.time() * 1000, abs=60_000)
    assert [(producer.producer_id, producer.open_from) for producer in admin.producers([tp])] == [(info.producer_id, 0)]
    assert admin.hanging_transactions(older_than_s=0) == []
    admin.abort_transaction(name)
    with pytest.raises(TransactionFatalError):
        producer.commit_transaction()
    assert committed(kafka_bootstrap, name) == []
    with pytest.raises(errors.TransactionalIdNotFoundError):
        admin.abort_transaction(uuid.uuid4().hex)
    with pytest.raises(errors.UnknownTopicOrPartitionError):
        admin.producers([TopicPartition(name, 2)])
