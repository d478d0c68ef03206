"""A consumer's life as one state machine: its states, what moves it between them, and what holds in each. Pure.

The usual round of a group's member, for every group protocol::

    NEW -> JOINING -> ASSIGNING -> READING -> DRAINING -> REVOKING -> JOINING -> ...

A consumer without a group stays in READING. Every state may end in CLOSING. ``member.py`` and ``Subscriber`` do the
I/O: they report events to ``Life.on_event``, and read ``Life.rules``.

In any state, the member's session may run out unconfirmed. Records are then held back until the coordinator answers:
docs/design/groups.md#a-session-that-has-run-out.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import NamedTuple

from .controls import Controls

# How much longer a callback may run once the wait for ``close`` is cancelled.
CANCELLED_S = 5.0


class State(Enum):
    """Where a consumer is in its life."""

    NEW = auto()  # not used yet
    JOINING = auto()  # waits for an assignment, and reads the partitions that it has kept
    ASSIGNING = auto()  # finds where its new partitions begin, and runs on_assigned
    READING = auto()
    DRAINING = auto()  # must give up partitions, and waits until the program has finished its current record
    REVOKING = auto()  # commits, and runs on_revoked
    LOSING = auto()  # the group went on without it: waits for a running callback, and runs on_lost
    AWAY = auto()  # out of the group until the program asks for records again
    FAILED = auto()  # every read raises the error
    CLOSING = auto()  # commits the finished records, runs on_revoked, and leaves
    CANCELLED = auto()  # the caller of close was cancelled: closing goes on, with less time for callbacks
    CLOSED = auto()


class Event(Enum):
    """What happens to a consumer."""

    START = auto()
    JOIN = auto()  # it joins the group again, or repeats a step that failed
    ASSIGN = auto()  # it gets partitions
    SETTLE = auto()  # it reads exactly its assignment
    REVOKE = auto()  # it must give up partitions
    ASK = auto()  # the program has finished its records, and waits for more
    RELEASE = auto()  # the revoked or lost partitions are dropped
    EXPEL = auto()
    ABSENT = auto()  # the program has not asked for records within the limit
    FAIL = auto()
    CLOSE = auto()
    CANCEL = auto()
    END = auto()


class Rules(NamedTuple):
    """What holds in a state."""

    hands_out: bool = False  # the program gets records
    holds_reads: bool = False  # a read waits for the next state
    heartbeats: bool = False  # the member stays in the group, however long a callback or the program takes
    commits_current: bool = True  # the program's ``commit`` includes the current record


RULES = {
    State.NEW: Rules(hands_out=True),
    State.JOINING: Rules(hands_out=True, heartbeats=True),
    State.ASSIGNING: Rules(hands_out=True, heartbeats=True),
    State.READING: Rules(hands_out=True, heartbeats=True),
    State.DRAINING: Rules(holds_reads=True, heartbeats=True),
    State.REVOKING: Rules(holds_reads=True, heartbeats=True),
    State.LOSING: Rules(holds_reads=True),
    State.AWAY: Rules(),
    State.FAILED: Rules(),
    State.CLOSING: Rules(heartbeats=True, commits_current=False),
    State.CANCELLED: Rules(heartbeats=True, commits_current=False),
    State.CLOSED: Rules(commits_current=False),
}

_OPEN = {Event.FAIL: State.FAILED, Event.CLOSE: State.CLOSING}
_MEMBER = _OPEN | {Event.JOIN: State.JOINING, Event.EXPEL: State.LOSING}
_BETWEEN_STEPS = _MEMBER | {Event.ASSIGN: State.ASSIGNING, Event.REVOKE: State.DRAINING, Event.SETTLE: State.READING}
# An event that a state does not list changes nothing: a late answer cannot revive a consumer that is closing.
MOVES: dict[State, dict[Event, State]] = {
    State.NEW: _OPEN | {Event.START: State.JOINING},
    State.JOINING: _BETWEEN_STEPS,
    State.ASSIGNING: _MEMBER | {Event.SETTLE: State.READING},
    State.READING: _BETWEEN_STEPS,
    State.DRAINING: _MEMBER | {Event.ASK: State.REVOKING},
    State.REVOKING: _MEMBER | {Event.RELEASE: State.JOINING},
    State.LOSING: _OPEN | {Event.RELEASE: State.JOINING, Event.ABSENT: State.AWAY},
    State.AWAY: _OPEN | {Event.ASK: State.JOINING},
    State.FAILED: {Event.CLOSE: State.CLOSING},
    State.CLOSING: {Event.CANCEL: State.CANCELLED, Event.END: State.CLOSED},
    State.CANCELLED: {Event.END: State.CLOSED},
    State.CLOSED: {},
}


class Life:
    """The state of one consumer. ``limit_s`` is how long the program may take for a record, or for a callback."""

    def __init__(self, limit_s: float, now: float) -> None:
        self.state: State = State.NEW
        self.rules: Rules = RULES[State.NEW]
        self.limit_s = limit_s
        self.controls: Controls = Controls()
        self.waiting: bool = False  # the program has no unfinished record, and waits for more
        self.asked_at: float = now  # when the program last asked for a record
        self.callback: str = ""  # the name of the callback that runs
        self.callback_until: float = now
        self.expelled: bool = False  # from a loss of partitions until the next assignment
        self.losses: int = 0
        self.session_until: float = math.inf  # from then on, the coordinator may have removed the member
        self.hands_out_until: float = math.inf  # the rules and the session in one number, for the check of each record
        self._cancelled_until = math.inf
        self._is_halted = self._is_interrupted = False

    def on_event(self, event: Event, now: float) -> None:
        """Moves to the state that follows this event."""
        before, self.state = self.state, MOVES[self.state].get(event, self.state)
        self.rules = RULES[self.state]
        self.set_session_end(self.session_until)
        if self.state is before:
            return
        if self.state is State.CANCELLED:
            self._cancelled_until = now + CANCELLED_S
            self.callback_until = min(self.callback_until, self._cancelled_until)
        elif self.waiting:
            self.on_event(Event.ASK, now)

    def set_session_end(self, until: float) -> None:
        """Notes that the coordinator keeps the member at least until that time."""
        self.session_until = until
        hands_out = self.rules.hands_out and not (self._is_halted or self._is_interrupted)
        self.hands_out_until = until if hands_out else -math.inf

    def set_interrupted(self, is_interrupted: bool) -> None:
        """While the loop's next step has an error to raise, no record is handed out."""
        self._is_interrupted = is_interrupted
        self.set_session_end(self.session_until)

    def halt(self) -> None:
        """Hands out no more records, whatever the state."""
        self._is_halted, self.hands_out_until = True, -math.inf

    def must_read_wait(self, now: float) -> bool:
        """Whether a read waits: for the end of a revocation, or for the coordinator to confirm the session."""
        return self.rules.holds_reads or (self.rules.hands_out and now >= self.session_until)

    @property
    def is_closing_or_closed(self) -> bool:
        """Whether ``close`` was called."""
        return self.state in (State.CLOSING, State.CANCELLED, State.CLOSED)

    def on_poll_started(self, now: float) -> None:
        """Notes that the program waits for records. Only then may partitions be revoked."""
        self.waiting = True
        self.on_event(Event.ASK, now)

    def on_poll_returned(self, now: float) -> None:
        """Notes that the program's wait has ended, so that it may have records again."""
        self.waiting, self.asked_at = False, now

    def set_running_callback(self, callback: str, now: float) -> None:
        """Notes that this callback begins; "" that it has ended."""
        self.callback, self.callback_until = callback, min(now + self.limit_s, self._cancelled_until)

    def on_partitions_lost(self) -> None:
        """Notes that partitions were lost without a revocation."""
        self.losses, self.expelled = self.losses + 1, True

    def is_poll_overdue(self, now: float) -> bool:
        """Whether the program has not asked for a record within the limit."""
        return not self.waiting and now - self.asked_at > self.limit_s

    def reason_to_leave(self, now: float) -> str:
        """Why the member must leave the group now; "" if it may stay."""
        limit = f"max_poll_interval_ms ({self.limit_s * 1000:.0f})"
        if self.callback and now >= self.callback_until:
            if self.callback_until == self._cancelled_until:
                return f"its callback {self.callback} still runs {CANCELLED_S:g} s after a cancellation"
            return f"its callback {self.callback} has not returned within {limit}"
        if self.is_poll_overdue(now) and not self.is_closing_or_closed:
            return f"the program has not asked for a record within {limit}"
        return ""
