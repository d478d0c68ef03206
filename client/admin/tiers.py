"""The state of tiered storage, which each node tells for the partitions that it leads."""

from __future__ import annotations

from typing import cast

from logeion.wire.apis import DESCRIBE_TIERS, DescribeTiersRequest, DescribeTiersResponse
from logeion.wire.errors import for_code

from ..net.cluster import Cluster
from ..permissions import add_missing_permission


async def describe_tiers(cluster: Cluster, node: int, topic: str | None = None) -> DescribeTiersResponse:
    """The node's answer; an empty one for Kafka. It needs DESCRIBE on the cluster."""
    if DESCRIBE_TIERS not in (await cluster.connection(node)).versions:
        return DescribeTiersResponse()
    answer = cast(DescribeTiersResponse, await cluster.call(DESCRIBE_TIERS, DescribeTiersRequest(topic), node=node))
    if answer.error_code:
        refused = for_code(answer.error_code)(
            answer.error_message or f"node {node} does not describe its tiered storage"
        )
        raise add_missing_permission(refused, "DESCRIBE")
    return answer
