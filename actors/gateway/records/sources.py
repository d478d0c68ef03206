"""What a gateway reads of one partition that this host leads: the log's state, its files, and its tail in memory.

A source knows all that the leader has committed in one of three ways (docs/design/reads.md#watches-and-the-bell). It is
*live* while the leader tells it each new state and has not rung the bell. Otherwise it reads the leader's state file.
If that file cannot tell, it asks the leader. A busy leader may defer its file: then only its notices tell.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from enum import Enum
from typing import Final

from logeion.log.reading.view import Descriptors, LogView
from logeion.wire.batch import copy_with_offset_and_epoch

from ...lanes.lane import LaneError, LaneTimeout
from ...messages import WATCH_NOTICES, Advanced, Message, Watch
from ...runtime.cluster.cluster_view import ClusterView
from ...storage.bell import BellReader, leader_state_hash, partition_salt, partition_slot
from ...storage.leader_state import StateReader
from ...storage.remote_view import RemoteReads, RemoteView
from ..core.open_files import open_file_budget
from .leader_lane import LeaderLane
from .tails import BATCH_MAX, REFILL_MAX, Tail, Tails
from .wait_lists import WaitList

# How long a leader may take to tell its present state.
STATE_S = 10.0
# A subscription without an answer is requested again after this time. The leader may have to recover its log first.
SUBSCRIBE_S = 300.0


class Subscription(Enum):
    """A source's subscription to its leader's states, on the present lane."""

    NONE = "not asked for, or ended"
    REQUESTED = "the leader has not answered yet"
    ACTIVE = "the leader sends a notice of each new state"


class FileStatus(Enum):
    """What a source has found in its leader's state file."""

    UNREAD = "the file must be opened first"
    UNUSABLE = "missing, damaged, or written by an earlier leader"
    DEFERRED = "the leader does not write its states, because all its answers and notices share one lane"
    VALID = "while the file is unchanged, the source knows all that is committed"


UNSUBSCRIBED: Final = Subscription.NONE
_DEFERRED: Final = FileStatus.DEFERRED


class Sources:
    """What the sources of a gateway share."""

    def __init__(self, cluster: ClusterView) -> None:
        self.cluster: ClusterView = cluster
        shares = open_file_budget()
        self.descriptors: Descriptors = Descriptors(cluster.system.files, limit=shares.logs, later=cluster.start_timer)
        self.bell: BellReader = BellReader(cluster.system.files, cluster.data_dir / "run", cluster.system.chance)
        self.tails: Tails = Tails(cluster.start_timer, cluster.config.memory_budget().tail_cache_bytes)
        self.remote: RemoteReads = RemoteReads(cluster.system, cluster.data_dir / "run")
        self.only_gateway: bool = cluster.config.node.gateways <= 1
        # The live sources, by their slots of the bell.
        self.live: dict[int, dict[FetchSource, None]] = {}
        # The sources that may have their leader's state file open, the oldest first. Clients need descriptors too.
        self.open_states: OrderedDict[FetchSource, None] = OrderedDict()
        self.open_states_max: int = shares.states

    def invalidate_stale_sources(self) -> None:
        """After this call, each source that is live has all that any client knew to be committed before it."""
        if self.live:
            for slot in self.bell.poll_changed_slots(self.live):
                for source in list(self.live[slot]):
                    if not source.has_last_signalled_state():
                        source.mark_stale()

    def reserve_state_file_slot(self, source: FetchSource) -> None:
        """This source opens its leader's state file."""
        self.open_states[source] = None
        if len(self.open_states) > self.open_states_max:
            next(iter(self.open_states)).close_state_file()


