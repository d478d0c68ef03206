"""Share groups (KIP-932): their members, and the offsets that operators describe, reset and delete."""

from __future__ import annotations

from typing import Annotated

import msgspec

from ..fields import OWN_TAG, ZERO_UUID, Bool, Int8, Int16, Int32, Int64, Since, String, Struct, Tagged, Uuid
from .consumer_groups import ConsumerGroupAssignment, ConsumerGroupHeartbeatAssignment


class ShareGroupHeartbeatRequest(Struct):
    """Key 76, version 1, flexible."""

    group_id: String = ""
    member_id: String = ""
    member_epoch: Int32 = 0
    rack_id: String | None = None
    subscribed_topic_names: list[String] | None = None


class ShareGroupHeartbeatResponse(Struct):
    """Key 76, version 1, flexible."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    member_id: String | None = None
    member_epoch: Int32 = 0
    heartbeat_interval_ms: Int32 = 0
    assignment: ConsumerGroupHeartbeatAssignment | None = None


class ShareGroupDescribeRequest(Struct):
    """Key 77, version 1, flexible."""

    group_ids: list[String] = []
    include_authorized_operations: Bool = False


class ShareGroupMember(Struct):
    """An element of ``ShareGroupDescribeResponse.groups.members``."""

    member_id: String = ""
    rack_id: String | None = None
    member_epoch: Int32 = 0
    client_id: String = ""
    client_host: String = ""
    subscribed_topic_names: list[String] = []
    assignment: ConsumerGroupAssignment = msgspec.field(default_factory=ConsumerGroupAssignment)


class ShareGroupDescribedGroup(Struct):
    """An element of ``ShareGroupDescribeResponse.groups``."""

    error_code: Int16 = 0
    error_message: String | None = None
    group_id: String = ""
    group_state: String = ""
    group_epoch: Int32 = 0
    assignment_epoch: Int32 = 0
    assignor_name: String = ""
    members: list[ShareGroupMember] = []
    authorized_operations: Int32 = -2147483648


class ShareGroupDescribeResponse(Struct):
    """Key 77, version 1, flexible."""

    throttle_time_ms: Int32 = 0
    groups: list[ShareGroupDescribedGroup] = []


class DescribeShareGroupOffsetsRequestTopic(Struct):
    """An element of ``DescribeShareGroupOffsetsRequest.groups.topics``."""

    topic_name: String = ""
    partitions: list[Int32] = []


class DescribeShareGroupOffsetsRequestGroup(Struct):
    """An element of ``DescribeShareGroupOffsetsRequest.groups``; without ``topics`` it asks for all of them."""

    group_id: String = ""
    topics: list[DescribeShareGroupOffsetsRequestTopic] | None = None


class DescribeShareGroupOffsetsRequest(Struct):
    """Key 90, versions 0-1, flexible from 0. The last two fields are Logeion's own; Kafka skips them."""

    groups: list[DescribeShareGroupOffsetsRequestGroup] = []
    include_counts: Annotated[Bool, Tagged(OWN_TAG)] = False
    include_progress: Annotated[Bool, Tagged(OWN_TAG + 1)] = False


class ShareRecordCounts(Struct):
    """The value of ``DescribeShareGroupOffsetsResponse.groups.topics.partitions.counts``: Logeion's own field."""

    waiting: Int64 = 0
    locked: Int64 = 0
    delayed: Int64 = 0
    dead: Int64 = 0
    # Dead records whose dead letters are not written yet.
    archiving: Int64 = 0
    # Offsets that were deleted undone.
    deleted: Annotated[Int64, Tagged(0)] = -1
    # Waiting records that no worker gets until postponed ones are finished. 0.6.0 lacks this field.
    withheld: Annotated[Int64, Tagged(1)] = 0


class ShareStoredRange(Struct):
    """Unfinished records: available (state 0) from the time ``due_ms`` on, or waiting for their dead letters (3)."""

    first_offset: Int64 = 0
    last_offset: Int64 = 0
    state: Int8 = 0
    delivery_count: Int16 = 0
    due_ms: Int64 = 0
    rejected: Bool = False


