"""The topics that exist, from the metadata log: for groups whose partitions the server assigns, and for an index.

A topic that is missing here counts as deleted, and positions in it are removed. So the topics must not be used before
it is certain that the image is not just old. This host's Controller may have started a moment ago: then it knows only
its snapshot until it reaches the quorum's leader. The leader says how far the log is committed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import islice
from pathlib import Path

from logeion.log.steps import Steps
from logeion.wire.acls import Operation, ResourceType

from ..lanes.lane import Lane, LaneError, socket_path
from ..lanes.metadata_lane import MetadataLane, records_of
from ..messages import AnyMessage, Committed, DescribeQuorum, QuorumDescribed
from ..metadata.image import MetadataImage
from ..rules.authorizer import Authorizer
from ..settings.config import AclsSection
from .pacer import Line
from .system import System

# The longest pause between two attempts to dial the Controller: there may be hundreds of groups on a host.
LONGEST_S = 0.2
# How long the leader of the quorum may take to say how far the log is committed, and when it is asked again.
COMMITTED_S, COMMITTED_AGAIN_S = 10.0, 0.2


class Topics:
    """Follows the Controller from ``start`` on, and calls ``on_change`` after every change."""

    def __init__(self, system: System, run_dir: Path, on_change: Callable[[], None]) -> None:
        self.image: MetadataImage = MetadataImage(indexed=False)
        self.known: asyncio.Event = asyncio.Event()
        """Set once the image has everything that the quorum's leader reported as committed."""
        # The records between these two offsets wait in the line.
        self._applied = self._heard = 0
        self._line = Line(system.pacer, system.loop)
        self._known_end = 0
        # Up to where the log was committed when the quorum's leader was first asked; None until it has said so.
        self._committed: int | None = None
        self._system = system
        self._path = socket_path(run_dir, "controller")
        self._on_change = on_change
        self._lane: MetadataLane | None = None
        self._authorizer: Authorizer | None = None

    def start(self) -> None:
        """Begin to follow; the second time does nothing."""
        if self._lane is None:
            self._lane = MetadataLane(
                self._system.loop,
                partial(self._system.dial, self._path),
                image=lambda: self.image,
                applied=lambda: self._heard,
                take=self._take,
                on_open=self._ask_committed,
                longest_s=LONGEST_S,
                packed=True,
            )

    @property
    def applied(self) -> int:
        """The offset of the metadata log below which the image has all records."""
        return self._applied

    @property
    def partitions(self) -> dict[str, tuple[str, int]]:
        """Name to (id, number of partitions) of every topic that is not internal."""
        return {
            topic.name: (topic.topic_id, len(topic.partitions))
            for topic in self.image.topics.values()
            if not topic.internal
        }

    def may_describe(self, settings: AclsSection, principal: str, host: str, topic: str) -> bool:
        """Whether the ACLs let this client describe the topic."""
        if self._authorizer is None or not self._authorizer.fits(self.image.security):
            self._authorizer = Authorizer(self.image.security, settings.super_users, settings.allow_if_no_acl)
        return self._authorizer.allows(principal, host, Operation.DESCRIBE, ResourceType.TOPIC, topic)

    def _ask_committed(self, lane: Lane) -> None:
        def on_reply(reply: AnyMessage | LaneError) -> None:
            if isinstance(reply, QuorumDescribed):
                self._committed = reply.committed
                self._look()
            elif not lane.closed:
                self._system.loop.call_later(COMMITTED_AGAIN_S, self._ask_committed, lane)

        if self._committed is None and not lane.closed:
            lane.call(DescribeQuorum(), on_reply=on_reply, timeout_s=COMMITTED_S)

    def _take(self, message: Committed) -> None:
        self._heard = max(self._heard, message.next_offset)
        self._line.keep_up(self._apply(message))

    def _apply(self, message: Committed) -> Steps[None]:
        if message.known_end >= 0:
            self._known_end = message.known_end
        image = self.image.restored(()) if message.snapshot else self.image
        for record in islice(records_of(message), 0 if message.snapshot else self._applied - message.offset, None):
            image.apply(record)
            yield None
        self.image = image
        self._applied = max(self._applied, message.next_offset)
        self._look()

    def _look(self) -> None:
        if self._committed is not None and self._applied >= max(self._known_end, self._committed):
            self.known.set()
            self._on_change()
