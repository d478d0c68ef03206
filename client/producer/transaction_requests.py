"""The requests of a transactional producer to its coordinators, in both versions of the protocol."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

from logeion.wire import apis
from logeion.wire.errors import (
    InvalidProducerIdMappingError,
    InvalidTxnStateError,
    LogeionError,
    ProducerFencedError,
    TransactionalIdNotFoundError,
)

from .. import clock
from ..consumer.group_offsets import CommittedOffset
from ..net.cluster import Cluster
from ..net.connection import API_VERSIONS
from ..net.coordinators import GROUP, TRANSACTION, Coordinator
from ..positions import partitions_by_topic
from .accumulator import Slot
from .sender import INIT_PRODUCER_ID, PRODUCE
from .transaction_accumulator import TransactionAccumulator
from .transaction_offsets import GroupIdentity, Offsets

ADD_PARTITIONS, ADD_OFFSETS, END_TXN, TXN_OFFSET_COMMIT, DESCRIBE_TRANSACTIONS = 24, 25, 26, 28, 65
# After this long without a transaction, a producer checks that it still has its id. The check may take CHECK_S.
QUIET_S, CHECK_S = 60.0, 5.0
# The newest API versions of transaction version 1. A broker takes a newer request as one of transaction version 2.
VERSION_1 = {PRODUCE: 11, ADD_PARTITIONS: 3, END_TXN: 4, TXN_OFFSET_COMMIT: 4}


class TransactionRequests:
    """Each call retries for ``deadline_s``, notes its result in the accumulator, and raises LogeionError."""

    def __init__(
        self,
        cluster: Cluster,
        accumulator: TransactionAccumulator,
        *,
        timeout_ms: int,
        max_version: int,
        deadline_s: float,
    ) -> None:
        self._cluster = cluster
        self._accumulator = accumulator
        self._state = accumulator.state
        self._timeout_ms = timeout_ms
        self._max_version = max_version
        self._deadline_s = deadline_s
        self._purpose = cluster.own_purpose("transaction")
        self._coordinator = self._new_coordinator(TRANSACTION, self._state.transactional_id)
        self._groups: dict[str, Coordinator] = {}
        # By the wall clock, as the id's expiry is. The monotonic clock stands while a host is suspended.
        self._used_at = time.time()

    def max_api_version(self, api_key: int) -> int | None:
        """The newest version of this API that the producer may use; None: any."""
        return VERSION_1[api_key] if self._state.version == 1 else None

    async def acquire_new_epoch(self) -> None:
        """Gets an epoch, which fences all older epochs, and chooses the transaction version."""
        hello = apis.ApiVersionsRequest(client_software_name="logeion", client_software_version="0.1.0")
        features = (await self._coordinator.send_request(API_VERSIONS, hello)).finalized_features
        level = next((feature.max_version_level for feature in features if feature.name == "transaction.version"), 1)
        request = apis.InitProducerIdRequest(transaction_timeout_ms=self._timeout_ms, **self._producer_request_fields())
        answer = await self._coordinator.send_request(INIT_PRODUCER_ID, request)
        self._accumulator.set_producer_id(answer.producer_id, answer.producer_epoch)
        self._state.version = max(1, min(level, self._max_version))
        self._state.needs_epoch, self._used_at = False, time.time()
        for coordinator in (self._coordinator, *self._groups.values()):
            coordinator.unanswered = 0

    async def check_id_after_idle(self) -> None:
        """Notes in the state whether the id has expired or was taken, if the producer has been quiet."""
        if self._is_idle():
            if not await self._check_id_ownership():
                self._state.needs_epoch = True
            self._used_at = time.time()

    async def watch_for_fencing(self) -> None:
        """Lets a quiet producer learn that it is fenced. Once the id has expired, no broker can tell that any more."""
        while True:
            await clock.sleep(QUIET_S)
            if self._is_idle():
                await self._check_id_ownership()

    def _is_idle(self) -> bool:
        state = self._state
        return not (state.needs_epoch or state.started or state.failure) and abs(time.time() - self._used_at) >= QUIET_S

    async def _check_id_ownership(self) -> bool:
        """Fences this producer if another one has its id. Returns False if the id has expired.

        InitProducerId would not do: with it, a fenced producer aborts its successor's transaction on Apache Kafka.
        """
        name, own = self._state.transactional_id, self._accumulator
        request, used_at = apis.DescribeTransactionsRequest(transactional_ids=[name]), self._used_at
        try:
            async with clock.timeout(CHECK_S):
                answer = await self._new_coordinator(TRANSACTION, name).send_request(
                    DESCRIBE_TRANSACTIONS,
                    request,
                    lambda answer: [(found.error_code, repr(name)) for found in answer.transaction_states],
                )
        except (LogeionError, TimeoutError) as error:  # without an answer, the next transaction finds out
            return not isinstance(error, TransactionalIdNotFoundError)
        for found in answer.transaction_states:
            if found.producer_id == own.producer_id:
                is_taken = found.producer_epoch > own.producer_epoch
            else:  # a transaction that has used up the epochs ends under the earlier producer id
                is_taken = not found.transaction_state.startswith("Prepare")
            if is_taken and self._used_at == used_at and self._is_idle():
                self._state.record_failure(ProducerFencedError("a newer producer has this transactional id"))
        return True

    async def add_partitions(self, slots: list[Slot]) -> None:
        """Adds partitions to a transaction of version 1."""
        self._state.started = True
        request = apis.AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self._state.transactional_id,
            v3_and_below_producer_id=self._accumulator.producer_id,
            v3_and_below_producer_epoch=self._accumulator.producer_epoch,
            v3_and_below_topics=[
                apis.AddPartitionsToTxnTopic(name=name, partitions=some)
                for name, some in partitions_by_topic(slots).items()
            ],
        )
        await self._coordinator.send_request(
            ADD_PARTITIONS, request, _add_partitions_error_codes, self.max_api_version(ADD_PARTITIONS)
        )
        self._state.added.update(slots)

    async def commit_offsets(self, offsets: Offsets, member: GroupIdentity) -> None:
        """Adds a group's offsets to the transaction."""
        if not offsets:
            return
        request = apis.TxnOffsetCommitRequest(
            group_id=member.group,
            generation_id=member.generation,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            topics=_build_offset_commit_topics(offsets),
            **self._producer_request_fields(),
        )
        self._state.started = True
        if self._state.version == 1:
            await self._coordinator.send_request(
                ADD_OFFSETS, apis.AddOffsetsToTxnRequest(group_id=member.group, **self._producer_request_fields())
            )
        if member.group not in self._groups:
            self._groups[member.group] = self._new_coordinator(GROUP, member.group)
        await self._groups[member.group].send_request(
            TXN_OFFSET_COMMIT, request, _offset_commit_error_codes, self.max_api_version(TXN_OFFSET_COMMIT)
        )

    async def end_transaction(self, *, commit: bool) -> None:
        """Commits or aborts the transaction."""
        if not self._state.started:
            return
        self._used_at = time.time()
        request = apis.EndTxnRequest(committed=commit, **self._producer_request_fields())
        try:
            answer = await self._coordinator.send_request(END_TXN, request, newest=self.max_api_version(END_TXN))
        except InvalidProducerIdMappingError:
            if commit:
                raise
            await self.acquire_new_epoch()  # the id has expired; this is refused if another producer has it now
            return
        except InvalidTxnStateError:
            if commit:
                raise
            self._state.needs_epoch = True  # no request of this transaction has reached the coordinator
            return
        if self._state.version > 1:
            self._accumulator.set_producer_id(answer.producer_id, answer.producer_epoch)
        elif not commit or any(coordinator.unanswered for coordinator in (self._coordinator, *self._groups.values())):
            # In the same epoch a late request would count for the next transaction, and sequences may have gaps.
            self._state.needs_epoch = True

    def close(self) -> None:
        """Closes the connections to the coordinators."""
        self._cluster.release(self._purpose)

    def _new_coordinator(self, key_type: int, key: str) -> Coordinator:
        return Coordinator(self._cluster, key_type, key, purpose=self._purpose, deadline_s=self._deadline_s)

    def _producer_request_fields(self) -> dict[str, Any]:
        return {
            "transactional_id": self._state.transactional_id,
            "producer_id": self._accumulator.producer_id,
            "producer_epoch": self._accumulator.producer_epoch,
        }


