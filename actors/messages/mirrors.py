"""Questions to the mirror process of a node. It answers once it has the metadata log up to ``applied``."""

from __future__ import annotations

from logeion.wire import mirrors as _mirrors

from .base import Message

# The name of the process's kind, and of its lane socket.
MIRROR = "mirror"


class DescribeMirror(Message, frozen=True, kw_only=True):
    """Gateway or Node to its mirror process: gather the progress from all nodes.

    With ``own``, between mirror processes: tell only that of your node.
    """

    name: str
    applied: int = 0
    own: bool = False


class MirrorDescribed(Message, frozen=True, kw_only=True):
    """Mirror process to the asker: the progress. A node that does not answer is among the problems."""

    description: _mirrors.MirrorDescription


class PreparePromotion(Message, frozen=True, kw_only=True):
    """Gateway to its mirror process: check that all is copied; with ``force``, pause and tell what may be missing.

    The reason of a refusal is written for the user.
    """

    name: str
    force: bool = False
    applied: int = 0
    timeout_ms: int = 25_000


class PromotionPrepared(Message, frozen=True, kw_only=True):
    """Mirror process to Gateway: send ``CommitPromotion`` with ``mirror_id`` and ``checked``.

    The process cannot commit that itself, because it ends with the last mirror.
    """

    report: _mirrors.PromotionReport
    mirror_id: str
    checked: dict[str, int] | None = None


AnyMirrorMessage = DescribeMirror | MirrorDescribed | PreparePromotion | PromotionPrepared
