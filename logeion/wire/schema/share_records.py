"""Records of share groups (KIP-932): fetch them under a lock, and acknowledge them."""

from __future__ import annotations

from typing import Annotated

import msgspec

from ..fields import (
    OWN_TAG,
    ZERO_UUID,
    Bool,
    Int8,
    Int16,
    Int32,
    Int64,
    RecordsOut,
    Since,
    String,
    Struct,
    Tagged,
    Uuid,
)
from .data import LeaderIdAndEpoch, NodeEndpoint

# The values of ``AcknowledgementBatch.acknowledge_types``. A gap is an offset at which the client found no record.
ACK_GAP, ACK_ACCEPT, ACK_RELEASE, ACK_REJECT, ACK_RENEW = range(5)
# The values of ``share_acquire_mode`` (KIP-1206): whole batches, or at most ``max_records``.
BATCH_OPTIMIZED, RECORD_LIMIT = range(2)
# The values of ``share_session_epoch`` that open and close a session.
OPEN_SHARE_SESSION, CLOSE_SHARE_SESSION = 0, -1
# A longer ``AcknowledgementBatch.postponed_ms`` counts as this.
POSTPONED_MAX_MS = 12 * 3600 * 1000


class AcknowledgementBatch(Struct):
    """A range of offsets (both ends included), with one type for all of them or one type for each.

    Only Logeion reads ``exception`` and ``reason``, which say why the records are released or rejected. It also reads
    ``unstarted``: the program never got these released records, so their delivery is no attempt. Nor is it with a
    positive ``postponed_ms``, for which the released records then wait.
    """

    first_offset: Int64 = 0
    last_offset: Int64 = 0
    acknowledge_types: list[Int8] = []
    exception: Annotated[String, Tagged(OWN_TAG)] = ""
    reason: Annotated[String, Tagged(OWN_TAG + 1)] = ""
    unstarted: Annotated[Bool, Tagged(OWN_TAG + 2)] = False
    postponed_ms: Annotated[Int32, Tagged(OWN_TAG + 3)] = 0


class SharePartition(Struct):
    """An element of ``topics.partitions`` in ``ShareFetchRequest`` and ``ShareAcknowledgeRequest``."""

    partition_index: Int32 = 0
    acknowledgement_batches: list[AcknowledgementBatch] = []


class ShareTopic(Struct):
    """An element of ``topics`` in ``ShareFetchRequest`` and ``ShareAcknowledgeRequest``."""

    topic_id: Uuid = ZERO_UUID
    partitions: list[SharePartition] = []


class ShareForgottenTopic(Struct):
    """An element of ``ShareFetchRequest.forgotten_topics_data``."""

    topic_id: Uuid = ZERO_UUID
    partitions: list[Int32] = []


class ShareFetchRequest(Struct):
    """Key 78, versions 1-2, flexible."""

    group_id: String | None = None
    member_id: String | None = None
    share_session_epoch: Int32 = 0
    max_wait_ms: Int32 = 0
    min_bytes: Int32 = 0
    max_bytes: Int32 = 2147483647
    max_records: Int32 = 0
    batch_size: Int32 = 0
    share_acquire_mode: Annotated[Int8, Since(2)] = 0
    is_renew_ack: Annotated[Bool, Since(2)] = False
    topics: list[ShareTopic] = []
    forgotten_topics_data: list[ShareForgottenTopic] = []


class AcquiredRecords(Struct):
    """An element of ``ShareFetchResponse.responses.partitions.acquired_records``; both ends are included."""

    first_offset: Int64 = 0
    last_offset: Int64 = 0
    delivery_count: Int16 = 0


class ShareFetchPartitionData(Struct):
    """An element of ``ShareFetchResponse.responses.partitions``."""

    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    acknowledge_error_code: Int16 = 0
    acknowledge_error_message: String | None = None
    current_leader: LeaderIdAndEpoch = msgspec.field(default_factory=LeaderIdAndEpoch)
    records: RecordsOut = b""
    acquired_records: list[AcquiredRecords] = []


class ShareFetchTopicResponse(Struct):
    """An element of ``ShareFetchResponse.responses``."""

    topic_id: Uuid = ZERO_UUID
    partitions: list[ShareFetchPartitionData] = []


class ShareFetchResponse(Struct):
    """Key 78, versions 1-2, flexible."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    acquisition_lock_timeout_ms: Int32 = 0
    responses: list[ShareFetchTopicResponse] = []
    node_endpoints: list[NodeEndpoint] = []


class ShareAcknowledgeRequest(Struct):
    """Key 79, versions 1-2, flexible."""

    group_id: String | None = None
    member_id: String | None = None
    share_session_epoch: Int32 = 0
    is_renew_ack: Annotated[Bool, Since(2)] = False
    topics: list[ShareTopic] = []


class ShareAcknowledgePartitionData(Struct):
    """An element of ``ShareAcknowledgeResponse.responses.partitions``."""

    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    current_leader: LeaderIdAndEpoch = msgspec.field(default_factory=LeaderIdAndEpoch)


class ShareAcknowledgeTopicResponse(Struct):
    """An element of ``ShareAcknowledgeResponse.responses``."""

    topic_id: Uuid = ZERO_UUID
    partitions: list[ShareAcknowledgePartitionData] = []


class ShareAcknowledgeResponse(Struct):
    """Key 79, versions 1-2, flexible."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    acquisition_lock_timeout_ms: Annotated[Int32, Since(2)] = 0
    responses: list[ShareAcknowledgeTopicResponse] = []
    node_endpoints: list[NodeEndpoint] = []
