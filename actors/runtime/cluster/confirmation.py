"""Confirmation that this node still leads what its metadata says, for answers that only the true leader may give.

A host that was paused or cut off still acts as leader, while another node leads and acknowledges records. It would
tell clients an old end of the log, and that there are no records beyond it. So the gateway asks the leader of the
metadata quorum how far the metadata log is committed, and waits until its own image has applied as much.

A confirmation is a lease for half a session timeout: no silent node is fenced in less than a whole one. A node whose
lanes close may be fenced at once, so that ends the lease. But a leader can also be replaced before it notices anything,
as by a drain. So a caller that needs certainty sends a new request (``wait_for_confirmation`` with ``began``); only
fetches rely on an earlier answer. A cluster of one node needs none of this.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Protocol

from logeion.wire.errors import KafkaError

from ...lanes.lane import LaneError
from ...messages import AnyMessage, DescribeQuorum, Message, QuorumDescribed
from ...settings.config import Config

AGAIN_S = 0.05
# Most confirmations take a few milliseconds. An answer that is otherwise ready waits no longer than this for one.
PROMPT_S = 0.05
# The time-out of one request; then the controller is asked again.
ASK_S = 2.0
CATCH_UP_S = 10.0


class View(Protocol):
    """What a confirmation needs of the ``ClusterView``."""

    config: Config
    loop: asyncio.AbstractEventLoop

    def spawn(self, work: Coroutine[Any, Any, bool]) -> asyncio.Task[bool]: ...
    async def call_controller(self, message: Message, timeout_s: float) -> AnyMessage: ...
    async def wait_for_metadata_offset(self, committed: int, timeout_s: float) -> bool: ...


class Confirmation:
    """Sends one request at a time. All callers that need a confirmation wait for the same reply."""

    def __init__(self, cluster: View) -> None:
        self._cluster = cluster
        self._single_node = not cluster.config.cluster.voters
        self._lease_s = cluster.config.controller.session_ms / 2000
        self._lease_end = 0.0
        # When ``end_lease`` was last called.
        self.revoked_at: float = -1.0
        # When the last request that led to a confirmation was sent.
        self._confirmed_at = -1.0
        self._asked_at = -ASK_S
        # When the first request since the last confirmation was sent.
        self._unanswered_since: float | None = None
        # Whether the last request was answered within PROMPT_S.
        self._was_prompt = True
        self._asking: asyncio.Task[bool] | None = None

    @property
    def is_confirmed(self) -> bool:
        """Whether a confirmation holds at this moment."""
        return self._single_node or self._cluster.loop.time() < self._lease_end

    @property
    def unanswered_s(self) -> float:
        """For how long requests have brought no confirmation."""
        return 0.0 if self._unanswered_since is None else self._cluster.loop.time() - self._unanswered_since

    def has_held_since(self, began: float) -> bool:
        """Whether a confirmation has held at some moment since ``began``."""
        return self._single_node or self._lease_end >= began

    def is_confirmed_since(self, began: float) -> bool:
        """Whether a confirmation has come that was asked for after ``began``."""
        return self._single_node or self._confirmed_at >= began

    def is_expected_soon(self, began: float) -> bool:
        """Whether no confirmation has held since ``began``, but one is likely within ``PROMPT_S``."""
        if self.has_held_since(began):
            return False
        late = self._asking is not None and self._cluster.loop.time() > self._asked_at + PROMPT_S
        return self._was_prompt and not late

    def renew_if_due(self) -> None:
        """Renew the confirmation before it runs out; the fetch that calls this does not wait for the answer."""
        if self._single_node or self._asking is not None:
            return
        now = self._cluster.loop.time()
        if now > self._lease_end - self._lease_s / 2 and now > self._asked_at + AGAIN_S:
            self._start_request(ASK_S)

    def end_lease(self) -> None:
        """Later fetches need a confirmation that is asked for from now on: other nodes may take this one for killed."""
        self.revoked_at = self._cluster.loop.time()
        self._lease_end = min(self._lease_end, self.revoked_at)
        if self._asking is None:
            # The next fetch renews the lease without the usual pause.
            self._asked_at = -ASK_S

    def _start_request(self, timeout_s: float) -> asyncio.Task[bool]:
        self._asked_at = self._cluster.loop.time()
        if self._unanswered_since is None:
            self._unanswered_since = self._asked_at
        self._asking = self._cluster.spawn(self._request_confirmation(timeout_s))
        return self._asking

    async def wait_for_confirmation(self, timeout_s: float, *, began: float | None = None) -> bool:
        """Wait for a confirmation, one asked for after ``began`` if that is given; False if it takes too long."""
        now = self._cluster.loop.time()
        # With distant voters, each answer may have expired when it comes. It still serves the earlier callers.
        deadline, asked_from = now + timeout_s, now if began is None else began
        while not (self._single_node or self._confirmed_at >= asked_from or (began is None and self.is_confirmed)):
            left = deadline - self._cluster.loop.time()
            if left <= 0:
                return False
            asking = self._asking or self._start_request(min(left, ASK_S))
            await asyncio.wait([asking], timeout=left)
            if asking.done() and (asking.cancelled() or not asking.result()):
                await asyncio.sleep(AGAIN_S)
        return True

    async def catch_up_metadata(self) -> bool:
        """Wait until the image has all that is committed, also on a single node; False after ``CATCH_UP_S``."""
        deadline = self._cluster.loop.time() + CATCH_UP_S
        while not await self._start_request(ASK_S):
            if self._cluster.loop.time() > deadline:
                return False
            await asyncio.sleep(AGAIN_S)
        return True

    async def _request_confirmation(self, timeout_s: float) -> bool:
        """Send one request; True if its reply is a confirmation."""
        cluster, began = self._cluster, self._cluster.loop.time()
        prompt = False
        try:
            quorum = await cluster.call_controller(DescribeQuorum(), timeout_s)
            if not isinstance(quorum, QuorumDescribed) or not self._has_majority(quorum):
                return False
            if not await cluster.wait_for_metadata_offset(quorum.committed, timeout_s):
                return False
            self._lease_end = began + self._lease_s if began > self.revoked_at else max(self._lease_end, began)
            self._confirmed_at, self._unanswered_since = began, None
            prompt = cluster.loop.time() <= began + PROMPT_S
            return True
        except LaneError, KafkaError:
            return False
        finally:
            self._asking, self._was_prompt = None, prompt

    def _has_majority(self, quorum: QuorumDescribed) -> bool:
        """Whether the answering controller heard from most voters just now; one that was paused itself has not."""
        recent_ms = self._cluster.config.controller.election_ms
        heard = sum(voter.voter == quorum.leader or 0 <= voter.contact_ms <= recent_ms for voter in quorum.voters)
        return 2 * heard > len(quorum.voters)
