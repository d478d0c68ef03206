"""The course of the commands that move replicas: show the plan, ask, carry it out."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Sequence
from functools import partial

from logeion.cli.kit.common import print_table
from logeion.cli.kit.terminal import print_err, print_out
from logeion.client.admin.admin import DELETE, SET
from logeion.client.admin.operations import Operations
from logeion.client.admin.throttling import alter_broker_configs
from logeion.client.net.cluster import Cluster
from logeion.errors import BrokerIdNotRegisteredError, InvalidConfigError, InvalidRequestError
from logeion.wording import format_count, format_nodes

from . import goals
from .goals import Goal, Plan
from .job import Job, Pace, print_resume_hint_on_error
from .mover import Mover
from .planner import count_racks
from .survey import CORDONED, Survey, fetch_cluster_snapshot, join_node_ids
from .switch import Switch
from .waiting import poll_until_done

RESUME = "moves that have begun go on; the same command does the rest"


def rebalance_cluster(job: Job, pace: Pace, onto: int | None) -> None:
    """``cluster rebalance``."""
    done = "the cluster is balanced" if onto is None else f"node {onto} has its share"
    _plan_confirm_and_move(job, pace, partial(goals.plan_rebalance, onto=onto), done)


def move_actor(job: Job, pace: Pace, actor: str, node: int) -> None:
    """``actor move``."""
    _plan_confirm_and_move(
        job, pace, partial(goals.plan_actor_move, actor=actor, node=node), f"{actor} is on node {node} now"
    )


def _plan_confirm_and_move(job: Job, pace: Pace, goal: Goal, done: str) -> None:
    seen = job.run_with_cluster(fetch_cluster_snapshot)
    plan = goal(seen)
    _print_plan(job, seen, plan)
    if job.confirm_unless_dry_run(f"Move {format_count(len(plan.moves), 'partition')}?" if plan.moves else ""):
        with print_resume_hint_on_error(lambda: RESUME):
            job.run_with_cluster(lambda cluster: Mover(cluster, pace, job.wait_s).reassign_until_goal_reached(goal))
    job.print_result(done, _plan_to_dict(plan))


def drain_nodes(
    job: Job, pace: Pace, nodes: Sequence[int], heir: int | None = None, stop: Switch | None = None
) -> None:
    """``cluster drain``; with ``stop`` also ``decommission`` and ``replace``."""
    goal = partial(goals.plan_drain, nodes=nodes, heir=heir, for_good=stop is not None)
    seen = job.run_with_cluster(fetch_cluster_snapshot)
    seen.check_nodes_known(nodes)
    plan = goal(seen)
    _print_plan(job, seen, plan)

    async def execute_drain(cluster: Cluster) -> None:
        registered = [node for node in nodes if node in seen.nodes]
        if stop is not None:
            for node in seen.running_nodes.intersection(nodes):
                await stop.check_by_dry_run(cluster, seen.nodes[node])
        for node in registered:
            # Apache Kafka refuses the setting for a lost node. It must be replaced all the same.
            with contextlib.suppress(
                *(() if node in seen.running_nodes else (InvalidConfigError, InvalidRequestError))
            ):
                await alter_broker_configs(cluster, node, [(CORDONED, SET, "*")])
        with print_resume_hint_on_error(lambda: RESUME):
            await Mover(cluster, pace, job.wait_s).reassign_until_goal_reached(goal)
            if stop is not None:
                for node in registered:
                    await _stop_and_unregister(cluster, node, stop, job.wait_s)

    if job.confirm_unless_dry_run(
        f"Drain {format_nodes(nodes)}?" if stop is None else f"Drain, stop and unregister {format_nodes(nodes)}?"
    ):
        job.run_with_cluster(execute_drain)
        if plan.votes:
            print_err("the voters have changed: update cluster.voters in the nodes' files")
    if kept := [node for node in nodes if node in seen.voters and (node, False) not in plan.votes]:
        print_err(
            f"warning: the metadata quorum still needs {format_nodes(kept)}, because no other node can take the vote"
        )
    job.print_result(f"{'drained' if stop is None else 'decommissioned'} {format_nodes(nodes)}", _plan_to_dict(plan))


async def _stop_and_unregister(cluster: Cluster, node: int, stop: Switch, wait_s: float) -> None:
    """Stops the node and unregisters it. A running node would register again."""
    operations = Operations(cluster)

    async def check_node_stopped() -> str:
        nodes = (await operations.describe_cluster()).nodes
        return f"node {node} still runs" if any(other.node == node and not other.fenced for other in nodes) else ""

    async def unregister_broker() -> str:
        await cluster.refresh(())
        with contextlib.suppress(BrokerIdNotRegisteredError):
            await operations.unregister_broker(node)
        return ""

    for described in (await operations.describe_cluster()).nodes:
        if described.node == node and not described.fenced:
            print_err(f"stopping node {node}")
            await stop.stop_or_restart(cluster, described)
    await poll_until_done(check_node_stopped, wait_s)
    await poll_until_done(unregister_broker, wait_s)


async def undrain_nodes(cluster: Cluster, nodes: Sequence[int]) -> None:
    """``cluster undrain``."""
    (await fetch_cluster_snapshot(cluster)).check_nodes_known(nodes)
    for node in nodes:
        await alter_broker_configs(cluster, node, [(CORDONED, DELETE, None)])


def _print_plan(job: Job, seen: Survey, plan: Plan) -> None:
    racks = seen.rack_by_node
    if narrower := sum(count_racks(move.after, racks) < count_racks(move.before, racks) for move in plan.moves):
        print_err(f"warning: {format_count(narrower, 'partition')} will be on fewer racks than now")
    if job.output == "json":
        return
    if plan.moves:
        _print_replica_distribution(seen, plan)
    copies = sum(move.new_replica_count for move in plan.moves)
    print_out(f"{format_count(len(plan.moves), 'partition')} to move, {format_count(copies, 'replica')} to copy")
    if plan.votes:
        voters = sorted(set(seen.voters) ^ {node for node, _ in plan.votes})
        print_out(f"voters: {join_node_ids(seen.voters)} -> {join_node_ids(voters)}")


def _print_replica_distribution(seen: Survey, plan: Plan) -> None:
    before = {**seen.target_replicas, **{where: reassignment.before for where, reassignment in seen.under_way.items()}}
    after = {**seen.target_replicas, **{move.where: move.after for move in plan.moves}}
    held = [Counter(node for replicas in layout.values() for node in replicas) for layout in (before, after)]
    led = [Counter(replicas[0] for replicas in layout.values()) for layout in (before, after)]
    rows = [
        (node, seen.rack_by_node.get(node), *(f"{old[node]} -> {new[node]}" for old, new in (held, led)))
        for node in sorted({*seen.nodes, *held[0]})
    ]
    print_table(["node", "rack", "replicas", "leads"], rows)


def _plan_to_dict(plan: Plan) -> dict[str, object]:
    return {
        "moves": [
            {"topic": where.topic, "partition": where.partition, "before": before, "after": after}
            for where, before, after in plan.moves
        ],
        "voters_added": [node for node, gains in plan.votes if gains],
        "voters_removed": [node for node, gains in plan.votes if not gains],
    }
