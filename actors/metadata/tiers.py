"""The records of tiered storage in the metadata log. Pure.

They belong to data format 6, and are written only from level 1 of the feature ``tiering.version`` on.
"""

from __future__ import annotations

from .entry import MetadataEntry


class TierStarted(MetadataEntry, frozen=True, kw_only=True):
    """The topic is tiered. Its objects lie under ``tier_id``: 32 hex digits that are never used again."""

    topic_id: str
    tier_id: str


class TierEnded(MetadataEntry, frozen=True, kw_only=True):
    """A pending removal: the topic is deleted or no longer tiered, and the objects of this tier id must go."""

    topic_id: str
    tier_id: str
    name: str


class TierRemoved(MetadataEntry, frozen=True, kw_only=True):
    """The removal of this tier id is no longer pending."""

    tier_id: str


TierRecord = TierStarted | TierEnded | TierRemoved
