"""Reassignments (KIP-455, KIP-860) and elections on request (KIP-183, KIP-460), partition by partition. Pure.

A reassignment adds the new replicas first and takes the old ones away once all targets are in the ISR, so that there
are never fewer in-sync replicas than before. Each function returns the partition's new state, or None if nothing
changes. It raises the errors that Kafka answers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from logeion.wire.errors import (
    ElectionNotNeededError,
    EligibleLeadersNotAvailableError,
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    NoReassignmentInProgressError,
    PreferredLeaderNotAvailableError,
    UnknownTopicOrPartitionError,
)

from ..messages import PartitionToReassign
from ..metadata.image import MetadataImage, PartitionChanged
from . import elections
from .elections import Assignment, Rules
from .topics import check_not_cordoned


def require_partition(image: MetadataImage, topic: str, number: int) -> PartitionChanged:
    """The partition of this name; raises ``UnknownTopicOrPartitionError``."""
    known = image.topic(topic)
    state = known.partitions.get(number) if known is not None else None
    if state is None:
        raise UnknownTopicOrPartitionError(f"there is no partition {topic}-{number}")
    return state


def start_or_cancel_reassignment(
    image: MetadataImage, wanted: PartitionToReassign, *, allow_factor_change: bool = True
) -> PartitionChanged | None:
    """The partition with its reassignment to the wanted replicas begun, or cancelled if there are none wanted."""
    state = require_partition(image, wanted.topic, wanted.partition)
    where = f"{wanted.topic}-{wanted.partition}"
    rules = elections.election_rules(image, state.topic_id)
    if wanted.replicas is None:
        return _cancel_reassignment(image, state, rules, where)
    targets = list(wanted.replicas)
    before = [node for node in state.replicas if node not in state.adding]
    _check_target_replicas(image, targets, where)
    check_not_cordoned(image, [node for node in targets if node not in state.replicas], where)
    if not allow_factor_change and len(targets) != len(before):
        raise InvalidReplicationFactorError(f"{where} has {len(before)} replicas; {len(targets)} would be a change")
    adding = [node for node in targets if node not in before]
    removing = [node for node in before if node not in targets]
    return _apply_assignment(image, state, rules, Assignment(targets + removing, adding, removing), where)


def _cancel_reassignment(
    image: MetadataImage, state: PartitionChanged, rules: Rules, where: str
) -> PartitionChanged | None:
    if not state.adding and not state.removing:
        raise NoReassignmentInProgressError(f"no reassignment of {where} is under way")
    replicas = [node for node in state.replicas if node not in state.adding]
    return _apply_assignment(image, state, rules, Assignment(replicas, [], []), where, may_lose=rules.unclean)


def _apply_assignment(
    image: MetadataImage,
    state: PartitionChanged,
    rules: Rules,
    assignment: Assignment,
    where: str,
    *,
    may_lose: bool = False,
) -> PartitionChanged | None:
    """The partition with this assignment. Refused if no replica that can lead would stay, unless ``may_lose``."""
    can = state.isr or state.elr
    if can and not any(node in assignment.replicas for node in can) and not may_lose:
        raise InvalidReplicaAssignmentError(
            f"{where}: only {can} are in sync, and none of them would stay: that takes an unclean election"
        )
    if state.needs_log_comparison and not may_lose and not set(state.elr) <= set(assignment.replicas):
        raise InvalidReplicaAssignmentError(f"{where}: the logs of {state.elr} are not compared yet, so all must stay")
    whole = {*state.isr, *state.elr}
    safe = min(rules.min_isr, len(assignment.replicas) - len(assignment.adding)) > 1
    if safe and not may_lose and len(whole) > 1 and len(whole.intersection(assignment.replicas)) < 2:
        raise InvalidReplicaAssignmentError(
            f"{where}: only {sorted(whole)} have all records, and just one of them would stay: "
            "wait until another replica is in sync, or set min.insync.replicas=1"
        )
    return elections.change_partition(image, state, rules, assignment=assignment)


def _check_target_replicas(image: MetadataImage, targets: Sequence[int], where: str) -> None:
    if not targets:
        raise InvalidReplicaAssignmentError(f"{where} would be on no broker")
    if len(set(targets)) < len(targets):
        raise InvalidReplicaAssignmentError(f"{where} would be twice on one broker: {list(targets)}")
    unknown = [node for node in targets if node not in image.brokers]
    if unknown:
        raise InvalidReplicaAssignmentError(f"{where}: there is no broker {unknown[0]}")


def elect_leader(
    image: MetadataImage, state: PartitionChanged, *, unclean: bool, doubted: Collection[int] = ()
) -> PartitionChanged:
    """The partition led by its preferred replica; with ``unclean``, led by any live replica if it has no leader.

    ``doubted`` are the nodes that are unreachable, or may be.
    """
    rules = elections.election_rules(image, state.topic_id)
    if not unclean:
        preferred = state.replicas[0]
        if state.leader == preferred:
            raise ElectionNotNeededError(f"its preferred replica {preferred} leads it")
        if preferred not in state.isr or not image.is_eligible_for_isr(preferred):
            raise PreferredLeaderNotAvailableError(f"its preferred replica {preferred} is not in sync, or not there")
        if preferred in doubted:
            raise PreferredLeaderNotAvailableError(
                f"other nodes have not reached the cluster port of its preferred replica {preferred}: "
                "see `logeion cluster health`"
            )
        after = elections.change_partition(image, state, rules, preferred=True)
        assert after is not None and after.leader == preferred, "an in-sync replica that lives can lead"
        return after
    if state.leader != elections.NOBODY:
        raise ElectionNotNeededError(f"{state.leader} leads it")
    # A last known leader that is alive but does not lead has lost its log: any other replica is better.
    broken = [node for node in state.last_known if image.is_eligible_for_isr(node) and node not in state.elr]
    after = elections.change_partition(image, state, rules, barred=broken, unclean=True)
    if after is None or after.leader == elections.NOBODY:
        after = elections.change_partition(image, state, rules, unclean=True)
    if after is None or after.leader == elections.NOBODY:
        raise EligibleLeadersNotAvailableError(f"none of its replicas {state.replicas} is there")
    return after


def elect_preferred_leaders(image: MetadataImage, avoided: Collection[int]) -> Iterator[PartitionChanged]:
    """The partitions whose preferred replica could lead but does not, changed so that it leads, unless ``avoided``."""
    rules = elections.rules_by_topic(image)
    for state in image.partitions():
        preferred = state.replicas[0]
        if (
            preferred not in (state.leader, *avoided)
            and preferred in state.isr
            and image.is_eligible_for_isr(preferred)
        ):
            after = elections.change_partition(image, state, rules(state.topic_id), preferred=True)
            if after is not None:
                yield after
