"""Logeion's own request for the state of a node's tiered storage."""

from __future__ import annotations

from typing import Annotated

from ..fields import Bool, Int16, Int32, Int64, String, Struct, Tagged


class DescribeTiersRequest(Struct):
    """Key 32002, version 0, flexible from 0. With a ``topic``, only its partitions are listed."""

    topic: String | None = None


class PartitionTiers(Struct):
    """An element of ``DescribeTiersResponse.partitions``: a partition that the node leads. -1 is unknown.

    A segment may count in both tiers. ``lag_bytes`` are in closed segments that are not uploaded yet.
    """

    topic: String = ""
    partition: Int32 = 0
    local_start: Int64 = -1
    local_bytes: Int64 = -1
    remote_end: Int64 = -1
    remote_bytes: Int64 = -1
    lag_bytes: Int64 = -1


class DescribeTiersResponse(Struct):
    """Key 32002, version 0, flexible from 0. ``problems`` are sentences for an operator.

    So is ``set_aside``, about records that are kept apart from their logs, in the store or on the node's disk.
    ``sync_us`` is how long producers have lately waited for an fsync on this node; 0 if that is not known.
    ``unreachable`` has a sentence for each running node to whose cluster port this node cannot connect.
    ``warnings`` are those of ``cluster health``, such as the limits that block clients.
    ``disk_full``: the node leads a partition, and has no room for producers.
    """

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    partitions: list[PartitionTiers] = []
    problems: list[String] = []
    set_aside: Annotated[list[String], Tagged(0)] = []
    sync_us: Annotated[Int64, Tagged(1)] = 0
    warnings: Annotated[list[String], Tagged(2)] = []
    disk_full: Annotated[Bool, Tagged(3)] = False
    unreachable: Annotated[list[String], Tagged(4)] = []
