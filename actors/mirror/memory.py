"""What a mirror's rounds remember, to tell their own changes from those of an operator or a client. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field

from logeion.client.acls import Acl
from logeion.client.positions import TopicPartition
from logeion.wire.apis import ShareProgress


@dataclass
class Memory:
    """It outlives a pause, but not the process. A round that knows less deletes less, and says what differs."""

    retention: dict[str, dict[str, str]] = field(default_factory=dict)
    """The retention that the mirror has set on each topic on which no operator has set one."""
    acls: set[Acl] = field(default_factory=set)
    """The ACLs that were seen at the source. Only these are ever deleted here."""
    writers: set[Acl] = field(default_factory=set)
    """The rights to write that were deleted here, because the source has revoked them."""
    renewed: dict[str, float] = field(default_factory=dict)
    """When all offsets of each group were last committed."""
    queues: dict[str, dict[TopicPartition, ShareProgress]] = field(default_factory=dict)
    """The progress that the mirror has last given to each queue."""
