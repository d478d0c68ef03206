"""Messages between the Gateways of one node, which share its quotas, limits and share sessions."""

from __future__ import annotations

from .base import Message

BucketId = tuple[bytes, float, float]
"""A digest of the quota's name and owner, the quota's rate, and the seconds of its burst."""


class LimitsUsed(Message, frozen=True, kw_only=True):
    """Gateway to Gateway: what the sender's clients use. As a request it is answered by Done.

    ``counts`` are the sender's new numbers of connections or sessions. ``taken`` are the seconds of each quota that
    were used since the last message, up to the time ``at`` of the host's monotonic clock. The first message of a lane
    has all counts, and in ``free_at`` the time at which each quota's debt is paid off.
    """

    counts: dict[str, int] = {}
    taken: list[tuple[BucketId, float]] = []
    at: float = 0.0
    free_at: list[tuple[BucketId, float]] = []


class ContinueShareSession(Message, frozen=True, kw_only=True):
    """Gateway to Gateway: count a ShareAcknowledge that has reached the sender. Answered by Done or Refused.

    ``ends``: close the session, which releases its locks. Also sent when the member opens a session at the sender.
    """

    group: str
    member: str
    epoch: int
    renews: bool = False
    ends: bool = False
