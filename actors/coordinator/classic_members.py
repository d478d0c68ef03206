"""Members of the classic protocol in a consumer group, while it moves from one protocol to the other (KIP-848). Pure.

JoinGroup, SyncGroup and Heartbeat are answered at once, because the server assigns. A member's JoinGroup names what it
still holds, as the last part of its subscription. The answer to SyncGroup says what the member may consume. The answer
to Heartbeat tells it to join again whenever it has to give something up, or there is more for it. The group has no
leader.
"""

from __future__ import annotations

import math

from logeion.wire import errors

from .. import messages as m
from ..rules.consumer_protocol import (
    PROTOCOL_TYPE,
    Subscription,
    decode_subscription,
    encode_assignment,
    topic_ids_to_names,
    topic_names_to_ids,
)
from .classic import INCONSISTENT, REBALANCING, UNKNOWN_MEMBER, member_error_code
from .consumer import ConsumerGroup
from .members import ConsumerMember
from .step import Known, Now, Step


def replaces_last_consumer_member(group: ConsumerGroup, request: m.JoinGroup) -> bool:
    """Whether a static member comes back that was the only member of the consumer protocol."""
    holder = group.static.get(request.instance_id or "")
    if holder is None or request.member_id or group.members[holder].is_classic or _join_error_code(group, request):
        return False
    return all(member.is_classic for name, member in group.members.items() if name != holder)


def handle_join_group(
    group: ConsumerGroup, request: m.JoinGroup, known: Known, now: Now, fresh_id: str, step: Step
) -> m.GroupJoined:
    """Handle a JoinGroup. ``known`` has every topic of the metadata image; ``fresh_id`` is an unused member id."""
    code = _join_error_code(group, request)
    if not code and not request.member_id and request.require_member_id:
        group.pending[fresh_id] = now.mono + request.session_timeout_ms / 1000
        group.wake_at(group.pending[fresh_id])
        return m.GroupJoined(code=errors.MemberIdRequiredError.code, member_id=fresh_id)
    subscription = Subscription(0, []) if code else decode_subscription(request.protocols[0].metadata)
    # An unknown id may have been given out a moment ago. But a member that still holds partitions has been removed from
    # the group, and has to give them up first.
    if not code and request.member_id and (request.instance_id is not None or subscription.owned):
        code = member_error_code(group.members, group.static, request.member_id, request.instance_id)
    if code:
        return m.GroupJoined(code=code, member_id=request.member_id)
    group.pending.pop(request.member_id, None)
    member_id = request.member_id or fresh_id
    member = group.members.get(member_id)
    fresh = member is None
    if member is None:
        member = _add_member(group, request, member_id, step)
    before = group.stored_fields(member)
    wanted = sorted(set(subscription.topics))
    changed = fresh or not member.is_classic or (member.subscribed_topics, member.subscribed_regex) != (wanted, None)
    member.client_id, member.client_host = request.client_id, request.client_host
    member.rebalance_timeout_ms, member.session_timeout_ms = request.rebalance_timeout_ms, request.session_timeout_ms
    member.protocols, member.rack_id = request.protocols, subscription.rack
    member.subscribed_topics, member.subscribed_regex, member.assignor = wanted, None, None
    member.left = False
    if changed:
        group.record_rebalance_cause("joined" if fresh else "resubscribed", member, step, request.reason)
        group.recompute_assignment(known, now, step)
    _reconcile_assignment(group, member, subscription, known)
    member.expires = now.mono + member.session_timeout_ms / 1000
    # By then the member must have asked for its assignment, and given up what it has to.
    member.due = now.mono + member.rebalance_timeout_ms / 1000
    group.wake_at(min(member.expires, member.due))
    if fresh or group.stored_fields(member) != before:
        group.write_member_record(member, step)
    return m.GroupJoined(
        generation=member.epoch,
        protocol_type=PROTOCOL_TYPE,
        protocol=member.protocols[0].name,
        member_id=member.member_id,
    )


def _join_error_code(group: ConsumerGroup, request: m.JoinGroup) -> int:
    settings = group.settings
    if not settings.min_session_timeout_ms <= request.session_timeout_ms <= settings.max_session_timeout_ms:
        return errors.InvalidSessionTimeoutError.code
    if request.protocol_type != PROTOCOL_TYPE or not request.protocols:
        return INCONSISTENT
    supported = {protocol.name for protocol in request.protocols}
    for member in group.members.values():
        if member.is_classic and member.member_id != request.member_id:
            supported &= {protocol.name for protocol in member.protocols}
    if not supported:
        return INCONSISTENT
    try:
        decode_subscription(request.protocols[0].metadata)
    except ValueError:
        return INCONSISTENT
    is_new = request.member_id not in group.members and request.instance_id not in group.static
    return errors.GroupMaxSizeReachedError.code if is_new and len(group.members) >= settings.consumer_max_size else 0


