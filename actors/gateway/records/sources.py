"""What a gateway reads of one partition that this host leads: the log's state, its files, and its tail in memory.

A source knows all that the leader has committed in one of three ways (decision 0018). It is *current* while the leader
tells it each new state and has not rung the bell. Otherwise it reads the leader's state file. If that file cannot tell,
it asks the leader.
"""

from __future__ import annotations

import asyncio
import resource
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

from logeion.log.view import LogView
from logeion.wire.batch import stamped

from ...lanes.lane import LaneError, LaneTimeout
from ...messages import Advanced, Message, Watch
from ...storage.bell import Hearer, slot_of
from ...storage.leader_state import StateReader
from .tails import BATCH_MAX, Tail, Tails

if TYPE_CHECKING:
    from ..core.cluster_view import ClusterView
    from .links import Link

# How long a leader may take to tell its present state.
STATE_S = 10.0
# A watch without an answer is sent again after this time. The leader may have to recover its log first.
WATCH_S = 300.0


class Sleeper(Protocol):
    """A fetch or a fetch session that waits for a change of a source."""

    def wake(self, note: Any, /) -> None:
        """The source may have changed. This must only plan work: other sleepers are woken after it."""


class Sources:
    """What the sources of a gateway share."""

    def __init__(self, cluster: ClusterView) -> None:
        self.bell: Hearer = Hearer(cluster.system.files, cluster.data_dir / "run", cluster.system.chance)
        self.tails: Tails = Tails(cluster.loop.call_later)
        # The current sources, by their slots of the bell.
        self.current: dict[int, dict[Source, None]] = {}
        # The sources that may have their leader's state file open, the oldest first. Clients need descriptors too.
        self.open_states: OrderedDict[Source, None] = OrderedDict()
        self.open_states_max: int = resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 2

    def listen(self) -> None:
        """After this call, each source that is current has all that any client knew to be committed before it."""
        if self.current:
            for slot in self.bell.rung(self.current):
                for source in list(self.current[slot]):
                    source.doubt()

    def make_room_for_state(self, source: Source) -> None:
        """This source opens its leader's state file."""
        self.open_states[source] = None
        if len(self.open_states) > self.open_states_max:
            next(iter(self.open_states)).close_state()


