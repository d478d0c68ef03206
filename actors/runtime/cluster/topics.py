"""The topics that exist, as one actor sees them: its view of the worker's image (``shared_metadata``)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from logeion.wire.acls import Operation, ResourceType

from ...lanes.lane import socket_path
from ...metadata.image import MetadataImage
from ...rules.authorizer import Authorizer
from ...settings.sections import AclsSection
from ..system import System


class Topics:
    """Follows the metadata from ``start`` on, and calls ``on_change`` as the actor after every change."""

    def __init__(self, system: System, run_dir: Path, on_change: Callable[[], None]) -> None:
        self.known: asyncio.Event = asyncio.Event()
        """Set once the image has everything that was committed at ``start``. Until then topics may be missing."""
        self._system = system
        self._run_dir = run_dir
        self._on_change = on_change
        self._started = False
        self._due = False
        self._authorizer: Authorizer | None = None

    def start(self) -> None:
        """Begin to follow; the second time does nothing."""
        if not self._started:
            self._started = True
            self._system.metadata.add_reader(self._system.loop, self._schedule_notification)
            self._system.metadata.follow_controller(socket_path(self._run_dir, "controller"))

    @property
    def image(self) -> MetadataImage:
        """The worker's image. It changes also while this actor is paused."""
        return self._system.metadata.image

    @property
    def applied_offset(self) -> int:
        """The offset of the metadata log below which the image has all records."""
        return self._system.metadata.applied

    @property
    def topic_ids_and_partition_counts(self) -> dict[str, tuple[str, int]]:
        """See ``SharedMetadata.topic_ids_and_partition_counts``."""
        return self._system.metadata.topic_ids_and_partition_counts

    def may_describe(self, settings: AclsSection, principal: str, host: str, topic: str) -> bool:
        """Whether the ACLs let this client describe the topic."""
        if self._authorizer is None or not self._authorizer.is_current_for(self.image.security):
            self._authorizer = Authorizer(self.image.security, settings.super_users, settings.allow_if_no_acl)
        return self._authorizer.allows(principal, host, Operation.DESCRIBE, ResourceType.TOPIC, topic)

    def _schedule_notification(self) -> None:
        # A paused actor hears of all changes at once.
        if not self._due:
            self._due = True
            self._system.run_as_actor(self._on_metadata_changed)

    def _on_metadata_changed(self) -> None:
        self._due = False
        self.known.set()
        self._on_change()
