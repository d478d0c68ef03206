"""What the probes of another node's cluster port add up to (docs/internals/replication.md, C11). Pure."""

from __future__ import annotations

import math

# How long all probes must succeed before an unreachable node counts as reached. Each relapse doubles that time.
STEADY_S, STEADY_MAX_S = 4.0, 64.0
# A failure this long after the last one is no relapse.
FORGOTTEN_S = 300.0


class PeerReach:
    """Whether this node can connect to one other node. Probes must fail for ``patience_s`` to make it unreachable."""

    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self.unreachable: bool = False
        # Why the last probe has failed; empty if it has succeeded.
        self.cause: str = ""
        # The number of probes in a row that have failed.
        self.failures: int = 0
        # The broker epoch in which the node was reached by the last probe; None while that is in doubt.
        self.reached: int | None = None
        self._was_ever_reached = False
        self._failing_since = self._steady_since = math.inf
        self._recovered_at = -math.inf
        self._steady_s = STEADY_S

    def on_success(self, broker_epoch: int, now: float) -> None:
        """A probe has reached the node that has this registration."""
        self.cause, self.failures, self._failing_since, self._was_ever_reached = "", 0, math.inf, True
        self._steady_since = min(self._steady_since, now)
        if self.unreachable and now >= self._steady_since + self._steady_s:
            self.unreachable, self._recovered_at = False, now
        self.reached = None if self.unreachable else broker_epoch

    def on_failure(self, cause: str, began: float, *, both_run: bool, reported: bool) -> None:
        """The probe that ``began`` then has failed.

        That counts only if ``both_run``: the quorum hears both nodes, so this is neither a dead node nor a split
        network. If another witness has ``reported`` the node, a witness that has just started needs no second probe.
        """
        self.cause, self.reached, self._steady_since = cause, None, math.inf
        self.failures += 1
        if not both_run:
            self._failing_since = math.inf
            return
        self._failing_since = min(self._failing_since, began)
        lasts = began >= self._failing_since + self._patience_s
        if not self.unreachable and (lasts or (reported and not self._was_ever_reached)):
            self.unreachable = True
            relapse = began < self._recovered_at + FORGOTTEN_S
            self._steady_s = min(2 * self._steady_s, STEADY_MAX_S) if relapse else STEADY_S

    def on_registration_changed(self, *, runs: bool) -> None:
        """The node has registered, was fenced or has returned. Its earlier failures may have had that cause."""
        if not runs:
            # A closed port may be why the node was fenced, and a probe can take seconds to show that.
            self.reached = None
        self.failures, self._failing_since, self._steady_since = 0, math.inf, math.inf
