"""Examines a cluster's health by ordinary client requests: for ``cluster health``, ``doctor`` and rolling restarts."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from logeion.cli.kit.terminal import print_err
from logeion.client.admin.admin import Admin
from logeion.client.admin.all_topics import list_all_topics
from logeion.client.admin.health import Health, evaluate_health
from logeion.client.admin.mirrors import describe_all_mirrors
from logeion.client.admin.operations import Operations, PartitionState
from logeion.client.admin.probe import find_stalled_partitions
from logeion.client.admin.tiers import describe_tiers
from logeion.client.admin.transaction_info import HANGING_AFTER_S
from logeion.client.net.cluster import Cluster
from logeion.errors import (
    ClusterAuthorizationFailedError,
    KafkaError,
    LogeionError,
    TopicAuthorizationFailedError,
    TransactionalIdAuthorizationFailedError,
    UnsupportedVersionError,
)
from logeion.wire.apis import DescribeTiersResponse
from logeion.wording import format_count

from .survey import BROKER_EPOCH, fetch_node_setting


async def check_health(
    cluster: Cluster, older_than_s: float | None = HANGING_AFTER_S, *, mirrors: bool = True
) -> Health:
    """The cluster's health, from the brokers' answers to ordinary client requests.

    If ``older_than_s`` is None, transactions are not checked.
    """
    operations = Operations(cluster)
    state = await operations.describe_cluster()
    partitions = await operations.describe_partitions()
    controller: int | None = state.controller_id if state.controller_id >= 0 else None
    adding: dict[tuple[str, int], int] = {}
    voting: set[int] = set()
    try:
        quorum = await operations.describe_quorum()
        controller = quorum.leader if quorum.leader >= 0 else None
        voting = {voter.node for voter in quorum.voters}
        adding = {
            (reassignment.topic, reassignment.partition): len(reassignment.adding)
            for reassignment in await operations.list_reassignments()
        }
    except KafkaError as error:
        if error.name == "CLUSTER_AUTHORIZATION_FAILED":
            raise
        # A broker without these APIs still has a controller. Any other error means that there is none.
        if error.name != "UNSUPPORTED_VERSION":
            controller = None
    least = await operations.fetch_min_insync_replicas(partition.topic for partition in partitions)
    silent = await operations.find_unresponsive_nodes(node for node in state.nodes if not node.fenced)
    found = await _add_unregistered_voters(
        cluster, evaluate_health(state, controller, partitions, least, adding, silent), voting
    )
    await _warn_of_hidden_topics(cluster, found, partitions)
    found = await _add_tiering_health(cluster, await _add_data_losses(cluster, found))
    found = await _add_mirror_problems(cluster, found) if mirrors else found
    return await _add_hanging_transactions(
        cluster, await _add_stalled_partitions(cluster, found, partitions), older_than_s
    )


async def _warn_of_hidden_topics(cluster: Cluster, found: Health, partitions: list[PartitionState]) -> None:
    """Metadata leaves out the topics that the user may not describe."""
    answering = {node.node for node in found.nodes} - {*found.fenced, *found.silent}
    if found.controller is None or not answering:
        return
    node = found.controller if found.controller in answering else min(answering)
    try:
        if hidden := await list_all_topics(cluster, node) - {partition.topic for partition in partitions}:
            # A topic that was created or deleted meanwhile is not hidden.
            hidden -= {partition.topic for partition in await Operations(cluster, node).describe_partitions()}
            hidden &= await list_all_topics(cluster, node)
    except LogeionError as error:
        print_err(f"warning: topics that this user may not describe are not checked, and cannot be counted: {error}")
        return
    if hidden:
        print_err(f"warning: not checked: {format_count(len(hidden), 'topic')} that this user may not describe")


async def _add_data_losses(cluster: Cluster, found: Health) -> Health:
    try:
        return replace(found, losses=tuple((await Admin(cluster).losses()).values()))
    except ClusterAuthorizationFailedError as error:
        print_err(f"warning: losses of data are not checked: {error}")
        return found


async def _add_tiering_health(cluster: Cluster, found: Health) -> Health:
    async def describe_node_tiers(node: int) -> DescribeTiersResponse:
        try:
            return await describe_tiers(cluster, node, topic="")
        except LogeionError as error:
            return DescribeTiersResponse(problems=[f"node {node} does not answer: {error}"])

    nodes = sorted({node.node for node in found.nodes} - {*found.fenced, *found.silent})
    answers = await asyncio.gather(*map(describe_node_tiers, nodes))
    return replace(
        found,
        unreachable=tuple(text for answer in answers for text in answer.unreachable),
        tiering=tuple(problem for answer in answers for problem in answer.problems),
        set_aside=tuple(text for answer in answers for text in answer.set_aside),
        warnings=tuple(text for answer in answers for text in answer.warnings),
        full_disks=tuple(node for node, answer in zip(nodes, answers, strict=True) if answer.disk_full),
        sync_ms=tuple(
            (node, answer.sync_us / 1000) for node, answer in zip(nodes, answers, strict=True) if answer.sync_us
        ),
    )


async def _add_mirror_problems(cluster: Cluster, found: Health) -> Health:
    """A node that is away is a problem already, and the description of a mirror would wait for it."""
    if found.controller is None or found.silent:
        return found
    try:
        described = await describe_all_mirrors(Admin(cluster))
    except UnsupportedVersionError:
        return found
    return replace(found, mirrors=tuple(mirror.problem for mirror in described if mirror.problem))


async def _add_stalled_partitions(cluster: Cluster, found: Health, partitions: list[PartitionState]) -> Health:
    """Adds the leaders that could take no records. Without a controller, no leader can confirm that it still leads."""
    if found.controller is None:
        return found
    away = {-1, *found.fenced, *found.silent}
    return replace(
        found,
        stalled=tuple(
            await find_stalled_partitions(
                cluster, [partition for partition in partitions if partition.leader not in away]
            )
        ),
    )


async def _add_unregistered_voters(cluster: Cluster, found: Health, voting: set[int]) -> Health:
    """Adds the voters without a registration. Apache Kafka's voters need none, so a node must prove to be Logeion's."""
    registered = {node.node for node in found.nodes}
    answering = registered - {*found.fenced, *found.silent}
    if voting <= registered or not answering:
        return found
    try:
        ours = bool(await fetch_node_setting(cluster, min(answering), BROKER_EPOCH))
    except ClusterAuthorizationFailedError:
        ours = not voting.isdisjoint(registered)
    return replace(found, unregistered=tuple(sorted(voting - registered))) if ours else found


async def _add_hanging_transactions(cluster: Cluster, found: Health, older_than_s: float | None) -> Health:
    """Adds the hanging transactions, if all leaders and coordinators can be asked."""
    if older_than_s is None or found.controller is None or found.silent or found.offline or found.stalled:
        return found
    try:
        hanging = await Admin(cluster).hanging_transactions(older_than_s=older_than_s)
        return replace(found, hanging=tuple(hanging))
    except (TopicAuthorizationFailedError, TransactionalIdAuthorizationFailedError, UnsupportedVersionError) as error:
        print_err(f"warning: hanging transactions are not checked: {error}")
        return found
