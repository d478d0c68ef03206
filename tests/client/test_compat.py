"""The same program with kafka-python and with ``logeion.compat.kafka``: each test runs with both."""

from __future__ import annotations

import contextlib
import importlib
import time
import uuid
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

import pytest

import logeion
from tests.harness.error_codes import Code
from tests.harness.polling import until


@pytest.fixture(params=["kafka", "logeion.compat.kafka"])
def kafka(request: pytest.FixtureRequest) -> ModuleType:
    """The library, by the one line that a program changes."""
    errors = importlib.import_module(f"{request.param}.errors")
    module = importlib.import_module(request.param)
    assert module.__name__ in errors.__name__
    return module


@pytest.fixture
def admin(kafka: ModuleType, bootstrap: str) -> Iterator[Any]:
    client = kafka.KafkaAdminClient(bootstrap_servers=bootstrap)
    yield client
    client.close()


@pytest.fixture
def topic(admin: Any) -> str:
    name = f"compat-{uuid.uuid4().hex[:12]}"
    admin.create_topics({name: {"num_partitions": 2}}, wait_for_metadata=True)
    return name


@pytest.fixture
def producer(kafka: ModuleType, bootstrap: str) -> Iterator[Any]:
    made = kafka.KafkaProducer(bootstrap_servers=bootstrap)
    yield made
    made.close()


def errors_of(kafka: ModuleType) -> Any:
    return importlib.import_module(f"{kafka.__name__}.errors")


def polled(consumer: Any, count: int) -> list[Any]:
    """Poll for ``count`` records."""
    found: list[Any] = []
    deadline = time.monotonic() + 30
    while len(found) < count and time.monotonic() < deadline:
        # A poll that ends during a join can leave kafka-python 3.0.12 half joined for ever.
        for rows in consumer.poll(timeout_ms=30_000).values():
            found += rows
    assert len(found) == count
    return found


def test_a_record_goes_out_and_comes_back(kafka: ModuleType, bootstrap: str, producer: Any, topic: str) -> None:
    told: list[Any] = []
    future = producer.send(topic, b"value", b"key", headers=[("h", b"x")], partition=1, timestamp_ms=1_700_000_000_000)
    future.add_callback(told.append)
    where = future.get(timeout=10)
    assert where == (topic, 1, kafka.TopicPartition(topic, 1), 0, 1_700_000_000_000, None, 3, 5, 2)
    assert future.succeeded() and future.is_done and not future.failed()
    producer.flush()
    assert producer.partitions_for(topic) == {0, 1}
    consumer = kafka.KafkaConsumer(
        topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest", consumer_timeout_ms=10_000
    )
    record = next(consumer)
    consumer.close()
    assert (record.topic, record.partition, record.offset) == (topic, 1, 0)
    assert (record.key, record.value, record.headers) == (b"key", b"value", [("h", b"x")])
    assert (record.timestamp, record.timestamp_type) == (1_700_000_000_000, 0)
    assert (record.serialized_key_size, record.serialized_value_size, record.serialized_header_size) == (3, 5, 2)
    while not told:
        time.sleep(0.01)
    assert told == [where]


def test_serializers_and_deserializers(kafka: ModuleType, bootstrap: str, topic: str) -> None:
    with_str: Callable[[str], bytes] = str.encode
    made = kafka.KafkaProducer(bootstrap_servers=bootstrap, key_serializer=with_str, value_serializer=with_str)
    made.send(topic, "grün", key="k").get(10)
    made.close()
    consumer = kafka.KafkaConsumer(
        topic,
        bootstrap_servers=bootstrap,
        auto_offset_reset="earliest",
        key_deserializer=bytes.decode,
        value_deserializer=bytes.decode,
    )
    (record,) = polled(consumer, 1)
    consumer.close()
    assert (record.key, record.value) == ("k", "grün")


def test_a_record_that_cannot_be_deserialized_stays_where_it_is_and_takes_no_other_along(
    kafka: ModuleType, bootstrap: str, producer: Any, topic: str
) -> None:
    for text in (b"1", b"2", b"three", b"4"):
        producer.send(topic, text, partition=0)
    producer.flush()
    where = kafka.TopicPartition(topic, 0)
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=bootstrap, auto_offset_reset="earliest", value_deserializer=int, group_id=f"{topic}-int"
    )
    consumer.assign([where])
    found: list[int] = []
    deadline = time.monotonic() + 20
    with pytest.raises(Exception, match="three"):
        while time.monotonic() < deadline:
            found += [record.value for record in consumer.poll(200).get(where, ())]
    assert found == [1, 2] and consumer.position(where) == 2
    consumer.commit()
    assert consumer.committed(where) == 2
    if kafka.__name__ != "kafka":  # which raises again: it keeps the record at hand
        consumer.seek(where, 3)
        assert [record.value for record in polled(consumer, 1)] == [4]
    consumer.close()


