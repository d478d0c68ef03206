"""Notes which member has caused a rebalance, and how. Node makes the events of that. Pure."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from ..messages import Cause, RebalanceCaused
from ..messages.groups import TEXT_MAX
from .step import Step

# The most causes of one step, and the most topics of one cause.
CAUSES_MAX, TOPICS_MAX = 100, 20
_TOPIC_NAME_MAX = 249


class _Member(Protocol):
    member_id: str
    client_id: str
    client_host: str
    rebalance_timeout_ms: int


def record_rebalance_cause(
    step: Step,
    group: str,
    generation: int,
    cause: Cause,
    member: _Member,
    *,
    topics: Collection[str] | None,
    session_timeout_ms: int,
    reason: str = "",
) -> None:
    """Add the cause to the step. ``topics`` are the member's, or None if they are unknown."""
    if len(step.causes) >= CAUSES_MAX:
        return
    step.causes.append(
        RebalanceCaused(
            group=group,
            generation=generation,
            cause=cause,
            member_id=member.member_id[:TEXT_MAX],
            # The workers of a queue have none.
            instance_id=(getattr(member, "instance_id", None) or "")[:TEXT_MAX],
            client_id=member.client_id[:TEXT_MAX],
            host=member.client_host.removeprefix("/"),
            timeout_ms=session_timeout_ms if cause == "expired" else member.rebalance_timeout_ms,
            reason=reason,
            topics=limit_topics(topics),
        )
    )


def limit_topics(topics: Collection[str] | None) -> list[str] | None:
    """The topics for an event; None if they are unknown, too many or too long."""
    if topics is None or len(topics) > TOPICS_MAX or any(len(name) > _TOPIC_NAME_MAX for name in topics):
        return None
    return sorted(topics)
