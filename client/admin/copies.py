"""Appends batches to a Logeion cluster at the offsets which they have in another log: for mirrors and restores."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import cast

from logeion.wire import apis, errors
from logeion.wire.apis import COPY_RECORDS, PartitionCopied, PartitionCopy
from logeion.wire.copies import MARK, MIRROR_VERSION

from ..net.cluster import Cluster
from ..net.connection import API_VERSIONS

# The leader's own time-out names the replicas that are late, so the client waits this much longer.
SLACK_S = 5.0


async def supports_record_copy(cluster: Cluster) -> bool:
    """Whether this is a Logeion cluster that has finalised ``mirror.version``."""
    request = apis.ApiVersionsRequest(client_software_name="logeion", client_software_version="0.1.0")
    answer = await cluster.retrying(lambda: cluster.call(API_VERSIONS, request), what="read the cluster's features")
    features = cast(apis.ApiVersionsResponse, answer).finalized_features
    return any(feature.name == MIRROR_VERSION and feature.max_version_level > 0 for feature in features)


async def copy_records(
    cluster: Cluster,
    node: int,
    mirror: str,
    copies: Sequence[PartitionCopy],
    *,
    timeout_s: float = 20.0,
    purpose: str = "",
) -> list[PartitionCopied]:
    """One request to the leader of these partitions, without a retry. See ``partition_error`` for each result.

    A connection carries out one such request at a time. Raises what ``Cluster.call`` raises.
    """
    request = apis.CopyRecordsRequest(mirror=mirror, timeout_ms=int(timeout_s * 1000), partitions=list(copies))
    answer = await cluster.call(COPY_RECORDS, request, node=node, timeout_s=timeout_s + SLACK_S, purpose=purpose)
    return cast(apis.CopyRecordsResponse, answer).partitions


def partition_error(result: PartitionCopied) -> errors.KafkaError | None:
    """The partition's error. ``PolicyViolationError`` means that its leader does not have this mirror's mark."""
    return errors.for_code(result.error_code)(result.error_message or "") if result.error_code else None


async def wait_for_mirror_mark(cluster: Cluster, mirror: str, topics: Collection[str]) -> dict[tuple[str, int], int]:
    """Waits until all leaders of these topics take only this mirror's records. Returns each partition's end."""
    return await _wait_for_mark_state(cluster, mirror, topics, marked=True)


async def wait_for_mark_removal(cluster: Cluster, mirror: str, topics: Collection[str]) -> None:
    """Waits until all leaders of these topics know that the mark is gone, and so take the records of clients."""
    await _wait_for_mark_state(cluster, mirror, topics, marked=False)


async def _wait_for_mark_state(
    cluster: Cluster, mirror: str, topics: Collection[str], *, marked: bool
) -> dict[tuple[str, int], int]:
    ends: dict[tuple[str, int], int] = {}

    async def check_leader(node: int, asked: dict[tuple[str, int], PartitionCopy]) -> None:
        results = await copy_records(cluster, node, mirror, list(asked.values()))
        for (topic, index), result in zip(asked, results, strict=True):
            error = partition_error(result)
            if error is not None and not isinstance(error, errors.PolicyViolationError):
                raise error
            if marked != (error is None):
                raise errors.RequestTimedOutError(f"the leader of {topic}[{index}] has not seen the change of {MARK}")
            ends[topic, index] = result.end

    async def check_all_leaders() -> None:
        await cluster.refresh(topics)
        by_node: dict[int, dict[tuple[str, int], PartitionCopy]] = {}
        for topic in topics:
            for index in range(len(cluster.metadata.topic(topic).partitions)):
                if (topic, index) not in ends:
                    node, _, topic_id = cluster.metadata.leader_epoch_and_topic_id(topic, index)
                    by_node.setdefault(node, {})[topic, index] = PartitionCopy(topic_id=topic_id, partition=index)
        for node, asked in by_node.items():
            await check_leader(node, asked)

    await cluster.retrying(check_all_leaders, what=f"wait for the change of {MARK}")
    return ends
