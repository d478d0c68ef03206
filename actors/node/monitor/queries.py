"""The parameters that the console's routes share. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import msgspec
from msgspec import Meta

from logeion.console.routes import HttpError

from ...metadata.image import MetadataImage, Topic

LAST = 10**18 - 1
# Each part of a field's path costs one pass over the value.
DEPTH_MAX = 16
Number = Annotated[int, Meta(ge=0, le=LAST)]
Text = Annotated[str, Meta(max_length=1000)]
Limit = Annotated[int, Meta(ge=1, le=1000)]


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base of all queries."""


class Listing(Query, frozen=True):
    """A page of the rows whose names contain ``match``."""

    match: Text = ""
    skip: Number = 0
    limit: Limit = 100

    def paginate(self, rows: Sequence[object]) -> dict[str, object]:
        """The asked part of these rows, and the number of all."""
        return {"total": len(rows), "rows": rows[self.skip : self.skip + self.limit]}


class Named(Listing, frozen=True, kw_only=True):
    """One topic or group, with a page of its partitions."""

    name: str


class Filter(Query, frozen=True, kw_only=True):
    """The records of a topic that contain a text, and whose values have a field (see ``json_field_matches``)."""

    topic: str
    partition: Number | None = None
    contains: Text = ""
    field: Text = ""
    equals: Text | None = None

    def __post_init__(self) -> None:
        if self.equals is not None and not self.field:
            raise ValueError("`equals` needs `field`")
        if self.field.count(".") >= DEPTH_MAX:
            raise ValueError(f"`field` has more than {DEPTH_MAX} parts")


def require_topic(image: MetadataImage, name: str, partition: int | None = None) -> Topic:
    """The topic, which must have this partition. Raises ``HttpError``."""
    topic = image.topic(name)
    if topic is None:
        raise HttpError(404, f"there is no topic {name}")
    if partition is not None and partition not in topic.partitions:
        raise HttpError(404, f"topic {name} has the partitions 0 to {len(topic.partitions) - 1}")
    return topic
