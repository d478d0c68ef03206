"""The followers that leaders have named for a consumer's rack (KIP-392). Pure."""

from __future__ import annotations

from collections.abc import Iterable

from ..positions import Position, TopicPartition

# After this time the leader is asked again, as in Kafka's clients.
LEASE_S = 300.0


class ReadReplicas:
    """A choice holds for one leader epoch, also across a seek."""

    def __init__(self) -> None:
        # The follower, the epoch of the leader that named it, and the end of the lease.
        self._named: dict[TopicPartition, tuple[int, int, float]] = {}

    def set_preferred_replica(self, position: Position, node: int, now: float) -> None:
        """The leader sends this position's fetches to ``node``."""
        self._named[position.tp] = (node, position.leader_epoch, now + LEASE_S)

    def choose_fetch_node(self, position: Position, leader: int, now: float) -> int:
        """The node to ask next. Only the leader can tell whether its log holds what was read."""
        named = self._named.get(position.tp)
        if named is None:
            return leader
        node, epoch, until = named
        if epoch != position.leader_epoch or now >= until or position.doubtful or position.remade:
            del self._named[position.tp]
            return leader
        return node

    def clear_preferred_replicas(self, partitions: Iterable[TopicPartition]) -> None:
        """Read these partitions from their leaders again."""
        for tp in partitions:
            self._named.pop(tp, None)
