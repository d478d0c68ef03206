"""Topics that are copies, written by raw CopyRecords requests."""

from __future__ import annotations

import logeion
from logeion.wire import apis
from logeion.wire.copies import MARK, RESTORE
from tests.harness.wire_client import ask


def marked_topic(admin: logeion.Admin, name: str) -> str:
    """The id of a new topic with one partition, which only a restore may write."""
    admin.create_topic(name, partitions=1, configs={MARK: RESTORE, "retention.ms": "-1"})
    return admin.topic(name).topic_id


def copy(address: str, topic_id: str, end: int, *batches: bytes, **limits: int) -> apis.PartitionCopied:
    asked = apis.PartitionCopy(topic_id, 0, end, b"".join(batches), **limits)
    return ask(address, apis.COPY_RECORDS, 0, apis.CopyRecordsRequest(RESTORE, 60_000, [asked]), 70).partitions[0]
