"""Carries out plans by Kafka's reassignments. The controller drops an old replica only after the new one is in sync."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Iterable, Sequence

from logeion.cli.kit.common import CliError
from logeion.cli.kit.hints import format_cli_command
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import print_err, stderr_is_terminal
from logeion.client.admin.operations import Operations
from logeion.client.admin.throttling import Moves, Throttling
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.errors import DuplicateVoterError, UnknownTopicOrPartitionError, VoterNotFoundError
from logeion.wording import format_count

from .goals import Goal
from .job import Pace
from .planner import Move
from .survey import fetch_cluster_snapshot, join_node_ids, reassignments_to_moves
from .waiting import poll_until_done

# How often a plan is made at most. A second plan finds work only if the cluster has changed meanwhile.
PLANS_MAX = 10
# Without a terminal, the progress is a line at most this often.
LINE_S = 2.0


class Mover:
    """Brings a cluster to a goal."""

    def __init__(self, cluster: Cluster, pace: Pace, wait_s: float) -> None:
        self._cluster, self._pace, self._wait_s = cluster, pace, wait_s
        self._operations, self._throttling = Operations(cluster), Throttling(cluster)
        self._moving: list[Move] = []

    async def reassign_until_goal_reached(self, goal: Goal) -> None:
        """Plans and works until a new survey shows that nothing is left. Raises CliError."""
        for _ in range(PLANS_MAX):
            seen = await fetch_cluster_snapshot(self._cluster)
            plan = goal(seen)
            if not plan.moves and not plan.votes:
                if self._pace.rate and not seen.under_way:
                    await self._throttling.remove_all_throttles(
                        {where.topic for where in seen.partitions}, seen.running_nodes
                    )
                return
            for node, gains in plan.votes:
                await self._add_or_remove_voter(node, gains)
            await self._execute_moves(plan.moves)
        hint = (
            f"`{format_cli_command('cluster health')}` shows replicas that are out of sync; "
            "or another command moves partitions"
        )
        raise CliError(f"the partitions are not in place after {PLANS_MAX} attempts", hint)

    async def _add_or_remove_voter(self, node: int, gains: bool) -> None:
        async def try_voter_change() -> str:
            # An earlier attempt may have succeeded without an answer.
            with contextlib.suppress(DuplicateVoterError, VoterNotFoundError):
                await (self._operations.add_voter if gains else self._operations.remove_voter)(node)
            quorum = await self._operations.describe_quorum()
            return "" if any(voter.node == node for voter in quorum.voters) == gains else "the voters have not changed"

        await poll_until_done(try_voter_change, self._wait_s)
        print_err(f"node {node} {'votes now' if gains else 'no longer votes'}")

    async def _execute_moves(self, moves: Sequence[Move]) -> None:
        left, noted_at = deque(moves), time.monotonic()
        with ProgressBar(len(moves)) as progress:

            async def poll_move_progress() -> str:
                nonlocal noted_at
                trouble = await self._finish_completed_moves()
                done = len(moves) - len(left) - len(self._moving)
                text = f"{done} of {format_count(len(moves), 'partition')} moved"
                progress.update(done, text)
                due = done == len(moves) or time.monotonic() > noted_at + LINE_S
                if due and not trouble and not stderr_is_terminal():
                    noted_at = time.monotonic()
                    print_err(text)
                return trouble

            while left or self._moving:
                room = min(len(left), self._pace.parallel - len(self._moving))
                await self._start_reassignments([left.popleft() for _ in range(room)])
                await poll_until_done(poll_move_progress, self._wait_s)

    async def _start_reassignments(self, moves: list[Move]) -> None:
        moves = moves and await self._cluster.retrying(lambda: self._drop_stale_moves(moves), what="the replicas")
        if not moves:
            return
        if self._pace.rate:
            await self._throttling.set_throttles(_replicas_before_and_after(moves), self._pace.rate)
        wanted = {move.where: move.after for move in moves}

        async def send_reassignments() -> None:
            for error in (await self._operations.reassign_partitions(wanted)).values():
                if error is not None and not isinstance(error, UnknownTopicOrPartitionError):
                    raise error

        await self._cluster.retrying(send_reassignments, what="a reassignment")
        self._moving += moves

    async def _drop_stale_moves(self, moves: Sequence[Move]) -> list[Move]:
        """Leaves out the partitions that were deleted or reassigned since the plan was made."""
        topics = {move.where.topic for move in moves}
        await self._cluster.refresh(topics)
        known = self._cluster.metadata.topics
        now = {
            TopicPartition(topic, partition.index): tuple(partition.replicas)
            for topic in topics & known.keys()
            for partition in known[topic].partitions
        }
        now |= {
            where: move.after
            for where, move in reassignments_to_moves(await self._operations.list_reassignments()).items()
        }
        return [move for move in moves if set(now.get(move.where, ())) in (set(move.before), set(move.after))]

    async def _finish_completed_moves(self) -> str:
        """Finishes the moves that have ended. If none has, returns what is still copied."""
        under_way = reassignments_to_moves(await self._operations.list_reassignments())
        ended = [move for move in self._moving if move.where not in under_way]
        if self._moving and not ended:
            where, _, after = self._moving[0]
            return f"{where.topic}-{where.partition} is not in sync on all of the nodes {join_node_ids(after)}"
        if ended:
            await self._operations.elect_leaders(move.where for move in ended)
        if self._pace.rate:
            await self._throttling.remove_throttles(_replicas_before_and_after(ended), rates=False)
        self._moving = [move for move in self._moving if move.where in under_way]
        return ""


def _replicas_before_and_after(moves: Iterable[Move]) -> Moves:
    return {move.where: (move.before, move.after) for move in moves}
