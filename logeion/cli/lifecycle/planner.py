"""Where replicas and votes should go. Pure.

A plan only swaps a replica's node or reorders replicas, so every partition keeps its number of replicas.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from logeion.client.positions import TopicPartition

Layout = Mapping[TopicPartition, tuple[int, ...]]
"""The replicas of each partition, the preferred leader first."""
Racks = Mapping[int, str | None]


class Move(NamedTuple):
    """One partition's replicas before and after."""

    where: TopicPartition
    before: tuple[int, ...]
    after: tuple[int, ...]

    @property
    def new_replica_count(self) -> int:
        """How many nodes must copy the partition."""
        return len(set(self.after) - set(self.before))


class NoRoomError(Exception):
    """Too few nodes are left for a partition's replicas."""


def plan_moves_off_nodes(
    layout: Layout, racks: Racks, takers: Collection[int], leaving: Collection[int], heir: int | None = None
) -> list[Move]:
    """Move only the replicas of the ``leaving`` nodes. ``heir`` gets all that it can hold. Raises NoRoomError."""
    board = _Board(layout, racks)
    for where, before in sorted(layout.items()):
        for node in (replica for replica in before if replica in leaving):
            replicas = board.layout[where]
            free = [taker for taker in takers if taker not in replicas and taker not in leaving]
            staying = [replica for replica in replicas if replica not in leaving]
            if not free:
                raise NoRoomError(
                    f"{where.topic}-{where.partition} has a replication factor of {len(replicas)}, "
                    f"and no other running node can take its replica from node {node}"
                )
            board.move_replica(
                where, node, heir if heir is not None and heir in free else board.best_target_node(free, staying)
            )
    return board.resulting_moves()


def plan_rebalance_moves(layout: Layout, racks: Racks, takers: Collection[int], onto: int | None = None) -> list[Move]:
    """Spread each partition over the racks, then level the replicas, then the preferred leaders.

    With ``onto``, only that node receives. Replicas on other nodes than the ``takers`` stay.
    """
    board, receivers = _Board(layout, racks), takers if onto is None else [onto]
    for where in sorted(layout):
        board.spread_across_racks(where, takers, receivers)
    _balance_partition_counts(board.held, takers, receivers, board.can_move_replica, board.move_replica)
    _balance_partition_counts(
        board.led, takers, receivers, lambda where, _, node: node in board.layout[where], board.set_preferred_leader
    )
    return board.resulting_moves()


def choose_next_voter(
    voters: Collection[int], racks: Racks, takers: Collection[int], leaving: Collection[int], heir: int | None = None
) -> int | None:
    """The node that gets a vote before the next leaving voter loses its vote; None if no node should or can.

    An even number of voters needs no new voter. An interrupted hand-over leaves an even number behind.
    """
    free = [node for node in takers if node not in voters and node not in leaving]
    if heir in free:
        return heir
    if len(voters) % 2 == 0 or not free:
        return None
    return _Board({}, racks).best_target_node(free, [node for node in voters if node not in leaving])


def count_racks(nodes: Collection[int], racks: Racks) -> int:
    """On how many racks these nodes are. A node without a rack counts as a rack of its own."""
    return len({racks.get(node) or node for node in nodes})


class _Shares:
    """The partitions of each node, by topic."""

    def __init__(self) -> None:
        self.of: dict[int, dict[str, set[int]]] = defaultdict(lambda: defaultdict(set))
        self.count: Counter[int] = Counter()

    def add_partition(self, where: TopicPartition, node: int) -> None:
        self.of[node][where.topic].add(where.partition)
        self.count[node] += 1

    def move_partition(self, where: TopicPartition, giver: int, taker: int) -> None:
        self.of[giver][where.topic].remove(where.partition)
        self.count[giver] -= 1
        self.add_partition(where, taker)

    def candidate_partitions(self, giver: int, taker: int) -> Iterator[TopicPartition]:
        """The giver's partitions. The topic with the largest surplus comes first, so each topic is spread too."""
        mine, theirs = self.of[giver], self.of[taker]
        topics = [(len(theirs[topic]) - len(numbers), topic) for topic, numbers in mine.items() if numbers]
        heapq.heapify(topics)
        left: dict[str, list[int]] = {}
        while topics:
            rank, topic = topics[0]
            if topic not in left:
                left[topic] = sorted(mine[topic])
            if not left[topic]:
                heapq.heappop(topics)
            elif rank != (now := len(theirs[topic]) - len(mine[topic])):
                heapq.heapreplace(topics, (now, topic))
            elif (number := left[topic].pop()) in mine[topic]:
                yield TopicPartition(topic, number)


