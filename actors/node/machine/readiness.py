"""Whether this node can serve its clients, whether it is in sync, and if not, why. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from ...messages import QuorumDescribed
from ...metadata.image import Key, PartitionChanged
from .gateways import Gateways
from .local import Local
from .state import NodeState

# How long the announcement of a start waits for comparisons of logs. A damaged replica may never report its log.
COMPARISONS_S = 10.0


def voter_lag_reasons(node: int, applied: int, quorum: QuorumDescribed) -> list[str]:
    """Why the quorum cannot count on this node's vote; empty if it can, or if the node has no vote.

    ``applied`` is what the node knew to be committed before it asked. The quorum's own offset may always be ahead.
    """
    lags = any(voter.voter == node and (voter.blank or voter.end < applied) for voter in quorum.voters)
    return ["this voter has not caught up with the metadata log"] if lags else []


class Readiness:
    """The readiness of one node.

    While a node starts, ``ready`` is asked after each event. So all partitions are checked only when the partitions
    that lagged at the last check have caught up.
    """

    def __init__(self, state: NodeState, gateways: Gateways) -> None:
        self._state, self._gateways = state, gateways
        self._lagging: list[Key] = []
        self._compared: list[Key] = []
        self._compared_until: float | None = None

    @property
    def ready(self) -> bool:
        """Whether clients can be served. Offline partitions do not count."""
        return next(self._node_level_reasons(), None) is None and self._all_partitions_started()

    def may_announce_ready(self, nodes: int, now: float) -> bool:
        """Whether the command may tell its user that a cluster of the given size is ready.

        Some clients fail at a partition without a leader. So the command waits for the leaders that are about to be
        elected, but not for a node that is away.
        """
        image = self._state.image
        if len(image.brokers) - len(image.fenced) < nodes or not self.ready:
            return False
        if self._compared_until is None:
            self._compared_until = now + COMPARISONS_S
        while self._compared and not self._awaits_log_comparison(image.partition(*self._compared[-1])):
            self._compared.pop()
        if not self._compared:
            self._compared = [
                (partition.topic_id, partition.partition)
                for partition in image.partitions()
                if self._awaits_log_comparison(partition)
            ]
        return not self._compared or now >= self._compared_until

    def _awaits_log_comparison(self, partition: PartitionChanged | None) -> bool:
        """Whether this partition waits for a comparison of logs (C8) whose nodes are there."""
        if partition is None or not partition.needs_log_comparison:
            return False
        return sum(map(self._state.image.is_eligible_for_isr, partition.elr)) >= min(2, len(partition.elr))

    def not_ready_reasons(self) -> list[str]:
        """Why clients cannot be served yet; empty when they can."""
        lagging = (local for local in self._state.locals.values() if self._is_still_starting(local))
        return [*self._node_level_reasons(), *(f"{local.actor} is not running" for local in lagging)]

    def out_of_sync_reasons(self) -> list[str]:
        """Why this node's replicas could not stand in for those of another node; empty when they could.

        What only another node can mend does not count, such as a partition that waits for a node that is down.
        """
        return list(self._node_level_reasons()) or [
            f"{local.actor} {lag}" for local in self._state.locals.values() if (lag := self._replica_lag_reason(local))
        ]

    def _replica_lag_reason(self, local: Local) -> str:
        node, partition = self._state.node, self._state.image.partition(*local.key)
        # A reassignment keeps the old replicas until the new one is in sync.
        if partition is None or node not in partition.replicas or node in partition.adding:
            return ""
        if partition.leader >= 0 and node not in partition.isr:
            return "is not in sync"
        # An actor that starts in a larger ISR only changes its role, as after the failure of another node.
        return "is not running" if len(partition.isr) <= 1 and self._is_still_starting(local) else ""

    def _node_level_reasons(self) -> Iterator[str]:
        state = self._state
        if state.broker_epoch is None:
            yield "not registered with the controller"
        elif not state.caught_up:
            yield "the metadata log is not read to its end"
        elif state.fenced:
            yield "the controller has not let this node in yet"
        if not state.listed:
            yield "the supervisor has not listed the running actors"
        if not self._gateways.addresses:
            yield "no gateway listens"

    def _all_partitions_started(self) -> bool:
        all_of_them = self._state.locals
        while self._lagging:
            local = all_of_them.get(self._lagging[-1])
            if local is not None and self._is_still_starting(local):
                return False
            self._lagging.pop()
        self._lagging = [key for key, local in all_of_them.items() if self._is_still_starting(local)]
        return not self._lagging

    def _is_still_starting(self, local: Local) -> bool:
        """Whether this partition's actor should serve, is about to, and does not yet."""
        state = self._state
        return state.needs_actor(local) and not local.offline and not local.lost and not state.is_serving(local)
