"""Mutes: the subjects whose findings nobody is told of. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta

from .finding import Subject

# The resource of the cluster's settings that holds the mutes. A release without mutes keeps it, and ignores it.
MUTE = "mute"
MUTES_MAX = 500
# An operator may configure the cluster. Any other user may have this many mutes, and must leave as many free.
MUTES_OF_A_TEAM = 100
# Begins the stored end of an operator's mute. Every release reads that as the same number.
BY_OPERATOR = "+"
LONGEST_S = 366 * 86_400


class Muted(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The request that ends a mute."""

    subject: Subject
    name: Annotated[str, Meta(max_length=1_000)] = ""


class NewMute(Muted, frozen=True, omit_defaults=True):
    """The request that begins a mute, or gives it a new end. ``duration`` is ``for_ms`` as a person types it."""

    for_ms: Annotated[int, Meta(ge=1, le=1000 * LONGEST_S)] | None = None
    duration: Annotated[str, Meta(max_length=100)] | None = None


class Mute(NamedTuple):
    """In ``name``, a ``*`` stands for any text. A mute without ``until_ms`` lasts for good."""

    subject: str
    name: str
    until_ms: int | None = None

    @property
    def key(self) -> str:
        return f"{self.subject}:{self.name}"


class Mutes:
    """The mutes that are in force at ``now_ms``. ``stored`` has the end of each by its key; 0 is no end."""

    def __init__(self, stored: Mapping[str, str], now_ms: int) -> None:
        known = [Mute(*key.partition(":")[::2], int(end) or None) for key, end in sorted(stored.items())]
        self.active: list[Mute] = [mute for mute in known if mute.until_ms is None or mute.until_ms > now_ms]
        self.ended: list[Mute] = [mute for mute in known if mute.until_ms is not None and mute.until_ms <= now_ms]
        self.keys_of_operators: set[str] = {mute.key for mute in self.active if stored[mute.key][0] == BY_OPERATOR}
        self._names = {(mute.subject, mute.name) for mute in self.active}
        self._patterns = [(mute.subject, mute.name.split("*")) for mute in self.active if "*" in mute.name]

    def covers(self, subject: str, name: str) -> bool:
        """Whether this subject is muted."""
        return (subject, name) in self._names or any(
            kind == subject and _matches(name, parts) for kind, parts in self._patterns
        )


def _matches(name: str, parts: list[str]) -> bool:
    """Whether the name has these parts in their order, with the first and the last at its ends."""
    if not name.startswith(parts[0]):
        return False
    at = len(parts[0])
    for part in parts[1:-1]:
        if (at := name.find(part, at)) < 0:
            return False
        at += len(part)
    return name.endswith(parts[-1], at)
