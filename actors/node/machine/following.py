"""How a node's machine follows the metadata log, and which leader epochs are fresh. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ... import messages as m
from ...metadata.image import ConfigChanged, Key, MetadataRecord, PartitionChanged, TopicDeleted
from .local import LEADER

if TYPE_CHECKING:
    from .machine import NodeMachine


class Following:
    """A part of ``NodeMachine``."""

    def __init__(self, node: NodeMachine) -> None:
        self._node = node
        # Records from this offset on were committed while this Node lives.
        self.fresh_from: int | None = None

    def take(self, event: m.Committed, now: float) -> None:
        """Apply committed records, and look at the partitions that they change."""
        node = self._node
        # The changed partitions, and whether each may have a new leader epoch.
        touched: dict[Key, bool] = {}
        node.quorum_leader = event.leader
        if node.goes_back(event):
            return
        if event.snapshot:
            touched = self._restore(event)
        else:
            assert event.offset <= node.applied, f"records {node.applied} to {event.offset} are missing"
            for at, record in enumerate(event.records, event.offset):
                if at >= node.applied:
                    self._apply(at, record, touched)
        node.applied = max(node.applied, event.next_offset)
        node.beats.know(node.image.voters)
        for key, newer in touched.items():
            local = node.locals.get(key)
            if local is not None:
                local.role = node.role(node.image.partition(*key))
                node.reconcile(key, now)
                if newer:
                    # An adopted leader may have reported before the metadata log named its partition.
                    node.to_gateways.serves(local)
        if event.snapshot:
            self._configure_all()
        self.catch_up(now)
        node.updates.slices()

    def catch_up(self, now: float) -> None:
        """Begin to act, once this Node has applied all records that an earlier Node can have known."""
        node = self._node
        if node.caught_up or self.fresh_from is None or node.applied < self.fresh_from:
            return
        node.caught_up = True
        node.beats.hurry(now)
        node.pings.begin(now)
        node.reconcile_all(now)
        self._configure_all()

    def _configure_all(self) -> None:
        node = self._node
        for local in node.locals.values():
            node.updates.configure(local)

    def _restore(self, event: m.Committed) -> dict[Key, bool]:
        """A snapshot: none of its epochs is known to be fresh."""
        node = self._node
        node.image = node.image.restored(event.records)
        node.updates.note_everything()
        for topic in node.image.topics.values():
            for partition, state in topic.partitions.items():
                if node.role(state) is not None:
                    node.want((topic.topic_id, partition))
        return dict.fromkeys(node.locals, True)

    def _apply(self, offset: int, record: MetadataRecord, touched: dict[Key, bool]) -> None:
        node = self._node
        key = (record.topic_id, record.partition) if isinstance(record, PartitionChanged) else None
        before = node.image.partition(*key) if key is not None else None
        node.figures.note(node.image, record)
        if node.caught_up:
            node.figures.on_news(node.image, record)
        node.image.apply(record)
        node.updates.note(record)
        match record:
            case PartitionChanged():
                assert key is not None
                state = node.image.partition(*key)
                role = node.role(state)
                newer = before is None or record.leader_epoch > before.leader_epoch
                if role is not None:
                    local = node.want(key)
                    if role == LEADER and newer and self.fresh_from is not None and offset >= self.fresh_from:
                        local.unused_epoch = record.leader_epoch
                touched[key] = newer or touched.get(key, False)
            case TopicDeleted():
                touched.update((key, False) for key in node.directories.of_topic(record.topic_id))
            case ConfigChanged():
                topic = node.image.topic(record.name) if record.resource == "topic" else None
                for partition in topic.partitions if topic is not None else ():
                    node.updates.configure(node.locals.get((topic.topic_id, partition)) if topic is not None else None)
                if record.resource == "broker":
                    self._configure_all()
            case _:
                pass
