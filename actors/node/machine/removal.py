"""Which partition owns a directory, and when a directory is removed or set aside. Pure.

A topic that is created again under its former name uses the same directory name, and a replica that is assigned again
its former directory: nothing is started there before the old files are out of the way.
"""

from __future__ import annotations

from ...metadata.image import Key
from .events import RemoveDirectory
from .local import Local, RunningActor
from .outbox import Outbox
from .state import NodeState

# A refused request is repeated after this time.
REFUSED_AGAIN_S = 1.0


class Directories:
    """The partitions of this host by the names of their directories."""

    def __init__(self, state: NodeState, outbox: Outbox) -> None:
        self._state, self._outbox = state, outbox
        # For each directory name: its owner until the directory is removed, and all partitions with that name.
        self._owners: dict[str, Key] = {}
        self._named: dict[str, list[Key]] = {}
        self._of_topic: dict[str, dict[Key, None]] = {}

    def get_or_add_partition(self, key: Key) -> Local:
        """The record of this partition, which is made if there is none."""
        local = self._state.locals.get(key)
        if local is None:
            topic = self._state.image.topic_by_id(key[0])
            assert topic is not None, "a partition's topic is created before it"
            local = self._add_partition(Local(topic=topic.name, topic_id=key[0], partition=key[1]))
        return local

    def _add_partition(self, local: Local) -> Local:
        self._state.add_partition(local)
        self._of_topic.setdefault(local.topic_id, {})[local.key] = None
        self._named.setdefault(local.directory, []).append(local.key)
        return local

    def drop_partition(self, key: Key) -> list[Key]:
        """Forget this partition. Returns the other partitions with the same directory name."""
        local = self._state.locals.get(key)
        if local is None:
            return []
        self._state.drop_partition(local)
        of_topic = self._of_topic[local.topic_id]
        del of_topic[key]
        if not of_topic:
            del self._of_topic[local.topic_id]
        named = self._named[local.directory]
        named.remove(key)
        if not named:
            del self._named[local.directory]
        if self._owners.get(local.directory) == key:
            del self._owners[local.directory]
        return list(named)

    def partitions_of_topic(self, topic_id: str) -> list[Key]:
        """This host's partitions of the topic."""
        return list(self._of_topic.get(topic_id, ()))

    def partitions_of_directory(self, directory: str) -> list[Key]:
        """The partitions that have, had or will have this directory."""
        return list(self._named.get(directory, ()))

    def try_claim_directory_name(self, local: Local) -> bool:
        """Whether this partition owns the directory's name. The partition takes a name that is free."""
        return self._owners.setdefault(local.directory, local.key) == local.key

    def is_being_freed(self, local: Local) -> bool:
        """Whether the name belongs to another partition whose directory is being removed.

        The metadata log tells a starting Node which partitions have had a name, but not whose files lie there. So each
        of these partitions is removed in turn.
        """
        owner = self._state.locals.get(self._owners.get(local.directory, local.key))
        return owner is not None and owner is not local and owner.role is None

    def request_directory_removal(self, local: Local, *, keep: bool = False) -> None:
        """Have the directory put out of the way; no actor holds it any more."""
        local.removing, image = True, self._state.image
        # Metadata that was rolled back lacks partitions which were never deleted.
        stray = image.partition(*local.key) is None and local.topic_id not in image.deleted
        self._outbox.emit(
            RemoveDirectory(
                topic=local.topic, topic_id=local.topic_id, partition=local.partition, keep=keep, stray=stray
            )
        )

    def remove_orphan_directory(self, actor: RunningActor) -> None:
        """Remove a deleted topic's directory, which an earlier Node's late actor may have made again.

        Until the directory is gone, its name is not free, even for a new topic that had already taken the name.
        """
        state = self._state
        if not state.caught_up or actor.topic_id is None or actor.partition is None:
            return
        key = (actor.topic_id, actor.partition)
        if key in state.locals or state.image.topic_by_id(actor.topic_id) is not None:
            return
        local = self._add_partition(Local(topic=actor.id.topic, topic_id=actor.topic_id, partition=actor.partition))
        self._owners[local.directory] = key
        self.request_directory_removal(local)

    def set_aside_lost_log(self, local: Local, now: float) -> bool:
        """Begin a follower's lost log afresh, once this node has left ISR and ELR and another node leads.

        Returns whether the controller has to be told (again) that the log is lost.
        """
        partition = self._state.image.partition(*local.key)
        if partition is None or self._state.node in partition.isr or self._state.node in partition.elr:
            if local.retry_at is not None:
                return False
            local.schedule_retry(now + REFUSED_AGAIN_S)
            return True
        if partition.leader >= 0 and now >= local.aside_at:
            local.aside_at = now + local.rule.offline_s
            self.request_directory_removal(local, keep=True)
        elif partition.leader >= 0 and local.retry_at is None:
            # The log is lost again too soon, and no other event will bring the next attempt.
            local.schedule_retry(local.aside_at)
        return False

    def retry_all_now(self, now: float) -> None:
        """The disk is known to work again: no partition need wait for its next attempt."""
        for local in self._state.locals.values():
            local.aside_at = 0.0
            if local.retry_at is not None:
                local.schedule_retry(now)

    def on_renamed_aside(self, local: Local, *, failed: bool, now: float) -> None:
        """The rename is over, for a lost log or for a partition that was assigned here again meanwhile."""
        local.removing = False
        if local.lost and failed:
            local.schedule_retry(now + local.rule.offline_s)
        else:
            local.reset_for_new_log()
