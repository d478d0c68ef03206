"""The course of the commands that move replicas: show the plan, ask, carry it out."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Sequence
from functools import partial

from logeion.cli.kit.common import count, print_table
from logeion.cli.kit.terminal import note, say
from logeion.client.admin.admin import DELETE, SET
from logeion.client.admin.operations import Operations
from logeion.client.admin.throttling import alter_broker
from logeion.client.net.cluster import Cluster
from logeion.errors import BrokerIdNotRegisteredError, InvalidConfigError, InvalidRequestError

from . import goals
from .goals import Goal, Plan
from .job import Job, Pace, resumable
from .mover import Mover
from .planner import racks_of
from .survey import CORDONED, Survey, listed, named, survey
from .switch import Switch
from .waiting import until

RESUME = "moves that have begun go on; the same command does the rest"


def rebalance(job: Job, pace: Pace, onto: int | None) -> None:
    """``cluster rebalance``."""
    done = "the cluster is balanced" if onto is None else f"node {onto} has its share"
    _reach(job, pace, partial(goals.balanced, onto=onto), done)


def move_actor(job: Job, pace: Pace, actor: str, node: int) -> None:
    """``actor move``."""
    _reach(job, pace, partial(goals.moved, actor=actor, node=node), f"{actor} is on node {node} now")


def _reach(job: Job, pace: Pace, goal: Goal, done: str) -> None:
    seen = job.ask(survey)
    plan = goal(seen)
    _show(job, seen, plan)
    if job.agreed(f"Move {count(len(plan.moves), 'partition')}?" if plan.moves else ""):
        with resumable(lambda: RESUME):
            job.ask(lambda cluster: Mover(cluster, pace, job.wait_s).reach(goal))
    job.report(done, _as_object(plan))


def empty(job: Job, pace: Pace, nodes: Sequence[int], heir: int | None = None, stop: Switch | None = None) -> None:
    """``cluster drain``; with ``stop`` also ``decommission`` and ``replace``."""
    goal = partial(goals.emptied, nodes=nodes, heir=heir, for_good=stop is not None)
    seen = job.ask(survey)
    seen.check_known(nodes)
    plan = goal(seen)
    _show(job, seen, plan)

    async def work(cluster: Cluster) -> None:
        registered = [node for node in nodes if node in seen.nodes]
        if stop is not None:
            for node in seen.running.intersection(nodes):
                await stop.check(cluster, seen.nodes[node])
        for node in registered:
            # An older release refuses the setting. A lost node must be replaced all the same.
            with contextlib.suppress(*(() if node in seen.running else (InvalidConfigError, InvalidRequestError))):
                await alter_broker(cluster, node, [(CORDONED, SET, "*")])
        with resumable(lambda: RESUME):
            await Mover(cluster, pace, job.wait_s).reach(goal)
            if stop is not None:
                for node in registered:
                    await _remove(cluster, node, stop, job.wait_s)

    if job.agreed(f"Drain {named(nodes)}?" if stop is None else f"Drain, stop and unregister {named(nodes)}?"):
        job.ask(work)
        if plan.votes:
            note("the voters have changed: update cluster.voters in the nodes' files")
    if kept := [node for node in nodes if node in seen.voters and (node, False) not in plan.votes]:
        note(f"warning: the metadata quorum still needs {named(kept)}, because no other node can take the vote")
    job.report(f"{'drained' if stop is None else 'decommissioned'} {named(nodes)}", _as_object(plan))


async def _remove(cluster: Cluster, node: int, stop: Switch, wait_s: float) -> None:
    """Stops the node and unregisters it. A running node would register again."""
    operations = Operations(cluster)

    async def running() -> str:
        nodes = (await operations.describe()).nodes
        return f"node {node} still runs" if any(other.node == node and not other.fenced for other in nodes) else ""

    async def unregister() -> str:
        await cluster.refresh(())
        with contextlib.suppress(BrokerIdNotRegisteredError):
            await operations.unregister(node)
        return ""

    for described in (await operations.describe()).nodes:
        if described.node == node and not described.fenced:
            note(f"stopping node {node}")
            await stop.press(cluster, described)
    await until(running, wait_s)
    await until(unregister, wait_s)


async def undrain(cluster: Cluster, nodes: Sequence[int]) -> None:
    """``cluster undrain``."""
    (await survey(cluster)).check_known(nodes)
    for node in nodes:
        await alter_broker(cluster, node, [(CORDONED, DELETE, None)])


def _show(job: Job, seen: Survey, plan: Plan) -> None:
    racks = seen.racks
    if narrower := sum(racks_of(move.after, racks) < racks_of(move.before, racks) for move in plan.moves):
        note(f"warning: {count(narrower, 'partition')} will be on fewer racks than now")
    if job.output == "json":
        return
    if plan.moves:
        _show_shares(seen, plan)
    copies = sum(move.copies for move in plan.moves)
    say(f"{count(len(plan.moves), 'partition')} to move, {count(copies, 'replica')} to copy")
    if plan.votes:
        voters = sorted(set(seen.voters) ^ {node for node, _ in plan.votes})
        say(f"voters: {listed(seen.voters)} -> {listed(voters)}")


def _show_shares(seen: Survey, plan: Plan) -> None:
    before = {**seen.layout, **{where: reassignment.before for where, reassignment in seen.under_way.items()}}
    after = {**seen.layout, **{move.where: move.after for move in plan.moves}}
    held = [Counter(node for replicas in layout.values() for node in replicas) for layout in (before, after)]
    led = [Counter(replicas[0] for replicas in layout.values()) for layout in (before, after)]
    rows = [
        (node, seen.racks.get(node), *(f"{old[node]} -> {new[node]}" for old, new in (held, led)))
        for node in sorted({*seen.nodes, *held[0]})
    ]
    print_table(["node", "rack", "replicas", "leads"], rows)


def _as_object(plan: Plan) -> dict[str, object]:
    return {
        "moves": [
            {"topic": where.topic, "partition": where.partition, "before": before, "after": after}
            for where, before, after in plan.moves
        ],
        "voters_added": [node for node, gains in plan.votes if gains],
        "voters_removed": [node for node, gains in plan.votes if not gains],
    }
