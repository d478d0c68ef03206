"""A group's stored members with their partitions, for monitoring. Pure."""

from __future__ import annotations

from logeion.progress.facts import Member

from ..coordinator.records import ClassicValue, MemberValue, SavedMember, ShareMemberValue
from ..messages import Assignee, DescribedMember
from ..rules.consumer_protocol import decode_assigned_topics

# Clients choose their ids. A member id differs from others at its end.
TEXT_MAX = 200


def list_classic_assignees(head: ClassicValue) -> list[Assignee]:
    """The members of a generation; none if their partitions are not known."""
    if not head.assigned or head.protocol_type != "consumer":
        return []
    return [
        Assignee(
            _make_member(saved.member_id, saved),
            decode_assigned_topics(saved.assignment),
            True,
            saved.rebalance_timeout_ms,
        )
        for saved in head.members
    ]


def make_assignee(member_id: str, saved: MemberValue) -> Assignee:
    """A member of a consumer group (KIP-848). It still has the partitions that it must give up."""
    topics: dict[str, list[int]] = {}
    for topic in (*saved.owned, *saved.revoking):
        topics.setdefault(topic.topic_id, []).extend(topic.partitions)
    return Assignee(_make_member(member_id, saved), topics, poll_ms=saved.rebalance_timeout_ms)


def list_worker_assignees(workers: dict[str, ShareMemberValue]) -> list[Assignee]:
    """One worker for each topic of a queue. It stands for all, because any of them gets any job."""
    chosen = {topic: name for name in sorted(workers) for topic in workers[name].subscribed_topics}
    return [
        Assignee(_make_member(name, workers[name]), {topic: []}, by_name=True, is_worker=True)
        for topic, name in chosen.items()
    ]


def list_awaited_members(members: list[DescribedMember]) -> list[Member]:
    """The members that a rebalance waits for."""
    return [_make_member(member.member_id, member) for member in members if member.awaited]


def _make_member(member_id: str, saved: SavedMember | MemberValue | ShareMemberValue | DescribedMember) -> Member:
    instance = None if isinstance(saved, ShareMemberValue) else saved.instance_id
    host = saved.client_host.lstrip("/")
    return Member(member_id[-TEXT_MAX:], saved.client_id[:TEXT_MAX], host, instance and instance[-TEXT_MAX:])
