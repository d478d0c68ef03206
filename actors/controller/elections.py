"""A partition's leader, ISR and eligible leader replicas: every change of a partition goes through here. Pure.

KIP-966 in short: while the ISR is smaller than ``min.insync.replicas`` the high watermark stands still. So a replica
that leaves such an ISR still has everything that was ever acknowledged. These replicas are the eligible leader replicas
(ELR). The ISR may become empty; then the first live replica of the ELR leads. A replica that has lost a part of its log
(its disk failed, or its host lost power before a sync) is not in the ELR. The last known leader is elected only when no
other replica is left, and only if it is alive. A member whose node has started again leads after a ``comparison``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import cache
from typing import Literal, NamedTuple

from msgspec.structs import replace

from ..metadata.features import LOG_REPORTS, all_support
from ..metadata.image import LogEnd, MetadataImage, PartitionChanged
from . import comparison

NOBODY = -1

Kind = Literal["kept", "clean", "eligible", "unclean", "nobody"]


class Rules(NamedTuple):
    """What a topic's configuration says of elections."""

    min_isr: int
    unclean: bool


def rules_of(image: MetadataImage, topic_id: str) -> Rules:
    """The rules of this topic, which exists."""
    name = image.topics[topic_id].name
    return Rules(image.min_isr(name), image.unclean_election(name))


def rules_by_topic(image: MetadataImage) -> Callable[[str], Rules]:
    """``rules_of`` for many partitions in a row: each topic is looked up once."""
    return cache(lambda topic_id: rules_of(image, topic_id))


class Assignment(NamedTuple):
    """A partition's replicas; ``replicas`` includes those in ``removing`` until all others are in the ISR."""

    replicas: list[int]
    adding: list[int]
    removing: list[int]


def change(
    image: MetadataImage,
    state: PartitionChanged,
    rules: Rules,
    *,
    isr: Collection[int] | None = None,
    assignment: Assignment | None = None,
    barred: Collection[int] = (),
    lost: Collection[int] = (),
    emptied: Collection[int] = (),
    restarted: Collection[int] = (),
    reported: Sequence[LogEnd] = (),
    epoch_gap: tuple[int, int] | None = None,
    preferred: bool = False,
    unclean: bool = False,
    recovered: bool = False,
) -> PartitionChanged | None:
    """The partition after this change of its ISR or assignment, with the leader it then has; None if nothing changes.

    Nodes in ``barred`` are not elected, whatever the image says. Nodes in ``lost`` no longer have their whole log, and
    those in ``emptied`` have nothing of it. ``preferred`` moves the leadership to the first replica that may lead.
    ``unclean`` allows an unclean election whatever the rules say; ``recovered`` ends the recovery after one.
    ``restarted``, ``reported`` and ``epoch_gap`` are news for the comparison of logs.
    """
    replicas, adding, removing = assignment or Assignment(state.replicas, state.adding, state.removing)
    members = state.isr if isr is None else isr
    replicas, adding, removing = _completed(Assignment(replicas, adding, removing), members)
    in_sync = [node for node in replicas if node in members]
    staying = [node for node in in_sync if node not in image.shutting_down]
    if any(node not in barred and image.eligible(node) for node in staying):
        # A replica that is shutting down stays in the ISR only as long as no other one can lead.
        in_sync = staying
    elr, last_known = _eligible(state, replicas, in_sync, lost, emptied)
    epoch_gap = epoch_gap or state.epoch_gap
    ends = [log for log in (*state.ends, *reported) if log.node in replicas and log.node not in (*restarted, *lost)]
    ranks = comparison.ranks(ends, epoch_gap)
    doubted = (*state.restarted, *restarted) if len(replicas) > 1 else ()
    candidates = in_sync or _candidates(image, rules, elr, doubted, ranks)
    last_resort = comparison.best_first(_last_resort(replicas, adding, rules, ordered=unclean), ranks)
    if not any(node in ranks and image.eligible(node) for node in elr):
        # A member without a report may be unable to open its log. It is still better than a replica out of sync.
        last_resort.sort(key=lambda node: node not in elr)
    if not in_sync and not elr:
        last_resort = [*last_known, *last_resort]
    leader, kind = _elect(image, state.leader, in_sync, candidates, barred, preferred, last_resort)
    recovering = state.recovering and not recovered
    if kind == "eligible":
        in_sync, elr = [leader], [node for node in elr if node != leader]
    elif kind == "unclean":
        in_sync, elr, last_known, recovering, epoch_gap = [leader], [], [], True, None
    replicas, adding, removing = _completed(Assignment(replicas, adding, removing), in_sync)
    if _full(in_sync, replicas, rules):
        elr, last_known = [], []
    if not in_sync and state.leader != NOBODY and state.leader in replicas and state.leader not in emptied:
        last_known = [state.leader]
    changed = leader != state.leader or any(node not in replicas for node in state.replicas)
    after = PartitionChanged(
        topic_id=state.topic_id,
        partition=state.partition,
        replicas=replicas,
        isr=in_sync,
        leader=leader,
        leader_epoch=state.leader_epoch + changed,
        partition_epoch=state.partition_epoch,
        elr=elr,
        last_known=last_known,
        recovering=recovering,
        adding=adding,
        removing=removing,
        restarted=tuple(node for node in elr if node in doubted),
        ends=tuple(ends) if leader == NOBODY else (),
        epoch_gap=epoch_gap,
    )
    return None if after == state else bumped(after)