def _add_member(group: ConsumerGroup, request: m.JoinGroup, member_id: str, step: Step) -> ConsumerMember:
    """Add a new member. A static member under a new id takes its old place at once, as always in the classic
    protocol."""
    holder = group.static.get(request.instance_id or "")
    if holder is not None:
        return group.replace_static_member(group.members[holder], member_id, step)
    member = ConsumerMember(member_id=member_id, client_id=request.client_id, client_host=request.client_host)
    group.members[member_id] = member
    if request.instance_id is not None:
        member.instance_id = request.instance_id
        group.static[request.instance_id] = member_id
    return member


def _reconcile_assignment(
    group: ConsumerGroup, member: ConsumerMember, subscription: Subscription, known: Known
) -> None:
    """Move the member towards its target.

    The member has given up all partitions that its request does not name: it joins only after that.
    """
    holds = topic_names_to_ids(subscription.owned, known)
    target = group.target_assignment(member)
    # The member also keeps partitions that it held before this group knew of it, if no other member holds them.
    mine = holds & (member.owned | member.revoking)
    mine |= group.unowned_partitions(member, holds - mine)
    member.revoking = mine - target
    member.owned = (member.owned | mine) & target
    group.advance_member_epoch(member)


def _check_member_generation(group: ConsumerGroup, member_id: str, instance_id: str | None, generation: int) -> int:
    code = member_error_code(group.members, group.static, member_id, instance_id)
    if code:
        return code
    member = group.members[member_id]
    if not member.is_classic:
        return UNKNOWN_MEMBER
    return errors.IllegalGenerationError.code if generation != member.epoch else 0


def handle_sync_group(group: ConsumerGroup, request: m.SyncGroup, now: Now) -> m.GroupSynced:
    """Handle a SyncGroup: tell the member what it may consume."""
    code = _check_member_generation(group, request.member_id, request.instance_id, request.generation)
    if code:
        return m.GroupSynced(code=code)
    member = group.members[request.member_id]
    protocol = member.protocols[0]
    if request.protocol_type not in (None, PROTOCOL_TYPE) or request.protocol not in (None, protocol.name):
        return m.GroupSynced(code=INCONSISTENT)
    _renew_session(group, member, now)
    if member.epoch != group.assignment_epoch and not member.revoking:
        return m.GroupSynced(code=REBALANCING)
    if not member.revoking:
        member.due = math.inf
    version = decode_subscription(protocol.metadata).version
    assignment = encode_assignment(version, topic_ids_to_names(member.owned, group.topics))
    return m.GroupSynced(protocol_type=PROTOCOL_TYPE, protocol=protocol.name, assignment=assignment)


def handle_heartbeat(group: ConsumerGroup, request: m.HeartbeatGroup, now: Now) -> int:
    """The error code for a heartbeat. The member is told to join again when its assignment has to change."""
    code = _check_member_generation(group, request.member_id, request.instance_id, request.generation)
    if not code:
        member = group.members[request.member_id]
        _renew_session(group, member, now)
        if _needs_rejoin(group, member):
            code = REBALANCING
            if member.due == math.inf:
                member.due = now.mono + member.rebalance_timeout_ms / 1000
                group.wake_at(member.due)
    return code


def _needs_rejoin(group: ConsumerGroup, member: ConsumerMember) -> bool:
    if member.epoch != group.assignment_epoch or member.revoking:
        return True
    missing = group.target_assignment(member) - member.owned
    # Only when all of them are free, so that the member joins again only once.
    return bool(missing) and group.unowned_partitions(member, missing) == missing


def _renew_session(group: ConsumerGroup, member: ConsumerMember, now: Now) -> None:
    member.expires = now.mono + member.session_timeout_ms / 1000
    group.wake_at(member.expires)


def handle_leave_group(group: ConsumerGroup, request: m.LeaveGroup, known: Known, now: Now, step: Step) -> m.GroupLeft:
    """Handle a LeaveGroup, for members of either protocol; the instance id alone can name a static one (KIP-345)."""
    results, left = [], False
    for leaving in request.members:
        member_id = leaving.member_id
        if not member_id and leaving.instance_id is not None:
            member_id = group.static.get(leaving.instance_id, "")
        code = member_error_code(group.members, group.static, member_id, leaving.instance_id)
        if not code:
            group.record_rebalance_cause("left", group.members[member_id], step, leaving.reason)
            group.remove_member(group.members[member_id], now, step)
            left = True
        results.append(m.LeavingMember(member_id=leaving.member_id, instance_id=leaving.instance_id, code=code))
    if left:
        group.rebalance_after_removal(known, now, step)
    return m.GroupLeft(members=results)
