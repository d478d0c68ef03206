"""The admin calls about transactions (KIP-664): list, describe and abort them, and find those that hang."""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Iterable
from typing import cast

from logeion.wire import apis, errors

from ..net.cluster import Cluster
from ..net.coordinators import TRANSACTION, Coordinator, raise_first_error
from ..permissions import name_permission_on_denial
from ..positions import TopicPartition, partitions_by_topic
from ..producer.sender import INIT_PRODUCER_ID
from .access import Access
from .base import AdminBase
from .transaction_info import (
    HANGING_AFTER_S,
    OPEN_STATES,
    STATES,
    HangingTransaction,
    ProducerInfo,
    TransactionInfo,
    TransactionListing,
    find_hanging_transactions,
)

WRITE_TXN_MARKERS, DESCRIBE_PRODUCERS, DESCRIBE_TRANSACTIONS, LIST_TRANSACTIONS = 27, 61, 65, 66
STATE_TOPIC = "__transaction_state"


class Transactions(AdminBase):
    """The operations of ``Admin`` on transactions."""

    async def transactions(self, *, states: Iterable[str] = ()) -> list[TransactionListing]:
        """The transactional ids of all brokers, sorted: those in ``states``, such as "Ongoing", or all."""
        return await list_transactions(self._cluster, apis.ListTransactionsRequest(state_filters=list(states)))

    async def transaction(self, transactional_id: str) -> TransactionInfo:
        """The current or last transaction of this id. Raises TransactionalIdNotFoundError."""
        coordinator = Coordinator(self._cluster, TRANSACTION, transactional_id)
        answer = await coordinator.send_request(
            DESCRIBE_TRANSACTIONS,
            apis.DescribeTransactionsRequest(transactional_ids=[transactional_id]),
            lambda answer: [(state.error_code, repr(transactional_id)) for state in answer.transaction_states],
        )
        found = answer.transaction_states[0]
        return TransactionInfo(
            transactional_id,
            found.transaction_state,
            found.producer_id,
            coordinator.node,
            found.producer_epoch,
            found.transaction_timeout_ms,
            found.transaction_start_time_ms if found.transaction_start_time_ms >= 0 else None,
            sorted(TopicPartition(topic.topic, number) for topic in found.topics for number in topic.partitions),
        )

    async def abort_transaction(self, transactional_id: str) -> None:
        """Aborts the open transaction of this id, and fences its producer. Raises TransactionalIdNotFoundError.

        A transaction whose commit has reached the coordinator stays committed.
        """
        timeout_ms = (await self.transaction(transactional_id)).timeout_ms
        request = apis.InitProducerIdRequest(transactional_id=transactional_id, transaction_timeout_ms=timeout_ms)
        await Coordinator(self._cluster, TRANSACTION, transactional_id).send_request(INIT_PRODUCER_ID, request)

    async def producers(self, partitions: Iterable[TopicPartition]) -> list[ProducerInfo]:
        """The producers that the leaders of these partitions remember. Raises UnknownTopicOrPartitionError."""
        wanted = list(partitions)
        for topic, numbers in partitions_by_topic(wanted).items():
            count = len((await self._cluster.topic(topic, fresh=True)).partitions)
            for number in numbers:
                if not 0 <= number < count:
                    self._cluster.metadata.leader_id(topic, number)  # raises now, where it is not retried
        return await self._cluster.retrying(
            lambda: self._describe_producers(wanted), what="the producers of partitions"
        )

    async def hanging_transactions(self, *, older_than_s: float = HANGING_AFTER_S) -> list[HangingTransaction]:
        """The transactions that block a partition's ``read_committed`` readers, and that no timeout will end.

        Looks at the open transactions whose last record is older than ``older_than_s``. Raises an authorization
        error if the user's permissions hide what the search needs.
        """
        return await self._cluster.retrying(
            lambda: self._find_hanging_transactions(older_than_s), what="the hanging transactions"
        )

    async def abort_hanging_transaction(self, found: HangingTransaction) -> None:
        """Writes an abort marker into the partition of a transaction from ``hanging_transactions``.

        Raises ConfigError if a coordinator still has the transaction: that coordinator may commit it elsewhere.
        """
        if found.transactional_id is not None:
            raise errors.ConfigError(f"only its coordinator may end the transaction of {found.transactional_id!r}")
        active = found.producer
        if active in await self.producers([active.tp]):  # or the marker would abort a later transaction
            await write_abort_marker(
                self._cluster, active.tp, active.producer_id, active.producer_epoch, active.coordinator_epoch
            )

    async def _find_hanging_transactions(self, older_than_s: float) -> list[HangingTransaction]:
        await self._cluster.refresh()
        topics = self._cluster.metadata.topics
        if STATE_TOPIC not in topics:
            with contextlib.suppress(errors.UnknownTopicOrPartitionError):
                await self._cluster.topic(STATE_TOPIC)  # raises if ACLs hide the topic
            return []
        # This raises while a partition has no leader, so no coordinator is missing from the list below.
        known = await self._describe_producers(
            (name, partition.index) for name, info in topics.items() for partition in info.partitions
        )
        now_ms = time.time_ns() // 1_000_000
        old = [producer for producer in known if producer.open_for(older_than_s, now_ms)]
        if not old:
            return []
        ids = {producer.producer_id for producer in old}
        coordinated = []
        for entry in await self.transactions(states=OPEN_STATES):
            if entry.producer_id in ids:
                with contextlib.suppress(errors.TransactionalIdNotFoundError):
                    coordinated.append(await self.transaction(entry.transactional_id))
        # A transaction that has ended between the two questions does not hang.
        unchanged = set(await self._describe_producers({producer.tp for producer in old}))
        found = find_hanging_transactions([producer for producer in old if producer in unchanged], coordinated, now_ms)
        if any(transaction.transactional_id is None for transaction in found):
            await self._check_no_id_is_hidden()
        return found

    async def _check_no_id_is_hidden(self) -> None:
        """Brokers list only the ids that the user may describe. The abort of a hidden transaction would tear it.

        The user's rights can differ only where an ACL begins to apply. So one name for each ACL is tried.
        """
        try:
            acls = await Access(self._cluster).acls(resource="transactional_id")
        except errors.SecurityDisabledError:
            return
        other = f"~{secrets.token_hex(8)}"
        names = {other, *(acl.name + other if acl.prefixed else acl.name for acl in acls)}
        answer = await self._cluster.call(
            DESCRIBE_TRANSACTIONS, apis.DescribeTransactionsRequest(transactional_ids=[*names])
        )
        for state in cast(apis.DescribeTransactionsResponse, answer).transaction_states:
            if state.error_code == errors.TransactionalIdAuthorizationFailedError.code:
                raise errors.TransactionalIdAuthorizationFailedError(
                    "only a user who may describe all transactional ids can tell whether a transaction hangs"
                )

    async def _describe_producers(self, partitions: Iterable[tuple[str, int]]) -> list[ProducerInfo]:
        by_leader: dict[int, list[tuple[str, int]]] = {}
        for tp in partitions:
            by_leader.setdefault(self._cluster.metadata.leader_id(*tp), []).append(tp)
        found = []
        for node, some in by_leader.items():
            found += await describe_producers_on_broker(self._cluster, node, some)
        return sorted(found, key=lambda producer: (producer.tp, producer.producer_id))