def _build_offset_commit_topics(offsets: Offsets) -> list[apis.TxnOffsetCommitRequestTopic]:
    topics: dict[str, list[apis.TxnOffsetCommitRequestPartition]] = {}
    for (topic, partition), given in offsets.items():
        committed = given if isinstance(given, CommittedOffset) else CommittedOffset(given)
        entry = apis.TxnOffsetCommitRequestPartition(
            partition_index=partition,
            committed_offset=committed.offset,
            committed_leader_epoch=committed.leader_epoch,
            committed_metadata=committed.metadata,
        )
        topics.setdefault(topic, []).append(entry)
    return [apis.TxnOffsetCommitRequestTopic(name=name, partitions=rows) for name, rows in topics.items()]


def _add_partitions_error_codes(answer: apis.AddPartitionsToTxnResponse) -> Iterator[tuple[int, str]]:
    for topic in answer.results_by_topic_v3_and_below:
        for result in topic.results_by_partition:
            yield result.partition_error_code, f"{topic.name}[{result.partition_index}]"


def _offset_commit_error_codes(answer: apis.TxnOffsetCommitResponse) -> Iterator[tuple[int, str]]:
    for topic in answer.topics:
        for partition in topic.partitions:
            yield partition.error_code, f"the offset of {topic.name}[{partition.partition_index}]"
