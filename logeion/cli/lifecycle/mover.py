"""Carries out plans by Kafka's reassignments. The controller drops an old replica only after the new one is in sync."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Iterable, Sequence

from logeion.cli.kit.common import CliError, count
from logeion.cli.kit.hints import again
from logeion.cli.kit.progress import ProgressBar
from logeion.cli.kit.terminal import note, person_at_stderr
from logeion.client.admin.operations import Operations
from logeion.client.admin.throttling import Moves, Throttling
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.errors import DuplicateVoterError, UnknownTopicOrPartitionError, VoterNotFoundError

from .goals import Goal
from .job import Pace
from .planner import Move
from .survey import as_moves, listed, survey
from .waiting import until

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

    async def reach(self, goal: Goal) -> None:
        """Plans and works until a new survey shows that nothing is left. Raises CliError."""
        for _ in range(PLANS_MAX):
            seen = await survey(self._cluster)
            plan = goal(seen)
            if not plan.moves and not plan.votes:
                if self._pace.rate and not seen.under_way:
                    await self._throttling.lift_all({where.topic for where in seen.partitions}, seen.running)
                return
            for node, gains in plan.votes:
                await self._vote(node, gains)
            await self._move(plan.moves)
        hint = f"`{again('cluster health')}` shows replicas that are out of sync; or another command moves partitions"
        raise CliError(f"the partitions are not in place after {PLANS_MAX} attempts", hint)

    async def _vote(self, node: int, gains: bool) -> None:
        async def missing() -> str:
            # An earlier attempt may have succeeded without an answer.
            with contextlib.suppress(DuplicateVoterError, VoterNotFoundError):
                await (self._operations.add_voter if gains else self._operations.remove_voter)(node)
            quorum = await self._operations.quorum()
            return "" if any(voter.node == node for voter in quorum.voters) == gains else "the voters have not changed"

        await until(missing, self._wait_s)
        note(f"node {node} {'votes now' if gains else 'no longer votes'}")

    async def _move(self, moves: Sequence[Move]) -> None:
        left, noted_at = deque(moves), time.monotonic()
        with ProgressBar(len(moves)) as progress:

            async def missing() -> str:
                nonlocal noted_at
                trouble = await self._collect()
                done = len(moves) - len(left) - len(self._moving)
                text = f"{done} of {count(len(moves), 'partition')} moved"
                progress.at(done, text)
                due = done == len(moves) or time.monotonic() > noted_at + LINE_S
                if due and not trouble and not person_at_stderr():
                    noted_at = time.monotonic()
                    note(text)
                return trouble

            while left or self._moving:
                room = min(len(left), self._pace.parallel - len(self._moving))
                await self._begin([left.popleft() for _ in range(room)])
                await until(missing, self._wait_s)

    async def _begin(self, moves: list[Move]) -> None:
        moves = moves and await self._cluster.retrying(lambda: self._still_valid(moves), what="the replicas")
        if not moves:
            return
        if self._pace.rate:
            await self._throttling.limit(_sides(moves), self._pace.rate)
        wanted = {move.where: move.after for move in moves}

        async def ask() -> None:
            for error in (await self._operations.reassign(wanted)).values():
                if error is not None and not isinstance(error, UnknownTopicOrPartitionError):
                    raise error

        await self._cluster.retrying(ask, what="a reassignment")
        self._moving += moves

    async def _still_valid(self, moves: Sequence[Move]) -> list[Move]:
        """Leaves out the partitions that were deleted or reassigned since the plan was made."""
        topics = {move.where.topic for move in moves}
        await self._cluster.refresh(topics)
        known = self._cluster.metadata.topics
        now = {
            TopicPartition(topic, partition.index): tuple(partition.replicas)
            for topic in topics & known.keys()
            for partition in known[topic].partitions
        }
        now |= {where: move.after for where, move in as_moves(await self._operations.reassignments()).items()}
        return [move for move in moves if set(now.get(move.where, ())) in (set(move.before), set(move.after))]

    async def _collect(self) -> str:
        """Finishes the moves that have ended. If none has, returns what is still copied."""
        under_way = as_moves(await self._operations.reassignments())
        ended = [move for move in self._moving if move.where not in under_way]
        if self._moving and not ended:
            where, _, after = self._moving[0]
            return f"{where.topic}-{where.partition} is not in sync on all of the nodes {listed(after)}"
        if ended:
            await self._operations.elect(move.where for move in ended)
        if self._pace.rate:
            await self._throttling.lift(_sides(ended), rates=False)
        self._moving = [move for move in self._moving if move.where in under_way]
        return ""


def _sides(moves: Iterable[Move]) -> Moves:
    return {move.where: (move.before, move.after) for move in moves}
