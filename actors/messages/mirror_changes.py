"""Requests of Gateways to the Controller that change mirrors. The answer to each is ``Recorded``."""

from __future__ import annotations

from logeion.wire import mirrors as _mirrors

from .base import Message


class ChangeMirror(Message, frozen=True, kw_only=True):
    """Gateway to Controller: carry out a client's command."""

    change: _mirrors.Change


class CommitPromotion(Message, frozen=True, kw_only=True):
    """Gateway to Controller: end the mirror and make its topics writable, in one commit.

    ``checked`` has the number of partitions of each topic that was found complete; None if the promotion is forced.
    """

    name: str
    mirror_id: str
    checked: dict[str, int] | None = None


AnyMirrorChange = ChangeMirror | CommitPromotion