@pytest.mark.second_tier
def test_a_seek_by_the_listener_comes_before_the_first_record(
    kafka: ModuleType, bootstrap: str, producer: Any, topic: str
) -> None:
    for number in range(10):
        producer.send(topic, b"%d" % number, partition=0)
    producer.flush()
    consumer = kafka.KafkaConsumer(bootstrap_servers=bootstrap, auto_offset_reset="earliest", group_id=f"{topic}-seek")

    class Listener(kafka.ConsumerRebalanceListener):  # type: ignore[misc, name-defined]
        def on_partitions_revoked(self, revoked: Any) -> None: ...

        def on_partitions_assigned(self, assigned: Any) -> None:
            time.sleep(0.2)  # nothing may happen: no record of before the seek
            for tp in assigned:
                consumer.seek(tp, 7 if tp.partition == 0 else 0)

    consumer.subscribe([topic], listener=Listener())
    assert [record.value for record in polled(consumer, 3)] == [b"7", b"8", b"9"]
    consumer.close()


@pytest.mark.not_on_tansu("committed metadata is not kept")
def test_a_group_goes_on_where_it_has_committed(
    kafka: ModuleType, bootstrap: str, producer: Any, admin: Any, topic: str
) -> None:
    for number in range(10):
        producer.send(topic, b"%d" % number, partition=0)
    producer.flush()
    settings = {"bootstrap_servers": bootstrap, "group_id": topic, "auto_offset_reset": "earliest"}
    settings["session_timeout_ms"] = 6000  # Tansu lets a new group wait for half of it
    first = kafka.KafkaConsumer(topic, enable_auto_commit=False, max_poll_records=4, **settings)
    assert [record.value for record in polled(first, 4)] == [b"0", b"1", b"2", b"3"]
    partition_0, partition_1 = (kafka.TopicPartition(topic, index) for index in (0, 1))
    assert first.position(partition_0) == 4 and first.assignment() == {partition_0, partition_1}
    first.commit()
    assert first.committed(partition_0) == 4
    first.commit({partition_0: kafka.OffsetAndMetadata(6, "note", -1)})
    assert tuple(first.committed(partition_0, metadata=True))[:2] == (6, "note")
    assert first.subscription() == {topic}
    assert first.group_metadata().group_id == topic
    first.close()
    second = kafka.KafkaConsumer(topic, **settings)
    assert [record.value for record in polled(second, 4)] == [b"6", b"7", b"8", b"9"]
    second.close()
    found = admin.list_group_offsets([topic])[topic]
    assert found[partition_0].offset == 10
    assert topic in [group["group_id"] for group in admin.list_groups()]
    assert admin.delete_groups([topic]) == {topic: "OK"}


@pytest.mark.second_tier
@pytest.mark.not_on_tansu("ListOffsets tells the beginning of the last batch for the end")
def test_partitions_that_are_assigned_are_sought_and_paused(
    kafka: ModuleType, bootstrap: str, producer: Any, topic: str
) -> None:
    for number in range(10):
        producer.send(topic, b"%d" % number, partition=0, timestamp_ms=1000 + number)
    producer.flush()
    tp = kafka.TopicPartition(topic, 0)
    consumer = kafka.KafkaConsumer(bootstrap_servers=bootstrap, auto_offset_reset="earliest")
    with pytest.raises(errors_of(kafka).IllegalStateError):
        consumer.position(tp)
    consumer.assign([tp])
    assert consumer.assignment() == {tp}
    assert len(polled(consumer, 10)) == 10
    assert consumer.position(tp) == 10 and consumer.highwater(tp) == 10
    consumer.seek(tp, 7)
    assert [record.value for record in polled(consumer, 3)] == [b"7", b"8", b"9"]
    consumer.seek_to_beginning(tp)
    assert polled(consumer, 10)[0].offset == 0
    assert consumer.beginning_offsets([tp]) == {tp: 0} and consumer.end_offsets([tp]) == {tp: 10}
    found = consumer.offsets_for_times({tp: 1004})[tp]
    assert (found.offset, found.timestamp) == (4, 1004)
    assert consumer.offsets_for_times({tp: 5000}) == {tp: None}
    consumer.seek(tp, 0)
    consumer.pause(tp)
    assert consumer.paused() == {tp} and consumer.poll(timeout_ms=200) == {}
    consumer.resume(tp)
    assert len(polled(consumer, 10)) == 10
    with pytest.raises(ValueError, match="Unassigned"):
        consumer.seek(kafka.TopicPartition(topic, 1), 0)
    with pytest.raises(errors_of(kafka).IllegalStateError):
        consumer.subscribe([topic])
    assert topic in consumer.topics() and consumer.partitions_for_topic(topic) == {0, 1}
    consumer.close()


