"""What a gateway keeps beside a share session: its links to Queues, and why other partitions are not served."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from logeion.wire import errors
from logeion.wire.errors import KafkaError

from ... import messages as m
from ...metadata.image import Key
from ...rules.queue_letters import COPY_KEY, TOPIC_KEY, letter_defaults
from ...rules.queue_settings import QueueSettings
from ...runtime.cluster.permissions import READ, TOPIC, WRITE, Permissions
from ..port.connection import Connection
from .links import QueueLink, QueueLinks
from .sessions import PARTITIONS_MAX, ShareSession


class Worker:
    """One member of a share group at this gateway. Call ``refresh_served_partitions`` before reading attributes."""

    def __init__(self, links: QueueLinks, session: ShareSession[Worker]) -> None:
        self.session = session
        self.settings: QueueSettings = QueueSettings()
        # The session's partitions: those that are served, in the order of their turns, and the others.
        self.served: dict[Key, QueueLink] = {}
        self.objections: dict[Key, KafkaError] = {}
        # Whether there is an objection that the member has not been told.
        self.has_news: bool = False
        # Ends the wait of the member's fetch.
        self.hurry: Callable[[], None] | None = None
        self.ended: bool = False
        self._all = links
        self._cluster = links.cluster
        # Also the links of forgotten partitions, because the member may still have locks there.
        self._links: dict[Key, QueueLink] = {}
        self._configs: Mapping[str, str] = {}
        self._rights = Permissions()
        self._version = -1
        self._partitions = session.partitions

    def refresh_served_partitions(self, rights: Permissions) -> None:
        """Adapt to the newest metadata, to the session's partitions, and to the rights of the request's client."""
        image, partitions = self._cluster.image, self.session.partitions
        if self._version == image.version and self._partitions is partitions and self._rights is rights:
            return
        self._version, self._partitions, self._rights = image.version, partitions, rights
        self._configs = self._resolve_group_configs(rights)
        self.settings = QueueSettings.from_configs(self._configs)
        for key in [key for key in self._links if self._cluster.leader_error_code(*key)]:
            self._all.release_link(self._links.pop(key))
        objections, self.served, self.objections = self.objections, {}, {}
        for key in partitions:
            try:
                self.served[key] = self.get_or_create_link(key)
                self.served[key].ensure_queue_started()
            except KafkaError as error:
                self.objections[key] = error.with_traceback(None)
                self.has_news |= key not in objections

    def _resolve_group_configs(self, rights: Permissions) -> dict[str, str]:
        image, group = self._cluster.image, self.session.group
        own = image.config_overrides("group", group)
        configs = {**letter_defaults(image, group, has_acls=bool(self._cluster.config.acls.enabled)), **own}
        # Nobody has chosen this topic, so a worker that may not write there is served. Its letters get no copies.
        if TOPIC_KEY not in own and not rights.allows(WRITE, TOPIC, configs[TOPIC_KEY]):
            configs[COPY_KEY] = "false"
        return configs

    def get_or_create_link(self, key: Key) -> QueueLink:
        """The link for this partition. Raises ``KafkaError`` if the member cannot read the partition here."""
        self._check_partition_readable(key)
        link = self._links.get(key)
        if link is None:
            if len(self._links) >= 2 * PARTITIONS_MAX:
                raise errors.InvalidRequestError("this session has used too many partitions: close it")
            link = self._links[key] = self._all.acquire_link(self.session.group, key)
        link.apply_group_configs(self._configs)
        return link

    def _check_partition_readable(self, key: Key) -> None:
        topic, settings = self._cluster.image.topics.get(key[0]), self.settings
        if topic is None:
            raise errors.UnknownTopicIdError("no topic has this id")
        if denial := self._rights.authorization_error(READ, TOPIC, topic.name):
            raise denial
        # Otherwise the right to alter a group would be enough to have its records copied to a topic of one's own.
        copied_to = settings.copies_records and settings.dead_letter_topic
        if copied_to and self._rights.authorization_error(WRITE, TOPIC, copied_to):
            raise errors.TopicAuthorizationFailedError(
                f"the group copies its dead letters to {copied_to}, so its members need the WRITE permission there"
            )
        if topic.internal:
            raise errors.UnknownTopicOrPartitionError(f"{topic.name} is internal: share groups cannot read it")
        if code := self._cluster.leader_error_code(*key):
            raise errors.for_code(code)(f"this node does not lead {topic.name}-{key[1]}")

    def defer_idle_timeout(self, connection: Connection) -> None:
        """The member has new locks. Its connection does not count as idle while they may last."""
        until = self._cluster.loop.time() + self.settings.lock_ms / 1000
        if until > connection.holds_locks_until:
            connection.holds_locks_until = until

    def close_and_release_locks(self) -> None:
        """The session is closed: release the member's locks. The attempts count."""
        self.ended = True
        if self.hurry is not None:
            self.hurry()
        links, self._links, self.served = self._links, {}, {}
        for link in links.values():
            if link.lane is not None:
                link.lane.tell(m.ReleaseLocks(member=self.session.member))
            self._all.release_link(link)