class Source:
    """The reading side of a link. ``state`` is what is known of the log; None: nothing yet."""

    def __init__(self, link: Link, view: LogView) -> None:
        self.link: Link = link
        self.view: LogView = view
        self.tail: Tail = Tail()
        self.state: Advanced | None = None
        self.current: bool = False
        # Whether a standing watch was asked for on the present lane, and whether the leader has agreed.
        self.watched: bool = False
        self._stands = False
        # Who is woken at the next change, each with a note of its own.
        self.sleepers: dict[Sleeper, Any] = {}
        self._cluster = link.cluster
        self._all = link.partitions.sources
        self._slot = slot_of(*link.key)
        self._state_file = StateReader()
        # The epoch of the newest leader that Node has named. No older state in the file is believed: after a restart of
        # the host it may tell of records that the log has lost.
        self._named: int = link.cluster.leaders.get(link.key, -1)
        # Whether the state file was looked for since that leader was named, and since it has answered.
        self._opened, self._opened_again = False, False
        # Who waits for a lane to ask for the leader's state, and when they give up.
        self._asking: list[Callable[[bool], None]] = []
        self._late: asyncio.TimerHandle | None = None
        # Whether ``state`` had all that was committed when the leader's state file was last read.
        self._sure = False
        # Whether ``state`` is from the file, and no message has told it yet. The watch may have ended unnoticed.
        self._ahead = False

    # From the link --------------------------------------------------------------------------------------------------

    def runs(self, epoch: int) -> None:
        """Node says that a leader in this epoch runs here."""
        if epoch > self._named:
            self._named = epoch
            self._opened = self._opened_again = self._sure = False
            self.doubt()

    def connected(self) -> None:
        """The link has a new lane: ask for the leader's state, and watch it for the sleepers."""
        self.unwatched()
        asking = self._take_asking()

        def on_state(answered: bool) -> None:
            for done in asking:
                done(answered)

        self.refresh(on_state)

    def unwatched(self) -> None:
        """The leader tells no more states: the watch or the lane has ended."""
        self.watched = self._stands = False
        self.doubt()

    def unreachable(self) -> None:
        """Tell all who wait for the leader's state that it does not answer."""
        for done in self._take_asking():
            done(False)

    def written(self, base: int, count: int, batch: bytes | memoryview) -> None:
        """The link's leader has written this batch of ``count`` records as it came, at this offset."""
        if self.watched and len(batch) <= BATCH_MAX:
            epoch = self.link.epoch
            self._all.tails.add(self.tail, epoch, base, base + count, b"".join(stamped(batch, base, epoch)))

    def close(self) -> None:
        """The gateway ends."""
        self._take_asking()
        self._state_file.close()

    def close_files(self) -> None:
        """Close the log's files: this source serves no more fetches for now."""
        self.close_state()
        self.view.close()

    def close_state(self) -> None:
        """Close the leader's state file until the next ``look``."""
        self._all.open_states.pop(self, None)
        self._state_file.close()
        self._opened = self._sure = False

    # Asking the leader ----------------------------------------------------------------------------------------------

    def refresh(self, done: Callable[[bool], None]) -> None:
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
                self._late = self._cluster.loop.call_later(STATE_S, self.unreachable)
            link.need()
            return

        def on_reply(reply: Message | LaneError) -> None:
            if isinstance(reply, Advanced):
                if not self._opened_again:
                    # The leader may have begun the log anew in another directory since the file was opened.
                    self._opened, self._opened_again = False, True
                self.learn(reply)
            done(isinstance(reply, Advanced))

        question = Watch(epoch=link.epoch, offset=-1)
        self._cluster.suspicion.call(link.lane, question, on_reply=on_reply, timeout_s=STATE_S)

    def _take_asking(self) -> list[Callable[[bool], None]]:
        asking, self._asking = self._asking, []
        if self._late is not None:
            self._late.cancel()
            self._late = None
        return asking

    # The state file -------------------------------------------------------------------------------------------------

    def look(self) -> bool:
        """Bring ``state`` up to all that the leader has committed by now, from the leader's state file.

        False if the file cannot tell, and the leader must be asked. Sleepers are not woken: ``learn`` does that.
        """
        if not self._opened:
            if self.link.key not in self._cluster.leaders and self.link.lane is None:
                return False
            self._all.make_room_for_state(self)
            self._state_file.open(self.link.partitions.descriptors.files, self.view.directory)
            self._opened, self._sure = True, False
        try:
            if not self._state_file.unchanged():
                self._sure = self._look_again()
        except OSError:
            return False
        if self._sure and self._stands and not self._ahead and self._all.bell.works:
            self.current = True
            self._all.current.setdefault(self._slot, {})[self] = None
        return self._sure

    def _look_again(self) -> bool:
        read, known = self._state_file.read(), self.state
        if read is None or read.epoch < self._named:
            return False
        if known is None or _newer(read, known):
            self.state, self._ahead = read, True
            if known is None:
                self._cluster.changed()
        return True

    # The standing watch ---------------------------------------------------------------------------------------------

    def watch(self) -> None:
        """Have the leader tell each new state, as soon as a leader serves. To be called unless ``watched``."""
        link, cluster = self.link, self._cluster
        lane = link.lane
        if lane is None:
            link.need()
            return
        self.watched = True
        if not self._all.bell.works:
            self._all.bell.open()

        def on_reply(reply: Message | LaneError) -> None:
            if lane is not link.lane:
                return
            if isinstance(reply, Advanced):
                self._stands = True
                self.learn(reply)
            elif isinstance(reply, LaneTimeout):
                self.unwatched()
            else:
                self.watched = False  # a leader that resigns; the next lane wakes the sleepers

        watch = Watch(epoch=link.epoch, offset=-1, standing=True, only_gateway=cluster.config.node.gateways == 1)
        lane.call(watch, on_reply=on_reply, timeout_s=WATCH_S)

    def learn(self, state: Advanced) -> None:
        """Take a state that the leader has sent, unless a newer one is known; then wake the sleepers.

        They are woken even if the state sent is the older one: ``look`` may have read the newer one, and wakes none.
        """
        known = self.state
        if known is None or not _newer(known, state):
            self.state, self._ahead = state, False
            if known is None:
                self._cluster.changed()
        if self.sleepers:
            self.stir()

    def doubt(self) -> None:
        """The state may be out of date: the next fetch reads the file."""
        if self.current:
            self.current = False
            neighbours = self._all.current[self._slot]
            del neighbours[self]
            if not neighbours:
                del self._all.current[self._slot]
        self.stir()

    def stir(self) -> None:
        """Wake all sleepers."""
        sleepers = list(self.sleepers.items())
        self.sleepers.clear()
        for sleeper, note in sleepers:
            sleeper.wake(note)


def _newer(state: Advanced, other: Advanced) -> bool:
    """Whether ``state`` is later than ``other``; False if they are equal."""
    if state.epoch != other.epoch:
        return state.epoch > other.epoch
    if state.high_watermark != other.high_watermark:
        return state.high_watermark > other.high_watermark
    return (state.log_start, state.end) > (other.log_start, other.end)
