"""The base class of the sections of a node's settings, and the types of their numbers."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

INT_MAX = 2**31 - 1

NodeId = Annotated[int, Meta(ge=0, le=INT_MAX)]
Port = Annotated[int, Meta(ge=0, le=65_535)]
Count = Annotated[int, Meta(ge=1, le=INT_MAX)]
Milliseconds = Annotated[int, Meta(ge=0, le=INT_MAX)]
Bytes = Annotated[int, Meta(ge=1, le=2**40)]


class Section(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base class of all sections."""
