"""The subscribers of the metadata log, and what a new subscriber is sent first."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable

from ..lanes.lane import Lane
from ..lanes.metadata_lane import pack_records
from ..messages import Committed
from ..metadata.image import MetadataRecord
from .entries import Commit

log: logging.Logger = logging.getLogger(__name__)

# Recent records kept in memory; a subscriber that is further behind gets a snapshot of the image instead.
RECENT_RECORDS = 1_000
# Limit for the subscribers of one host: its Node and its gateways, and for a moment those whose lane is dead.
SUBSCRIBERS_MAX = 1_000


class Subscribers:
    """Sends the metadata log to its subscribers. ``image`` gives the records of the committed image, ``applied`` its
    offset.

    No subscriber is ever sent back to an older image. After a start a controller may know less than its subscribers,
    and it learns no more until a leader can be reached. An image from that time would look as if everything later had
    been deleted. ``complete`` tells whether this controller surely knows everything that is committed.
    """

    def __init__(
        self,
        image: Callable[[], list[MetadataRecord]],
        applied: Callable[[], int],
        complete: Callable[[], bool] = lambda: True,
    ) -> None:
        self._image = image
        self._applied = applied
        self._complete = complete
        self._lanes: dict[Lane, None] = {}
        # The subscribers that want large commits packed.
        self._packing: set[Lane] = set()
        # Subscribers that know more than this controller: their request, and the offset from which they want to follow.
        self._early: dict[Lane, tuple[int, int]] = {}
        # The message that is being broadcast, and at most one more for each lane that closes meanwhile.
        self._unsent: deque[Committed] = deque()
        self._recent: deque[Commit] = deque()
        self._kept = 0
        self._end = 0
        self._leader = -1

    def publish_commit(self, commit: Commit) -> None:
        """Keep this commit and send it to all subscribers, unless it was known before the disk was full."""
        if commit.next_offset <= self._end:
            self._retry_waiting_subscribers()
            return
        if commit.snapshot:
            self._recent.clear()
            self._kept = 0
            self._end = commit.next_offset
        else:
            if commit.offset < self._end:
                commit = Commit(self._end, commit.records[self._end - commit.offset :], commit.next_offset)
            self._cache_commit(commit)
        self._broadcast(self._build_committed_message(commit))
        self._retry_waiting_subscribers()

    def announce_leader(self, leader: int) -> None:
        """Tell all subscribers which node leads the quorum (-1: unknown), if that has changed."""
        if leader != self._leader:
            self._leader = leader
            self._broadcast(self._build_committed_message(Commit(self._end, [], self._end)))
        if self._early:
            self._retry_waiting_subscribers()

    def report_lost_lane(self) -> None:
        """Tell the subscribers that a lane to another Controller has closed."""
        self._broadcast(
            Committed(offset=self._end, next_offset=self._end, records=[], leader=self._leader, lane_lost=True)
        )

    def _build_committed_message(self, commit: Commit, known_end: int = -1) -> Committed:
        return Committed(
            offset=commit.offset,
            next_offset=commit.next_offset,
            records=commit.records,
            snapshot=commit.snapshot,
            leader=self._leader,
            known_end=known_end,
        )

    def _broadcast(self, message: Committed) -> None:
        """Sending may close an observer's lane. The report of that waits until all subscribers have this message."""
        self._unsent.append(message)
        if len(self._unsent) == 1:
            while self._unsent:
                self._send_to_all(self._unsent[0])
                self._unsent.popleft()

    def _send_to_all(self, message: Committed) -> None:
        for lane in list(self._lanes):
            if lane.congested:
                # A subscriber that does not read its lane dials again once it does, and asks for what it lacks.
                lane.close("the follower of the metadata log does not keep up")
            else:
                lane.tell(self._pack_if_supported(lane, message))

    def _pack_if_supported(self, lane: Lane, message: Committed) -> Committed:
        return pack_records(message) if lane in self._packing else message

    def _cache_commit(self, commit: Commit) -> None:
        self._recent.append(commit)
        self._kept += len(commit.records) + 1
        self._end = commit.next_offset
        while self._kept > RECENT_RECORDS:
            self._kept -= len(self._recent.popleft().records) + 1

    def subscribe(self, lane: Lane, request: int, from_offset: int, packed: bool = False) -> bool:
        """Answer with everything from ``from_offset`` on, or with a snapshot if that offset is too old. Later commits
        follow.

        Returns False if the answer has to wait until this controller knows as much as the subscriber.
        """
        if len(self._lanes) + len(self._early) >= SUBSCRIBERS_MAX:
            lane.close(f"{SUBSCRIBERS_MAX} actors follow the metadata log already")
            return True
        if packed:
            self._packing.add(lane)
        # For a moment the image may be ahead of the commits that were sent: then it does not belong to this offset.
        if self._applied() != self._end or from_offset > self._end:
            self._early[lane] = (request, from_offset)
            return False
        self._send_backlog(lane, request, from_offset)
        return True

    def log_wait_reason(self, lane: Lane) -> None:
        """Log why this subscriber is still waiting."""
        early = self._early.get(lane)
        if early is None:
            return
        _, offset = early
        who = lane.peer.actor if lane.peer is not None else "a subscriber"
        if self._complete():
            log.error(
                "%s follows a metadata log up to offset %d, the committed one ends at %d: it has followed another one, "
                "or this one was lost in part. It is told nothing, so that it removes nothing: restart its node",
                who,
                offset,
                self._end,
            )
        else:
            log.warning(
                "%s has heard of the metadata log up to offset %d, it is known here up to %d only: "
                "it waits until a leader of the quorum can be reached",
                who,
                offset,
                self._end,
            )

    def _retry_waiting_subscribers(self) -> None:
        for lane, (request, from_offset) in list(self._early.items()):
            del self._early[lane]
            self.subscribe(lane, request, from_offset)

    def _send_backlog(self, lane: Lane, request: int, from_offset: int) -> None:
        oldest = self._recent[0].offset if self._recent else self._end
        self._lanes[lane] = None
        recent = oldest <= from_offset <= self._end
        first, *more = (
            self._commits_since(from_offset) if recent else [Commit(0, self._image(), self._end, snapshot=True)]
        )
        lane.reply(request, self._pack_if_supported(lane, self._build_committed_message(first, known_end=self._end)))
        for commit in more:
            lane.tell(self._pack_if_supported(lane, self._build_committed_message(commit)))

    def _commits_since(self, from_offset: int) -> list[Commit]:
        """The recent commits from this offset on, at least one; merged where each record's offset stays clear."""
        found = [Commit(from_offset, [], from_offset)]
        for commit in self._recent:
            if commit.next_offset <= from_offset:
                continue
            records = commit.records[max(0, from_offset - commit.offset) :]
            last = found[-1]
            if records and len(last.records) == last.next_offset - last.offset:
                found[-1] = Commit(last.offset, last.records + records, commit.next_offset)
            else:
                found.append(Commit(last.next_offset, records, commit.next_offset))
        return found

    def unsubscribe(self, lane: Lane) -> None:
        """Forget a subscriber whose lane has closed."""
        self._lanes.pop(lane, None)
        self._early.pop(lane, None)
        self._packing.discard(lane)
