"""A group's stored members with their partitions, for monitoring. Pure."""

from __future__ import annotations

from logeion.console.progress import Member

from ..messages import Assignee
from ..rules.consumer_protocol import decode_assigned_topics
from .records import ClassicValue, MemberValue, SavedMember

# Clients choose their ids. A member id differs from others at its end.
TEXT_MAX = 200


def list_classic_assignees(head: ClassicValue) -> list[Assignee]:
    """The members of a generation; none if their partitions are not known."""
    if not head.assigned or head.protocol_type != "consumer":
        return []
    return [
        Assignee(_make_member(saved.member_id, saved), decode_assigned_topics(saved.assignment), by_name=True)
        for saved in head.members
    ]


def make_assignee(member_id: str, saved: MemberValue) -> Assignee:
    """A member of a consumer group (KIP-848). It still has the partitions that it must give up."""
    topics: dict[str, list[int]] = {}
    for topic in (*saved.owned, *saved.revoking):
        topics.setdefault(topic.topic_id, []).extend(topic.partitions)
    return Assignee(_make_member(member_id, saved), topics)


def _make_member(member_id: str, saved: SavedMember | MemberValue) -> Member:
    return Member(member_id[-TEXT_MAX:], saved.client_id[:TEXT_MAX], saved.client_host.lstrip("/"))
