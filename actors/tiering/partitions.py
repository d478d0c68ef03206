"""The replicas of tiered topics on this node, by their lanes."""

from __future__ import annotations

from .. import messages as m
from ..lanes.lane import Lane
from ..metadata.image import Key
from .claim import Claim
from .context import Context
from .follower import Follower
from .leader import Leader


class Partitions:
    """Each partition has one role: that of its newest lane."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._by_key: dict[Key, Leader | Follower] = {}
        self._by_lane: dict[Lane, Leader | Follower] = {}

    def find_leader_claim(self, topic_id: str, partition: int) -> Claim | None:
        """The claim of the partition's leader on this node, once it has one."""
        role = self._by_key.get((topic_id, partition))
        return role.claim if isinstance(role, Leader) else None

    def find_follower(self, lane: Lane) -> Follower | None:
        role = self._by_lane.get(lane)
        return role if isinstance(role, Follower) else None

    def on_replica_report(self, lane: Lane, local: m.LocalTier) -> None:
        """Take a replica's report."""
        if lane in self._by_lane:
            self._by_lane[lane].on_replica_report(local)
            return
        key = local.topic_id, local.partition
        if (old := self._by_key.get(key)) is not None:
            self.remove_replica(old.lane)
            old.lane.close("the partition has a newer lane")
        role = Leader(self._context, lane, local) if local.leads else Follower(self._context, lane, local)
        self._by_key[key] = self._by_lane[lane] = role

    def remove_replica(self, lane: Lane) -> None:
        """End the work for this lane."""
        if (role := self._by_lane.pop(lane, None)) is not None:
            del self._by_key[role.local.topic_id, role.local.partition]
            role.close()

    def on_metadata_changed(self) -> None:
        """The metadata has changed."""
        for role in self._by_key.values():
            role.wake()

    def leader_statuses(self) -> list[m.TierStatus]:
        return [role.status() for role in self._by_key.values() if isinstance(role, Leader)]

    def follower_errors(self) -> list[str]:
        """The present errors of the followers."""
        return [role.error for role in self._by_key.values() if isinstance(role, Follower) and role.error]
