"""Which Queue may give a share group's locks in this leader epoch. Pure.

Locks are only in a Queue's memory. A Queue that dies leaves its claim behind, and so keeps its successors from locking
the same records again. The claims end with the Partition, and so with the leader epoch.
"""

from __future__ import annotations

from ..messages import ClaimLocks, DropClaim

# Dead Queues may leave so many claims. The refusal of the next claim ends the epoch.
CLAIMS_MAX = 100_000


class Claims:
    """For each group, the incarnation of the Queue that has the claim."""

    def __init__(self) -> None:
        self._holders: dict[str, int] = {}

    def grant(self, claim: ClaimLocks) -> bool:
        """Whether the claim is granted."""
        if len(self._holders) < CLAIMS_MAX:
            self._holders.setdefault(claim.group, claim.incarnation)
        return self._holders.get(claim.group) == claim.incarnation

    def drop(self, claim: DropClaim) -> None:
        """End the group's claim, if this Queue has it."""
        if self._holders.get(claim.group) == claim.incarnation:
            del self._holders[claim.group]
