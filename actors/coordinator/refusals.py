"""Notes a client that its group refuses for a setting of its own. Node makes the event of that. Pure.

Such a client usually crashes and is restarted, and no rebalance shows that.
"""

from __future__ import annotations

from collections.abc import Iterable

from logeion.wire import errors

from .. import messages as m
from ..messages.groups import TEXT_MAX
from .assignors import ASSIGNORS
from .causes import limit_topics
from .classic import FENCED_INSTANCE, INCONSISTENT, ClassicGroup, ClassicMember
from .consumer import ConsumerGroup
from .share import ShareGroup

_FOR_INSTANCE = (FENCED_INSTANCE, errors.UnreleasedInstanceIdError.code)
REFUSALS = frozenset((*_FOR_INSTANCE, INCONSISTENT, errors.UnsupportedAssignorError.code))


def describe_refusal(
    name: str, group: ClassicGroup | ConsumerGroup | ShareGroup | None, request: m.Message, code: int
) -> m.RebalanceCaused | None:
    """The note for a request that has got one of ``REFUSALS``; None if the group cannot tell the cause."""
    known = group if isinstance(group, (ClassicGroup, ConsumerGroup)) else None
    joins = isinstance(request, (m.JoinGroup, m.ConsumerHeartbeat))
    client, host = getattr(request, "client_id", ""), getattr(request, "client_host", "")
    instance = getattr(request, "instance_id", None) or ""
    if code in _FOR_INSTANCE and known is not None and instance in known.static:
        holder = known.members[known.static[instance]]
        if not joins and isinstance(holder, ClassicMember):
            client, host = holder.replaced
        other = f"client {_quote(holder.client_id)} at {holder.client_host.removeprefix('/')}"
        detail = f"{other} has the same group.instance.id, {_quote(instance)}"
    elif code not in _FOR_INSTANCE and isinstance(request, (m.JoinGroup, m.ConsumerHeartbeat)):
        detail = _explain_mismatch(group, request)
    else:
        return None
    return m.RebalanceCaused(
        group=name,
        generation=known.generation if isinstance(known, ClassicGroup) else known.group_epoch if known else 0,
        cause="fenced" if code in _FOR_INSTANCE else "refused",
        member_id=getattr(request, "member_id", "")[:TEXT_MAX],
        client_id=client[:TEXT_MAX],
        host=host.removeprefix("/"),
        topics=limit_topics(known.subscribed_topic_names() if known else ()),
        detail=detail,
    )


def _explain_mismatch(
    group: ClassicGroup | ConsumerGroup | ShareGroup | None, request: m.JoinGroup | m.ConsumerHeartbeat
) -> str:
    if isinstance(request, m.ConsumerHeartbeat):
        return f"it asks for the assignor {_quote(request.assignor or '')}, and the node has {_list(ASSIGNORS)}"
    if isinstance(group, ShareGroup):
        return "the group is a queue"
    kind = group.protocol_type if isinstance(group, ClassicGroup) else "consumer"
    if group is not None and group.members and request.protocol_type != kind:
        return f"its protocol type is {_quote(request.protocol_type)}, and the group's is {_quote(kind)}"
    others = (each for each in (group.members.values() if group else ()) if each.member_id != request.member_id)
    offers = [{protocol.name for protocol in each.protocols} for each in others if each.protocols]
    offered = f"it offers the assignors {_list(protocol.name for protocol in request.protocols)}"
    if offers:
        return f"{offered}, and the members share {_list(set.intersection(*offers))}"
    return f"{offered} with the classic protocol, which the group cannot take now"


def _list(names: Iterable[str]) -> str:
    return _quote(", ".join(sorted(names)))


def _quote(text: str) -> str:
    """Clients choose these texts. Quoted, they cannot forge a line or steer a terminal."""
    return repr(text[:TEXT_MAX])
