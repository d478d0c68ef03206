"""A gateway's part in reads from followers (KIP-392): it redirects consumers, and watches this host's followers.

A follower that cannot serve a consumer answers NOT_LEADER_OR_FOLLOWER. Only a leader may say OFFSET_OUT_OF_RANGE,
because librdkafka resets its position whoever says so.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

from logeion.log.reading.view import LogView
from logeion.wire.errors import NotLeaderOrFollowerError
from logeion.wire.quick_fetch import AskedPartition

from ...lanes.lane import Lane, LaneError, LaneTimeout, socket_path
from ...lanes.pool import LanePool
from ...messages import Advanced, Message, Watch
from ...metadata.image import Key, Topic
from ..port.connection import Connection
from .follower_rules import NO_REPLICA, Redirects, follower_in_rack, is_offset_in_local_log
from .leader_lane import LeaderLane
from .links import leader_epoch_error
from .sources import FetchSource, Sources

log: logging.Logger = logging.getLogger(__name__)

# How long a follower may take to tell its present state.
STATE_S = 5.0
# A quiet follower is asked again after this time. A watch that no fetch has used for as long ends.
WATCH_S = 30.0
# After a watch has ended, fetches are sent back for this long. Then the next fetch begins a new watch.
AGAIN_S = 0.1


@dataclass
class _Watched:
    """A follower on this host in one leader epoch. Its ``source`` only holds the state, the files and the waiters."""

    source: FetchSource
    epoch: int
    began: float
    used_at: float
    ended: bool = False


class FollowerReads:
    """Used only for fetches that name a rack, and only while ``on``."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self._cluster = cluster = sources.cluster
        self.on: bool = cluster.config.replica.selector == "rack"
        self._redirects = Redirects()
        self._watched: dict[Key, _Watched] = {}
        self._lanes: LanePool[Key] = LanePool(cluster.loop, self._dial_follower)

    def choose_read_replica(
        self, connection: Connection, rack: str, source: FetchSource, offset: int, began: float
    ) -> int:
        """At the leader: the follower to which this fetch is sent, or ``NO_REPLICA``."""
        state, key, config = source.state, source.link.key, self._cluster.config
        if (
            rack == config.node.rack
            or state is None
            or offset > state.high_watermark
            or not is_offset_in_local_log(state, offset)
        ):
            return NO_REPLICA
        node = follower_in_rack(self._cluster.image, key, rack, connection.listener.effective_name)
        return (
            node if node != NO_REPLICA and self._redirects.allow_redirect((connection.peer, key), began) else NO_REPLICA
        )

    def local_follower_source(self, topic: Topic, asked: AskedPartition, rack: str) -> FetchSource | None:
        """At another node: the follower's source; None if no in-sync follower of this rack is here.

        The source has no state until the follower has answered. Raises the ``KafkaError`` that sends the consumer back.
        """
        cluster, partition = self._cluster, topic.partitions.get(asked.partition)
        if partition is None or partition.leader < 0:
            return None
        if rack != cluster.config.node.rack or cluster.node not in partition.isr:
            return None
        if error := leader_epoch_error(asked.current_leader_epoch, partition.leader_epoch):
            raise error
        key, now = (topic.topic_id, asked.partition), cluster.loop.time()
        if cluster.confirmation.unanswered_s > cluster.config.controller.session_ms / 1000:
            # This node would not hear that it has left the ISR.
            raise NotLeaderOrFollowerError("this node cannot reach the metadata quorum")
        watched = self._watched.get(key)
        if watched is None:
            view = LogView(f"{cluster.data_dir}/{topic.name}-{asked.partition}", descriptors=self._sources.descriptors)
            source = FetchSource(LeaderLane(cluster, key), view, self._sources)
            watched = self._watched[key] = _Watched(source, partition.leader_epoch, now, now)
            self._send_watch_request(watched, -1)
        watched.used_at, state = now, watched.source.state
        if state is None and now > watched.began + STATE_S:
            self._stop_watching(watched, "it does not accept a lane")
        if watched.ended or (state is not None and not is_offset_in_local_log(state, asked.fetch_offset)):
            raise NotLeaderOrFollowerError(f"this follower cannot serve offset {asked.fetch_offset}")
        return watched.source

    def on_partitions_changed(self, touched: Collection[Key]) -> None:
        """These partitions have changed in the image."""
        for key in touched:
            if (watched := self._watched.get(key)) is not None:
                now = self._cluster.image.partition(*key)
                if now is None or now.leader_epoch != watched.epoch or self._cluster.node not in now.isr:
                    self._stop_watching(watched, "the leader or the ISR has changed")

    def close(self) -> None:
        """The gateway ends."""
        for watched in self._watched.values():
            watched.ended = True
        self._lanes.close()

    async def _dial_follower(self, key: Key) -> Lane:
        return await self._cluster.system.dial(
            socket_path(self._cluster.data_dir / "run", f"replica-{key[0]}-{key[1]}")
        )

    def _send_watch_request(self, watched: _Watched, offset: int) -> None:
        watch, on_reply = Watch(epoch=watched.epoch, offset=offset), partial(self._on_watch_response, watched, offset)
        self._lanes.call(watched.source.link.key, watch, on_reply, STATE_S if offset < 0 else WATCH_S)

    def _on_watch_response(self, watched: _Watched, offset: int, reply: Message | LaneError) -> None:
        source = watched.source
        if watched.ended:
            return
        if not source.waiters and self._cluster.loop.time() > watched.used_at + WATCH_S:
            self._stop_watching(watched, "it has no readers")
        elif isinstance(reply, Advanced):
            source.state = reply
            source.wake_all_waiters()
            self._send_watch_request(watched, reply.high_watermark)
        elif isinstance(reply, LaneTimeout) and offset >= 0:
            self._send_watch_request(watched, -1)
        else:
            self._stop_watching(watched, str(reply))

    def _stop_watching(self, watched: _Watched, reason: str) -> None:
        if not watched.ended:
            watched.ended, key = True, watched.source.link.key
            log.debug("the follower of %s-%d serves no consumers: %s", *key, reason)
            self._lanes.close_when_drained(key, reason)
            watched.source.close_files()
            watched.source.wake_all_waiters()
            self._cluster.start_timer(AGAIN_S, self._watched.pop, key)