def test_a_pattern_finds_topics_and_a_listener_is_told(
    kafka: ModuleType, bootstrap: str, producer: Any, topic: str
) -> None:
    told: list[tuple[str, set[Any]]] = []

    class Listener(kafka.ConsumerRebalanceListener):  # type: ignore[misc, name-defined]
        def on_partitions_revoked(self, revoked: Any) -> None:
            told.append(("revoked", set(revoked)))

        def on_partitions_assigned(self, assigned: Any) -> None:
            told.append(("assigned", set(assigned)))

    producer.send(topic, b"x", partition=0).get(10)
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=bootstrap, group_id=topic, auto_offset_reset="earliest", session_timeout_ms=6000
    )
    consumer.subscribe(pattern=f"^{topic[:-2]}.*", listener=Listener())
    (record,) = polled(consumer, 1)
    assert record.value == b"x"
    everything = {kafka.TopicPartition(topic, index) for index in (0, 1)}
    assert ("assigned", everything) in told
    consumer.close()
    assert told[-1] == ("revoked", everything)


@pytest.mark.second_tier
def test_iterating_ends_after_consumer_timeout_ms(kafka: ModuleType, bootstrap: str, producer: Any, topic: str) -> None:
    for number in range(3):
        producer.send(topic, b"%d" % number, partition=0)
    producer.flush()
    consumer = kafka.KafkaConsumer(
        topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest", consumer_timeout_ms=1500
    )
    # The time to connect counts too, so the first loops may end before any record.
    assert until(lambda: [record.value for record in consumer], 30) == [b"0", b"1", b"2"]
    consumer.close()


@pytest.mark.not_on_tansu("CreatePartitions is unknown to it")
def test_topics_and_their_configurations(kafka: ModuleType, admin: Any, topic: str) -> None:
    library = importlib.import_module(f"{kafka.__name__}.admin")
    errors = errors_of(kafka)
    assert topic in admin.list_topics()
    (found,) = admin.describe_topics([topic])
    assert found["name"] == topic and found["error_code"] == 0 and len(found["partitions"]) == 2
    assert set(found["partitions"][0]) >= {"partition_index", "leader_id", "replica_nodes", "isr_nodes"}
    assert admin.describe_topics(["nobody-has-this"])[0]["error_code"] == Code.UNKNOWN_TOPIC_OR_PARTITION
    with pytest.raises(errors.TopicAlreadyExistsError):
        admin.create_topics([topic])
    assert admin.create_topics([topic], raise_errors=False)["topics"][0]["error_code"] == Code.TOPIC_ALREADY_EXISTS
    admin.create_partitions({topic: 3})
    assert len(admin.describe_topics([topic])[0]["partitions"]) == 3
    resource = library.ConfigResource("topic", topic, {"retention.ms": "1234567"})
    admin.alter_configs([resource])

    def shown() -> Any:
        return admin.describe_configs([library.ConfigResource("topic", topic)])["topic"][topic]

    # Apache Kafka answers before its brokers have applied the change.
    until(lambda: shown().get("retention.ms", {}).get("value") == "1234567", 60, shown)
    assert "segment.bytes" not in shown()
    cluster = admin.describe_cluster()
    assert cluster["brokers"][0]["port"] > 0 and cluster["cluster_id"]
    admin.delete_topics([topic])
    with pytest.raises(errors.UnknownTopicOrPartitionError):
        admin.delete_topics([topic])