class FetchSource:
    """The reading side of a link. ``state`` is what is known of the log; None: nothing yet."""

    def __init__(self, link: LeaderLane, view: LogView, sources: Sources) -> None:
        self.link: LeaderLane = link
        self.view: LogView = view
        self.tail: Tail = Tail()
        self.state: Advanced | None = None
        self.live: bool = False
        self.subscription: Subscription = UNSUBSCRIBED
        # Who is woken at the next change.
        self.waiters: WaitList = {}
        self._cluster = link.cluster
        self._all = sources
        self._slot = partition_slot(*link.key)
        self._salt = partition_salt(*link.key)
        # The state up to whose high watermark the tail was last filled from the segment.
        self._refilled: Advanced | None = None
        self._state_file = StateReader()
        self._file_status = FileStatus.UNREAD
        # The epoch of the newest leader that Node has named. No older state in the file is believed: after a restart of
        # the host it may tell of records that the log has lost.
        self._named: int = link.cluster.leaders.get(link.key, -1)
        # Whether that leader has answered a question.
        self._has_answered = False
        # Who waits for a lane to ask for the leader's state, and when they give up.
        self._asking: list[Callable[[bool], object]] = []
        self._late: asyncio.TimerHandle | None = None
        # The newest state that came by a message. While the file is ahead, the subscription may have ended unnoticed.
        self._notified: Advanced | None = None
        self._remote: RemoteView | None = None
        # The notices since the subscription was last asked for.
        self._notices = 0

    @property
    def is_state_file_deferred(self) -> bool:
        """Whether the last ``refresh_from_state_file`` has found that the leader defers its state file."""
        return self._file_status is _DEFERRED

    @property
    def caches_tail(self) -> bool:
        """Whether ``on_batch_written`` is to be called."""
        return self.subscription is not UNSUBSCRIBED and self._all.only_gateway

    def remote_view(self, epoch: int) -> RemoteView:
        """The records below the local start of the leader in this epoch."""
        if self._remote is None or self._remote.epoch != epoch:
            self._remote = RemoteView(self._all.remote, self.link.key, epoch, self.wake_all_waiters)
        return self._remote

    # From the link --------------------------------------------------------------------------------------------------

    def on_leader_running(self, epoch: int) -> None:
        """Node says that a leader in this epoch runs here."""
        if epoch > self._named:
            self._named = epoch
            self._file_status, self._has_answered = FileStatus.UNREAD, False
            self.mark_stale()

    def on_connected(self) -> None:
        """The link has a new lane: ask for the leader's state. The waiters wake, and subscribe again."""
        self.on_unsubscribed()
        asking = self._pop_state_callbacks()

        def on_leader_state_reply(answered: bool) -> None:
            for done in asking:
                done(answered)

        self.request_leader_state(on_leader_state_reply)

    def on_unsubscribed(self) -> None:
        """The subscription has ended, or its lane has."""
        self.subscription = UNSUBSCRIBED
        self.mark_stale()

    def on_leader_unreachable(self) -> None:
        """Tell all who wait for the leader's state that it does not answer."""
        for done in self._pop_state_callbacks():
            done(False)

    def on_batch_written(self, base: int, count: int, batch: bytes | memoryview) -> None:
        """The link's leader has written this batch of ``count`` records as it came, at this offset."""
        if len(batch) <= BATCH_MAX:
            epoch = self.link.epoch
            self._all.tails.cache_batch(
                self.tail, epoch, base, base + count, copy_with_offset_and_epoch(batch, base, epoch)
            )

    def read_tail(self, state: Advanced, offset: int, end: int, limit: int) -> bytes:
        """The batches from ``offset`` up to ``end``; no bytes unless all are in memory, and fit the limit."""
        if not self._all.only_gateway and state is not self._refilled:
            self._refill_tail_cache(state)
        return self.tail.read(state.epoch, offset, end, limit)

    def _refill_tail_cache(self, state: Advanced) -> None:
        """Read the batches between two high watermarks into the tail. Their positions are known, so one read does."""
        before, self._refilled = self._refilled, state
        if before is None or before.epoch != state.epoch or before.segment != state.segment:
            return
        size = state.position - before.position
        if 0 < size <= REFILL_MAX:
            data = self.view.read_segment_bytes(state.segment, before.position, size)
            self._all.tails.add_segment_bytes(self.tail, state.epoch, before.high_watermark, data)

    def close(self) -> None:
        """The gateway ends."""
        self._pop_state_callbacks()
        self._state_file.close()

    def close_files(self) -> None:
        """Close the log's files: this source serves no more fetches for now."""
        self.close_state_file()
        self.view.close()

    def close_state_file(self) -> None:
        """Close the leader's state file until the next ``refresh_from_state_file``."""
        self._all.open_states.pop(self, None)
        self._state_file.close()
        self._file_status = FileStatus.UNREAD

    # Asking the leader ----------------------------------------------------------------------------------------------

    def request_leader_state(self, done: Callable[[bool], object]) -> None:
        """Ask the leader for its present state; ``done`` is always called, at the latest after ``STATE_S``.

        The argument of ``done`` says whether the leader has answered; if not, ``state`` is no newer than before.
        """
        link = self.link
        if link.lane is None:
            if not link.reachable:
                done(False)
                return
            self._asking.append(done)
            if self._late is None:
                self._late = self._cluster.start_timer(STATE_S, self.on_leader_unreachable)
            link.ensure_connecting()
            return

        def on_reply(reply: Message | LaneError) -> None:
            if isinstance(reply, Advanced):
                if not self._has_answered:
                    # The leader may have begun the log anew in another directory since the file was opened.
                    self._file_status, self._has_answered = FileStatus.UNREAD, True
                self.update_log_state(reply)
            done(isinstance(reply, Advanced))

        question = Watch(epoch=link.epoch, offset=-1)
        self._cluster.suspicion.call_with_hang_detection(link.lane, question, on_reply=on_reply, timeout_s=STATE_S)

    def _pop_state_callbacks(self) -> list[Callable[[bool], object]]:
        asking, self._asking = self._asking, []
        if self._late is not None:
            self._late.cancel()
            self._late = None
        return asking

    # The state file -------------------------------------------------------------------------------------------------

    def refresh_from_state_file(self) -> bool:
        """Bring ``state`` up to all that the leader has committed by now, from the leader's state file.

        False if the file cannot tell, and the leader must be asked. Only a live source wakes its waiters here.
        """
        if self._file_status is FileStatus.UNREAD:
            if self.link.key not in self._cluster.leaders and self.link.lane is None:
                return False
            self._all.reserve_state_file_slot(self)
            self._state_file.open(self._all.descriptors.files, self.view.directory)
            self._file_status = FileStatus.UNUSABLE
        try:
            if not self._state_file.is_file_unchanged():
                self._read_state_file()
        except OSError:
            return False
        active = self.subscription is Subscription.ACTIVE
        # No answer of a leader that defers its file can overtake a notice.
        valid = self._file_status is FileStatus.VALID or (self.is_state_file_deferred and active)
        if (
            valid
            and active
            and self._all.bell.works
            and (self.state is self._notified or self.has_last_signalled_state())
        ):
            self.live = True
            self._all.live.setdefault(self._slot, {})[self] = None
        return valid

    def _read_state_file(self) -> None:
        read, known = self._state_file.read(), self.state
        if read is None or read.epoch < self._named:
            self._file_status = FileStatus.UNUSABLE
            return
        self._file_status = _DEFERRED if self._state_file.is_marked_outdated else FileStatus.VALID
        if known is None or _is_newer_state(read, known):
            self.state = read
            if self.live:
                # Sessions skip a live source, and the bell does not tell of a state that the source has.
                self.mark_stale()
            if known is None:
                self._cluster.notify_changed()

    # The subscription -----------------------------------------------------------------------------------------------

    def ensure_subscribed(self) -> None:
        """Have the leader tell each new state, as soon as a leader serves. A subscription is renewed before its end."""
        if self.subscription is UNSUBSCRIBED or self._notices > WATCH_NOTICES // 2:
            self._subscribe_to_log_state()

    def _subscribe_to_log_state(self) -> None:
        link = self.link
        lane = link.lane
        if lane is None:
            link.ensure_connecting()
            return
        self._notices = 0
        if self.subscription is UNSUBSCRIBED:
            self.subscription = Subscription.REQUESTED
        if not self._all.bell.works:
            self._all.bell.open()

        def on_reply(reply: Message | LaneError) -> None:
            if lane is not link.lane:
                return
            if isinstance(reply, Advanced):
                if self.subscription is Subscription.REQUESTED:
                    self.subscription = Subscription.ACTIVE
                self.update_log_state(reply)
            elif isinstance(reply, LaneTimeout):
                self.on_unsubscribed()
            else:
                self.subscription = UNSUBSCRIBED  # a leader that resigns; the next lane wakes the waiters

        watch = Watch(epoch=link.epoch, offset=-1, standing=True)
        lane.call(watch, on_reply=on_reply, timeout_s=SUBSCRIBE_S)

    def on_state_notification(self, state: Advanced) -> None:
        """Take a state that the leader has sent unasked."""
        self._notices += 1
        self.update_log_state(state)

    def update_log_state(self, state: Advanced) -> None:
        """Take a state that the leader has sent, unless a newer one is known; then wake the waiters.

        They are woken even if the state sent is the older one: ``refresh_from_state_file`` may have read the newer one,
        and wakes none.
        """
        known = self.state
        if known is None or not _is_newer_state(known, state):
            self.state = self._notified = state
            if known is None:
                self._cluster.notify_changed()
        if self.waiters:
            self.wake_all_waiters()

    def has_last_signalled_state(self) -> bool:
        """Whether the last ring in this source's slot was for ``state``. Then the next state will be noticed too."""
        state = self.state
        return state is not None and self._all.bell.slot_has_stamp(self._slot, leader_state_hash(self._salt, state))

    def mark_stale(self) -> None:
        """The state may be out of date: the next fetch reads the file."""
        if self.live:
            self.live = False
            neighbours = self._all.live[self._slot]
            del neighbours[self]
            if not neighbours:
                del self._all.live[self._slot]
        self.wake_all_waiters()

    def wake_all_waiters(self) -> None:
        """Wake all waiters."""
        waiters = list(self.waiters.items())
        self.waiters.clear()
        for waiter, note in waiters:
            waiter.wake(note)


def _is_newer_state(state: Advanced, other: Advanced) -> bool:
    """Whether ``state`` is later than ``other``; False if they are equal."""
    if state.epoch != other.epoch:
        return state.epoch > other.epoch
    if state.high_watermark != other.high_watermark:
        return state.high_watermark > other.high_watermark
    return (state.log_start, state.end, state.local_start) > (other.log_start, other.end, other.local_start)
