"""What the actors are told while they run: their topic's configuration, and their slice of the metadata log. Pure.

A leader that hears of an ISR must know the ``min.insync.replicas`` by which it was decided: the configuration is told
before the slice. A fresh Node says nothing before it has applied all that its predecessor can have known: the actors it
has adopted may have heard of more.
"""

from __future__ import annotations

from ... import messages as m
from ...metadata.image import Key, MetadataImage
from .events import Tell
from .local import Local, RunningActor
from .outbox import Outbox
from .slices import Dirty, SlicePeers, build_partition_metadata_slice, is_same_slice
from .state import NodeState
from .throttles import NOBODY, Shares, count_throttled_replicas


class Updates:
    """Sends each actor its configuration and its slice, but only when they have changed."""

    def __init__(self, state: NodeState, outbox: Outbox) -> None:
        self._state, self._outbox = state, outbox
        self.dirty: Dirty = Dirty()
        self._peers = SlicePeers(state.node)
        # The shares of throttled brokers' rates, the image that they were counted for, and the shares last sent.
        self._shares: Shares = NOBODY
        self._shares_of: tuple[MetadataImage, int] | None = None
        self._shared: Shares = NOBODY

    def send_topic_config_if_changed(self, local: Local | None) -> None:
        """Send the actor its topic's configuration, if the actor may have an older configuration and is connected."""
        actor = self._reachable_actor(local)
        if local is None or actor is None:
            return
        configs = self._state.image.effective_topic_configs(local.topic)
        if actor.configs != configs:
            actor.configs = configs
            message = m.Configure(configs=configs)
            self._outbox.emit(Tell(actor=actor.name, incarnation=actor.incarnation, message=message))

    def send_all_configs(self) -> None:
        """Any topic's configuration may have changed."""
        for local in self._state.locals.values():
            self.send_topic_config_if_changed(local)

    def send_changed_slices(self) -> None:
        """Tell the actors what has changed of their partitions, all at once."""
        if self._state.caught_up and self._state.broker_epoch is not None:
            among = self._throttle_shares()
            # One replica more or less, and each of the others has another part of the rate.
            self.dirty.everything = self.dirty.everything or among != self._shared
            self._shared = among
            for key in self.dirty.pop_dirty_keys(self._state.locals, self._state.image):
                local = self._state.locals.get(key)
                if local is not None:
                    self.send_slice_if_changed(local)

    def _throttle_shares(self) -> Shares:
        """The shares of the throttles, counted once for all slices of one image."""
        image = self._state.image
        if self._shares_of != (image, image.version):
            self._shares, self._shares_of = count_throttled_replicas(image), (image, image.version)
        return self._shares

    def send_slice_if_changed(self, local: Local) -> None:
        """Send this partition's actor its slice, if the slice has changed."""
        actor, state = self._reachable_actor(local), self._state
        if actor is None:
            return
        last = actor.slice
        if last is not None and (last.applied, last.broker_epoch) == (state.applied, state.broker_epoch):
            return
        newest = self.partition_metadata_slice(local.key)
        if newest is not None and not is_same_slice(last, newest):
            actor.slice = newest
            self._outbox.emit(Tell(actor=actor.name, incarnation=actor.incarnation, message=newest))

    def partition_metadata_slice(self, key: Key) -> m.Slice | None:
        """The present slice of this partition."""
        state = self._state
        partition = state.image.partition(*key)
        if partition is None or state.broker_epoch is None:
            return None
        return build_partition_metadata_slice(
            state.image, self._peers, state.broker_epoch, state.applied, partition, self._throttle_shares()
        )

    def _reachable_actor(self, local: Local | None) -> RunningActor | None:
        """The right actor of this partition, if that actor can get messages now."""
        if not self._state.caught_up:
            return None
        actor = self._state.actors.get(local.actor) if local is not None else None
        if local is None or actor is None or not actor.connected or actor.state == "stopping":
            return None
        return actor if self._state.is_desired_actor(actor, local) else None
