"""The base class of the metadata log's records."""

from __future__ import annotations

import msgspec


class MetadataEntry(msgspec.Struct, frozen=True, kw_only=True, tag=True, omit_defaults=True, gc=False):
    """The base class of the metadata records; the tag is the class's name."""
