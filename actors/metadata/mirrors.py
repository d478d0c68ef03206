"""The records of mirrors in the metadata log. Pure.

They belong to data format 5, and are written only from level 1 of the feature ``mirror.version`` on.
"""

from __future__ import annotations

import msgspec

from logeion.wire.mirrors import RUNNING, MirrorDefinition, Secrets

from .entry import MetadataEntry


class MirrorChanged(MetadataEntry, frozen=True, kw_only=True):
    """The whole state of one mirror; it replaces the state before. A promoted mirror has no secrets.

    ``mirror_id`` tells a mirror from an earlier one of the same name. No record was copied before ``created_ms``, so
    it is 0 for a mirror that took over the topics of a deleted one.
    """

    mirror_id: str
    definition: MirrorDefinition
    created_ms: int = 0
    state: str = RUNNING
    secrets: Secrets = msgspec.field(default_factory=Secrets)


class MirrorDeleted(MetadataEntry, frozen=True, kw_only=True):
    """The mirror is gone. Its topics keep their settings."""

    name: str


class CopyProgress(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a partition's log cannot tell of its copy. The defaults are the careful guess, and are not stored."""

    # The copy has not caught up with the source yet.
    first: bool = False
    # At this time the source's compaction had not touched what the copy still needs.
    current_ms: int = 0
    # The last range of offsets that the source deleted before its copy: the first one, and the one behind the last.
    skipped: tuple[int, int] = (0, 0)


class MirrorStop(MetadataEntry, frozen=True, kw_only=True):
    """Why a partition of this cluster is not copied further; without a ``state``, it may be copied again.

    This is stored because the source's evidence ages away. It outlives the deletion of the mirror.

    A record with ``progress`` stores only that. It is written only for a partition that has not stopped, so a release
    that does not know the field reads it as a change of nothing.
    """

    topic_id: str
    partition: int
    state: str = ""
    reason: str = ""
    progress: CopyProgress | None = None
