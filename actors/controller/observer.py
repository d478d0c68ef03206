"""How a controller without a vote learns what is committed: it follows one voter, or else the next."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from ..backoff import backoff_delay_s
from ..component import Component
from ..lanes.lane import Lane, LaneError, LaneTimeout, OnClosed, OnMessage
from ..lanes.metadata_lane import MetadataLane
from ..messages import AnyMessage, Committed, Ping
from ..metadata.image import MetadataImage
from .peers import DialController

FIRST_RETRY_S, LAST_RETRY_S = 0.05, 1.0
SUBSCRIBE_S, DIAL_MAX_S = 5.0, 10.0
# A voter that has known of no leader for this long may be cut off from the others.
LEADERLESS_S = 3.0
# The pause between the answer to a ping and the next ping.
PING_S = 0.25


class Observer(Component):
    """Follows the metadata log at a voter.

    ``addresses`` are the voters' cluster ports, ``image``, ``applied`` and ``origin`` what is known here. A voter
    that does not answer a ping or a dial within ``silent_s`` is left for the next one. The kernel of a hung voter keeps
    the connection open. A voter syncs in its event loop, so it is silent, too, while it waits for its disk.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dial: DialController,
        addresses: Callable[[], list[tuple[str, int]]],
        image: Callable[[], MetadataImage],
        applied: Callable[[], int],
        on_committed: Callable[[Committed], None],
        origin: Callable[[], tuple[str, bytes]],
        silent_s: float,
    ) -> None:
        super().__init__(loop)
        self._silent_s = silent_s
        # Each dial that takes too long doubles the timeout, so that slow voters are reached in the end.
        self._slow_dials = 0
        self._subscribed = False
        self._dial = dial
        self._addresses = addresses
        self._on_committed = on_committed
        self._follow = partial(MetadataLane, loop, self._dial_next_voter, image=image, applied=applied, origin=origin)
        self._lane: MetadataLane | None = None
        # The voters that this round of attempts has left.
        self._left: list[tuple[str, int]] = []
        # Since when the voter has known of no leader; None while it knows one.
        self._leaderless_since: float | None = None

    def start_or_stop_following(self, wanted: bool) -> None:
        """Begin to follow a voter, or stop."""
        if wanted and self._lane is None:
            self._left = []
            self._lane = self._follow(
                take=self._receive_commit,
                on_open=self._on_lane_opened,
                first_s=FIRST_RETRY_S,
                longest_s=LAST_RETRY_S,
                has_next_peer=lambda: bool(self._left),
                subscribe_s=SUBSCRIBE_S,
            )
        elif not wanted and self._lane is not None:
            lane, self._lane = self._lane, None
            lane.close("this node votes itself")

    async def _dial_next_voter(self, *, on_message: OnMessage | None, on_closed: OnClosed | None) -> Lane:
        """A lane to the next voter that answers. Raises ``LaneError`` once each of them was tried."""
        self._left = self._left or self._addresses()
        while self._left:
            host, port = self._left.pop(0)
            timeout_s = backoff_delay_s(self._slow_dials + 1, self._silent_s, max(DIAL_MAX_S, self._silent_s))
            try:
                async with asyncio.timeout(timeout_s):
                    return await self._dial(host, port, on_message=on_message, on_closed=on_closed)
            except TimeoutError:
                self._slow_dials += 1
            except OSError, LaneError:
                continue
        raise LaneError("no voter of the metadata quorum answers")

    def _on_lane_opened(self, lane: Lane) -> None:
        self._leaderless_since, self._subscribed = self.loop.time(), False
        self.start_timer(PING_S, self._ping_or_leave_voter, lane)

    def _ping_or_leave_voter(self, lane: Lane) -> None:
        """Leave a voter that has known of no leader for too long, and ping any other."""
        if lane.closed:
            return
        since, now = self._leaderless_since, self.loop.time()
        if since is not None and now - since >= LEADERLESS_S:
            lane.close("it knows of no leader of the metadata quorum")
        elif self._subscribed:
            lane.call(Ping(), on_reply=partial(self._on_pong, lane), timeout_s=self._silent_s)
        else:
            # A ping would wait behind the first answer, which may be a large snapshot.
            self.start_timer(PING_S, self._ping_or_leave_voter, lane)

    def _on_pong(self, lane: Lane, reply: AnyMessage | LaneError) -> None:
        if isinstance(reply, LaneTimeout):
            lane.close(f"the voter has not answered for {self._silent_s:.1f} s")
        else:
            self.start_timer(PING_S, self._ping_or_leave_voter, lane)

    def _receive_commit(self, committed: Committed) -> None:
        self._subscribed, self._slow_dials = True, 0
        if committed.leader >= 0:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = self.loop.time()
        self._on_committed(committed)