@pytest.mark.not_on_tansu("MESSAGE_TOO_LARGE is unknown to it")
def test_mistakes_are_told_alike(kafka: ModuleType, bootstrap: str, producer: Any, topic: str) -> None:
    errors = errors_of(kafka)
    with pytest.raises(ValueError, match="Unrecognized configs"):
        kafka.KafkaProducer(bootstrap_servers=bootstrap, liger_ms=1)
    with pytest.raises(TypeError):
        producer.send(topic, "text")
    with pytest.raises(errors.MessageSizeTooLargeError):
        producer.send(topic, b"x" * 2_000_000).get(10)
    other = kafka.KafkaProducer(bootstrap_servers=bootstrap)
    other.close()
    with pytest.raises(errors.IllegalStateError):
        other.send(topic, b"x")


def test_where_the_shim_says_at_once_what_the_other_waits_for(bootstrap: str) -> None:
    shim: Any = importlib.import_module("logeion.compat.kafka")
    consumer = shim.KafkaConsumer(bootstrap_servers=bootstrap)
    with pytest.raises(shim.errors.IllegalStateError):
        next(consumer)
    consumer.close()
    with pytest.raises(shim.errors.NoBrokersAvailable, match="bootstrap"):
        shim.KafkaProducer(bootstrap_servers="127.0.0.1:9")
    with pytest.raises(shim.errors.KafkaConfigurationError, match="SCRAM-SHA-256"):
        shim.KafkaProducer(bootstrap_servers=bootstrap, security_protocol="SASL_SSL", sasl_mechanism="GSSAPI")


@pytest.mark.second_tier
@pytest.mark.not_on_tansu("transactions are not tried there")
def test_transactions_are_aborted_committed_described_and_fenced(
    kafka: ModuleType, bootstrap: str, admin: Any, topic: str
) -> None:
    tp = kafka.TopicPartition(topic, 0)
    reading = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with (
        kafka.KafkaProducer(bootstrap_servers=bootstrap, transactional_id=topic) as producer,
        kafka.KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=topic, **reading) as consumer,
    ):
        producer.init_transactions()
        for value, end in ((b"aborted", producer.abort_transaction), (b"kept", producer.commit_transaction)):
            producer.begin_transaction()
            producer.send(topic, value, partition=0).get(30)
            end()
        assert [(record.offset, record.value) for record in polled(consumer, 1)] == [(2, b"kept")]
        producer.begin_transaction()
        producer.send_offsets_to_transaction({tp: kafka.OffsetAndMetadata(3, "", -1)}, consumer.group_metadata())
        producer.commit_transaction()
        producer.begin_transaction()
        producer.send(topic, b"open", partition=0).get(30)
        assert consumer.committed(tp) == 3
        assert consumer.end_offsets([tp]) == {tp: 4}, "the last stable offset"

        info = admin.describe_transactions([topic])[topic]
        assert (info.state, info.topic_partitions) == ("Ongoing", {tp})
        listed = admin.list_transactions(producer_id_filters=[info.producer_id])
        assert listed == {info.coordinator_id: [(topic, info.producer_id, "Ongoing")]}
        assert admin.find_hanging_transactions() == []
        assert topic in [
            transaction["transactional_id"] for transaction in admin.find_hanging_transactions(None, -300_000)
        ]
        (state,) = admin.describe_producers([tp])[tp].active_producers
        assert state.current_transaction_start_offset == 4
        admin.abort_transaction(kafka.admin.AbortTransactionSpec(tp, *state[:2], state.coordinator_epoch))
        assert consumer.end_offsets([tp]) == {tp: 6}

        with kafka.KafkaProducer(bootstrap_servers=bootstrap, transactional_id=topic) as newer:
            newer.init_transactions()
        with pytest.raises(errors_of(kafka).ProducerFencedError):
            producer.commit_transaction()


@pytest.mark.second_tier
@pytest.mark.not_on_tansu("DeleteRecords is not tried there")
def test_a_position_that_was_deleted_goes_to_the_end_by_default(
    kafka: ModuleType, bootstrap: str, topic: str, producer: Any
) -> None:
    for _ in range(3):
        producer.send(topic, b"old", partition=0).get(30)
    with logeion.connect(bootstrap) as client:
        client.admin.delete_records(topic, 0, 1)
    tp = kafka.TopicPartition(topic, 0)
    with contextlib.closing(kafka.KafkaConsumer(bootstrap_servers=bootstrap)) as consumer:
        consumer.assign([tp])
        consumer.seek(tp, 0)
        assert until(lambda: consumer.poll(timeout_ms=100) or consumer.position(tp), 30) == 3
