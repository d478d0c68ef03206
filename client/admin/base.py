"""What the base classes of ``Admin`` share."""

from __future__ import annotations

from ..consumer.group_offsets import GroupOffsets
from ..net.cluster import Cluster
from .controller import Controller


class AdminBase:
    """Holds the routes of requests: to any broker, to the controller, and to a group's coordinator."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._controller = Controller(cluster)
        self._group_calls = GroupOffsets(cluster)
