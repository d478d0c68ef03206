"""What each command wants, as a function from a survey to the work that is left. The functions raise CliError."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from logeion.actors.kinds import KINDS, ON_DEMAND, OWN_PROCESS, ActorId, kinds_with_placement
from logeion.actors.rules.offsets_topic import partition_for_group
from logeion.cli.kit.common import NOT_FOUND, UNHEALTHY, USAGE, CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.client.positions import TopicPartition
from logeion.wording import format_nodes

from . import planner
from .planner import Move
from .survey import Survey, join_node_ids


class Plan(NamedTuple):
    """The moves, including those under way. Each node in ``votes`` in turn gains (True) or loses its vote."""

    moves: list[Move]
    votes: Sequence[tuple[int, bool]] = ()


Goal = Callable[[Survey], Plan]


def plan_rebalance(seen: Survey, onto: int | None = None) -> Plan:
    """All nodes have their share, or the node ``onto`` has."""
    if onto is not None:
        seen.check_node_assignable(onto)
    return Plan(
        _validate_moves(
            seen,
            planner.plan_rebalance_moves(seen.target_replicas, seen.rack_by_node, seen.assignable_nodes, onto),
            seen.under_way,
        )
    )


def plan_drain(seen: Survey, nodes: Sequence[int], heir: int | None = None, *, for_good: bool) -> Plan:
    """These nodes have no replica. A vote that no other node can take stays, unless the nodes leave ``for_good``."""
    if heir is not None:
        seen.check_node_assignable(heir)
    if not seen.assignable_nodes - set(nodes):
        raise CliError("no running node would be left for partitions", "add a node first")
    try:
        moves = planner.plan_moves_off_nodes(
            seen.target_replicas, seen.rack_by_node, seen.assignable_nodes, nodes, heir
        )
    except planner.NoRoomError as error:
        hint = (
            "add, start or undrain a node; or keep fewer replicas with "
            f"`{format_cli_command('cluster reassign TOPIC --to NODES')}`"
        )
        raise CliError(str(error), hint) from None
    begun = [where for where, reassignment in seen.under_way.items() if set(nodes) & set(reassignment.before)]
    return Plan(_validate_moves(seen, moves, begun), _plan_voter_changes(seen, nodes, heir, for_good))


def _plan_voter_changes(seen: Survey, nodes: Sequence[int], heir: int | None, for_good: bool) -> list[tuple[int, bool]]:
    voters, steps = set(seen.voters), []
    # Voters that are down go first, which makes the majority safer for the later steps.
    for node in sorted(voters & set(nodes), key=lambda node: (node in seen.running_nodes, node)):
        new = planner.choose_next_voter(voters, seen.rack_by_node, seen.assignable_nodes, nodes, heir)
        if new is not None:
            voters.add(new)
            steps.append((new, True))
        elif len(voters) % 2 and not for_good:
            continue
        voters.remove(node)
        steps.append((node, False))
        if 2 * len(voters & seen.running_nodes) <= len(voters):
            hint = f"start {format_nodes(sorted(voters - seen.running_nodes))} first"
            raise CliError(f"without node {node}, no majority of the voters would run", hint, UNHEALTHY)
    return steps


def replica_move_for_actor(seen: Survey, actor: str, node: int) -> Move:
    """The move after which this actor runs on ``node``."""
    where, follower = _actor_partition(seen, actor)
    seen.check_node_assignable(node)
    replicas, leader = seen.target_replicas[where], seen.partitions[where].leader
    if follower is None:
        giver = node if node in replicas else leader if leader in replicas else replicas[0]
        return Move(where, replicas, (node, *(replica for replica in replicas if replica != giver)))
    there = f"the replicas are on the nodes {join_node_ids(replicas)}"
    if follower not in replicas and node not in replicas:
        raise CliError(f"there is no actor {actor}", there, NOT_FOUND)
    if follower in replicas and node in replicas and node != follower:
        raise CliError(f"node {node} has a replica of this partition already", f"name another node: {there}")
    return Move(where, replicas, tuple(node if replica == follower else replica for replica in replicas))


def plan_actor_move(seen: Survey, actor: str, node: int) -> Plan:
    """This actor runs on ``node``."""
    move = replica_move_for_actor(seen, actor, node)
    state = seen.partitions[move.where]
    elected = state.leader == node or ActorId.parse(actor).kind == "replica"
    return Plan([] if state.replicas == move.after and elected else _validate_moves(seen, [move], ()))


def _actor_partition(seen: Survey, actor: str) -> tuple[TopicPartition, int | None]:
    """The partition that the actor belongs to; and a follower's node, or None for an actor at the leader."""
    kind, directory, group, _ = ActorId.parse(actor)
    if kind in kinds_with_placement(*OWN_PROCESS):
        hint = "`logeion cluster drain NODE` moves all work off a node; `logeion cluster voters` moves votes"
        raise CliError(f"{actor} cannot move: each node has its own", hint, USAGE)
    if kind in kinds_with_placement(ON_DEMAND) and (
        partitions := sum(where.topic == KINDS[kind].topic for where in seen.partitions)
    ):
        return TopicPartition(KINDS[kind].topic, partition_for_group(group or "", partitions)), None
    found = re.fullmatch(r"(.+)-([0-9]{1,10})(?:@([0-9]{1,10}))?", directory)
    if not found or (where := TopicPartition(found[1], int(found[2]))) not in seen.partitions:
        raise CliError(f"there is no actor {actor}", f"`{format_cli_command('tree')}` lists the actors", NOT_FOUND)
    if kind == "replica" and not found[3]:
        raise CliError(f"{actor} does not say which follower moves", f"add the follower's node: {actor}@NODE", USAGE)
    return where, int(found[3]) if kind == "replica" else None


def _validate_moves(seen: Survey, moves: Iterable[Move], begun: Iterable[TopicPartition]) -> list[Move]:
    """The ``begun`` moves and then the new moves. Raises CliError for a move that could not end."""
    found, running = (
        {where: seen.under_way[where] for where in begun} | {move.where: move for move in moves},
        seen.running_nodes,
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
            hint = f"start {format_nodes(state.replicas)}, or delete the topic"
            raise CliError(f"{name} has no leader, so its records cannot be copied", hint, UNHEALTHY)
        if set(move.after) != set(state.replicas) or where in seen.under_way:
            for node in set(move.after) - running:
                hint = "start that node, or name all lost nodes in one `logeion cluster decommission`"
                raise CliError(f"{name} cannot move while its replica on node {node} is down", hint, UNHEALTHY)
    return list(found.values())
