"""A transactional producer that commits only offsets, request by request, and the questions about those offsets."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from typing import Any

from logeion.wire import apis
from tests.harness.polling import until
from tests.harness.wire_client import ask
from tests.interop.asking import NOT_YET

CONCURRENT, UNSTABLE = 51, 88


def answered(bootstrap: str, key: int, version: int, request: Any, part: Callable[[Any], Any] = lambda it: it) -> Any:
    """This ``part`` of the first response whose error code does not ask for a retry."""

    def final() -> Any:
        found = part(ask(bootstrap, key, version, request))
        return None if found.error_code in {*NOT_YET, CONCURRENT} else found

    return until(final, 30, f"an answer to {request}")


def first_row(response: Any) -> Any:
    return response.topics[0].partitions[0]


class Position:
    """A group's offset in partition 0 of a topic."""

    def __init__(self, bootstrap: str, topic: str, group: str = "") -> None:
        self.bootstrap, self.topic, self.group = bootstrap, topic, group or f"g-{uuid.uuid4().hex[:8]}"
        answered(bootstrap, 10, 2, apis.FindCoordinatorRequest(key=self.group))

    def fetch(self, *, stable: bool = True) -> tuple[int, int]:
        """The error code and the offset."""
        topics = [apis.OffsetFetchRequestTopic(name=self.topic, partition_indexes=[0])]
        request = apis.OffsetFetchRequest(group_id=self.group, topics=topics, require_stable=stable)
        row = first_row(answered(self.bootstrap, 9, 7, request))
        return row.error_code, row.committed_offset

    def stable(self) -> int:
        """The offset, once no transaction has it pending."""
        until(lambda: self.fetch()[0] != UNSTABLE, 30, "the marker")
        return self.fetch()[1]

    def commit(self, offset: int) -> None:
        """Commit outside of any transaction."""
        partitions = [apis.OffsetCommitRequestPartition(committed_offset=offset)]
        topics = [apis.OffsetCommitRequestTopic(name=self.topic, partitions=partitions)]
        request = apis.OffsetCommitRequest(group_id=self.group, topics=topics)
        assert answered(self.bootstrap, 8, 8, request, first_row).error_code == 0


class Committer:
    """``version`` is that of TxnOffsetCommit and EndTxn. Version 5 has the protocol of KIP-890."""

    def __init__(self, position: Position, version: int, name: str = "") -> None:
        self.position, self.version, self.name = position, version, name or f"t-{uuid.uuid4().hex[:8]}"
        answered(position.bootstrap, 10, 2, apis.FindCoordinatorRequest(key=self.name, key_type=1))
        request = apis.InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=120_000)
        self._become(answered(position.bootstrap, 22, 4, request))

    def _become(self, told: Any) -> None:
        assert told.error_code == 0
        self.ids = {
            "transactional_id": self.name,
            "producer_id": told.producer_id,
            "producer_epoch": told.producer_epoch,
        }

    def commit(self, offset: int, *, add: bool = True, **changes: Any) -> int:
        """Send this offset to the transaction. Returns the error code."""
        at = self.position
        about = self.ids | {"group_id": at.group}
        if add and self.version < 5:
            assert answered(at.bootstrap, 25, 3, apis.AddOffsetsToTxnRequest(**about)).error_code == 0
        partitions = [apis.TxnOffsetCommitRequestPartition(committed_offset=offset)]
        topics = [apis.TxnOffsetCommitRequestTopic(name=at.topic, partitions=partitions)]
        request = apis.TxnOffsetCommitRequest(topics=topics, **about | changes)
        return int(answered(at.bootstrap, 28, self.version, request, first_row).error_code)

    def end(self, *, commit: bool) -> None:
        told = answered(self.position.bootstrap, 26, self.version, apis.EndTxnRequest(committed=commit, **self.ids))
        assert told.error_code == 0
        if self.version >= 5:
            self._become(told)
