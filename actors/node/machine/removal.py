"""Which partition owns a directory, and when a directory is removed or set aside. Pure.

A topic that is created again under its former name uses the same directory name, and a replica that is assigned again
its former directory: nothing is started there before the old files are out of the way.
"""

from __future__ import annotations

from typing import Protocol

from ...metadata.image import Key, MetadataImage
from .deadlines import Deadlines
from .events import AnyEffect, RemoveDirectory
from .local import OFFLINE_RETRY_S, Local, RunningActor

# A refused request is repeated after this time.
REFUSED_AGAIN_S = 1.0


class DirectoriesMachine(Protocol):
    """What this module needs of the node's machine."""

    node: int
    image: MetadataImage
    caught_up: bool
    locals: dict[Key, Local]
    retries: Deadlines[Local]

    def emit(self, effect: AnyEffect) -> None:
        """Have the shell carry out this effect."""


class Directories:
    """The partitions of this host by the names of their directories."""

    def __init__(self, machine: DirectoriesMachine) -> None:
        self.machine = machine
        # For each directory name: its owner until the directory is removed, and all partitions with that name.
        self._owners: dict[str, Key] = {}
        self._named: dict[str, list[Key]] = {}
        self._of_topic: dict[str, dict[Key, None]] = {}

    def add(self, local: Local) -> Local:
        """Add a partition that this host holds, or has to remove."""
        self.machine.locals[local.key] = local
        local.retries = self.machine.retries
        self._of_topic.setdefault(local.topic_id, {})[local.key] = None
        self._named.setdefault(local.directory, []).append(local.key)
        return local

    def drop(self, key: Key) -> list[Key]:
        """Forget this partition. Returns the other partitions with the same directory name."""
        local = self.machine.locals.pop(key, None)
        if local is None:
            return []
        local.retry_at = None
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

    def of_topic(self, topic_id: str) -> list[Key]:
        """This host's partitions of the topic."""
        return list(self._of_topic.get(topic_id, ()))

    def of_name(self, directory: str) -> list[Key]:
        """The partitions that have, had or will have this directory."""
        return list(self._named.get(directory, ()))

    def owned_by(self, local: Local) -> bool:
        """Whether this partition owns the directory's name. The partition takes a name that is free."""
        return self._owners.setdefault(local.directory, local.key) == local.key

    def is_being_freed(self, local: Local) -> bool:
        """Whether the name belongs to another partition whose directory is being removed.

        The metadata log tells a starting Node which partitions have had a name, but not whose files lie there. So each
        of these partitions is removed in turn.
        """
        owner = self.machine.locals.get(self._owners.get(local.directory, local.key))
        return owner is not None and owner is not local and owner.role is None

    def remove(self, local: Local, *, keep: bool = False) -> None:
        """Have the directory put out of the way; no actor holds it any more."""
        local.removing, image = True, self.machine.image
        # Metadata that was rolled back lacks partitions which were never deleted.
        stray = image.partition(*local.key) is None and local.topic_id not in image.deleted
        self.machine.emit(
            RemoveDirectory(
                topic=local.topic, topic_id=local.topic_id, partition=local.partition, keep=keep, stray=stray
            )
        )

    def remove_unknown(self, process: RunningActor) -> None:
        """Remove a deleted topic's directory, which an earlier Node's late actor may have made again.

        Until the directory is gone, its name is not free, even for a new topic that had already taken the name.
        """
        machine = self.machine
        if not machine.caught_up or process.topic_id is None or process.partition is None:
            return
        key = (process.topic_id, process.partition)
        if key in machine.locals or machine.image.topic_by_id(process.topic_id) is not None:
            return
        topic = process.directory.rpartition("-")[0]
        local = self.add(Local(topic=topic, topic_id=process.topic_id, partition=process.partition))
        self._owners[local.directory] = key
        self.remove(local)

    def set_aside(self, local: Local, now: float) -> bool:
        """Begin a follower's lost log afresh, once this node has left ISR and ELR and another node leads.

        Returns whether the controller has to be told (again) that the log is lost.
        """
        state = self.machine.image.partition(*local.key)
        if state is None or self.machine.node in state.isr or self.machine.node in state.elr:
            if local.retry_at is not None:
                return False
            local.retry(now + REFUSED_AGAIN_S)
            return True
        if state.leader >= 0 and now >= local.aside_at:
            local.aside_at = now + OFFLINE_RETRY_S
            self.remove(local, keep=True)
        elif state.leader >= 0 and local.retry_at is None:
            # The log is lost again too soon, and no other event will bring the next attempt.
            local.retry(local.aside_at)
        return False

    def try_again(self, now: float) -> None:
        """The disk is known to work again: no partition need wait for its next attempt."""
        for local in self.machine.locals.values():
            local.aside_at = 0.0
            if local.retry_at is not None:
                local.retry(now)

    def put_aside(self, local: Local, *, failed: bool, now: float) -> None:
        """The rename is over, for a lost log or for a partition that was assigned here again meanwhile."""
        local.removing = False
        if local.lost and failed:
            local.retry(now + OFFLINE_RETRY_S)
        else:
            local.begin_afresh()
