"""The records of ``__transaction_state``, in Kafka's format: a version of two bytes, then the fields. Pure."""

from __future__ import annotations

from typing import Annotated

from logeion.wire.errors import MalformedError
from logeion.wire.fields import Int8, Int16, Int32, Int64, Since, String, Struct, Tagged
from logeion.wire.stored import decode_internal_topic_struct, encode_internal_topic_struct

from .states import COMPLETE_ABORT, EMPTY, Transaction

KEY_VERSION, VALUE_VERSION = 0, 1
_KEY_HEAD, _VALUE_HEAD = KEY_VERSION.to_bytes(2), VALUE_VERSION.to_bytes(2)
# A million empty sets would take 200 MB, and each collection of garbage would visit them.
_NO_PARTITIONS: frozenset[tuple[str, int]] = frozenset()


class TransactionLogKey(Struct):
    """The key of a record."""

    transactional_id: String = ""


class TransactionLogTopic(Struct):
    """The partitions of one topic in a transaction."""

    topic: String = ""
    partition_ids: list[Int32] = []


class TransactionLogValue(Struct):
    """The value of a record; flexible from version 1."""

    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    timeout_ms: Int32 = 0
    status: Int8 = 0
    topics: list[TransactionLogTopic] | None = None
    updated_ms: Int64 = 0
    started_ms: Int64 = 0
    previous_producer_id: Annotated[Int64, Since(1), Tagged(0)] = -1
    next_producer_id: Annotated[Int64, Since(1), Tagged(1)] = -1
    client_transaction_version: Annotated[Int16, Since(1), Tagged(2)] = 0
    # Logeion's own field, which Kafka's tools skip. It lets a producer repeat its request at the next coordinator.
    previous_producer_epoch: Annotated[Int16, Since(1), Tagged(100)] = -1


def encode(transactional_id: str, transaction: Transaction | None) -> tuple[bytes, bytes | None]:
    """The key and value of this state. An id that has expired has no state and no value."""
    key = _KEY_HEAD + encode_internal_topic_struct(TransactionLogKey(transactional_id), KEY_VERSION, False)
    if transaction is None:
        return key, None
    topics: dict[str, list[int]] = {}
    for topic, partition in sorted(transaction.partitions):
        topics.setdefault(topic, []).append(partition)
    value = TransactionLogValue(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.epoch,
        timeout_ms=transaction.timeout_ms,
        status=transaction.state,
        topics=None if transaction.state == EMPTY else [TransactionLogTopic(*topic) for topic in topics.items()],
        updated_ms=transaction.updated_ms,
        started_ms=transaction.started_ms,
        previous_producer_id=transaction.previous_id,
        next_producer_id=transaction.next_id,
        client_transaction_version=transaction.version,
        previous_producer_epoch=transaction.previous_epoch,
    )
    return key, _VALUE_HEAD + encode_internal_topic_struct(value, VALUE_VERSION, True)


def decode(key: bytes, value: bytes | None) -> tuple[str, Transaction] | None:
    """The id and its state. None for a tombstone, and for keys of other kinds, which Kafka skips too.

    Raises ``WireError``: a state that cannot be read may be a decision, so it must not be skipped.
    """
    if value is None or not key.startswith(_KEY_HEAD):
        return None
    return decode_internal_topic_struct(TransactionLogKey, key, KEY_VERSION, False, 2).transactional_id, _decode_value(
        value
    )


def _decode_value(data: bytes) -> Transaction:
    version = int.from_bytes(data[:2])
    if version > VALUE_VERSION:
        raise MalformedError(f"a transaction's record has the version {version}: upgrade this node")
    value = decode_internal_topic_struct(TransactionLogValue, data, version, version > 0, 2)
    if not EMPTY <= value.status <= COMPLETE_ABORT:
        raise MalformedError(f"a transaction's record has the unknown state {value.status}: upgrade this node")
    partitions = frozenset(
        (topic.topic, partition) for topic in value.topics or () for partition in topic.partition_ids
    )
    return Transaction(
        producer_id=value.producer_id,
        epoch=value.producer_epoch,
        timeout_ms=value.timeout_ms,
        state=value.status,
        partitions=partitions or _NO_PARTITIONS,
        started_ms=value.started_ms,
        updated_ms=value.updated_ms,
        previous_id=value.previous_producer_id,
        previous_epoch=value.previous_producer_epoch,
        next_id=value.next_producer_id,
        version=value.client_transaction_version,
    )
