"""A rolling restart or upgrade: one node at a time, and only while the cluster is healthy."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from functools import partial

import click
from msgspec.structs import replace

from logeion.cli.kit.common import count
from logeion.cli.kit.hints import again
from logeion.cli.kit.terminal import note, person_at_stdin
from logeion.client.admin.operations import NodeState, Operations
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition

from .health import examine
from .job import Job, resumable
from .survey import BROKER_EPOCH, Survey, named, setting, survey
from .switch import Switch
from .waiting import until


def restart(job: Job, nodes: Sequence[int], switch: Switch, pause_s: float) -> None:
    """``cluster restart``."""
    order = _roll(job, nodes, switch, pause_s, "Restart")
    job.report(f"restarted {named(order)}", {"nodes": order})


def upgrade(job: Job, nodes: Sequence[int], switch: Switch, pause_s: float, finalise: bool | None) -> None:
    """``cluster upgrade``. If ``finalise`` is None, a person at the terminal is asked."""
    order = _roll(job, nodes, switch, pause_s, "Upgrade")
    levels = {} if job.dry_run else job.ask(_new_levels)
    pairs = [f"{name}={level}" for name, level in levels.items()]
    if levels and finalise is None and not job.yes and person_at_stdin():
        finalise = click.confirm(f"Finalise {', '.join(pairs)}? The older release cannot come back then.", err=True)
    if levels and finalise:
        job.ask(lambda cluster: Operations(cluster).set_features(levels))
        note(f"finalised {', '.join(pairs)}")
    elif levels:
        note(f"to finalise the upgrade: {again(' --set '.join(['cluster features', *pairs]))}")
    job.report(f"upgraded {named(order)}", {"nodes": order, "features": levels, "finalised": bool(levels and finalise)})


def _roll(job: Job, nodes: Sequence[int], switch: Switch, pause_s: float, verb: str) -> list[int]:
    seen = job.ask(survey)
    # The controller is last, so that the quorum elects only once.
    order = list(nodes) or sorted(seen.nodes, key=lambda node: (node == seen.controller, node))
    seen.check_known(order)
    for node in set(order) - seen.nodes.keys():
        seen.check_running(node)
    least = job.ask(lambda cluster: Operations(cluster).min_in_sync(where.topic for where in seen.partitions))
    for risk in risks(seen, order, least):
        note(f"warning: {risk}")
    left = list(order)

    def rest() -> str:
        return f"to go on, add the nodes that are left to the command: {' '.join(map(str, left or order[-1:]))}"

    async def work(cluster: Cluster) -> None:
        for number, node in enumerate(order, 1):
            await until(partial(_unhealthy, cluster), job.wait_s)
            note(f"node {node} ({number} of {len(order)}): restarting")
            began = time.monotonic()
            await _restart(cluster, seen.nodes[node], switch, job.wait_s)
            left.remove(node)
            note(f"node {node} ({number} of {len(order)}): in sync after {time.monotonic() - began:.1f} s")
            await asyncio.sleep(pause_s if left else 0)
        await until(partial(_unhealthy, cluster), job.wait_s)

    if job.agreed(f"{verb} {named(order)}, one at a time?"):
        with resumable(rest):
            job.ask(work)
    else:
        note(f"would {verb.lower()} {named(order)}")
    return order


def risks(seen: Survey, nodes: Sequence[int], min_in_sync: Mapping[str, int]) -> list[str]:
    """What clients will miss while one of these nodes is away."""
    topics = sorted(
        {
            where.topic
            for where, replicas in seen.layout.items()
            if len(replicas) <= min_in_sync.get(where.topic, 1) and set(nodes) & set(replicas)
        }
    )
    found = []
    if topics:
        names = ", ".join(topics[:5]) + (", …" if topics[5:] else "")
        found.append(f"writes will pause for {count(len(topics), 'topic')} without a spare replica: {names}")
    if len(seen.voters) < 3 and set(nodes) & set(seen.voters):
        found.append(f"the metadata quorum has only {count(len(seen.voters), 'voter')}, and pauses while one restarts")
    return found


async def _unhealthy(cluster: Cluster) -> str:
    """The first reason why no node may stop now."""
    # A hanging transaction or a stopped mirror is no danger for a restart. A failing store may even need one.
    found = replace(await examine(cluster, None, mirrors=False), tiering=())
    if not found.healthy:
        return found.problems[0]
    operations = Operations(cluster)
    committed = (await operations.quorum()).high_watermark
    behind = [voter.node for voter in (await operations.quorum()).voters if voter.end < committed]
    return f"voter {behind[0]} lacks a part of the metadata log" if behind else ""


async def _restart(cluster: Cluster, node: NodeState, switch: Switch, wait_s: float) -> None:
    """Returns when the node has started again, is in sync, and leads its partitions."""
    epoch = await setting(cluster, node.node, BROKER_EPOCH)
    connection = await cluster.connection(node.node)
    await switch.press(cluster, node)

    async def missing() -> str:
        await cluster.refresh(())
        if node.node not in cluster.metadata.brokers:
            return f"node {node.node} is not back"
        await cluster.connection(node.node)
        now = await setting(cluster, node.node, BROKER_EPOCH)
        # An older release tells no epoch. There, only the end of the connection shows the restart.
        if not connection.closed or (epoch and now == epoch):
            return f"node {node.node} has not restarted; its log may say why"
        # Another node could still show the ISRs from before the restart.
        own = Operations(cluster, node.node)
        copying = {
            (reassignment.topic, reassignment.partition)
            for reassignment in await own.reassignments()
            if node.node in reassignment.adding
        }
        held = [partition for partition in await own.partitions() if node.node in partition.replicas]
        if behind := sum(
            node.node not in partition.in_sync and (partition.topic, partition.partition) not in copying
            for partition in held
        ):
            return f"node {node.node} is not in sync for {count(behind, 'partition')}"
        if led := [
            TopicPartition(partition.topic, partition.partition)
            for partition in held
            if partition.replicas[0] == node.node
        ]:
            await own.elect(led)
        return ""

    await until(missing, wait_s)


async def _new_levels(cluster: Cluster) -> dict[str, int]:
    """The highest levels that all nodes support, where these are not finalised. Empty while the releases differ."""
    features = [await Operations(cluster, node).features() for node in sorted(cluster.metadata.brokers)]
    if len({tuple((feature.name, feature.highest) for feature in of_node) for of_node in features}) != 1:
        note("warning: the nodes run different releases, so no feature is finalised")
        return {}
    return {feature.name: feature.highest for feature in features[0] if feature.highest > feature.level}
