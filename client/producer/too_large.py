"""The size limit of a topic's batches, looked up after a broker refused one, and the error of a record above it."""

from __future__ import annotations

from typing import cast

from logeion.wire.apis import DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse
from logeion.wire.errors import LogeionError, MessageTooLargeError

from .. import clock
from ..net.cluster import Cluster
from .batches import OutgoingBatch
from .record_bytes import BATCH_OVERHEAD, Headers, record_size_upper_bound

DESCRIBE_CONFIGS, TOPIC_RESOURCE = 32, 2
LIMIT = "max.message.bytes"
# Kafka's default of that limit.
DEFAULT_BYTES = 2**20 + 12
# How long to wait for the limit. The producer also works without it: it may lack the permission to ask, and some
# brokers do not know the request.
ASK_S = 2.0


def may_be_too_large(key: bytes | None, value: bytes | None, headers: Headers, limit: int = DEFAULT_BYTES) -> bool:
    """Whether a batch of only this record may exceed the limit, unless it is compressed."""
    return BATCH_OVERHEAD + record_size_upper_bound(key, value, headers) > limit


async def fetch_max_message_bytes(cluster: Cluster, topic: str) -> int | None:
    """The topic's ``max.message.bytes``; None if the broker does not tell."""
    resource = DescribeConfigsResource(resource_type=TOPIC_RESOURCE, resource_name=topic, configuration_keys=[LIMIT])
    try:
        async with clock.timeout(ASK_S):
            answer = await cluster.call(DESCRIBE_CONFIGS, DescribeConfigsRequest(resources=[resource]))
    except LogeionError, TimeoutError:
        return None
    for result in cast(DescribeConfigsResponse, answer).results:
        for config in result.configs:
            if config.name == LIMIT and (config.value or "").isdecimal():
                return int(config.value or "")
    return None


def record_too_large_error(batch: OutgoingBatch, limit: int | None) -> MessageTooLargeError:
    """The error of a batch that has only one record, and so cannot be cut."""
    assert batch.encoded is not None
    size = f"{batch.encoded.size:,} bytes" + (" after compression" if batch.encoded.attributes else "")
    takes = (
        f"but the topic takes at most {limit:,} ({LIMIT})" if limit is not None else f"more than the topic's {LIMIT}"
    )
    return MessageTooLargeError(
        f"{batch.topic}[{batch.partition}]: a single record has {size}, {takes}; "
        f"raise {LIMIT} of {batch.topic!r}, or send smaller records"
    )
