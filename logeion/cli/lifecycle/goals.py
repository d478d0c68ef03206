"""What each command wants, as a function from a survey to the work that is left. The functions raise CliError."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from logeion.actors.kinds import KINDS, ON_DEMAND, OWN_PROCESS, ActorId, placed
from logeion.actors.rules.offsets_topic import partition_of
from logeion.cli.kit.common import NOT_FOUND, UNHEALTHY, USAGE, CliError
from logeion.cli.kit.hints import again
from logeion.client.positions import TopicPartition

from . import planner
from .planner import Move
from .survey import Survey, listed, named


class Plan(NamedTuple):
    """The moves, including those under way. Each node in ``votes`` in turn gains (True) or loses its vote."""

    moves: list[Move]
    votes: Sequence[tuple[int, bool]] = ()


Goal = Callable[[Survey], Plan]


def balanced(seen: Survey, onto: int | None = None) -> Plan:
    """All nodes have their share, or the node ``onto`` has."""
    if onto is not None:
        seen.check_taker(onto)
    return Plan(_checked(seen, planner.rebalance(seen.layout, seen.racks, seen.takers, onto), seen.under_way))


def emptied(seen: Survey, nodes: Sequence[int], heir: int | None = None, *, for_good: bool) -> Plan:
    """These nodes have no replica. A vote that no other node can take stays, unless the nodes leave ``for_good``."""
    if heir is not None:
        seen.check_taker(heir)
    if not seen.takers - set(nodes):
        raise CliError("no running node would be left for partitions", "add a node first")
    try:
        moves = planner.vacate(seen.layout, seen.racks, seen.takers, nodes, heir)
    except planner.NoRoomError as error:
        hint = (
            f"add, start or undrain a node; or keep fewer replicas with `{again('cluster reassign TOPIC --to NODES')}`"
        )
        raise CliError(str(error), hint) from None
    begun = [where for where, reassignment in seen.under_way.items() if set(nodes) & set(reassignment.before)]
    return Plan(_checked(seen, moves, begun), _votes(seen, nodes, heir, for_good))


def _votes(seen: Survey, nodes: Sequence[int], heir: int | None, for_good: bool) -> list[tuple[int, bool]]:
    voters, steps = set(seen.voters), []
    # Voters that are down go first, which makes the majority safer for the later steps.
    for node in sorted(voters & set(nodes), key=lambda node: (node in seen.running, node)):
        new = planner.next_vote(voters, seen.racks, seen.takers, nodes, heir)
        if new is not None:
            voters.add(new)
            steps.append((new, True))
        elif len(voters) % 2 and not for_good:
            continue
        voters.remove(node)
        steps.append((node, False))
        if 2 * len(voters & seen.running) <= len(voters):
            hint = f"start {named(sorted(voters - seen.running))} first"
            raise CliError(f"without node {node}, no majority of the voters would run", hint, UNHEALTHY)
    return steps


def actor_move(seen: Survey, actor: str, node: int) -> Move:
    """The move after which this actor runs on ``node``."""
    where, follower = _home(seen, actor)
    seen.check_taker(node)
    replicas, leader = seen.layout[where], seen.partitions[where].leader
    if follower is None:
        giver = node if node in replicas else leader if leader in replicas else replicas[0]
        return Move(where, replicas, (node, *(replica for replica in replicas if replica != giver)))
    there = f"the replicas are on the nodes {listed(replicas)}"
    if follower not in replicas and node not in replicas:
        raise CliError(f"there is no actor {actor}", there, NOT_FOUND)
    if follower in replicas and node in replicas and node != follower:
        raise CliError(f"node {node} has a replica of this partition already", f"name another node: {there}")
    return Move(where, replicas, tuple(node if replica == follower else replica for replica in replicas))


def moved(seen: Survey, actor: str, node: int) -> Plan:
    """This actor runs on ``node``."""
    move = actor_move(seen, actor, node)
    state = seen.partitions[move.where]
    elected = state.leader == node or ActorId.parse(actor).kind == "replica"
    return Plan([] if state.replicas == move.after and elected else _checked(seen, [move], ()))


def _home(seen: Survey, actor: str) -> tuple[TopicPartition, int | None]:
    """The partition that the actor belongs to; and a follower's node, or None for an actor at the leader."""
    kind, directory, group, _ = ActorId.parse(actor)
    if kind in placed(*OWN_PROCESS):
        hint = "`logeion cluster drain NODE` moves all work off a node; `logeion cluster voters` moves votes"
        raise CliError(f"{actor} cannot move: each node has its own", hint, USAGE)
    if kind in placed(ON_DEMAND) and (partitions := sum(where.topic == KINDS[kind].topic for where in seen.partitions)):
        return TopicPartition(KINDS[kind].topic, partition_of(group or "", partitions)), None
    found = re.fullmatch(r"(.+)-([0-9]{1,10})(?:@([0-9]{1,10}))?", directory)
    if not found or (where := TopicPartition(found[1], int(found[2]))) not in seen.partitions:
        raise CliError(f"there is no actor {actor}", f"`{again('tree')}` lists the actors", NOT_FOUND)
    if kind == "replica" and not found[3]:
        raise CliError(f"{actor} does not say which follower moves", f"add the follower's node: {actor}@NODE", USAGE)
    return where, int(found[3]) if kind == "replica" else None


def _checked(seen: Survey, moves: Iterable[Move], begun: Iterable[TopicPartition]) -> list[Move]:
    """The ``begun`` moves and then the new moves. Raises CliError for a move that could not end."""
    found, running = (
        {where: seen.under_way[where] for where in begun} | {move.where: move for move in moves},
        seen.running,
    )
    # A new target would drop a replica that the move under way has brought in sync. So that move ends first, if it can.
    found |= {
        where: reassignment
        for where, reassignment in seen.under_way.items()
        if where in found and running.issuperset(reassignment.after)
    }
    for where, move in found.items():
        name, state = f"{where.topic}-{where.partition}", seen.partitions[where]
        if state.leader < 0:
            hint = f"start {named(state.replicas)}, or delete the topic"
            raise CliError(f"{name} has no leader, so its records cannot be copied", hint, UNHEALTHY)
        if set(move.after) != set(state.replicas) or where in seen.under_way:
            for node in set(move.after) - running:
                hint = "start that node, or name all lost nodes in one `logeion cluster decommission`"
                raise CliError(f"{name} cannot move while its replica on node {node} is down", hint, UNHEALTHY)
    return list(found.values())