class _Board:
    """A layout while it is changed."""

    def __init__(self, layout: Layout, racks: Racks) -> None:
        self._before, self._racks = layout, racks
        self.layout = dict(layout)
        self.held, self.led = _Shares(), _Shares()
        for where, replicas in layout.items():
            self.led.add_partition(where, replicas[0])
            for node in replicas:
                self.held.add_partition(where, node)

    def resulting_moves(self) -> list[Move]:
        found = (Move(where, self._before[where], after) for where, after in sorted(self.layout.items()))
        return [move for move in found if move.before != move.after]

    def move_replica(self, where: TopicPartition, giver: int, taker: int) -> None:
        if self.layout[where][0] == giver:
            self.led.move_partition(where, giver, taker)
        self.held.move_partition(where, giver, taker)
        self.layout[where] = tuple(taker if node == giver else node for node in self.layout[where])

    def set_preferred_leader(self, where: TopicPartition, giver: int, taker: int) -> None:
        self.led.move_partition(where, giver, taker)
        self.layout[where] = (taker, *(node for node in self.layout[where] if node != taker))

    def can_move_replica(self, where: TopicPartition, giver: int, taker: int) -> bool:
        others = [node for node in self.layout[where] if node != giver]
        return taker not in others and self._count_on_same_rack(taker, others) <= self._count_on_same_rack(
            giver, others
        )

    def best_target_node(self, free: Sequence[int], others: Sequence[int]) -> int:
        """The node on the rack with the fewest of ``others``, and then with the fewest replicas."""
        return min(free, key=lambda node: (self._count_on_same_rack(node, others), self.held.count[node], node))

    def spread_across_racks(self, where: TopicPartition, givers: Collection[int], takers: Collection[int]) -> None:
        """Move replicas that share a rack, as long as another rack has fewer."""
        while count_racks(replicas := self.layout[where], self._racks) < len(replicas):
            free = [node for node in takers if node not in replicas]
            movable = [
                (self._count_on_same_rack(replica, replicas), self.held.count[replica], replica)
                for replica in replicas
                if replica in givers
            ]
            if not free or not movable:
                return
            (crowd, _, giver), taker = max(movable), self.best_target_node(free, replicas)
            if crowd - self._count_on_same_rack(taker, replicas) < 2:
                return
            self.move_replica(where, giver, taker)

    def _count_on_same_rack(self, node: int, others: Sequence[int]) -> int:
        """How many of ``others`` are on the node's rack."""
        rack = self._racks.get(node)
        return sum(self._racks.get(other) == rack for other in others) if rack else 0


def _balance_partition_counts(
    shares: _Shares,
    givers: Collection[int],
    takers: Collection[int],
    allowed: Callable[[TopicPartition, int, int], bool],
    move: Callable[[TopicPartition, int, int], None],
) -> None:
    """Move from the fullest to the emptiest node, until no allowed move brings two nodes closer together."""
    offers: dict[tuple[int, int], Iterator[TopicPartition]] = {}
    count = shares.count

    def move_one_partition() -> bool:
        fullest = sorted(givers, key=lambda node: (-count[node], node))
        for taker in sorted(takers, key=lambda node: (count[node], node)):
            for giver in (node for node in fullest if count[node] - count[taker] > 1):
                if (giver, taker) not in offers:
                    offers[giver, taker] = shares.candidate_partitions(giver, taker)
                for where in offers[giver, taker]:
                    if allowed(where, giver, taker):
                        move(where, giver, taker)
                        return True
        return False

    while move_one_partition():
        while move_one_partition():
            pass
        # The moves may have made offers possible that were passed over.
        offers.clear()
