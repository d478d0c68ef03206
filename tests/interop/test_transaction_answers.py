"""The error codes for the wrong use of transactions. `make kafka-peer` shows that Apache Kafka gives the same codes."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition

from logeion.actors.transactions import records, states
from logeion.wire import apis
from logeion.wire.records import Record, build_batch
from tests.harness.error_codes import Code
from tests.harness.wire_client import ask
from tests.interop.asking import NOT_YET, settled

pytestmark = pytest.mark.second_tier

CONCURRENT = Code.CONCURRENT_TRANSACTIONS
# The versions of EndTxn before and with KIP-890.
OLD, NEW = 3, 5


def patiently(question: Callable[[], Any], passing: Any = (*NOT_YET, CONCURRENT)) -> Any:
    """The first answer that is not a passing one."""
    deadline = time.monotonic() + 30
    while (answer := question()) in passing:
        assert time.monotonic() < deadline, f"still {answer}"
        time.sleep(0.02)
    return answer


class Producer:
    """A transactional producer that sends whatever it is told. Its id is the name of its topic."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self.bootstrap, self.topic, self.name = bootstrap, topic, topic
        self.id = self.epoch = -1
        settled(lambda: self.ask(10, 3, apis.FindCoordinatorRequest(key=topic, key_type=1)).error_code)
        assert self.init() == 0

    def ask(self, key: int, version: int, request: Any) -> Any:
        return ask(self.bootstrap, key, version, request)

    def granted(self, response: Any) -> Any:
        if not response.error_code and response.producer_id >= 0:
            self.id, self.epoch = response.producer_id, response.producer_epoch
        return response.error_code

    def init(self, timeout_ms: int = 60_000, *, again: bool = False, version: int = 4) -> Any:
        request = apis.InitProducerIdRequest(self.name, timeout_ms, *((self.id, self.epoch) if again else (-1, -1)))
        return patiently(lambda: self.granted(self.ask(22, version, request)))

    def add(self, *partitions: int, version: int = 3) -> Any:
        topics = [apis.AddPartitionsToTxnTopic(self.topic, list(partitions))]
        request = apis.AddPartitionsToTxnRequest([], self.name, self.id, self.epoch, topics)

        def codes() -> list[int]:
            results = self.ask(24, version, request).results_by_topic_v3_and_below[0].results_by_partition
            return [
                result.partition_error_code
                for result in sorted(results, key=lambda partition: partition.partition_index)
            ]

        return patiently(
            codes, [[code] * len(partitions) for code in (*NOT_YET, CONCURRENT, Code.UNKNOWN_TOPIC_OR_PARTITION)]
        )

    def add_offsets(self) -> Any:
        request = apis.AddOffsetsToTxnRequest(self.name, self.id, self.epoch, "group")
        return patiently(lambda: self.ask(25, 3, request).error_code)

    def produce(self, partition: int, version: int = 9, sequence: int = 0) -> Any:
        record = Record(0, int(time.time() * 1000), None, b"v")
        batch = build_batch(
            [record], producer_id=self.id, producer_epoch=self.epoch, base_sequence=sequence, transactional=True
        )
        data = apis.TopicProduceData(
            name=self.topic, partition_data=[apis.PartitionProduceData(partition, bytes(batch))]
        )
        request = apis.ProduceRequest(transactional_id=self.name, acks=-1, timeout_ms=10_000, topic_data=[data])
        passing = (Code.UNKNOWN_TOPIC_OR_PARTITION, Code.NOT_LEADER_OR_FOLLOWER, Code.NOT_ENOUGH_REPLICAS, CONCURRENT)
        return patiently(lambda: self.ask(0, version, request).responses[0].partition_responses[0].error_code, passing)

    def end(self, version: int, commit: bool = True) -> Any:
        request = apis.EndTxnRequest(self.name, self.id, self.epoch, commit)
        return patiently(lambda: self.granted(self.ask(26, version, request)))

    def described(self) -> Any:
        return self.ask(65, 0, apis.DescribeTransactionsRequest([self.name])).transaction_states[0]

    def outcome(self) -> Any:
        return patiently(lambda: self.described().transaction_state, ("Ongoing", "PrepareAbort", "PrepareCommit"))


@pytest.fixture
def producer(bootstrap: str, make_topic: Callable[..., str]) -> Producer:
    return Producer(bootstrap, make_topic(2))