async def list_transactions(cluster: Cluster, request: apis.ListTransactionsRequest) -> list[TransactionListing]:
    """The answers of all brokers to this request, sorted by id. Raises ConfigError for an unknown state."""
    for state in request.state_filters:
        if state not in STATES:
            raise errors.ConfigError(f"{state!r} is not a state of transactions; the states are {', '.join(STATES)}")

    async def list_from_all_brokers() -> list[TransactionListing]:
        await cluster.refresh(())
        found = {}
        for node in list(cluster.metadata.brokers):
            answer = cast(apis.ListTransactionsResponse, await cluster.call(LIST_TRANSACTIONS, request, node=node))
            raise_first_error([(answer.error_code, f"the transactions of broker {node}")])
            for state in answer.transaction_states:
                name = state.transactional_id
                found[name] = TransactionListing(name, state.transaction_state, state.producer_id, node)
        return [found[name] for name in sorted(found)]

    return await cluster.retrying(list_from_all_brokers, what="the list of transactions")


async def describe_producers_on_broker(
    cluster: Cluster, node: int, partitions: Iterable[tuple[str, int]]
) -> list[ProducerInfo]:
    """The producers of these partitions, as this broker knows them. Does not retry."""
    topics = [
        apis.DescribeProducersTopic(name=name, partition_indexes=some)
        for name, some in partitions_by_topic(partitions).items()
    ]
    answer = await cluster.call(DESCRIBE_PRODUCERS, apis.DescribeProducersRequest(topics=topics), node=node)
    found = []
    for topic in cast(apis.DescribeProducersResponse, answer).topics:
        for entry in topic.partitions:
            with name_permission_on_denial("READ", topic=topic.name):
                raise_first_error([(entry.error_code, f"{topic.name}[{entry.partition_index}]")])
            found += [
                _to_producer_info(topic.name, entry.partition_index, producer) for producer in entry.active_producers
            ]
    return found


def _to_producer_info(topic: str, partition: int, producer: apis.ActiveProducer) -> ProducerInfo:
    start = producer.current_txn_start_offset
    return ProducerInfo(
        topic,
        partition,
        producer.producer_id,
        producer.producer_epoch,
        producer.last_sequence,
        producer.last_timestamp,
        producer.coordinator_epoch,
        start if start >= 0 else None,
    )


async def write_abort_marker(
    cluster: Cluster, tp: TopicPartition, producer_id: int, producer_epoch: int, coordinator_epoch: int
) -> None:
    """Makes the partition's leader write an abort marker, without the coordinator."""
    marker = apis.WritableTxnMarker(
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        transaction_result=False,
        topics=[apis.WritableTxnMarkerTopic(name=tp.topic, partition_indexes=[tp.partition])],
        coordinator_epoch=coordinator_epoch,
    )
    about = f"the abort marker for {tp.topic}[{tp.partition}]"

    async def send_marker_once() -> None:
        request, node = apis.WriteTxnMarkersRequest(markers=[marker]), cluster.metadata.leader_id(*tp)
        answer = cast(apis.WriteTxnMarkersResponse, await cluster.call(WRITE_TXN_MARKERS, request, node=node))
        topics = [topic for result in answer.markers for topic in result.topics]
        with name_permission_on_denial("ALTER"):
            raise_first_error((partition.error_code, about) for topic in topics for partition in topic.partitions)

    await cluster.topic(tp.topic)
    await cluster.retrying(send_marker_once, what=about)
