"""Requests to the Controller that change mirrors. The answer to each is ``Recorded``."""

from __future__ import annotations

from logeion.wire import mirrors as _mirrors

from ..metadata.mirrors import MirrorStop
from .base import Message


class ChangeMirror(Message, frozen=True, kw_only=True):
    """Gateway or mirror process to Controller: carry out this command. ``now_ms`` dates a new mirror."""

    change: _mirrors.Change
    now_ms: int = 0


class StopCopies(Message, frozen=True, kw_only=True):
    """Mirror process to Controller: store that these partitions of the mirror have stopped, or their progress."""

    name: str
    stops: list[MirrorStop]


class CommitPromotion(Message, frozen=True, kw_only=True):
    """Gateway to Controller: end the mirror and make its topics writable, in one commit.

    ``checked`` has the number of partitions of each topic that was found complete; None if the promotion is forced.
    """

    name: str
    mirror_id: str
    checked: dict[str, int] | None = None


AnyMirrorChange = ChangeMirror | StopCopies | CommitPromotion
