"""A rolling restart or upgrade: one node at a time, and only while the cluster is healthy."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial

import click
from msgspec.structs import replace

from logeion.actors.metadata.features import ON_DEMAND, WAY_TO_UPGRADE, format_too_old
from logeion.cli.kit.common import CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.terminal import print_err, stdin_is_terminal
from logeion.client.admin.admin import Admin
from logeion.client.admin.operations import NodeState, Operations
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.wording import format_count, format_nodes

from .health import check_health
from .job import Job, print_resume_hint_on_error
from .survey import BROKER_EPOCH, Survey, fetch_cluster_snapshot, fetch_node_setting
from .switch import Switch
from .waiting import poll_until_done

# A node does not tell its release on the Kafka port, but its list of settings shows it.
OF_ALL_RELEASES, SINCE_PREVIOUS_RELEASE = "logeion.admin.listener", "logeion.gateway.librdkafka_failover"


def restart_nodes(job: Job, nodes: Sequence[int], switch: Switch, pause_s: float) -> None:
    """``cluster restart``."""
    order = _run_rolling_restart(job, nodes, switch, pause_s, "Restart")
    job.print_result(f"restarted {format_nodes(order)}", {"nodes": order})


def upgrade_nodes(job: Job, nodes: Sequence[int], switch: Switch, pause_s: float, finalise: bool | None) -> None:
    """``cluster upgrade``. If ``finalise`` is None, a person at the terminal is asked."""
    order = _run_rolling_restart(job, nodes, switch, pause_s, "Upgrade")
    levels = {} if job.dry_run else job.run_with_cluster(_upgradable_feature_levels)
    pairs = [f"{name}={level}" for name, level in levels.items()]
    # These features work without being finalised, so a new cluster has not finalised them either.
    is_due = not ON_DEMAND.issuperset(levels)
    if is_due and finalise is None and not job.yes and stdin_is_terminal():
        finalise = click.confirm(f"Finalise {', '.join(pairs)}? A release that lacks one cannot come back.", err=True)
    if levels and finalise:
        job.run_with_cluster(lambda cluster: Operations(cluster).set_features(levels))
        print_err(f"finalised {', '.join(pairs)}")
    elif is_due:
        print_err(f"to finalise the upgrade: {format_cli_command(' --set '.join(['cluster features', *pairs]))}")
    job.print_result(
        f"upgraded {format_nodes(order)}", {"nodes": order, "features": levels, "finalised": bool(levels and finalise)}
    )


def _run_rolling_restart(job: Job, nodes: Sequence[int], switch: Switch, pause_s: float, verb: str) -> list[int]:
    seen = job.run_with_cluster(fetch_cluster_snapshot)
    # The controller is last, so that the quorum elects only once.
    order = list(nodes) or sorted(seen.nodes, key=lambda node: (node == seen.controller, node))
    seen.check_nodes_known(order)
    for node in set(order) - seen.nodes.keys():
        seen.check_node_running(node)
    if too_old := job.run_with_cluster(partial(_find_too_old_nodes, seen.running_nodes)):
        raise CliError(format_too_old(too_old), WAY_TO_UPGRADE)
    least = job.run_with_cluster(
        lambda cluster: Operations(cluster).fetch_min_insync_replicas(where.topic for where in seen.partitions)
    )
    for risk in availability_warnings(seen, order, least):
        print_err(f"warning: {risk}")
    left = list(order)

    def format_resume_hint() -> str:
        return f"to go on, add the nodes that are left to the command: {' '.join(map(str, left or order[-1:]))}"

    async def restart_each_node(cluster: Cluster) -> None:
        for number, node in enumerate(order, 1):
            await poll_until_done(partial(_why_unsafe_to_stop, cluster), job.wait_s)
            print_err(f"node {node} ({number} of {len(order)}): restarting")
            began = time.monotonic()
            await _restart_node_and_wait(cluster, seen.nodes[node], switch, job.wait_s)
            left.remove(node)
            print_err(f"node {node} ({number} of {len(order)}): in sync after {time.monotonic() - began:.1f} s")
            await asyncio.sleep(pause_s if left else 0)
        await poll_until_done(partial(_why_unsafe_to_stop, cluster), job.wait_s)

    if job.confirm_unless_dry_run(f"{verb} {format_nodes(order)}, one at a time?"):
        with print_resume_hint_on_error(format_resume_hint):
            job.run_with_cluster(restart_each_node)
    else:
        print_err(f"would {verb.lower()} {format_nodes(order)}")
    return order


async def _find_too_old_nodes(nodes: Iterable[int], cluster: Cluster) -> list[int]:
    """Those of these nodes whose release is older than the previous one. A broker of Apache Kafka is not."""

    async def is_too_old(node: int) -> bool:
        found = await Admin(cluster).broker_configs(node, [OF_ALL_RELEASES, SINCE_PREVIOUS_RELEASE])
        return {setting.name for setting in found} == {OF_ALL_RELEASES}

    return [node for node in sorted(nodes) if await is_too_old(node)]


def availability_warnings(seen: Survey, nodes: Sequence[int], min_in_sync: Mapping[str, int]) -> list[str]:
    """What clients will miss while one of these nodes is away."""
    topics = sorted(
        {
            where.topic
            for where, replicas in seen.target_replicas.items()
            if len(replicas) <= min_in_sync.get(where.topic, 1) and set(nodes) & set(replicas)
        }
    )
    found = []
    if topics:
        names = ", ".join(topics[:5]) + (", …" if topics[5:] else "")
        found.append(f"writes will pause for {format_count(len(topics), 'topic')} without a spare replica: {names}")
    if len(seen.voters) < 3 and set(nodes) & set(seen.voters):
        found.append(
            f"the metadata quorum has only {format_count(len(seen.voters), 'voter')}, and pauses while one restarts"
        )
    return found


async def _why_unsafe_to_stop(cluster: Cluster) -> str:
    """The first reason why no node may stop now."""
    # A hanging transaction or a stopped mirror is no danger for a restart. A failing store may even need one.
    found = replace(await check_health(cluster, None, mirrors=False), tiering=())
    if not found.healthy:
        return found.problems[0]
    operations = Operations(cluster)
    committed = (await operations.describe_quorum()).high_watermark
    behind = [voter.node for voter in (await operations.describe_quorum()).voters if voter.end < committed]
    return f"voter {behind[0]} lacks a part of the metadata log" if behind else ""


async def _restart_node_and_wait(cluster: Cluster, node: NodeState, switch: Switch, wait_s: float) -> None:
    """Returns when the node has started again, is in sync, and leads its partitions."""
    epoch = await fetch_node_setting(cluster, node.node, BROKER_EPOCH)
    connection = await cluster.connection(node.node)
    await switch.stop_or_restart(cluster, node)

    async def check_node_recovered() -> str:
        await cluster.refresh(())
        if node.node not in cluster.metadata.brokers:
            return f"node {node.node} is not back"
        await cluster.connection(node.node)
        now = await fetch_node_setting(cluster, node.node, BROKER_EPOCH)
        # Apache Kafka tells no epoch. There, only the end of the connection shows the restart.
        if not connection.closed or (epoch and now == epoch):
            return f"node {node.node} has not restarted; its log may say why"
        # Another node could still show the ISRs from before the restart.
        own = Operations(cluster, node.node)
        copying = {
            (reassignment.topic, reassignment.partition)
            for reassignment in await own.list_reassignments()
            if node.node in reassignment.adding
        }
        held = [partition for partition in await own.describe_partitions() if node.node in partition.replicas]
        if behind := sum(
            node.node not in partition.in_sync and (partition.topic, partition.partition) not in copying
            for partition in held
        ):
            return f"node {node.node} is not in sync for {format_count(behind, 'partition')}"
        if led := [
            TopicPartition(partition.topic, partition.partition)
            for partition in held
            if partition.replicas[0] == node.node
        ]:
            await own.elect_leaders(led)
        return ""

    await poll_until_done(check_node_recovered, wait_s)


async def _upgradable_feature_levels(cluster: Cluster) -> dict[str, int]:
    """The highest levels that all nodes support, where these are not finalised. Empty while the releases differ."""
    features = [await Operations(cluster, node).describe_features() for node in sorted(cluster.metadata.brokers)]
    if len({tuple((feature.name, feature.highest) for feature in of_node) for of_node in features}) != 1:
        print_err("warning: the nodes run different releases, so no feature is finalised")
        return {}
    return {feature.name: feature.highest for feature in features[0] if feature.highest > feature.level}
