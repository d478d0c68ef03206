"""How a node's machine follows the metadata log, and which leader epochs are fresh. Pure."""

from __future__ import annotations

from collections.abc import Callable

from ... import messages as m
from ...metadata.image import ConfigChanged, Key, MetadataImage, MetadataRecord, PartitionChanged, TopicDeleted
from .figures import Figures
from .gateways import Gateways
from .local import LEADER
from .replicas import Replicas
from .state import NodeState

# Is shown each record before the image has it, once Node has caught up with the metadata log.
OnNews = Callable[[MetadataImage, MetadataRecord], None]


class Following:
    """Applies records to the node's image, and has the partitions that they change reconciled."""

    def __init__(self, state: NodeState, replicas: Replicas, gateways: Gateways, on_news: OnNews) -> None:
        self._state, self._replicas, self._gateways, self._on_news = state, replicas, gateways, on_news
        self._directories, self._updates = replicas.directories, replicas.updates
        self.figures: Figures = Figures(state.node)

    def apply_committed(self, event: m.Committed, now: float) -> None:
        """Apply committed records, and look at the partitions that they change."""
        state = self._state
        # The changed partitions, and whether each may have a new leader epoch.
        touched: dict[Key, bool] = {}
        if event.snapshot:
            touched = self._restore_snapshot(event)
        else:
            assert event.offset <= state.applied, f"records {state.applied} to {event.offset} are missing"
            for at, record in enumerate(event.records, event.offset):
                if at >= state.applied:
                    self._apply_record(at, record, touched)
        state.advance_applied_offset(event.next_offset)
        for key, newer in touched.items():
            local = state.locals.get(key)
            if local is not None:
                local.role = state.desired_role(state.image.partition(*key))
                self._replicas.reconcile_partition(key, now)
                if newer:
                    # An adopted leader may have reported before the metadata log named its partition.
                    self._gateways.announce_leader_if_running(local)
        if event.snapshot:
            self._updates.send_all_configs()

    def _restore_snapshot(self, event: m.Committed) -> dict[Key, bool]:
        """A snapshot: none of its epochs is known to be fresh."""
        state = self._state
        state.restore_image_from_snapshot(event)
        self._updates.dirty.everything = True
        for topic in state.image.topics.values():
            for number, partition in topic.partitions.items():
                if state.desired_role(partition) is not None:
                    self._directories.get_or_add_partition((topic.topic_id, number))
        return dict.fromkeys(state.locals, True)

    def _apply_record(self, offset: int, record: MetadataRecord, touched: dict[Key, bool]) -> None:
        state, image = self._state, self._state.image
        before = image.partition(record.topic_id, record.partition) if isinstance(record, PartitionChanged) else None
        self.figures.count_partition_change(image, record)
        if state.caught_up:
            self._on_news(image, record)
        defaults = image.defaults
        image.apply(record)
        self._updates.dirty.mark_affected_slices(record)
        match record:
            case PartitionChanged():
                key = (record.topic_id, record.partition)
                role = state.desired_role(image.partition(*key))
                newer = before is None or record.leader_epoch > before.leader_epoch
                if role is not None:
                    local = self._directories.get_or_add_partition(key)
                    if role == LEADER and newer and state.is_committed_since_start(offset):
                        local.unused_epoch = record.leader_epoch
                touched[key] = newer or touched.get(key, False)
            case TopicDeleted():
                touched.update((key, False) for key in self._directories.partitions_of_topic(record.topic_id))
            case ConfigChanged(resource="topic") if (topic := image.topic(record.name)) is not None:
                for number in topic.partitions:
                    self._updates.send_topic_config_if_changed(state.locals.get((topic.topic_id, number)))
            case _ if image.defaults != defaults:
                self._updates.send_all_configs()