def bumped(
    state: PartitionChanged, *, new_leader_epoch: bool = False, elr: list[int] | None = None
) -> PartitionChanged:
    """The same partition in its next partition epoch. If ``elr`` is given, the last known leader is forgotten."""
    if elr is not None:
        state = replace(state, elr=elr, last_known=[], restarted=tuple(node for node in state.restarted if node in elr))
    return replace(state, leader_epoch=state.leader_epoch + new_leader_epoch, partition_epoch=state.partition_epoch + 1)


def _completed(assignment: Assignment, isr: Collection[int]) -> Assignment:
    """The assignment without the replicas to be removed, once all its targets are in this ISR."""
    targets = [node for node in assignment.replicas if node not in assignment.removing]
    under_way = assignment.adding or assignment.removing
    return Assignment(targets, [], []) if under_way and all(node in isr for node in targets) else assignment


def _full(isr: Sequence[int], replicas: Sequence[int], rules: Rules) -> bool:
    """Whether the high watermark may advance with this ISR."""
    return len(isr) >= min(rules.min_isr, len(replicas))


def _eligible(
    state: PartitionChanged,
    replicas: Sequence[int],
    isr: Sequence[int],
    lost: Collection[int],
    emptied: Collection[int],
) -> tuple[list[int], list[int]]:
    """The eligible leader replicas and the last known leader after this change."""
    had = (*state.isr, *state.elr)
    elr = [node for node in replicas if node in had and node not in isr and node not in lost]
    return elr, [node for node in state.last_known if node in replicas and node not in emptied]


def _candidates(
    image: MetadataImage, rules: Rules, elr: list[int], restarted: Collection[int], ranks: dict[int, comparison.Rank]
) -> list[int]:
    """The members of the ELR that may lead now, the best first.

    No comparison is awaited where none can come, or where the topic prefers being led to being safe.
    """
    waits = len(elr) > 1 and rules.min_isr > 1 and not rules.unclean and all_support(image, LOG_REPORTS, 1)
    return comparison.proven(elr, restarted, ranks) + ([] if waits else elr)


def _last_resort(replicas: Sequence[int], adding: Sequence[int], rules: Rules, *, ordered: bool) -> list[int]:
    """The candidates of an unclean election.

    A replica that is being added may be almost empty, and its election may end the reassignment, which deletes the old
    copies. So only an operator's order elects such a replica.
    """
    if not (ordered or rules.unclean):
        return []
    old = [node for node in replicas if node not in adding]
    return [*old, *adding] if ordered else old


def _elect(
    image: MetadataImage,
    leader: int,
    isr: Sequence[int],
    candidates: Sequence[int],
    barred: Collection[int],
    preferred: bool,
    last_resort: Sequence[int],
) -> tuple[int, Kind]:
    def live(nodes: Iterable[int]) -> int:
        return next((node for node in nodes if node not in barred and image.eligible(node)), NOBODY)

    if not preferred and leader in candidates and live((leader,)) != NOBODY:
        return leader, "kept" if isr else "eligible"
    found = live(candidates)
    if found != NOBODY:
        return found, "clean" if isr else "eligible"
    if leader in isr and leader not in barred and leader in image.brokers and leader not in image.fenced:
        # The leader is shutting down, but no other replica can take over yet.
        return leader, "kept"
    if (found := live(last_resort)) != NOBODY:
        return found, "unclean"
    return NOBODY, "nobody"