def test_an_unknown_id_or_another_producer_has_no_mapping(producer: Producer) -> None:
    producer.id += 1
    assert (producer.add(0), producer.end(OLD), producer.end(NEW), producer.init(again=True)) == (
        [Code.INVALID_PRODUCER_ID_MAPPING],
        Code.INVALID_PRODUCER_ID_MAPPING,
        Code.INVALID_PRODUCER_ID_MAPPING,
        Code.PRODUCER_FENCED,
    )
    producer.name += "-unknown"
    assert (producer.add(0), producer.add_offsets(), producer.end(OLD), producer.end(NEW)) == (
        [Code.INVALID_PRODUCER_ID_MAPPING],
        Code.INVALID_PRODUCER_ID_MAPPING,
        Code.INVALID_PRODUCER_ID_MAPPING,
        Code.INVALID_PRODUCER_ID_MAPPING,
    )
    assert (producer.produce(0), producer.produce(0, 12), producer.described().error_code) == (
        Code.INVALID_PRODUCER_ID_MAPPING,
        Code.INVALID_PRODUCER_ID_MAPPING,
        Code.TRANSACTIONAL_ID_NOT_FOUND,
    )


def test_a_bad_time_out_and_an_empty_id_are_refused(producer: Producer) -> None:
    assert (producer.init(0), producer.init(900_001)) == (
        Code.INVALID_TRANSACTION_TIMEOUT,
        Code.INVALID_TRANSACTION_TIMEOUT,
    )
    producer.name = ""
    assert (producer.init(), producer.add(0), producer.end(OLD)) == (
        Code.INVALID_REQUEST,
        [Code.INVALID_REQUEST],
        Code.INVALID_REQUEST,
    )


@pytest.mark.parametrize("epoch", [0, 9])
def test_a_wrong_epoch_is_fenced_with_the_code_that_the_version_knows(producer: Producer, epoch: int) -> None:
    assert (producer.init(), producer.epoch) == (0, 1)
    producer.epoch = epoch
    assert (producer.add(0), producer.add_offsets(), producer.end(OLD), producer.end(NEW)) == (
        [Code.PRODUCER_FENCED],
        Code.PRODUCER_FENCED,
        Code.PRODUCER_FENCED,
        Code.PRODUCER_FENCED,
    )
    assert (producer.add(0, version=1), producer.end(1)) == ([Code.INVALID_PRODUCER_EPOCH], Code.INVALID_PRODUCER_EPOCH)
    assert (producer.init(again=True), producer.init(again=True, version=3)) == (
        Code.PRODUCER_FENCED,
        Code.INVALID_PRODUCER_EPOCH,
    )
    assert (producer.produce(0), producer.produce(0, 12)) == (Code.INVALID_PRODUCER_EPOCH, Code.INVALID_PRODUCER_EPOCH)


def test_a_partition_that_was_not_added_takes_no_batch(producer: Producer) -> None:
    assert (producer.add(0), producer.add(1, 2)) == (
        [0],
        [Code.OPERATION_NOT_ATTEMPTED, Code.UNKNOWN_TOPIC_OR_PARTITION],
    )
    assert (producer.produce(0), producer.produce(1), producer.produce(1, 11)) == (
        0,
        Code.INVALID_TXN_STATE,
        Code.TRANSACTION_ABORTABLE,
    )
    assert (producer.end(OLD, False), producer.outcome()) == (0, "CompleteAbort")
    assert producer.produce(0, sequence=1) == Code.INVALID_TXN_STATE


def test_without_a_transaction_only_the_new_protocol_can_abort(producer: Producer) -> None:
    assert (producer.end(OLD), producer.end(OLD, False), producer.end(NEW)) == (
        Code.INVALID_TXN_STATE,
        Code.INVALID_TXN_STATE,
        Code.INVALID_TXN_STATE,
    )
    assert (producer.end(NEW, False), producer.epoch) == (0, 1)


def test_each_transaction_of_the_new_protocol_has_its_own_epoch(producer: Producer) -> None:
    assert (producer.produce(0, 12), producer.end(NEW), producer.outcome()) == (0, 0, "CompleteCommit")
    producer.epoch -= 1
    assert (producer.produce(0, 12, 1), producer.end(NEW, False), producer.end(NEW), producer.epoch) == (
        Code.INVALID_PRODUCER_EPOCH,
        Code.INVALID_TXN_STATE,
        0,
        1,
    )


