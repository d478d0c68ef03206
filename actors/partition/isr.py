"""The in-sync replicas as their leader knows them: the committed ISR and the proposed ISR (KIP-497). Pure.

The leader does not know whether a pending proposal is committed already. So the watermark counts the members of both
sets (the *maximal* ISR), and no other proposal is made. A proposal ends in one of four ways
(docs/internals/replication.md, L12):

- committed: the ISR is adopted from the answer or from a newer slice, whichever comes first;
- refused because a member may not be in the ISR now: the proposal is forgotten;
- refused because the leader's view of the partition is old: the proposal stays until a newer slice comes;
- no answer, or an answer that decides nothing: the same proposal is made again.

An answer may overtake the metadata log. The controller may have decided under a higher ``min.insync.replicas`` than the
leader knows, and may count a replica that has left as eligible to lead (KIP-966). So the watermark moves only if both
values allow that, until a slice as new as the answer has come, together with the configuration.
"""

from __future__ import annotations

from logeion.wire import errors

from ..messages import PartitionAltered, Slice

REVERT = frozenset((errors.IneligibleReplicaError.code, errors.OperationNotAttemptedError.code))
AWAIT_SLICE = frozenset(
    (
        errors.FencedLeaderEpochError.code,
        errors.InvalidUpdateVersionError.code,
        errors.InvalidRequestError.code,
        errors.UnknownTopicOrPartitionError.code,
        errors.UnknownTopicIdError.code,
    )
)

# Three pauses: before an unanswered proposal is repeated, before a new proposal after a refusal, and before a proposal
# is repeated whose refusal no newer slice has explained.
AGAIN_S = 0.1
REFUSED_AGAIN_S = 0.5
AWAIT_SLICE_S = 2.0


class Isr:
    """The ISR of one partition in one leader epoch."""

    def __init__(self, committed: frozenset[int], partition_epoch: int) -> None:
        self.committed: frozenset[int] = committed
        # The version of ``committed``. The controller raises it with each change of the partition.
        self.partition_epoch: int = partition_epoch
        self.proposed: frozenset[int] | None = None
        # The members of the committed ISR and of the proposed ISR.
        self.maximal: frozenset[int] = committed
        # The ``min.insync.replicas`` of the controller's answer, while no slice is as new as that answer; else 0.
        self.min_insync: int = 0
        # The partition epoch of the newest slice. Invariant: _heard_epoch <= partition_epoch.
        self._heard_epoch = partition_epoch
        # The number of the newest proposal. Answers to earlier ones are ignored.
        self.number: int = 0
        # Whether an answer to proposal ``number`` is still to come.
        self.asked: bool = False
        # When the next proposal may be made, or the pending proposal is repeated; None while an answer is awaited.
        self.next_at: float | None = 0.0

    def may_propose(self, now: float) -> bool:
        """Whether another proposal can be made now."""
        return self.proposed is None and self.next_at is not None and self.next_at <= now

    def must_resend_proposal(self, now: float) -> bool:
        """Whether the pending proposal is to be made again now."""
        return self.proposed is not None and not self.asked and self.next_at is not None and self.next_at <= now

    def propose(self, wanted: frozenset[int]) -> int:
        """Begin a proposal, or repeat the pending one; returns its number."""
        self.proposed = wanted
        self.maximal = self.committed | wanted
        self.number += 1
        self.asked = True
        self.next_at = None
        return self.number

    def on_proposal_response(self, number: int, result: PartitionAltered | int, now: float) -> None:
        """Take the controller's answer to this proposal, or an error code (0: no answer)."""
        if number != self.number or not self.asked:
            return
        self.asked = False
        if isinstance(result, PartitionAltered):
            # An answer that is older than the newest slice does not end the proposal.
            self.next_at = now + AGAIN_S
            if result.partition_epoch >= self.partition_epoch:
                if result.partition_epoch > self._heard_epoch:
                    self.min_insync = max(self.min_insync, result.min_insync)
                self._set_committed(frozenset(result.isr), result.partition_epoch)
        elif result in REVERT:
            self.proposed, self.maximal = None, self.committed
            self.next_at = now + REFUSED_AGAIN_S
        else:
            self.next_at = now + (AWAIT_SLICE_S if result in AWAIT_SLICE else AGAIN_S)

    def on_slice_changed(self, slice: Slice, now: float) -> None:
        """Take the partition's state from the metadata log."""
        self._heard_epoch = max(self._heard_epoch, slice.partition_epoch)
        if self._heard_epoch >= self.partition_epoch:
            self.min_insync = 0
        if slice.partition_epoch > self.partition_epoch:
            self._set_committed(frozenset(slice.isr), slice.partition_epoch)
        elif self.proposed is None:
            # The nodes may have changed: what was refused may be granted now.
            self.next_at = now

    def _set_committed(self, committed: frozenset[int], partition_epoch: int) -> None:
        self.committed = self.maximal = committed
        self.partition_epoch = partition_epoch
        self.proposed = None
        self.asked = False
        self.next_at = 0.0
