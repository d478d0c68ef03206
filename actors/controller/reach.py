"""Leaders that their followers cannot reach give way (docs/internals/replication.md, C11 and C12). Pure."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Set

from ..messages import Reach
from ..metadata import reach
from ..metadata.image import Key, MetadataImage, MetadataRecord, PartitionChanged
from . import elections
from .elections import NOBODY, Rules

# How often the partitions of an unreachable node are looked at: a successor may have come into sync.
LOOK_S = 0.5
# How long a partition stays without a leader, because the logs of its reachable replicas are awaited.
COMPARE_S = 3.0
# How long requested elections wait for the probes of a node that is neither reached nor unreachable.
PROBED_S = 5.0
# How long no leader gives way after a report was withdrawn: the other reports may have had the same cause.
SETTLE_S = 1.0


class Handovers:
    """Soft state of the controller that leads. ``due`` is when ``change_leaders`` should be called."""

    def __init__(self) -> None:
        self.due: float = math.inf
        self.settled_at: float = -math.inf
        # The broker epochs in which each node has reached the others.
        self._reached: dict[int, list[int]] = {}
        # The partitions whose logs have been compared for a handover, with the registrations of the ELR at that time.
        self._compared: dict[Key, list[int]] = {}
        self._leaderless_since: dict[Key, float] = {}
        # The nodes that had a report at the last look.
        self._reported: set[int] = set()
        # Since when requested elections wait for each doubted node.
        self._awaited_since: dict[int, float] = {}

    def on_leading(self, image: MetadataImage, now: float) -> None:
        """This controller begins to lead. It goes on with the reports that the last one has recorded."""
        self._reported = {node for _, node in reach.failing_links(image)}
        # First the heartbeats say which successors can be reached.
        self.due = now + LOOK_S if self._reported else math.inf

    def record_report(
        self, image: MetadataImage, witness: int, report: Reach | None, heard: Collection[int], now: float
    ) -> list[MetadataRecord]:
        """The records for a heartbeat's report. None withdraws the witness's reports.

        A new report counts only against a node that was ``heard`` lately: the port of a dead node fails too.
        """
        known = {node for reporter, node in reach.failing_links(image) if reporter == witness}
        failing: set[int] = set()
        if report is None:
            self._reached.pop(witness, None)
        else:
            self._reached[witness] = report.reached
            # A witness that has just started does not know yet, so its old report stays.
            failing = known.union(node for node in report.unreachable if node in heard) & image.brokers.keys()
            failing = {node for node in failing if image.brokers[node].broker_epoch not in report.reached}
        if failing != known:
            self.due = now
        if known - failing:
            self.settled_at = now + SETTLE_S
        if self._awaited_since:
            doubted = self.doubted_nodes(image)
            self._awaited_since = {node: since for node, since in self._awaited_since.items() if node in doubted}
        return [reach.link_record((witness, node), fails=node in failing) for node in sorted(failing ^ known)]

    def doubted_nodes(self, image: MetadataImage) -> list[int]:
        """The unreachable nodes, and those that may prove to be: they were not reached since their start, or lately."""
        return reach.confirmed_nodes(image, self._doubters(image))

    def await_probes(self, image: MetadataImage, nodes: Set[int], now: float) -> list[int]:
        """Those of these nodes for whose probes a requested election should wait."""
        undecided = nodes & set(self.doubted_nodes(image)) - set(reach.unreachable_nodes(image))
        return [node for node in sorted(undecided) if now < self._awaited_since.setdefault(node, now) + PROBED_S]

    def _doubters(self, image: MetadataImage) -> dict[int, set[int]]:
        unproved = [
            (witness, node)
            for witness, reached in self._reached.items()
            for node, broker in image.brokers.items()
            if node != witness and broker.broker_epoch not in reached
        ]
        return reach.witnesses_by_node(image, [*reach.failing_links(image), *unproved])

    def change_leaders(self, image: MetadataImage, now: float) -> list[PartitionChanged]:
        """The partitions that unreachable leaders give up, and those that have waited too long for a comparison."""
        links = reach.failing_links(image)
        reported = {node for _, node in links}
        changes = list(self._end_comparisons(image, reported, now))
        if now >= self.settled_at:
            changes += self._give_way(image, links)
        self._reported = reported
        if not links:
            self._compared.clear()
        self.due = now + LOOK_S if links else math.inf
        return changes

    def _end_comparisons(self, image: MetadataImage, reported: Set[int], now: float) -> Iterator[PartitionChanged]:
        """A replica may never report its log. Then the unreachable replica is better than no leader."""
        waiting = {
            (state.topic_id, state.partition): state
            for node in sorted(self._reported | reported)
            for state in image.partitions_on_node(node)
            if state.needs_log_comparison
        }
        self._leaderless_since = {key: self._leaderless_since.get(key, now) for key in waiting}
        rules = elections.rules_by_topic(image)
        for key, state in waiting.items():
            over = now >= self._leaderless_since[key] + COMPARE_S or reported.isdisjoint(state.elr)
            if over and (after := elections.change_partition(image, state, rules(state.topic_id))) is not None:
                yield after

    def _give_way(self, image: MetadataImage, links: list[reach.Link]) -> Iterator[PartitionChanged]:
        witnesses, doubters = reach.witnesses_by_node(image, links), self._doubters(image)
        doubted, rules_of = reach.confirmed_nodes(image, doubters), elections.rules_by_topic(image)
        for node in reach.confirmed_nodes(image, witnesses):
            for state in image.partitions_on_node(node):
                if state.leader != node:
                    continue
                rules = rules_of(state.topic_id)
                needed = min(rules.min_isr, len(state.replicas))
                if len(witnesses[node]) == 1 and len(state.isr) >= needed:
                    continue  # one witness moves only a leader that takes no records
                followers = _count_followers(image, state, witnesses, node)
                better = {
                    other: count
                    for other in state.replicas
                    if other not in doubted and image.is_eligible_for_isr(other)
                    if (count := _count_followers(image, state, doubters, other)) > followers
                }
                if len(state.isr) > 1:
                    after = _hand_over_within_isr(image, state, rules, better)
                else:
                    successors = [other for other in state.elr if 1 + better.get(other, -1) >= needed]
                    after = self._hand_over_to_elr(image, state, rules, successors)
                if after is not None:
                    yield after

    def _hand_over_to_elr(
        self, image: MetadataImage, state: PartitionChanged, rules: Rules, successors: list[int]
    ) -> PartitionChanged | None:
        """The leader leaves the ISR, as if it were fenced. The usual rules then elect from the ELR (C5, C8)."""
        if not successors:
            return None
        barred = [node for node in state.replicas if node not in successors]
        after = elections.change_partition(image, state, rules._replace(unclean=False), isr=[], barred=barred)
        assert after is not None, "the leader has left"
        if after.leader != NOBODY:
            # While the leader runs, no log is taken on trust.
            return None if after.leader in state.restarted else after
        # The leader itself may win the comparison. A second one would end in the same way.
        key, members = (state.topic_id, state.partition), [image.brokers[node].broker_epoch for node in successors]
        if rules.unclean or self._compared.get(key) == members:
            return None
        self._compared[key] = members
        return after


def _count_followers(
    image: MetadataImage, state: PartitionChanged, witnesses: Mapping[int, Set[int]], leader: int
) -> int:
    """How many running replicas could follow this leader."""
    excluded = {leader, *witnesses.get(leader, ()), *image.fenced}
    return sum(node in image.brokers and node not in excluded for node in state.replicas)


def _hand_over_within_isr(
    image: MetadataImage, state: PartitionChanged, rules: Rules, successors: Collection[int]
) -> PartitionChanged | None:
    """The old leader stays in the ISR: it opens its connections itself."""
    barred = [node for node in state.isr if node not in successors]
    return elections.change_partition(image, state, rules, barred=barred) if len(barred) < len(state.isr) else None


def should_quorum_leader_resign(
    image: MetadataImage, leader: int, voters: Collection[int], handovers: Handovers
) -> bool:
    """Whether this leader is unreachable, and the other running voters are not in doubt.

    A node that starts could not register with this leader.
    """
    if leader not in reach.unreachable_nodes(image):
        return False
    others = {voter for voter in voters if voter != leader and image.is_eligible_for_isr(voter)}
    return bool(others) and others.isdisjoint(handovers.doubted_nodes(image))
