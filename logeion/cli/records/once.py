"""``produce --transaction``: publishes an input as one transaction, and only once.

A transaction alone would double the input after a kill between its commit and the command's exit. So it also commits
an offset of a group that is named after the input, as a receipt. That needs no topic of our own, works with Kafka, and
expires by itself. The transactional id has the same name, so a second try fences the first before it looks.
"""

from __future__ import annotations

import hashlib
from typing import Any

from logeion.cli.kit.common import CliError, as_cli_error
from logeion.cli.kit.hints import again
from logeion.cli.kit.terminal import note
from logeion.cli.records.first_pass import Fingerprint
from logeion.cli.records.publishing import Publishing
from logeion.client.admin.probe import records_ends
from logeion.client.consumer.group_offsets import GroupOffsets
from logeion.client.errors import TransactionError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.producer.producer import Producer
from logeion.errors import InvalidTransactionTimeoutError, KafkaError

PREFIX = "logeion-produce-"
# After a kill, readers of committed records wait for the timeout or for the second try. So a small input gets a short
# timeout. The longest is what brokers allow by default.
SHORTEST_S, LONGEST_S, BYTES_PER_S = 60, 900, 50_000


class Once:
    """One try to publish the input with this fingerprint."""

    def __init__(self, topic: str, fingerprint: Fingerprint, timeout_s: int | None) -> None:
        self.committed: bool = False
        self._committing = False
        self._topic = topic
        self._fingerprint = fingerprint
        self._timeout_s = timeout_s or min(LONGEST_S, SHORTEST_S + fingerprint.size // BYTES_PER_S)

    def summary(self) -> str:
        """What has become of the input, after an error."""
        if self.committed:
            return "the transaction is committed"
        if self._committing:
            return "the transaction may be committed; a second try doubles nothing"
        return "the transaction is not committed"

    async def publish(self, cluster: Cluster, publishing: Publishing, settings: dict[str, Any]) -> None:
        """Publishes the input, unless an earlier try has. Raises CliError and BadLineError."""
        # With the topic's id, a topic that was deleted and created again gets the input again.
        topic = f"{self._topic} {(await cluster.topic(self._topic)).topic_id}"
        name = PREFIX + hashlib.sha256(self._fingerprint.digest() + topic.encode()).hexdigest()[:32]
        try:
            async with Producer(
                cluster,
                transactional_id=name,
                transaction_timeout_ms=self._timeout_s * 1000,
                max_block_ms=settings["delivery_timeout_ms"],
                **settings,
            ) as producer:
                await self._publish(cluster, producer, publishing, name)
        except TransactionError as error:
            cause = error.__cause__
            shown = as_cli_error(cause if isinstance(cause, KafkaError) else error)
            hint = shown.hint
            if isinstance(cause, InvalidTransactionTimeoutError):
                hint = f"the brokers allow less than {self._timeout_s} s: lower --transaction-timeout"
            elif isinstance(cause, KafkaError) and cause.name in _TIMED_OUT:
                hint = (
                    f"unless the same command runs twice, the transaction has taken more than {self._timeout_s} s: "
                    "raise --transaction-timeout, or split the file"
                )
            raise CliError(f"{shown.message}; {self.summary()}", hint, shown.exit_code) from error

    async def _publish(self, cluster: Cluster, producer: Producer, publishing: Publishing, name: str) -> None:
        await producer.prepare(self._topic)
        await producer.transactions.begin(())  # ends the transaction of an earlier try
        first = TopicPartition(self._topic, 0)
        if await GroupOffsets(cluster).committed(name, [first], stable=True):
            note(f"note: this input is already in {self._topic}; `{again(f'group delete {name}')}` allows it again")
            return
        sent = Fingerprint()
        publishing.on_read = sent.add
        await publishing.run(producer)
        if sent.digest() != self._fingerprint.digest():
            raise CliError(f"the input has changed meanwhile; {self.summary()}", "wait until the file is written")
        # Any offset would do. A late one shows little lag.
        end = (await records_ends(cluster, [first])).get(first, 0)
        await producer.transactions.send_offsets({first: end}, name)
        self._committing = True
        await producer.transactions.commit()
        self.committed = True


_TIMED_OUT = ("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE")