class ShareProgress(Struct):
    """Logeion's own field for backups: each record below ``end`` is finished, unless ``ranges`` has it."""

    end: Int64 = -1
    dead: Int64 = 0
    ranges: list[ShareStoredRange] = []


class DescribeShareGroupOffsetsResponsePartition(Struct):
    """An element of ``DescribeShareGroupOffsetsResponse.groups.topics.partitions``."""

    partition_index: Int32 = 0
    start_offset: Int64 = -1
    leader_epoch: Int32 = 0
    lag: Annotated[Int64, Since(1)] = -1
    error_code: Int16 = 0
    error_message: String | None = None
    counts: Annotated[ShareRecordCounts | None, Tagged(OWN_TAG)] = None
    progress: Annotated[ShareProgress | None, Tagged(OWN_TAG + 1)] = None


class DescribeShareGroupOffsetsResponseTopic(Struct):
    """An element of ``DescribeShareGroupOffsetsResponse.groups.topics``."""

    topic_name: String = ""
    topic_id: Uuid = ZERO_UUID
    partitions: list[DescribeShareGroupOffsetsResponsePartition] = []


class DescribeShareGroupOffsetsResponseGroup(Struct):
    """An element of ``DescribeShareGroupOffsetsResponse.groups``."""

    group_id: String = ""
    topics: list[DescribeShareGroupOffsetsResponseTopic] = []
    error_code: Int16 = 0
    error_message: String | None = None


class DescribeShareGroupOffsetsResponse(Struct):
    """Key 90, versions 0-1, flexible from 0."""

    throttle_time_ms: Int32 = 0
    groups: list[DescribeShareGroupOffsetsResponseGroup] = []


class AlterShareGroupOffsetsRequestPartition(Struct):
    """An element of ``AlterShareGroupOffsetsRequest.topics.partitions``."""

    partition_index: Int32 = 0
    start_offset: Int64 = 0
    progress: Annotated[ShareProgress | None, Tagged(OWN_TAG)] = None


class AlterShareGroupOffsetsRequestTopic(Struct):
    """An element of ``AlterShareGroupOffsetsRequest.topics``."""

    topic_name: String = ""
    partitions: list[AlterShareGroupOffsetsRequestPartition] = []


class AlterShareGroupOffsetsRequest(Struct):
    """Key 91, version 0, flexible."""

    group_id: String = ""
    topics: list[AlterShareGroupOffsetsRequestTopic] = []


class AlterShareGroupOffsetsResponsePartition(Struct):
    """An element of ``AlterShareGroupOffsetsResponse.responses.partitions``."""

    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None


class AlterShareGroupOffsetsResponseTopic(Struct):
    """An element of ``AlterShareGroupOffsetsResponse.responses``."""

    topic_name: String = ""
    topic_id: Uuid = ZERO_UUID
    partitions: list[AlterShareGroupOffsetsResponsePartition] = []


class AlterShareGroupOffsetsResponse(Struct):
    """Key 91, version 0, flexible."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    responses: list[AlterShareGroupOffsetsResponseTopic] = []


class DeleteShareGroupOffsetsRequestTopic(Struct):
    """An element of ``DeleteShareGroupOffsetsRequest.topics``."""

    topic_name: String = ""


class DeleteShareGroupOffsetsRequest(Struct):
    """Key 92, version 0, flexible."""

    group_id: String = ""
    topics: list[DeleteShareGroupOffsetsRequestTopic] = []


class DeleteShareGroupOffsetsResponseTopic(Struct):
    """An element of ``DeleteShareGroupOffsetsResponse.responses``."""

    topic_name: String = ""
    topic_id: Uuid = ZERO_UUID
    error_code: Int16 = 0
    error_message: String | None = None


class DeleteShareGroupOffsetsResponse(Struct):
    """Key 92, version 0, flexible."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    responses: list[DeleteShareGroupOffsetsResponseTopic] = []
