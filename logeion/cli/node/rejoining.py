"""Compares the disk of a lost node with the recovered cluster, for ``logeion recover rejoin``."""

from __future__ import annotations

from functools import partial
from uuid import UUID

from logeion.actors.controller.recovery import Copy, SurvivorReport
from logeion.actors.metadata.leaps import EPOCH_LEAP
from logeion.cli.kit.common import CliError
from logeion.client.admin.operations import Operations, PartitionState
from logeion.client.consumer.resets import fetch_epoch_end_offset
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition


async def find_records_only_on_node(cluster: Cluster, report: SurvivorReport) -> list[str]:
    """The records that the node would give up, one line for each partition. Raises CliError for a wrong cluster."""
    operations = Operations(cluster)
    if (await operations.describe_cluster()).cluster_id != report.cluster_id:
        raise CliError(f"the brokers are not of the cluster {report.cluster_id}", "name a survivor with -b")
    term, _ = report.metadata or (0, 0)
    if (
        await cluster.retrying(operations.describe_quorum, what="the metadata quorum")
    ).epoch // EPOCH_LEAP <= term // EPOCH_LEAP:
        raise CliError(
            "the brokers are not recovered", "run `logeion recover apply` on the survivors, and name one with -b"
        )
    states = await operations.describe_partitions()
    await cluster.refresh({state.topic for state in states})
    topics = cluster.metadata.topics
    by_id = {(UUID(topics[state.topic].topic_id), state.partition): state for state in states if state.topic in topics}
    found = []
    for copy in report.copies:
        kept = await _first_offset_cluster_lacks(
            cluster, report.node, copy, by_id.get((UUID(copy.topic_id), copy.partition))
        )
        if kept < (end := max(copy.end, copy.readable_end)):
            found.append(f"{copy.topic}-{copy.partition}: offsets {kept} to {end - 1}")
    return found


async def _first_offset_cluster_lacks(cluster: Cluster, node: int, copy: Copy, state: PartitionState | None) -> int:
    """The offset from which the cluster lacks the records of this copy."""
    if state is None or copy.start == copy.end:
        return copy.start
    if state.leader < 0:
        return copy.end if node in (state.eligible or ()) else copy.start
    epoch, end = await cluster.retrying(
        partial(fetch_epoch_end_offset, cluster, TopicPartition(copy.topic, copy.partition), copy.epoch, state.leader),
        what="the leader's log",
    )
    # If the leader never had the copy's last epoch, the two logs may part anywhere.
    return max(copy.start, end) if epoch == copy.epoch else copy.start