def test_a_commit_after_the_time_out_fails(producer: Producer) -> None:
    assert (producer.init(1), producer.add(0), producer.outcome()) == (0, [0], "CompleteAbort")
    assert (producer.end(OLD), producer.end(NEW), producer.produce(0)) == (
        Code.PRODUCER_FENCED,
        Code.INVALID_TXN_STATE,
        Code.INVALID_PRODUCER_EPOCH,
    )
    assert (producer.init(again=True), producer.add(0), producer.end(OLD)) == (0, [0], 0)


def test_of_two_commits_at_once_one_is_told_to_ask_again(producer: Producer) -> None:
    request = apis.EndTxnRequest(producer.name, producer.id, producer.epoch, True)

    def race() -> list[int]:
        assert producer.add(0) == [0]
        with ThreadPoolExecutor(2) as pool:
            return sorted(pool.map(lambda _: producer.ask(26, OLD, request).error_code, range(2)))

    assert patiently(race, [[0, 0]]) == [0, CONCURRENT]


def test_a_deleted_topic_does_not_hold_up_a_commit(producer: Producer, client_named: Callable[[str], Any]) -> None:
    admin = client_named("confluent-kafka")
    producer.topic += "-deleted"
    admin.create_topic(producer.topic, 1, {})
    assert producer.produce(0, 12) == 0
    admin.delete_topic(producer.topic)
    assert (producer.end(NEW), producer.outcome()) == (0, "CompleteCommit")


def test_transactions_are_described_and_filtered(producer: Producer) -> None:
    def listed(**filters: Any) -> bool:
        found = producer.ask(66, 2, apis.ListTransactionsRequest(**filters)).transaction_states
        return apis.ListedTransaction(producer.name, producer.id, "Ongoing") in found

    assert producer.add(1) == [0]
    assert producer.described().topics == [apis.DescribedTransactionTopic(producer.topic, [1])]
    assert listed() and listed(state_filters=["Ongoing"], transactional_id_pattern="interop.*")
    assert not listed(state_filters=["Empty"]) and not listed(producer_id_filters=[producer.id + 1])
    assert not listed(duration_filter=600_000) and not listed(transactional_id_pattern="interop")
    assert producer.ask(66, 2, apis.ListTransactionsRequest(state_filters=["Odd"])).unknown_state_filters == ["Odd"]
    assert (
        producer.ask(66, 2, apis.ListTransactionsRequest(transactional_id_pattern="(")).error_code
        == Code.INVALID_REGULAR_EXPRESSION
    )


def test_an_operators_marker_needs_the_producers_epoch(producer: Producer) -> None:
    def abort(epoch: int, partition: int = 0) -> Any:
        marker = apis.WritableTxnMarker(
            producer.id, epoch, False, [apis.WritableTxnMarkerTopic(producer.topic, [partition])]
        )
        return producer.ask(27, 1, apis.WriteTxnMarkersRequest([marker])).markers[0].topics[0].partitions[0].error_code

    assert (producer.init(), producer.produce(0, 12)) == (0, 0)
    assert (abort(0), abort(1, 2), abort(1)) == (Code.INVALID_PRODUCER_EPOCH, Code.UNKNOWN_TOPIC_OR_PARTITION, 0)


def test_the_log_has_each_state_in_kafkas_format(producer: Producer) -> None:
    assert (producer.add(1), producer.end(OLD), producer.outcome()) == ([0], 0, "CompleteCommit")
    reader = Consumer({"bootstrap.servers": producer.bootstrap, "group.id": producer.name, "enable.auto.commit": False})
    topic, found = "__transaction_state", list[Any]()
    try:
        reader.assign(
            [
                TopicPartition(topic, partition, 0)
                for partition in reader.list_topics(topic, 30).topics[topic].partitions
            ]
        )
        while len(found) < 4:
            record: Any = reader.poll(30)
            name, state = records.decode(record.key(), record.value()) or ("", None)
            if state and name == producer.name:
                assert records.encode(producer.name, state) == (record.key(), record.value())
                found.append((state.state, len(state.partitions)))
    finally:
        reader.close()
    assert found == [(states.EMPTY, 0), (states.ONGOING, 1), (states.PREPARE_COMMIT, 1), (states.COMPLETE_COMMIT, 0)]
