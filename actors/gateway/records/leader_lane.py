"""Whether a gateway can reach the leader of one partition on this host, and by which lane."""

from __future__ import annotations

from logeion.wire.errors import KafkaError

from ...lanes.lane import Lane
from ...metadata.image import Key
from ...runtime.cluster.cluster_view import ClusterView


class LeaderLane:
    """The part of a link that its source uses too."""

    def __init__(self, cluster: ClusterView, key: Key) -> None:
        self.cluster: ClusterView = cluster
        self.key: Key = key
        # None until something needs the leader, and while its process restarts. Then batches and fetches wait.
        self.lane: Lane | None = None
        self.epoch: int = -1
        # Set when no process leads this partition here and none will start by itself (its disk failed, say).
        self.offline: KafkaError | None = None
        # This host no longer leads the partition, and only batches that it had accepted before are left.
        self.away: bool = False

    @property
    def reachable(self) -> bool:
        """Whether a leader can be asked: by the open lane, or by one that is dialled for it."""
        return self.lane is not None or (self.key in self.cluster.leaders and self.offline is None and not self.away)

    def ensure_connecting(self) -> None:
        """Have the leader dialled, at once or as soon as one runs, unless a lane to it is open."""
        if self.lane is None and not self.away:
            self.cluster.want_leader(self.key)
