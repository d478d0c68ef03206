"""How a Queue stores its progress: by one lane to its QueueStore, wherever that runs.

A Queue outlives its QueueStore, and keeps its locks. After each new lane it stores its whole progress, which settles
all writes in doubt.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial

from logeion.wire.errors import FencedLeaderEpochError, FencedStateEpochError

from .. import messages as m
from ..component import Component, handles
from ..lanes.alarm import Alarm
from ..lanes.lane import Lane, LaneError, RefusedError
from ..rules.offsets_topic import partition_for_group
from ..rules.queues_topic import QUEUES_TOPIC, queue_store_socket_name
from ..runtime.companion import CompanionShell
from .leaders import LeaderLane, Retries, find_leader
from .machine import QueueMachine

log: logging.Logger = logging.getLogger(__name__)

# A Queue that was replaced without knowing it must not deliver what its successor has finished. So it serves a fetch
# only if a write has succeeded that it sent after the fetch came, or at most ``LEASE_S`` before. A successor on another
# node first waits for ``LEASE_OVER_S``, and so does a reset.
LEASE_S, LEASE_OVER_S = 0.25, 0.3
# The most writes under way. What changes meanwhile is the next write.
WRITES_MAX = 2
# How long a request waits for its write.
STORE_S = 5.0
_FENCED = (FencedLeaderEpochError.code, FencedStateEpochError.code)


class ProgressWriter(Component):
    """``load`` makes the machine from what the store has."""

    def __init__(
        self, shell: CompanionShell, group: str, load: Callable[[m.ProgressOpened], Awaitable[QueueMachine]]
    ) -> None:
        super().__init__(shell.loop)
        self.machine: QueueMachine | None = None
        # A fetch that has come by this time of the loop may be served.
        self.lease_end: float = -math.inf
        # Why the store was last out of reach.
        self.obstacle: str = ""
        self._shell = shell
        self._group = group
        self._load = load
        self._state_epoch = -1
        self._store: LeaderLane | None = None
        self._whole = True
        # Writes are numbered. Those up to ``_sent`` have left, and those up to ``_done`` are durable.
        self._sent = self._done = self._needed = 0
        self._under_way = 0
        # Whether at most one request has waited for the last write. The next write then waits for no further request.
        self._alone = True
        # Each call of ``call_when_stored``, with the write that it waits for and its deadline.
        self._waiting: deque[tuple[int, float, Callable[[bool], None]]] = deque()
        self._alarm = Alarm(shell.loop, self._expire_waiters)

    @property
    def is_fully_stored(self) -> bool:
        """Whether all changes are durable."""
        return self._done >= self._needed and not (self.machine is not None and self.machine.changes)

    async def run(self) -> str:
        """Keep a lane to the store. Returns the store's reason once this Queue is fenced."""
        question = m.FindLeader(topic=QUEUES_TOPIC, number=partition_for_group(self._group, 2**31))
        actor = self._shell.spec.actor
        retries = Retries(partial(log.warning, "%s cannot store its progress: %s", actor))
        while True:
            done = self._done
            try:
                found = await find_leader(self._shell, question)
                store = await LeaderLane.dial(self._shell, question, found, queue_store_socket_name, self.on_message)
                try:
                    await self._run_store_session(store)
                finally:
                    self._store = None
                    store.lane.close("the progress is opened again")
            except LaneError as error:
                if isinstance(error, RefusedError) and error.code in _FENCED:
                    return error.reason
                self.obstacle = str(error)
            if self._done > done:
                retries.failures = 0
            await retries.back_off(self.obstacle)

    async def _run_store_session(self, store: LeaderLane) -> None:
        closed = asyncio.Event()
        store.lane.on_closed = lambda lane, reason: closed.set()
        opened = await store.request(
            m.OpenProgress(group=self._group, state_epoch=self._state_epoch, applied=store.found.applied)
        )
        assert isinstance(opened, m.ProgressOpened)
        if self.machine is None:
            self._state_epoch = opened.state_epoch
            if opened.moved:
                await asyncio.sleep(LEASE_OVER_S)
            self.machine = await self._load(opened)
        self._store, self._whole, self._needed, self.obstacle = store, True, self._sent + 1, ""
        self.flush()
        await closed.wait()

    @handles(m.CountLocks)
    def _count_locks(self, lane: Lane, request: int, message: m.CountLocks) -> m.LocksCounted:
        if (machine := self.machine) is None:
            return m.LocksCounted(locked=0)
        reason = machine.reasons.find_latest(m.FAILING_ATTEMPTS)
        return m.LocksCounted(locked=machine.locked.size, is_full=machine.awaits_postponed_records, reason=reason)

    def call_when_stored(self, done: Callable[[bool], None], *, new_write: bool = False) -> None:
        """Call ``done(True)`` once all changes so far are durable, which may be now; or ``done(False)`` at a deadline.

        With ``new_write`` a write must succeed that is sent from now on. The caller calls ``flush`` soon.
        """
        if new_write or self.machine is None or self.machine.changes:
            self._needed = self._sent + 1
        if self._done >= self._needed:
            done(True)
            return
        deadline = self.loop.time() + STORE_S
        self._waiting.append((self._needed, deadline, done))
        self._alarm.set_if_earlier(deadline)
        if self._alone and not self._under_way:
            self.flush()

    def flush(self) -> None:
        """Send the changes, if there is room for a write."""
        store, machine = self._store, self.machine
        if store is None or machine is None or self._under_way >= WRITES_MAX:
            return
        if machine.changes or self._needed > self._sent:
            self._sent = self._needed = self._sent + 1
            self._under_way += 1
            message = m.StoreProgress(progress=machine.pop_changes(whole=self._whole), whole=self._whole)
            self._whole = False
            store.call(message, partial(self._on_store_reply, store, self._sent, self.loop.time()))

    def _on_store_reply(self, store: LeaderLane, number: int, sent_at: float, reply: m.AnyMessage | LaneError) -> None:
        self._under_way -= 1
        if not isinstance(reply, m.ProgressStored):
            self.obstacle = str(reply)
            store.lane.close("a write has failed")
            return
        self._done, self.lease_end = max(self._done, number), max(self.lease_end, sent_at + LEASE_S)
        self._alone = len(self._waiting) <= 1
        while self._waiting and self._waiting[0][0] <= number:
            self._waiting.popleft()[2](True)
        self.flush()

    def _expire_waiters(self) -> None:
        now = self.loop.time()
        while self._waiting and self._waiting[0][1] <= now:
            self._waiting.popleft()[2](False)
        if self._waiting:
            self._alarm.set_if_earlier(self._waiting[0][1])
