"""The Tiering process: the only one of a node that talks to the object store (docs/design/tiers.md#the-store)."""

from __future__ import annotations

import logging
from pathlib import Path

from .. import messages as m
from ..component import handles
from ..lanes.lane import Lane, refuse_unknown_message
from ..runtime.cluster.cluster_view import ClusterView
from ..runtime.shell import Shell
from .context import Context
from .partitions import Partitions
from .reads import Reads
from .removals import Removals

log: logging.Logger = logging.getLogger(__name__)

# Changes of the metadata within this time are looked at together, because each look visits all partitions.
FOLLOW_S = 0.05
PROBLEMS_MAX = 10


class TieringShell(Shell):
    """Follows the metadata log as a Gateway does. All its state is in the store, so it may end at any time."""

    async def start(self) -> None:
        """Begin once the metadata is current: an old image may have a shorter retention."""
        spec = self.spec
        cluster = ClusterView(spec.node, self.config, Path(spec.data_dir), self.loop, self.system)
        self.context: Context = Context(cluster, self.system.open_object_store(), self.send_to_node)
        self.partitions: Partitions = Partitions(self.context)
        self.reads: Reads = Reads(self.system, spec.run_dir, self.partitions.find_leader_claim)
        self._removals = Removals(self.context)
        self._will_follow = True
        self._metadata = cluster.follow_metadata(spec.run_dir, self._on_metadata_applied)
        while not await cluster.confirmation.catch_up_metadata():
            log.warning("waiting for the leader of the metadata quorum, which knows the settings of the tiered topics")
        self._apply_metadata()
        self.listen(m.TIERING)

    async def stop(self) -> None:
        """Give the cache's space back."""
        await self.reads.close()

    def _on_metadata_applied(self, message: m.Committed) -> None:
        if message.records and not self._will_follow:
            self._will_follow = True
            self.start_timer(FOLLOW_S, self._apply_metadata)

    def _apply_metadata(self) -> None:
        self._will_follow = False
        self.partitions.on_metadata_changed()
        self._removals.on_metadata_changed()

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        self.partitions.remove_replica(lane)

    @handles(m.LocalTier)
    def on_local_tier_report(self, lane: Lane, request: int, message: m.LocalTier) -> None:
        if not lane.closed:
            self.partitions.on_replica_report(lane, message)

    @handles(m.FindRemoteState)
    def on_find_remote_state(self, lane: Lane, request: int, message: m.FindRemoteState) -> None:
        if (follower := self.partitions.find_follower(lane)) is None:
            refuse_unknown_message(lane, request, message)
        else:
            follower.on_find_remote_state(request, message)

    @handles(m.ReadRemote, m.SearchRemote)
    def on_read_remote(self, lane: Lane, request: int, message: m.ReadRemote | m.SearchRemote) -> None:
        self.reads.handle_request(lane, request, message)

    @handles(m.DescribeTiering)
    def describe_tiering(self, lane: Lane, request: int, message: m.DescribeTiering) -> m.TieringDescribed:
        return m.TieringDescribed(
            partitions=self.partitions.leader_statuses(),
            problems=[
                *self._removals.current_errors(),
                *self.partitions.follower_errors(),
                *self.reads.recent_read_failures(),
            ][:PROBLEMS_MAX],
            errors=self.context.errors + self.reads.errors,
        )
